import { sizeOf } from '../../core/common/operation.js';
import type { KeptPageRequest } from '../../core/protocol/outbox.js';
import type { ValueFiles } from './value-files.js';
import type { Database } from './open.js';
import type { Source } from './scan.js';

/** Most snapshots at once, because each may hold the newest writes in memory a second time. */
const MOST = 4;
/** Writes that are held in memory for all of them, in bytes; the last one may go beyond. */
const MOST_BYTES = 32 * 1024 * 1024;
/** Unread snapshots are dropped after this time, as they keep deleted records on the disk, ms. */
const IDLE_MS = 600_000;

/** The records of some buckets at one instant, apart from the rows in the engine. */
export type State = Pick<Source, 'editions' | 'newer'>;

type DatabaseSnapshot = ReturnType<Database['snapshot']>;

/** A kept snapshot. Its engine part closes when it is given up and its last reader has ended. */
class Snapshot {
  private readers = 0;
  private isGivenUp = false;
  private timer: NodeJS.Timeout | null = null;

  constructor(
    readonly state: State,
    readonly rows: DatabaseSnapshot,
    private readonly releaseFiles: () => void,
    private readonly onIdle: () => void,
  ) {
    this.touch();
  }

  /** Restarts the idle timer. */
  touch(): void {
    if (this.timer !== null) clearTimeout(this.timer);
    this.timer = setTimeout(this.onIdle, IDLE_MS).unref();
  }

  /** Keeps the snapshot open until the returned function is called. */
  hold(): () => Promise<void> {
    this.readers += 1;
    return () => {
      this.readers -= 1;
      return this.closeIfUnused();
    };
  }

  giveUp(): void {
    if (this.timer !== null) clearTimeout(this.timer);
    this.isGivenUp = true;
    void this.closeIfUnused();
  }

  private async closeIfUnused(): Promise<void> {
    if (!this.isGivenUp || this.readers > 0) return;
    this.releaseFiles();
    await this.rows.close();
  }
}

/** Snapshots of buckets, by the numbers that clients gave them. */
export class Snapshots {
  /** In order of use, the latest last. */
  private readonly kept = new Map<number, Snapshot>();

  constructor(
    private readonly database: Database,
    private readonly values: ValueFiles,
  ) {}

  get isEmpty(): boolean {
    return this.kept.size === 0;
  }

  has(number: number): boolean {
    return this.kept.has(number);
  }

  keep(number: number, state: State): void {
    for (const oldest of this.kept.keys()) {
      if (this.kept.size < MOST && this.bytes + bytesOf(state) <= MOST_BYTES) break;
      this.release(oldest);
    }
    const onIdle = (): void => this.release(number);
    this.kept.set(
      number,
      new Snapshot(state, this.database.snapshot(), this.values.hold(), onIdle),
    );
  }

  /** Returns the records from `start` on; null if the snapshot is not kept. */
  read({ snapshot: number, skipped, start, end }: KeptPageRequest): Source | null {
    const snapshot = this.kept.get(number);
    if (snapshot === undefined) return null;
    snapshot.touch();
    this.kept.delete(number);
    this.kept.set(number, snapshot);
    const { editions, newer } = snapshot.state;
    const writes = newer.writes.filter(({ key }) => key >= start && (end === '' || key < end));
    return {
      editions: new Map([...editions].filter(([bucket]) => !skipped.includes(bucket))),
      newer: { writes, isCut: false },
      snapshot: snapshot.rows,
      release: snapshot.hold(),
    };
  }

  private get bytes(): number {
    return Array.from(this.kept.values()).reduce((sum, { state }) => sum + bytesOf(state), 0);
  }

  releaseAll(): void {
    for (const number of Array.from(this.kept.keys())) this.release(number);
  }

  private release(number: number): void {
    this.kept.get(number)?.giveUp();
    this.kept.delete(number);
  }
}

function bytesOf({ newer }: State): number {
  return sizeOf(newer.writes.flatMap(({ record }) => record ?? []));
}
