import type { Key } from '../common/ids.js';
import type { KeyRange, KeyVersion, Revision, Space } from '../common/ordered.js';
import { Damage } from '../protocol/integrity.js';
import type { HostWith } from '../protocol/server-context.js';
import { restOf } from '../records/scan-pages.js';
import type { Attempt, EmptyRanges, Walk } from './empty-ranges.js';
import type { FormerVersions } from './former-versions.js';
import type { KeyCounts } from './key-counts.js';
import type { NewestReader } from './newest-reader.js';
import type { RangeReader } from './range-reader.js';
import {
  APART,
  isUnused,
  newestRow,
  readableFrom,
  type ReadReach,
  seenBy,
  valueRow,
} from './rows.js';
import {
  type Base,
  type Found,
  type Need,
  overlay,
  type Reading,
  type VisitKey,
} from './select.js';
import type { SpaceRows } from './space-rows.js';
import type { SpaceWriter } from './space-writer.js';
import type { NeededRow } from '../protocol/outbox.js';

/** Work of passing one key, in bytes of values that take as long to read. */
const KEY_BYTES = 2048;
/** Work of one reading in one turn of the event loop: 4,096 keys, or 8 MiB of values. */
const TURN_BYTES = 4096 * KEY_BYTES;
const NO_BYTES = new Uint8Array(0);
const NO_VERSIONS: ReadonlyMap<Key, KeyVersion> = new Map();

/** The outcome of a read from the store. */
export type Outcome<T> =
  | { readonly type: 'read'; readonly value: T }
  /** It names a revision that is compacted, or later than its base. */
  | { readonly type: 'unreadable'; readonly revision: Revision }
  /** `compacted`: versions were removed while they were read. */
  | { readonly type: 'compacted' | 'late' }
  | { readonly type: 'damaged'; readonly damage: Damage };

/** Where and for how long a reading from the store runs. */
export interface Run extends ReadReach {
  readonly space: Space;
  /** A committed one. */
  readonly revision: Revision;
  /** When the client stops waiting, monotonic ms. */
  readonly untilMs: number;
  /** True if the outcome is discarded when one of its keys has changed since `revision`. */
  readonly isValidated?: boolean;
}

/** What readings use beside the rows. */
export interface Sources {
  readonly newest: NewestReader;
  readonly former: FormerVersions;
  readonly counts: KeyCounts;
  readonly empty: EmptyRanges;
}

/** Walks or counts a range. */
type Pass = (attempt: Attempt | undefined, done: (count: number | Damage) => void) => void;

class MeteredBase implements Base {
  workBytes = 0;
  private turnEnd = TURN_BYTES;

  constructor(
    private readonly rows: SpaceRows,
    private readonly space: Space,
    readonly revision: Revision,
    readonly get: Base['get'],
  ) {}

  get isUsedUp(): boolean {
    return this.workBytes > this.turnEnd;
  }

  canRead(revision: Revision): boolean {
    const state = this.rows.stateOf(this.space, true);
    return revision <= this.revision && readableFrom(state, revision) === revision;
  }

  spend(bytes: number): void {
    this.workBytes += bytes;
  }

  beginTurn(): void {
    this.turnEnd = this.workBytes + TURN_BYTES;
  }

  /** A value is only missing after a compaction, which makes the whole reading void. */
  readonly whole = (version: KeyVersion): KeyVersion => {
    const { rows, space } = this;
    let whole = version;
    if (version.value === APART) {
      const name = valueRow(version.key, version.modified);
      whole = {
        ...version,
        value: rows.committed(space, name) ?? rows.newest(space, name) ?? NO_BYTES,
      };
    }
    this.spend(whole.value!.length);
    return whole;
  };
}

/** Runs reads and transactions: at once if their keys are in memory, and otherwise in pages. */
export class Readings {
  constructor(
    private readonly spaces: Pick<SpaceWriter, 'rows' | 'uncommittedIn'>,
    private readonly host: HostWith<'integrity'>,
    private readonly reader: RangeReader,
    private readonly sources: Sources,
  ) {}

  /**
   * Runs a reading on the newest committed or logged state. Returns undefined if it needs the
   * store, or more than one turn. Throws DamagedBucket.
   */
  atOnce<T>(space: Space, isCommitted: boolean, begin: (base: Base) => Reading<T>): T | undefined {
    const { rows } = this.spaces;
    const base = new MeteredBase(rows, space, rows.stateOf(space, isCommitted).revision, (key) => {
      return rows.bareVersionOf(space, key, isCommitted);
    });
    const reading = begin(base);
    let logged = isCommitted ? NO_VERSIONS : undefined;
    for (let count = 0; ;) {
      const next = reading.next(count);
      if (next.done === true) return next.value;
      const need = next.value;
      if ('versions' in need) {
        if (this.coldRows(space, need).length > 0) return undefined;
        continue;
      }
      logged ??= this.spaces.uncommittedIn(space, TURN_BYTES / KEY_BYTES);
      if (logged === undefined || need.revision > 0) return undefined;
      base.spend(KEY_BYTES * (logged.size >> 4));
      count = 0;
      const merged = overlay(logged, need, need.visit ?? (() => (count += 1) > 0));
      if (!this.fromMemory(space, base, need, merged.visit)) return undefined;
      merged.end();
    }
  }

