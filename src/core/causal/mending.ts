import type { BucketId, Key, Ordinal } from '../common/ids.js';
import { causalHalf, lostRecord, strongHalf, toStored } from '../protocol/causal-record.js';
import { DamagedBucket } from '../protocol/outbox.js';
import type { ServerContext } from '../protocol/server-context.js';
import { logOf } from '../view/log-layout.js';
import { isGivenUp, isUp } from '../view/view.js';
import type { CausalBucket } from './bucket.js';
import type { RecordComparison } from './record-comparison.js';
import { holdersOf } from './gossip.js';

/**
 * Fetches damaged records of causal halves from other holders (D7). Until then a lost record stands
 * in the place of each: if the key were absent, the others would take it for deleted.
 */
export class Mending {
  /** Damaged buckets, and the holders whose records have been fetched since. */
  private readonly damaged = new Map<BucketId, Set<Ordinal>>();

  constructor(
    private readonly host: Pick<ServerContext, 'self' | 'view' | 'store' | 'outbox' | 'parking'>,
    private readonly buckets: ReadonlyMap<BucketId, CausalBucket>,
    private readonly sync: RecordComparison,
  ) {}

  onDamage({ bucket: half, key, message }: DamagedBucket): void {
    const { host } = this;
    const id = strongHalf(half);
    if (key !== undefined && this.isDamaged(id, key)) {
      host.store.put(half, toStored(lostRecord(key, host.self)));
    }
    // A comparison that is under way may have passed the key.
    this.sync.stop(id);
    const bucket = this.buckets.get(id);
    if (bucket !== undefined) bucket.isHurt = true;
    const isNews = !this.damaged.has(id);
    this.damaged.set(id, new Set());
    if (!isNews) return;
    const where = { bucket: half, server: host.self, sequence: 0 };
    host.outbox.alarm({ kind: 'damaged', ...where, detail: message });
  }

  /** Call about once a second. */
  tick(): void {
    const { view } = this.host;
    for (const [id, asked] of this.damaged) {
      const [bucket, row] = [this.buckets.get(id), view.rows[id]];
      if (bucket === undefined || row === undefined) {
        this.damaged.delete(id);
        continue;
      }
      const left = this.others(id).filter((one) => !asked.has(one));
      const other = left.find((one) => isUp(view, one));
      if (other !== undefined) this.sync.start(bucket, other);
      // The last one that could have had more was given up.
      else if (left.length === 0 && asked.size > 0) this.heal(bucket);
    }
  }

  /**
   * Call when this server has all records that another holder of the bucket has. `isWhole`: that
   * one knew all writes that are known here. If none does, all holders are asked.
   */
  onSynced(bucket: CausalBucket, from: Ordinal, isWhole: boolean): void {
    const asked = this.damaged.get(bucket.id);
    if (asked === undefined) return;
    asked.add(from);
    if (isWhole || this.others(bucket.id).every((one) => asked.has(one))) this.heal(bucket);
  }

  private heal(bucket: CausalBucket): void {
    bucket.isHurt = false;
    this.damaged.delete(bucket.id);
    this.host.parking.retry(logOf(bucket.id, this.host.view));
  }

  /** The other holders that are not given up. */
  private others(id: BucketId): Ordinal[] {
    const { self, view } = this.host;
    const row = view.rows[id];
    const holders = row === undefined ? [] : Array.from(holdersOf(row));
    return holders.filter((one) => one !== self && !isGivenUp(view, one));
  }

  /** False if a write has replaced the record since the damage was found. */
  private isDamaged(id: BucketId, key: Key): boolean {
    try {
      this.host.store.peek(causalHalf(id), key);
      return false;
    } catch (error) {
      if (error instanceof DamagedBucket) return true;
      throw error;
    }
  }
}
