import { LIMITS } from '../common/limits.js';
import type { Change, KeyRange, KeyVersion, Revision } from '../common/ordered.js';
import { COMPARED_BYTES } from '../protocol/slices.js';
import type { RangeList } from '../records/range-lists.js';
import { RangeIndex } from './range-index.js';
import { bytesOfChange, changeIn } from './watchers.js';

/** Bytes of the changes that are read, and of those that are passed on, for one cohort. */
const COHORT_BYTES = LIMITS.getrBytes;
/** Most watchers that share a read. Further ones wait for a later read. */
const MOST_MEMBERS = 4096;

/** A watcher that needs changes which are not in memory any more. */
export interface Lagging {
  readonly range: KeyRange;
  readonly after: Revision;
  readonly within?: RangeList | undefined;
}

/** Returns a version with its value, for a watcher that gets it; undefined if it is gone. */
export type Complete<T> = (version: KeyVersion, watcher: T) => KeyVersion | undefined;

interface Member<T> extends Lagging {
  readonly watcher: T;
  readonly found: Change[];
}

/**
 * Watchers that share one read of old changes. After a failover all watchers are behind. With a
 * read for each of them, the server would be slower than the writers, and they would stay behind.
 */
export class Cohort<T extends Lagging> {
  private readonly members = new Map<T, Member<T>>();
  private readonly byKey = new RangeIndex<Member<T>>();
  private bytes = 0;

  /** `upTo`: the read begins after this revision, and has come that far. */
  constructor(public upTo: Revision) {}

  /** True if the read should stop, which bounds its memory and its time. */
  get isFull(): boolean {
    return this.bytes >= COHORT_BYTES;
  }

  /** Adds a watcher, unless the read has passed its position. The first one always stays. */
  join(watcher: T): void {
    const { range, after } = watcher;
    if (after < this.upTo || this.members.has(watcher)) return;
    if (this.members.size >= MOST_MEMBERS) return;
    const member = { watcher, range, after, found: [] };
    this.members.set(watcher, member);
    this.byKey.add(member);
  }

  /** Counts bytes that were read beside the transactions. */
  spend(bytes: number): void {
    this.bytes += bytes;
  }

  /** Passes the next transaction on to the watchers of its keys. */
  add(change: Change, complete?: Complete<T>): void {
    const { revision, versions } = change;
    this.upTo = revision;
    this.bytes += bytesOfChange(change);
    const [first] = this.members.values();
    for (const member of this.byKey.concernedBy(change)) {
      if (member.after >= revision) continue;
      // One large transaction may concern all watchers. Those that leave wait for a later read.
      if (this.bytes >= 2 * COHORT_BYTES && member !== first) {
        this.members.delete(member.watcher);
        this.byKey.delete(member);
        continue;
      }
      const { watcher } = member;
      let own = changeIn(change, member.range, watcher.within);
      this.bytes += COMPARED_BYTES * (versions.length - (own?.versions.length ?? 0));
      if (own === null) continue;
      if (complete !== undefined) {
        own = { ...own, versions: own.versions.flatMap((one) => complete(one, watcher) ?? []) };
      }
      member.found.push(own);
      this.bytes += bytesOfChange(own);
    }
  }

  /** Yields the watchers that the read has advanced, each with its changes up to `upTo`. */
  *served(): Generator<readonly [T, readonly Change[]]> {
    for (const [watcher, { after, found }] of this.members) {
      if (after < this.upTo) yield [watcher, found];
    }
  }
}
