import type { BucketId, Ordinal } from '../common/ids.js';
import { type CausalRecord, isLost, recordWireBytes } from '../protocol/causal-record.js';
import type { ServerContext } from '../protocol/server-context.js';

/** Budget of a full disk for the values of other holders, in multiples of `chunkBytes`. */
const CHUNKS_WHILE_FULL = 64;
/** Pause after a comparison that left values out, before the next one with the same server. */
const PAUSE_MS = 5000;

/**
 * Limits the values that a server with a full disk stores from other holders. The budget lets a
 * server return that only restarted. Beyond it only tombstones pass, because they free space. A
 * value that is left out is a lost message: the caller must adopt no vector that stands for it.
 */
export class Intake {
  /** Bytes of values that were stored since the disk became full. */
  private spentBytes = 0;
  /** Buckets that lack values, and when a comparison with each server last left some out. */
  private readonly lagging = new Map<BucketId, Map<Ordinal, number>>();

  constructor(private readonly host: Pick<ServerContext, 'self' | 'now' | 'room' | 'settings'>) {}

  /** True while no values are stored. */
  get isClosed(): boolean {
    const { room, self, settings } = this.host;
    return room.isFull(self) && this.spentBytes >= CHUNKS_WHILE_FULL * settings.chunkBytes;
  }

  tick(): void {
    if (this.host.room.isFull(this.host.self)) return;
    this.spentBytes = 0;
    this.lagging.clear();
  }

  /** Returns the records that may be stored. The last message may exceed the budget. */
  admit(records: readonly CausalRecord[]): readonly CausalRecord[] {
    if (!this.host.room.isFull(this.host.self)) return records;
    const values = records.filter((record) => !isTombstone(record));
    if (!this.isClosed) {
      for (const record of values) this.spentBytes += recordWireBytes(record);
      return records;
    }
    // A lost record and the tombstone that it hides are taken together, or not at all.
    const keys = new Set(values.map(({ key }) => key));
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
