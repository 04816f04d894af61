import type { BucketId, Key, Ordinal } from '../common/ids.js';
import type { StoredRecord } from '../common/operation.js';
import {
  causalStore,
  fromStored,
  isLost,
  strongStore,
  toStored,
} from '../protocol/causal-record.js';
import { DamagedBucket, type Outlook } from '../protocol/outbox.js';
import { RecordPass } from '../protocol/record-pass.js';
import type { HostWith } from '../protocol/server-context.js';
import { isUp } from '../view/view.js';
import { CausalBucket } from './bucket.js';
import type { RecordComparison } from './record-comparison.js';
import { otherHolders } from './gossip.js';

/** Most lost records of a bucket that are remembered. Their reads find the others again. */
const MOST_KEYS = 65_536;

/**
 * Fetches damaged records of causal stores from other holders (D7). Until then a lost record stands
 * in the place of each: if the key were absent, the others would take it for deleted.
 */
export class CausalRepair {
  /** Damaged buckets, and the holders whose records have been fetched since. */
  private readonly damaged = new Map<BucketId, Set<Ordinal>>();
  /** The keys of lost records in each bucket. True: all other holders were asked in vain. */
  private readonly keys = new Map<BucketId, Map<Key, boolean>>();
  /** Servers whose records have been fetched since the last damage of each bucket. */
  private readonly compared = new Map<BucketId, Set<Ordinal>>();
  /** Buckets of which rows have vanished, so that the store's counts are wrong. */
  private readonly miscounted = new Set<BucketId>();
  /** Causal stores with an alarm that is not resolved. */
  readonly alarmed = new Set<BucketId>();

  constructor(
    private readonly host: HostWith<'integrity' | 'parking'>,
    private readonly buckets: ReadonlyMap<BucketId, CausalBucket>,
    private readonly sync: RecordComparison,
    private readonly onRepaired: (bucket: BucketId) => void,
  ) {}

  onDamage({ bucket: storeId, key, message }: DamagedBucket): Outlook {
    const { host } = this;
    const id = strongStore(storeId);
    if (key === undefined) {
      host.integrity.readAgain(storeId);
      this.miscounted.add(id);
      this.begin(id, message);
      return otherHolders(this.host, id).length === 0 ? 'lost' : 'repairing';
    }
    const keys = this.keys.getOrInsertComputed(id, () => new Map<Key, boolean>());
    if (keys.size >= MOST_KEYS) keys.clear();
    const held = this.held(id, key);
    const wasLost = typeof held === 'object' && isLost(fromStored(held));
    // The store may have an intact record only in memory.
    if (held === 'damaged') {
      const bucket = this.buckets.get(id) ?? new CausalBucket(id, host.self);
      host.integrity.readAgain(storeId);
      host.store.put(storeId, toStored(bucket.lost(key, host.store)));
    } else if (held !== undefined && !wasLost) host.store.put(storeId, held);
    const hasFailed = wasLost && keys.get(key) === true;
    // Reads of a lost key must neither stop comparisons nor hide the vector, which learners need.
    if (!wasLost || !keys.has(key)) this.begin(id, message);
    else if (!this.damaged.has(id)) this.damaged.set(id, new Set());
    keys.set(key, hasFailed);
    if (!wasLost) return 'replaced';
    const asked = this.damaged.get(id)!;
    const mayCome = otherHolders(this.host, id).some(
      (one) => isUp(host.view, one) && !asked.has(one),
    );
    return mayCome && !hasFailed ? 'repairing' : 'lost';
  }

  private begin(id: BucketId, message: string): void {
    const { host } = this;
    // A comparison that is under way may have passed the key.
    this.sync.stop(id);
    const bucket = this.buckets.get(id);
    if (bucket !== undefined) bucket.isDamaged = true;
    this.damaged.set(id, new Set());
    this.compared.set(id, new Set());
    if (this.alarmed.has(causalStore(id))) return;
    this.alarmed.add(causalStore(id));
    const where = { bucket: causalStore(id), server: host.self, sequence: 0 };
    host.outbox.alarm({ kind: 'damaged', ...where, detail: message });
  }

  /** True while another holder may have the only intact copy of a record that is damaged here. */
  get needsOthers(): boolean {
    return this.damaged.entries().some(([id, asked]) => {
      const isLeft = (one: Ordinal): boolean => isUp(this.host.view, one) && !asked.has(one);
      return this.buckets.get(id)?.isDamaged === true && otherHolders(this.host, id).some(isLeft);
    });
  }

