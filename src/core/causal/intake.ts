import type { BucketId, Key, Ordinal } from '../common/ids.js';
import type { CausalChange } from '../protocol/causal-change.js';
import { bytesOf, type CausalRecord, isLost } from '../protocol/causal-record.js';
import type { ServerContext } from '../protocol/server-context.js';
import type { CausalBucket } from './bucket.js';

/** Each of the two budgets of a full disk, in multiples of `chunkBytes`. */
const CHUNKS_WHILE_FULL = 64;
/** Approximate size of a stored tombstone without its key. */
const TOMBSTONE_BYTES = 96;
/** Pause after a comparison that left records out, before the next one with the same server. */
const PAUSE_MS = 5000;

/**
 * Limits the causal records that a server with a full disk stores (M1). Values have a budget, which
 * lets a server return that only restarted. Tombstones of absent keys have another one, which each
 * removal refills. Tombstones of stored keys and repairs always pass, because they replace a row. A
 * record that is left out is a lost message: the caller must adopt no vector that stands for it.
 */
export class Intake {
  /** Bytes of values that were stored since the disk became full. */
  private valueBytes = 0;
  /** Bytes of the tombstones that were added since then, less those of removed records. */
  private tombstoneBytes = 0;
  /** Buckets that lack records, and when a comparison with each server last left some out. */
  private readonly lagging = new Map<BucketId, Map<Ordinal, number>>();

  constructor(
    private readonly host: Pick<ServerContext, 'self' | 'now' | 'room' | 'settings' | 'store'>,
  ) {}

  /** True while the only values that are stored are repairs. */
  get refusesValues(): boolean {
    return this.isSpent(this.valueBytes);
  }

  /** True while a tombstone of the key is not stored. */
  refusesTombstone(bucket: CausalBucket, key: Key): boolean {
    return this.isSpent(this.tombstoneBytes) && !bucket.has(key, this.host.store);
  }

  tick(): void {
    if (this.isFull) return;
    this.valueBytes = 0;
    this.tombstoneBytes = 0;
    this.lagging.clear();
  }

  /** Returns the records that may be stored. The last message may exceed a budget. */
  admit(bucket: CausalBucket, records: readonly CausalRecord[]): readonly CausalRecord[] {
    if (!this.isClosed) return records;
    const isRefused = (record: CausalRecord): boolean =>
      isTombstone(record) ? this.refusesTombstone(bucket, record.key) : this.refusesValues;
    const refused = records.filter((one) => isRefused(one) && !bucket.misses(one, this.host.store));
    // A lost record and the write that it hides are taken together, or not at all.
    const keys = new Set(refused.map(({ key }) => key));
    return records.filter(({ key }) => !keys.has(key));
  }

  /** Call before any change is applied, also that of a client. */
  onChange(bucket: CausalBucket, { records, gone }: CausalChange): void {
    if (!this.isFull) return;
    const { store } = this.host;
    for (const record of records) {
      if (!isTombstone(record)) this.valueBytes += bytesOf(record);
      else if (!bucket.has(record.key, store) && !bucket.hasRemoved(record)) {
        this.tombstoneBytes += TOMBSTONE_BYTES + record.key.length;
      }
    }
    for (const stamp of gone) {
      if (this.tombstoneBytes === 0 || isLost(stamp) || !bucket.holds(stamp, store)) continue;
      this.tombstoneBytes = Math.max(0, this.tombstoneBytes - TOMBSTONE_BYTES - stamp.key.length);
    }
  }

  /** Call at the end of a comparison that this server began. `isPartial`: it left records out. */
  onCompared(bucket: BucketId, server: Ordinal, isPartial: boolean): void {
    const times = this.lagging.get(bucket) ?? new Map<Ordinal, number>();
    if (isPartial) times.set(server, this.host.now);
    else times.delete(server);
    if (times.size > 0) this.lagging.set(bucket, times);
    else this.lagging.delete(bucket);
  }

  /** True if the bucket lacks records that it cannot store now. */
  lags(bucket: BucketId): boolean {
    return this.isClosed && this.lagging.has(bucket);
  }

  /** True if a comparison with the server would come too soon after one that left records out. */
  pauses(bucket: BucketId, server: Ordinal): boolean {
    return this.isClosed && this.host.now - this.partialMs(bucket, server) < PAUSE_MS;
  }

  /** Returns the server whose turn it is, because each may have tombstones that the others lack. */
  nextOf(bucket: BucketId, servers: readonly Ordinal[]): Ordinal | undefined {
    const oldestMs = Math.min(...servers.map((server) => this.partialMs(bucket, server)));
    return servers.find((server) => this.partialMs(bucket, server) === oldestMs);
  }

  private get isFull(): boolean {
    return this.host.room.isFull(this.host.self);
  }

  private get isClosed(): boolean {
    return this.isSpent(Math.max(this.valueBytes, this.tombstoneBytes));
  }

  private isSpent(bytes: number): boolean {
    return bytes >= CHUNKS_WHILE_FULL * this.host.settings.chunkBytes && this.isFull;
  }

  private partialMs(bucket: BucketId, server: Ordinal): number {
    return this.lagging.get(bucket)?.get(server) ?? -Infinity;
  }
}

export function isTombstone(record: CausalRecord): boolean {
  return record.value === null && !isLost(record);
}