  /** Walks committed keys. Returns false if some are not in memory, or if they are too many. */
  private fromMemory(space: Space, base: Base, need: Need, visit: VisitKey): boolean {
    const { newest } = this.sources;
    const ascending: KeyVersion[] = [];
    const missing = newest.read(space, need.range, (version) => {
      base.spend(KEY_BYTES);
      if (base.isUsedUp) return false;
      return need.isReverse ? ascending.push(version) > 0 : visit(version);
    });
    if (base.isUsedUp) return false;
    if (missing === null) {
      ascending.findLast((version) => base.isUsedUp || !visit(version));
      return !base.isUsedUp;
    }
    // For the next request, because a lock reads the same few keys again and again.
    if (need.visit !== null && !need.isReverse && newest.mayLoad(space)) {
      newest.load(space, missing, () => undefined);
    }
    return false;
  }

  /** Runs a reading beside everything else. Single keys are read at once. Throws DamagedBucket. */
  inPages<T>(
    run: Run,
    begin: (base: Base) => Reading<T>,
    done: (outcome: Outcome<T>) => void,
  ): void {
    const { space, revision: newest } = run;
    const { rows } = this.spaces;
    const { former, counts } = this.sources;
    const get = (key: Key) => former.at(space, key, newest, undefined, true);
    const base = new MeteredBase(rows, space, newest, get);
    const reading = begin(base);
    let oldest = newest;
    const resume = (count: number | Damage): void => {
      const state = seenBy(rows.stateOf(space, true), run);
      if (count instanceof Damage) return done({ type: 'damaged', damage: count });
      if (this.isLate(run)) return done({ type: 'late' });
      if (state.compacted > oldest) return done({ type: 'compacted' });
      const next = this.host.integrity.guarded(() => reading.next(count));
      if (next instanceof Damage) return done({ type: 'damaged', damage: next });
      if (next.done === true) return done({ type: 'read', value: next.value });
      const need = next.value;
      if ('versions' in need) {
        return this.host.fetches.before(
          space.user ?? '',
          () => this.coldRows(space, need),
          () => resume(0),
        );
      }
      const { range, visit } = need;
      const revision = need.revision || newest;
      oldest = Math.min(oldest, revision);
      const isKept = readableFrom(state, revision) === revision;
      if (revision > newest || !isKept) return done({ type: 'unreadable', revision });
      const pass: Pass = (attempt, then) => {
        if (visit === null) counts.count(space, { ...run, range, revision, attempt }, then);
        else this.walk(run, base, { ...need, revision, visit, attempt }, then);
      };
      // Such a walk overlooks keys, and its retry has another revision.
      if (skipsDeleted(run, revision)) pass(undefined, resume);
      else this.inTurn(run, { ...run, range, revision }, pass, resume);
    };
    resume(0);
  }

  private coldRows(space: Space, { versions, readsValues, isWritten }: Found): NeededRow[] {
    const { rows } = this.spaces;
    return rows.coldIn(versions, ({ key, value, modified, lease }) => {
      if (isWritten === true) rows.formerOf(space, newestRow(key));
      if (isWritten === true && lease !== 0) rows.leaseOf(space, lease);
      if (readsValues && value === APART) rows.peekCommitted(space, valueRow(key, modified));
    });
  }

  private isLate({ untilMs }: Run): boolean {
    return this.host.now > untilMs;
  }

  /** Passes a range, except for the deleted keys that earlier attempts have passed. */
  private inTurn(run: Run, walk: Walk, pass: Pass, done: (count: number | Damage) => void): void {
    if (this.isLate(run)) return done(0);
    const { empty } = this.sources;
    const attempt = empty.begin(walk, () => this.inTurn(run, walk, pass, done));
    if (attempt === null) return;
    pass(attempt, (count) => {
      const isRepeated = this.isLate(run) || attempt.waiting.length > 0;
      empty.end(attempt, isRepeated && !(count instanceof Damage) && this.isLasting(walk));
      done(count);
      for (const begin of attempt.waiting) begin();
    });
  }

  /** False if a compaction has removed keys of a revision, or a restore may add some. */
  private isLasting(walk: Walk): boolean {
    const state = seenBy(this.spaces.rows.stateOf(walk.space, true), walk);
    return state.compacted <= walk.revision && !isUnused(state);
  }

  private walk(
    run: Run,
    base: MeteredBase,
    need: Need & { readonly visit: VisitKey; readonly attempt: Attempt | undefined },
    done: (count: number | Damage) => void,
  ): void {
    const { range, revision, isReverse } = need;
    let rest: KeyRange | null = null;
    const visit = (version: KeyVersion): boolean => {
      base.spend(KEY_BYTES);
      if (this.isLate(run) || !need.visit(version)) return false;
      // One page of rows may name hundreds of large values.
      if (base.isUsedUp) rest = restOf(range, version.key, isReverse);
      return rest === null;
    };
    const onRead = (damage?: Damage): void => {
      if (!damage && rest !== null) this.walk(run, base, { ...need, range: rest }, done);
      else done(damage ?? 0);
    };
    base.beginTurn();
    const mayPass = (): boolean => !this.isLate(run);
    const options = { ...need, skipsDeleted: skipsDeleted(run, revision), mayPass };
    this.reader.read(run.space, range, revision, visit, onRead, options);
  }
}

function skipsDeleted(run: Run, revision: Revision): boolean {
  return run.isValidated === true && revision === run.revision;
}