  /** Compares a damaged bucket with a server that leaves. True if keys are lost after that. */
  repairFrom(donor: Ordinal, id: BucketId): boolean {
    const bucket = this.buckets.get(id);
    const compared = this.compared.get(id);
    if (bucket === undefined || compared === undefined) return false;
    if (compared.has(donor)) return this.stillLost(id).length > 0;
    this.sync.start(bucket, donor);
    return false;
  }

  /** Call about once a second. */
  tick(): void {
    const { view } = this.host;
    for (const [id, asked] of this.damaged) {
      const [bucket, row] = [this.buckets.get(id), view.rows[id]];
      if (bucket === undefined || row === undefined) {
        this.damaged.delete(id);
        this.keys.delete(id);
        continue;
      }
      this.askNext(bucket, asked);
    }
    for (const storeId of this.alarmed) {
      const id = strongStore(storeId);
      if (!this.isRepaired(id)) continue;
      this.alarmed.delete(storeId);
      this.compared.delete(id);
      this.onRepaired(id);
      const where = { bucket: storeId, server: this.host.self, sequence: 0 };
      const detail = 'the damaged records are replaced';
      this.host.outbox.alarm({ kind: 'repaired', ...where, detail });
    }
  }

  private askNext(bucket: CausalBucket, asked: ReadonlySet<Ordinal>): void {
    const left = otherHolders(this.host, bucket.id).filter((one) => !asked.has(one));
    const other = left.find((one) => isUp(this.host.view, one));
    if (other !== undefined) this.sync.start(bucket, other);
    // All were asked, or the last one that could have had more was given up.
    else if (left.length === 0 && asked.size > 0) this.heal(bucket);
  }

  /** True if no holder is being asked, and no key is lost. Forgets the keys that were replaced. */
  private isRepaired(id: BucketId): boolean {
    if (this.damaged.has(id) && otherHolders(this.host, id).length > 0) return false;
    const keys = this.keys.get(id);
    for (const key of keys?.keys() ?? []) {
      if (this.isLost(id, key)) return false;
      keys!.delete(key);
    }
    return true;
  }

  /**
   * Call when this server has all records that another holder of the bucket has. `isWhole`: that
   * one knew all writes that are known here. If none does, all holders are asked.
   */
  onSynced(bucket: CausalBucket, from: Ordinal, isWhole: boolean): void {
    this.compared.get(bucket.id)?.add(from);
    const asked = this.damaged.get(bucket.id);
    if (asked === undefined) return;
    asked.add(from);
    // The record may be lost on that holder, too.
    if (isWhole && this.stillLost(bucket.id).length === 0) this.heal(bucket);
    // At once, because other comparisons of the bucket may repeat until it is repaired.
    else this.askNext(bucket, asked);
  }

  /**
   * Like `onSynced`, but a full disk has left out records of keys that are not lost. The row of one
   * of these keys may be among those that have vanished.
   */
  onPartial(bucket: CausalBucket, from: Ordinal, isWhole: boolean): void {
    if (!this.miscounted.has(bucket.id)) this.onSynced(bucket, from, isWhole);
  }

  private stillLost(id: BucketId): Key[] {
    return Array.from(this.keys.get(id)?.keys() ?? []).filter((key) => this.isLost(id, key));
  }

  private isLost(id: BucketId, key: Key): boolean {
    const held = this.held(id, key);
    return typeof held === 'object' && isLost(fromStored(held));
  }

  private heal(bucket: CausalBucket): void {
    bucket.isDamaged = false;
    this.damaged.delete(bucket.id);
    this.keys.set(bucket.id, new Map(this.stillLost(bucket.id).map((key) => [key, true])));
    const { host } = this;
    host.parking.retryAll();
    if (!this.miscounted.delete(bucket.id)) return;
    new RecordPass(host, [causalStore(bucket.id)], 'recount').run(() => undefined);
  }

  private held(id: BucketId, key: Key): StoredRecord | 'damaged' | undefined {
    try {
      return this.host.store.get(causalStore(id), key);
    } catch (error) {
      if (error instanceof DamagedBucket) return 'damaged';
      throw error;
    }
  }
}
