import { CHUNKS_WHILE_FULL } from '../common/full-disks.js';
import type { BucketId, Key, Ordinal } from '../common/ids.js';
import type { CausalChange } from '../protocol/causal-change.js';
import { recordWireBytes, type CausalRecord, isLost } from '../protocol/causal-record.js';
import type { Environment } from '../protocol/server-context.js';
import { isNewTo } from '../view/view.js';
import type { CausalBucket } from './bucket.js';

/** Estimated size of a tombstone without its key. */
const TOMBSTONE_BYTES = 128;
/** Pause after a comparison that left values out, before the next one with the same server. */
const PAUSE_MS = 5000;

/**
 * Limits the causal records that a server with a full disk stores. The budget for values lets a
 * server return that only restarted. The one for tombstones of absent keys lets it catch up when
 * the values that it lacks are deleted. Other tombstones and repairs always pass, because they take
 * the place of a record. A record that is left out is a lost message: the caller must adopt no
 * vector that stands for it.
 */
export class Intake {
  /** Bytes of values that were stored since the disk became full. */
  private spentBytes = 0;
  /** Bytes of the tombstones of absent keys since then, less those that were removed. */
  private tombstoneBytes = 0;
  /** Buckets that lack values, and when a comparison with each server last left some out. */
  private readonly lagging = new Map<BucketId, Map<Ordinal, number>>();

  constructor(
    private readonly host: Pick<
      Environment,
      'self' | 'now' | 'diskSpace' | 'settings' | 'store' | 'view'
    >,
  ) {}

  /** True while no values are stored. */
  get isClosed(): boolean {
    return this.exceeds(Math.max(this.spentBytes, this.tombstoneBytes));
  }

  private exceeds(bytes: number): boolean {
    const { diskSpace, self, settings } = this.host;
    return diskSpace.isFull(self) && bytes >= CHUNKS_WHILE_FULL * settings.chunkBytes;
  }

  hasSpaceForTombstone(bucket: CausalBucket, key: Key): boolean {
    return !this.exceeds(this.tombstoneBytes) || bucket.has(key, this.host.store);
  }

  /** Call before the change is applied. */
  onChange(bucket: CausalBucket, { records, gone }: CausalChange): void {
    const { diskSpace, self, store } = this.host;
    if (!diskSpace.isFull(self)) return;
    let bytes = this.tombstoneBytes;
    for (const record of records.filter(isTombstone)) {
      const isAdded = !bucket.has(record.key, store) && !bucket.hasRemoved(record, this.host.view);
      if (isAdded) bytes += TOMBSTONE_BYTES + record.key.length;
    }
    for (const { key } of gone) bytes -= TOMBSTONE_BYTES + key.length;
    this.tombstoneBytes = Math.max(0, bytes);
  }

  tick(): void {
    if (this.host.diskSpace.isFull(this.host.self)) return;
    this.spentBytes = this.tombstoneBytes = 0;
    this.lagging.clear();
  }

  /** Returns the records that may be stored. The last message may exceed the budget. */
  admit(bucket: CausalBucket, records: readonly CausalRecord[]): readonly CausalRecord[] {
    if (!this.host.diskSpace.isFull(this.host.self)) return records;
    if (!this.isClosed) {
      for (const record of records)
        if (!isTombstone(record)) this.spentBytes += recordWireBytes(record);
      return records;
    }
    const passes = (record: CausalRecord): boolean =>
      bucket.isRepairedBy(record, this.host) ||
      (isTombstone(record) && this.hasSpaceForTombstone(bucket, record.key));
    // A lost record and the tombstone that it hides are taken together, or not at all.
    const keys = new Set(records.filter((record) => !passes(record)).map(({ key }) => key));
    return records.filter(({ key }) => !keys.has(key));
  }

  /** Call at the end of a comparison that this server began. `isPartial`: it left values out. */
  onCompared(bucket: BucketId, server: Ordinal, isPartial: boolean): void {
    const times = this.lagging.get(bucket) ?? new Map<Ordinal, number>();
    if (isPartial) times.set(server, this.host.now);
    else times.delete(server);
    if (times.size > 0) this.lagging.set(bucket, times);
    else this.lagging.delete(bucket);
  }

  /** True if the bucket lacks values that it cannot store now. */
  lags(bucket: BucketId): boolean {
    return this.isClosed && this.lagging.has(bucket);
  }

  /** True if the bucket is new here, and its copy would take the space of clients (M4). */
  waitsForSpace(bucket: BucketId): boolean {
    const { diskSpace, view, self } = this.host;
    const row = diskSpace.isTight ? view.rows[bucket] : undefined;
    return row !== undefined && isNewTo(row, self);
  }

  /** True if a comparison with the server would come too soon after one that left values out. */
  pauses(bucket: BucketId, server: Ordinal): boolean {
    return this.isClosed && this.host.now - this.partialMs(bucket, server) < PAUSE_MS;
  }

  /** Returns the server whose turn it is, because each may have tombstones that the others lack. */
  nextOf(bucket: BucketId, servers: readonly Ordinal[]): Ordinal | undefined {
    const oldestMs = Math.min(...servers.map((server) => this.partialMs(bucket, server)));
    return servers.find((server) => this.partialMs(bucket, server) === oldestMs);
  }

  private partialMs(bucket: BucketId, server: Ordinal): number {
    return this.lagging.get(bucket)?.get(server) ?? -Infinity;
  }
}

function isTombstone(record: CausalRecord): boolean {
  return record.value === null && !isLost(record);
}
