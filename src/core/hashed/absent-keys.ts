import { murmur3 } from '../common/hash.js';
import type { Key } from '../common/ids.js';
import type { EntryWrite } from '../protocol/entry.js';

/** Keys of one generation: for each log, and for each of its buckets. */
const REMEMBERED = { log: 1024, bucket: 32 } as const;

/**
 * Stamps for the keys that a `getr` has found absent, in place of versions (D3). After a delete of
 * a key, its stamp exceeds all earlier stamps of the log. Writes of other keys do not change it.
 *
 * Two generations of hashes are kept. A key that is forgotten, or shares its hash with a deleted
 * one, gets a new stamp, which only costs a `getr` another round.
 */
export class AbsentKeys {
  private newer = new Map<number, number>();
  private older = new Map<number, number>();
  private readonly most: number;

  constructor(
    /** Begins at the commit point, because a new log continues under the ballot of a former one. */
    private nextStamp: number,
    buckets: number,
  ) {
    this.most = REMEMBERED.log + REMEMBERED.bucket * buckets;
  }

  stampOf(key: Key): number {
    const hash = murmur3(key) | 0;
    const stamp = this.newer.get(hash) ?? this.older.get(hash) ?? this.nextStamp;
    if (this.newer.size >= this.most) [this.older, this.newer] = [this.newer, new Map()];
    this.newer.set(hash, stamp);
    return stamp;
  }

  /** Call for each committed entry that may have deleted keys, before the next read. */
  onCommitted(writes: readonly EntryWrite[]): void {
    this.nextStamp += 1;
    if (this.newer.size + this.older.size === 0) return;
    for (const { key } of writes) {
      const hash = murmur3(key) | 0;
      this.newer.delete(hash);
      this.older.delete(hash);
    }
  }
}
