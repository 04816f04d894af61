import type { Key, Sequence } from '../common/ids.js';
import {
  answerAt,
  type DeletedRange,
  isInRange,
  type Revision,
  type Space,
} from '../common/ordered.js';
import { Damage } from '../protocol/integrity.js';
import type { HostWith } from '../protocol/server-context.js';
import type { OrderedLog } from './ordered-log.js';
import type { NamedRow, RangeReader } from './range-reader.js';
import { beforeNewest, keyOfNewest, packRangeTombstone, Row, unpackFormer } from './rows.js';
import type { SpaceWriter } from './space-writer.js';

/** Keys of an entry. Each replica reads their rows in one step, which takes about 10 ms. */
const PART_KEYS = 256;
/** A part that takes longer shows that the replicas are short of CPU time or their disks busy. */
const EASY_MS = 20;

/** How far this primary has come with the sweep of a namespace. */
interface Progress {
  readonly space: Space;
  readonly revision: Revision;
  /** Index of the present range. */
  range: number;
  /** The last row of it that was passed; null at its beginning. */
  after: string | null;
  isReading: boolean;
  /** The last entry that was logged. */
  sequence: Sequence;
  /** When the last page was requested, monotonic ms. */
  beganMs: number;
  /** The end of the pause before the next page; null while a part is under way. */
  nextMs: number | null;
  /** True once a request waits for the end of the sweep. */
  isAwaited: boolean;
  /** The damage that has stopped the last part. */
  damage?: unknown;
}

/** The progress of a sweep that begins. */
const BEGUN = {
  range: 0,
  after: null,
  isReading: false,
  sequence: 0,
  beganMs: 0,
  nextMs: 0,
  isAwaited: false,
} as const;

interface SweepCallbacks {
  /** See `HistoryTrimmer.delaysSweep`. */
  isDelayed(space: Space): boolean;
  onEnded(space: Space): void;
}

/**
 * Moves the keys that a `RangeTombstone` hides into the history. One page or one entry
 * of a namespace is under way at a time, so other requests get their turns. A new primary begins at
 * the first range again, where it finds only the rows that are left.
 *
 * After a slow part the sweep pauses for as long, so that it leaves half of the time of busy
 * servers to clients (H2). It makes no pauses while a request waits for its end.
 */
export class Sweeps {
  private readonly running = new Map<Key, Progress>();

  constructor(
    private readonly spaces: SpaceWriter,
    private readonly log: OrderedLog,
    private readonly host: HostWith<'integrity'>,
    private readonly reader: RangeReader,
    private readonly callbacks: SweepCallbacks,
  ) {}

  tick(): void {
    for (const space of this.log.spaces) this.host.integrity.guarded(() => this.advance(space));
  }

  /** Call when an entry of the namespace is committed. `isBegun`: it has a range tombstone. */
  onCommitted(prefix: Key, isBegun: boolean): void {
    if (!isBegun && (this.running.size === 0 || !this.running.has(prefix))) return;
    const space = this.log.spaces.find((one) => one.prefix === prefix);
    if (space !== undefined) this.host.integrity.guarded(() => this.advance(space));
  }

  /** Call when a request begins to wait for the sweep of the namespace. */
  hurry(prefix: Key): void {
    const progress = this.running.get(prefix);
    if (progress !== undefined) progress.isAwaited = true;
  }

  /** Returns the lost row that the sweep of the namespace needs, or null. */
  stuckAt(prefix: Key): Damage | null {
    const error = this.running.get(prefix)?.damage;
    const damage = error === undefined ? null : this.host.integrity.note(error);
    return damage?.outlook === 'lost' ? damage : null;
  }

  end(): void {
    this.running.clear();
  }

  /** Call when the namespace was deleted. */
  forget(prefix: Key): void {
    this.running.delete(prefix);
  }

  private advance(space: Space): void {
    const { spaces, log, host, running } = this;
    const state = spaces.rows.stateOf(space, false);
    const { rangeTombstone } = state;
    // Pages have only committed rows.
    if (rangeTombstone === null || spaces.rows.pendingAt(space, Row.rangeTombstone) > 0) {
      running.delete(space.prefix);
      return;
    }
    const { revision } = rangeTombstone;
    const known = running.get(space.prefix);
    const progress: Progress = known?.revision === revision ? known : { ...BEGUN, space, revision };
    running.set(space.prefix, progress);
    if (progress.isReading || progress.sequence > log.commitPoint || !log.mayAct) return;
    const range = rangeTombstone.ranges[progress.range];
    if (range === undefined) {
      const end = {
        key: Row.rangeTombstone,
        value: packRangeTombstone({ ...rangeTombstone, ranges: [] }),
      };
      spaces.logRows(null, space, [end], answerAt(state.revision));
      this.callbacks.onEnded(space);
      return;
    }
    if (this.stuckAt(space.prefix) !== null) return;
    const tookMs = host.now - progress.beganMs;
    progress.nextMs ??= tookMs > EASY_MS ? host.now + tookMs : 0;
    if (host.now < progress.nextMs && !progress.isAwaited) return;
    if (this.callbacks.isDelayed(space)) return;
    [progress.beganMs, progress.nextMs] = [host.now, null];
    const onPage = (rows: readonly NamedRow[] | Damage, hasMore: boolean): void => {
      progress.isReading = false;
      // Otherwise the next tick reads the page again.
      if (rows instanceof Damage || !this.mayLog(progress)) return;
      const keys = rows.map(({ name }) => keyOfNewest(name));
      const own = keys.filter((key, at) => isInRange(key, range) && mayBeHeld(rows[at]!, range));
      try {
        progress.sequence = spaces.sweep(space, own)?.sequence ?? 0;
        progress.damage = undefined;
      } catch (error) {
        progress.damage = error;
        throw error;
      }
      const isEnd = !hasMore || (range.end !== '' && keys.at(-1)! >= range.end);
      progress.after = isEnd ? null : rows.at(-1)!.name;
      if (isEnd) progress.range += 1;
      this.advance(space);
    };
    onPage.cold = (rows: readonly NamedRow[]) =>
      spaces.rows.coldIn(rows, ({ name }) => spaces.rows.formerOf(space, name));
    progress.isReading = true;
    const after = progress.after ?? beforeNewest(range.start);
    this.reader.names(space, after, onPage, Math.min(PART_KEYS, host.settings.deletedAtOnce));
  }

  /**
   * False if the primary has stepped down, the namespace was deleted, or the log takes no entries.
   */
  private mayLog(progress: Progress): boolean {
    const { prefix } = progress.space;
    if (this.running.get(prefix) !== progress || !this.log.mayAct) return false;
    return this.log.spaces.some((one) => one.prefix === prefix);
  }
}

function mayBeHeld({ bytes, damage }: NamedRow, { lease }: DeletedRange): boolean {
  return lease === undefined || damage !== undefined || unpackFormer(bytes).lease === lease;
}
