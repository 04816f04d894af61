import type { BucketId, Key } from '../../core/common/ids.js';
import { BUCKETS } from './rows.js';

/**
 * Proves that LevelDB has neither a row nor a tombstone of a key, for the buckets that are being
 * copied. Only such a key may be loaded, because any trace of it could hide the loaded row.
 *
 * A bucket begins with an edition that has no trace. From then on a row gets into LevelDB only
 * through memory or by a load. A Bloom filter has each key that was in memory, so it errs only by
 * refusing a new key. Loaded keys ascend, so the last one stands for all of them.
 */
export class NewKeys {
  /** The last loaded key of each bucket; undefined if the bucket is not being copied. */
  private readonly loaded = Array.from({ length: BUCKETS }, (): Key | undefined => undefined);
  private buckets = 0;
  /** Null while no bucket is being copied, so that each move begins with an empty one. */
  private filter: Uint8Array | null = null;

  constructor(private readonly filterBytes: number) {}

  /** Call when the bucket has no row in memory, and will get a new edition if it has had rows. */
  begin(bucket: BucketId): void {
    if (this.loaded[bucket] === undefined) this.buckets += 1;
    this.loaded[bucket] = '';
    this.filter ??= new Uint8Array(this.filterBytes);
  }

  end(bucket: BucketId): void {
    if (this.loaded[bucket] !== undefined && --this.buckets === 0) this.filter = null;
    this.loaded[bucket] = undefined;
  }

  /** Call for each row that is added to memory, with the hash of its key. */
  onAdded(bucket: BucketId, hash: number): void {
    const { filter } = this;
    if (filter === null || this.loaded[bucket] === undefined) return;
    filter[(hash >>> 3) % filter.length]! |= 1 << (hash & 7);
  }

  /** Returns true if the key is new. Then the caller must load it. */
  take(bucket: BucketId, key: Key, hash: number): boolean {
    const last = this.loaded[bucket];
    if (last === undefined || key <= last) return false;
    const filter = this.filter!;
    if ((filter[(hash >>> 3) % filter.length]! & (1 << (hash & 7))) !== 0) return false;
    this.loaded[bucket] = key;
    return true;
  }
}
