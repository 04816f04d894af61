import type { Buffer } from 'node:buffer';

import type { Database } from './open.js';
import type { KeyedRow } from './packed-rows.js';
import { RowPages } from './row-pages.js';

export interface RowIterator {
  nextv(size: number): Promise<KeyedRow[]>;
  close(): Promise<void>;
}

/** Bounds and direction of a read. No row has the key of a bound. */
export interface RowWalk {
  readonly gte: Buffer;
  readonly lt: Buffer;
  readonly reverse: boolean;
  readonly highWaterMarkBytes: number;
}

/** The rows that follow `after` in the direction of a walk; none if the walk ends there. */
interface Run {
  readonly after: Buffer;
  /** The direction and the end of the walk. Strings compare many times faster than buffers. */
  readonly goal: string;
  readonly reading: Promise<KeyedRow[]>;
  /** Null until they are read. */
  rows: KeyedRow[] | null;
}

/** Runs that are kept. Each has about `highWaterMarkBytes` at most. */
const MOST_RUNS = 32;

/**
 * Lets concurrent walks of a range share their reads from LevelDB. A scan, count or clear has one
 * walk for each log, and a server may read for several logs (docs/decisions/0027). The walk that is
 * ahead waits for LevelDB, so the others catch up.
 *
 * Only walks that began at the same `ChainedLevel.writeCount` share rows. Their rows can differ
 * only by a batch that was being written, whose records each of them also has from memory.
 */
export class SharedReads {
  private runs: Run[] = [];
  private writeCount = -1;

  constructor(private readonly database: Database) {}

  /** Returns an iterator over the rows as they are now. */
  open(walk: RowWalk): RowIterator {
    const { database } = this;
    if (this.writeCount !== database.writeCount) this.runs = [];
    this.writeCount = database.writeCount;
    const { runs } = this;
    const { reverse } = walk;
    const [first, end] = reverse ? [walk.lt, walk.gte] : [walk.gte, walk.lt];
    const goal = `${reverse}${end.toString('latin1')}`;
    const isBefore = (one: Buffer, other: Buffer): boolean =>
      one.compare(other) === (reverse ? 1 : -1);
    const own = new RowPages(database, walk);
    let [after, ownAfter] = [first, first];
    // A damaged key may be out of order, and must not lead back to an earlier run.
    const used = new WeakSet<Run>();

    const hasNext = (run: Run): boolean => {
      if (run.goal !== goal || used.has(run) || isBefore(after, run.after)) return false;
      const last = run.rows?.at(-1)?.[0];
      return last === undefined ? after.equals(run.after) : isBefore(after, last);
    };
    const readOwn = async (size: number): Promise<KeyedRow[]> => {
      if (ownAfter !== after) {
        // The iterator has the row with this key, unless that came with the batch named above.
        own.seek(after);
        const [row] = await own.nextv(1);
        if (row?.[0].equals(after) !== true) own.seek(after);
      }
      const rows = await own.nextv(size);
      ownAfter = rows.at(-1)?.[0] ?? after;
      return rows;
    };
    const begin = (size: number): Run => {
      const run: Run = { after, goal, reading: readOwn(size), rows: null };
      if (runs.push(run) > MOST_RUNS) runs.shift();
      return run;
    };
    const nextRows = async (size: number): Promise<KeyedRow[]> => {
      const run = runs.findLast(hasNext) ?? begin(size);
      used.add(run);
      const rows = await run.reading.catch((error: unknown) => {
        runs.length = 0;
        throw error;
      });
      run.rows = rows;
      return run.after === after
        ? rows
        : rows.slice(rows.findIndex(([key]) => isBefore(after, key)));
    };
    let left: KeyedRow[] = [];
    return {
      async nextv(size) {
        if (left.length === 0) left = await nextRows(size);
        const rows = left.slice(0, size);
        left = left.slice(size);
        after = rows.at(-1)?.[0] ?? after;
        return rows;
      },
      close: () => own.close(),
    };
  }
}
