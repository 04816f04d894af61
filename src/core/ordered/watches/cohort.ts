import { LIMITS } from '../../common/limits.js';
import type { Change, KeyRange, KeyVersion, Revision } from '../../common/ordered.js';
import { RangeIndex } from './range-index.js';
import { countedBytes } from './watchers.js';

/** Bytes of the changes that are read, and of those that are passed on, for one cohort. */
const COHORT_BYTES = 2 * LIMITS.getrBytes;

/** A watcher that needs changes which are not in memory any more. */
export interface Lagging {
  readonly range: KeyRange;
  readonly after: Revision;
}

interface Member extends Lagging {
  readonly found: (Change & { readonly versions: KeyVersion[] })[];
}

/**
 * Watchers that share one read of old changes. After a failover all watchers are behind. With a
 * read for each of them, the server would be slower than the writers, and they would stay behind.
 */
export class Cohort<T extends Lagging> {
  private readonly members = new Map<T, Member>();
  private readonly byKey = new RangeIndex<Member>();
  private bytes = 0;

  /** `upTo`: the read begins after this revision, and has come that far. */
  constructor(public upTo: Revision) {}

  /** True if the read should end, which bounds its memory and its time. */
  get isFull(): boolean {
    return this.bytes >= COHORT_BYTES;
  }

  /** Adds a watcher, unless the read has passed its position. */
  join(watcher: T): void {
    const { range, after } = watcher;
    if (after < this.upTo || this.members.has(watcher)) return;
    const member = { range, after, found: [] };
    this.members.set(watcher, member);
    this.byKey.add(member);
  }

  /** Passes the next transaction on to the watchers of its keys. */
  add(change: Change): void {
    const { revision, versions } = change;
    this.upTo = revision;
    for (const version of versions) {
      const bytes = countedBytes([version]);
      this.bytes += bytes;
      this.byKey.find(version.key, ({ after, found }) => {
        if (after >= revision) return;
        const last = found.at(-1);
        if (last?.revision === revision) last.versions.push(version);
        else found.push({ ...change, versions: [version] });
        this.bytes += bytes;
      });
    }
  }

  /** Yields the watchers that the read has advanced, each with its changes up to `upTo`. */
  *served(): Generator<readonly [T, readonly Change[]]> {
    for (const [watcher, { after, found }] of this.members) {
      if (after < this.upTo) yield [watcher, found];
    }
  }
}
