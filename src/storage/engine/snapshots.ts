import { performance } from 'node:perf_hooks';

import type { BucketId, Key } from '../../core/common/ids.js';
import { sizeOf, type StoredRecord } from '../../core/common/operation.js';
import {
  isDamageMark,
  type KeptPageRequest,
  type KeptWrite,
  type ScanPage,
} from '../../core/protocol/outbox.js';
import { beyond } from './binary-search.js';
import { inKeyOrder } from './layer.js';
import type { Database } from './open.js';
import { Pace } from './pace.js';
import type { RowCopy } from './row-memory.js';
import { damagedKey, linkIn, recordKey } from './rows.js';
import { decoded, Merge, pageOf, type Source } from './scan.js';
import type { ValueFiles } from './value-files.js';

/** Most snapshots at once, because each may hold the newest writes in memory a second time. */
const MOST = 4;
/** Writes that are held in memory for all of them, in bytes; the last one may go beyond. */
const MOST_BYTES = 32 * 1024 * 1024;
/** Unread snapshots are dropped after this time, as they keep deleted records on the disk, ms. */
const IDLE_MS = 600_000;

/** The records of some buckets at one instant, apart from the rows in the engine. */
export interface State {
  readonly editions: Source['editions'];
  readonly copy: RowCopy;
}

/** The records of one log in a snapshot. */
interface Part {
  readonly editions: Source['editions'];
  /** The writes that `rows` may lack, in key order. The first call sorts them. */
  readonly writes: () => Promise<readonly KeptWrite[]>;
  readonly buckets: readonly BucketId[];
  readonly rows: ReturnType<Database['snapshot']>;
  readonly releaseFiles: () => void;
}

/** A kept snapshot. Its parts close when it is given up and its last reader has finished. */
class Snapshot {
  readonly parts: Part[] = [];
  /** Size of the writes that the parts hold in memory. */
  bytes = 0;
  private readers = 0;
  private isGivenUp = false;
  private readonly timer: NodeJS.Timeout;

  constructor(onIdle: () => void) {
    this.timer = setTimeout(onIdle, IDLE_MS).unref();
  }

  partOf(bucket: BucketId): Part | undefined {
    return this.parts.find(({ buckets }) => buckets.includes(bucket));
  }

  /** Restarts the idle timer, and keeps the snapshot open until the result is called. */
  hold(): () => Promise<void> {
    this.timer.refresh();
    this.readers += 1;
    return () => {
      this.readers -= 1;
      return this.closeIfUnused();
    };
  }

  giveUp(): void {
    clearTimeout(this.timer);
    this.isGivenUp = true;
    void this.closeIfUnused();
  }

  private async closeIfUnused(): Promise<void> {
    if (!this.isGivenUp || this.readers > 0) return;
    for (const { releaseFiles } of this.parts) releaseFiles();
    await Promise.all(this.parts.map(({ rows }) => rows.close()));
  }
}

/** This server's parts of snapshots of the cluster, by their ids. */
export class Snapshots {
  /** In order of use, the latest last. */
  private readonly kept = new Map<string, Snapshot>();

  constructor(
    private readonly database: Database,
    private readonly values: ValueFiles,
  ) {}

  get isEmpty(): boolean {
    return this.kept.size === 0;
  }

  has(id: string, bucket: BucketId): boolean {
    return this.kept.get(id)?.partOf(bucket) !== undefined;
  }

  /** Adds a part to a snapshot. `more` replaces records of `state`. */
  keep(id: string, buckets: readonly BucketId[], state: State, more: readonly KeptWrite[]): void {
    const snapshot = this.kept.get(id) ?? new Snapshot(() => this.release(id));
    let sorted: Promise<KeptWrite[]> | undefined;
    snapshot.parts.push({
      buckets,
      editions: state.editions,
      writes: () => (sorted ??= inKeyOrder([more, state.copy.writes], '', new Pace(() => 0))),
      rows: this.database.snapshot(),
      releaseFiles: this.values.hold(),
    });
    snapshot.bytes += state.copy.bytes + sizeOf(more.flatMap(({ record }) => record ?? []));
    this.use(id, snapshot);
    for (const oldest of this.kept.keys()) {
      if (oldest === id || (this.kept.size <= MOST && this.bytes <= MOST_BYTES)) break;
      this.release(oldest);
    }
  }

  /** Resolves to null if the part is not kept. Rejects with DamagedBucket. */
  async read(request: KeptPageRequest): Promise<ScanPage | null> {
    const { snapshot: id, bucket, start, end, keys } = request;
    const snapshot = this.kept.get(id);
    const part = snapshot?.partOf(bucket);
    if (snapshot === undefined || part === undefined) return null;
    this.use(id, snapshot);
    const release = snapshot.hold();
    const writes = await part.writes();
    if (keys.length > 0) {
      try {
        return await this.recordsAt(part, writes, request);
      } finally {
        await release();
      }
    }
    const placeOf = (bound: Key): number => beyond(writes, ({ key }) => key >= bound);
    const within = writes.slice(placeOf(start), end === '' ? writes.length : placeOf(end));
    const newer = { writes: within, isCut: false };
    const source = { editions: part.editions, newer, snapshot: part.rows, release };
    return pageOf(new Merge(this.database, this.values, source, request), request);
  }

  release(id: string): void {
    this.kept.get(id)?.giveUp();
    this.kept.delete(id);
  }

  releaseAll(): void {
    for (const id of Array.from(this.kept.keys())) this.release(id);
  }

  private async recordsAt(
    part: Part,
    writes: readonly KeptWrite[],
    request: KeptPageRequest,
  ): Promise<ScanPage> {
    const { bucket, keys, bytes: most } = request;
    const records: StoredRecord[] = [];
    let [bytes, read] = [0, 0];
    for (; read < keys.length && bytes < most; read += 1) {
      const key = keys[read]!;
      const write = writes[beyond(writes, (one) => one.key >= key)];
      const record = write?.key === key ? write.record : await this.storedAt(part, bucket, key);
      if (record === null) continue;
      records.push(record);
      bytes += sizeOf([record]);
    }
    const damage = records.filter(isDamageMark).map(({ key }) => damagedKey(bucket, key));
    if (damage.length > 0 && request.passesDamage !== true) throw damage[0]!;
    return { records, more: read < keys.length, ...(damage.length > 0 && { damage }) };
  }

  private async storedAt(part: Part, bucket: BucketId, key: Key): Promise<StoredRecord | null> {
    const edition = part.editions.get(bucket);
    if (edition === undefined) return null;
    const rowKey = recordKey(bucket, edition, key);
    const { database, values } = this;
    const options = { snapshot: part.rows };
    if (values.reads.mayBlock) {
      const beganMs = performance.now();
      const row = database.getSync(rowKey, options);
      values.reads.onBlocked(beganMs);
      return row === undefined ? null : decoded(values, rowKey, row, false);
    }
    return values.reads.inPool(async () => {
      const row = await database.get(rowKey, options);
      if (row === undefined) return null;
      const link = linkIn(rowKey, row);
      const entry = link === null ? undefined : await values.fetch(link).catch(() => undefined);
      return decoded(values, rowKey, row, false, entry);
    });
  }

  private use(id: string, snapshot: Snapshot): void {
    this.kept.delete(id);
    this.kept.set(id, snapshot);
  }

  private get bytes(): number {
    return this.kept.values().reduce((sum, { bytes }) => sum + bytes, 0);
  }
}
