import { Buffer } from 'node:buffer';
import { createHash } from 'node:crypto';

import { assert } from '../../core/common/assert.js';
import type { BucketId, Key, Version } from '../../core/common/ids.js';
import { sizeOf, type StoredRecord } from '../../core/common/operation.js';
import { recordHash } from '../../core/common/keyed-hash.js';
import { isCausalStore, isStoredAsLost } from '../../core/protocol/causal-record.js';
import {
  type CopiedRecord,
  DamagedBucket,
  damageMark,
  type Digested,
  type DigestOptions,
  fingerprintIn,
  isDamageMark,
  type KeptWrite,
  MOST_DAMAGED,
  type NeededRow,
  type PageRequest,
  type RecordCounts,
  type ScanPage,
  type ServerStore,
  type StateStore,
} from '../../core/protocol/outbox.js';
import { earlierEnd, isBefore } from '../../core/records/range-lists.js';
import { headOfValue } from '../../core/records/value-head.js';
import { isUserKey, namespaceOf } from '../../core/view/namespace.js';
import type { Prng } from '../checkers/prng.js';
import { rawPage, recordsIn } from './raw-rows.js';
import { type ColdReads, RowCache } from './row-cache.js';

const NO_BYTES = new Uint8Array(0);

export type Records = Map<BucketId, Map<Key, StoredRecord>>;

/** One write. `record` null removes the key, `key` null clears the bucket. */
interface Write {
  readonly bucket: BucketId;
  readonly key: Key | null;
  readonly record: StoredRecord | null;
}

function apply(records: Records, { bucket, key, record }: Write): void {
  if (key === null) {
    records.delete(bucket);
    return;
  }
  let held = records.get(bucket);
  if (held === undefined) {
    held = new Map();
    records.set(bucket, held);
  }
  if (record === null) held.delete(key);
  else held.set(key, record);
}

function inOrder(left: Key, right: Key): number {
  return left < right ? -1 : 1;
}

/** Returns the index of the first key that is not before `key`. */
function placeOf(keys: readonly Key[], key: Key): number {
  let low = 0;
  let high = keys.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (keys[middle]! < key) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Computes `StateStore.countsIn` from the records of a bucket. */
export function countsIn(held: Iterable<StoredRecord>, namespace: number): RecordCounts {
  let [records, bytes] = [0, 0];
  for (const { key, value } of held) {
    if (namespaceOf(key) !== namespace) continue;
    if (isUserKey(key)) records += 1;
    bytes += key.length + value.length;
  }
  return { records, bytes };
}

/** Computes `StateStore.fingerprint` from the record as it was written. */
export function fingerprintOf(record: StoredRecord | undefined): number {
  if (record === undefined) return 0;
  return isDamageMark(record) ? fingerprintIn(record) : recordHash(0, record) >>> 0;
}

/** Reads these keys as a page: see `PageRequest.passesDamage`. Throws DamagedBucket. */
export function pageOf(
  store: Pick<StateStore, 'get'>,
  places: readonly { readonly bucket: BucketId; readonly key: Key }[],
  request: Pick<PageRequest, 'records' | 'isHead' | 'passesDamage'>,
): ScanPage {
  const records: StoredRecord[] = [];
  const damage: DamagedBucket[] = [];
  for (const { bucket, key } of places.slice(0, request.records)) {
    try {
      const record = store.get(bucket, key)!;
      records.push(
        request.isHead ? { ...record, value: headOfValue(bucket, record.value) } : record,
      );
    } catch (error) {
      if (!(error instanceof DamagedBucket)) throw error;
      if (request.passesDamage !== true && records.length === 0) throw error;
      if (request.passesDamage !== true) break;
      records.push(damageMark(key));
      damage.push(error);
    }
  }
  return { records, more: places.length > records.length, ...(damage.length > 0 && { damage }) };
}

/** Computes the answer to `Outbox.digest` from a scan. It ignores the time. */
export function digestOf(
  store: { scan(request: PageRequest): ScanPage },
  buckets: readonly BucketId[],
  options: DigestOptions,
): Digested {
  const request = { ...options, passesDamage: true };
  const pages = buckets.map((bucket) => store.scan({ ...request, buckets: [bucket] }));
  const all = pages.flatMap(({ records }) => records).toSorted((a, b) => inOrder(a.key, b.key));
  let bytes = 0;
  const last = all.find((record, at) => {
    bytes += sizeOf([record]);
    return at + 1 >= options.records || bytes >= options.bytes;
  });
  const end = last === undefined ? options.end : earlierEnd(`${last.key}\0`, options.end);
  const damage: DamagedBucket[] = [];
  const digests = buckets.map((bucket, at) => {
    const records = pages[at]!.records.filter(({ key }) => isBefore(key, end));
    const hurt = records.filter((one) => {
      return isDamageMark(one) || (options.purpose === 'release' && isStoredAsLost(bucket, one));
    });
    for (const { key } of hurt) damage.push(new DamagedBucket(bucket, `${key} is damaged`, key));
    const text = records.map(({ key, value, version }) => `${key}@${version}=${value.join()}`);
    if (text.length === 0) return 'none';
    return hurt.length > 0 ? '' : createHash('sha256').update(text.join(';')).digest('hex');
  });
  const records = all.filter(({ key }) => isBefore(key, end)).length;
  return { digests, end, records, damage: damage.slice(0, MOST_DAMAGED) };
}

function copyAll(records: Records): Records {
  return new Map(Array.from(records, ([bucket, held]) => [bucket, new Map(held)]));
}

/**
 * The state store of one server. Reads return every write at once; the disk lags behind and applies
 * writes in order. A crash keeps flushed writes and any number of the oldest later ones.
 */
export class SimulatedStore implements ServerStore {
  readonly isStarting = false;
  private live: Records = new Map();
  private disk: Records = new Map();
  /** Writes that are not flushed yet. */
  private pending: Write[] = [];
  private flushed = 0;
  /** The last value of `bytes`, and the state that it is of. */
  private measured = { live: this.live, writes: 0, bytes: 0 };
  private readonly damaged = new Set<string>();
  private peeked: Uint8Array[] = [];
  /** Keys of `live` in order, for the buckets that were read in order. */
  private readonly sorted = new Map<BucketId, Key[]>();

  /** Null if all rows are in memory. */
  cache: RowCache | null = null;

  constructor(private readonly random: Prng) {}

  limitMemory(settings: ColdReads): void {
    this.cache = new RowCache(settings, this.random.fork('cache'), (bucket, key) =>
      this.live.get(bucket)?.get(key),
    );
  }

  get isSlow(): boolean {
    return this.cache?.isSlow ?? false;
  }

  warm(row: NeededRow): boolean {
    return this.cache?.warm(row) ?? true;
  }

  /** `cache`: null for a read beside the memory, as that of a scan. */
  get(bucket: BucketId, key: Key, isHead = false, cache = this.cache): StoredRecord | undefined {
    this.verify(bucket, key);
    return cache === null ? this.live.get(bucket)?.get(key) : cache.read({ bucket, key, isHead });
  }

  /** The next write wipes the value, so that every use after it is noticed. */
  peek(bucket: BucketId, key: Key, isHead = false): StoredRecord | undefined {
    const record = this.get(bucket, key, isHead);
    if (record === undefined) return undefined;
    const value = new Uint8Array(isHead ? headOfValue(bucket, record.value) : record.value);
    this.peeked.push(value);
    return { ...record, value };
  }

  /** Makes the record fail its checksum until it is written again. */
  damage(bucket: BucketId, key: Key): void {
    this.damaged.add(`${bucket}/${key}`);
  }

  isDamaged(bucket: BucketId, key: Key): boolean {
    const record = this.live.get(bucket)?.get(key);
    if (record === undefined) return false;
    return isDamageMark(record) || (this.damaged.size > 0 && this.damaged.has(`${bucket}/${key}`));
  }

  /** Throws DamagedBucket. */
  private verify(bucket: BucketId, key: Key): void {
    if (this.isDamaged(bucket, key)) throw new DamagedBucket(bucket, `${key} is damaged`, key);
  }

  put(bucket: BucketId, record: StoredRecord): Version {
    const { version = 0 } = this.live.get(bucket)?.get(record.key) ?? {};
    this.write({ bucket, key: record.key, record });
    return version;
  }

  beginCopy(buckets: readonly BucketId[]): void {
    const isEmpty = buckets.every((bucket) => this.counts(bucket).records === 0);
    assert(isEmpty, 'only empty buckets are announced for loads');
  }

  endCopy(): void {
    // A load is a put here.
  }

  readonly recordsIn = recordsIn;

  load(_: number, records: readonly CopiedRecord[]): number {
    for (const { bucket, key, value, version } of records)
      this.put(bucket, { key, value, version });
    return records.length;
  }

  append(bucket: BucketId, record: StoredRecord): void {
    const { key, value, version } = record;
    const before = this.get(bucket, key);
    if ((before?.version ?? 0) >= version) return;
    const whole = Buffer.concat([before?.value ?? NO_BYTES, value]);
    this.write({ bucket, key, record: { key, value: whole, version } });
  }

  remove(bucket: BucketId, key: Key): void {
    this.write({ bucket, key, record: null });
  }

  fingerprint(bucket: BucketId, key: Key): number {
    return fingerprintOf(this.live.get(bucket)?.get(key));
  }

  fingerprintOf(_: BucketId, record: StoredRecord): number {
    return fingerprintOf(record);
  }

  clear(bucket: BucketId): void {
    this.write({ bucket, key: null, record: null });
  }

  /** Size of all keys and values. */
  get bytes(): number {
    const { live, writes, measured } = this;
    if (measured.live !== live || measured.writes !== writes) {
      const bytes = Array.from(live.keys()).reduce((sum, id) => sum + this.counts(id).bytes, 0);
      this.measured = { live, writes, bytes };
    }
    return this.measured.bytes;
  }

  counts(bucket: BucketId): RecordCounts {
    let bytes = 0;
    const held = this.live.get(bucket);
    if (held === undefined) return { records: 0, bytes: 0 };
    for (const { key, value } of held.values()) bytes += key.length + value.length;
    return { records: held.size, bytes };
  }

  countsIn(bucket: BucketId, namespace: number): RecordCounts {
    return countsIn(this.live.get(bucket)?.values() ?? [], namespace);
  }

  prefetch(): void {
    // There is nothing to prefetch.
  }

  /** See `Outbox.scan`. Ignores the limit in bytes. Throws DamagedBucket. */
  scan(request: PageRequest): ScanPage {
    const { buckets, start, end, isReverse = false, records: limit } = request;
    assert(limit >= 1, 'a page has space for a record');
    const found = buckets.flatMap((bucket) => {
      const keys = this.keysOf(bucket);
      const [first, last] = [placeOf(keys, start), end === '' ? keys.length : placeOf(keys, end)];
      const near = isReverse
        ? keys.slice(Math.max(first, last - limit - 1), last)
        : keys.slice(first, Math.min(last, first + limit + 1));
      return near.map((key) => ({ bucket, key }));
    });
    found.sort((left, right) => inOrder(left.key, right.key) * (isReverse ? -1 : 1));
    const page = pageOf({ get: (one, key) => this.get(one, key, false, null) }, found, request);
    if (request.isRaw !== true) return page;
    return rawPage(page, (key) => found.find((one) => one.key === key)!.bucket);
  }

  /** Returns the key of the `rows`th row of other buckets that a scan passes, if there is one. */
  foreignKey({ buckets, start, end, isReverse }: PageRequest, rows: number): Key | undefined {
    const keys = Array.from(this.live.keys()).flatMap((bucket) => {
      if (buckets.includes(bucket) || isCausalStore(bucket) !== isCausalStore(buckets[0]!))
        return [];
      const all = this.keysOf(bucket);
      const within = all.slice(placeOf(all, start), end === '' ? all.length : placeOf(all, end));
      return isReverse ? within.slice(-rows) : within.slice(0, rows);
    });
    return keys.toSorted(inOrder).at(isReverse ? -rows : rows - 1);
  }

  /** Returns a store with these buckets as they are now, and with `writes`. */
  keep(buckets: readonly BucketId[], writes: readonly KeptWrite[]): SimulatedStore {
    const copy = new SimulatedStore(this.random);
    for (const bucket of buckets) copy.live.set(bucket, new Map(this.live.get(bucket)));
    for (const name of this.damaged) copy.damaged.add(name);
    for (const write of writes) copy.write(write);
    return copy;
  }

  /** Returns all records of a bucket in key order. */
  records(bucket: BucketId): StoredRecord[] {
    const held = this.live.get(bucket);
    return this.keysOf(bucket).map((key) => held!.get(key)!);
  }

  /** Returns a copy of the disk. */
  copy(): Records {
    return copyAll(this.disk);
  }

  /** Replaces the disk by an older copy. */
  restore(records: Records): void {
    this.disk = copyAll(records);
    this.pending = [];
    this.crash();
  }

  /** Total number of writes, for `flush`. */
  get writes(): number {
    return this.flushed + this.pending.length;
  }

  /** Makes the first `writes` writes durable. */
  flush(writes: number): void {
    for (const write of this.pending.splice(0, writes - this.flushed)) {
      apply(this.disk, write);
      this.flushed += 1;
    }
  }

  crash(): void {
    this.flush(this.flushed + this.random.whole(0, this.pending.length));
    this.pending = [];
    this.live = copyAll(this.disk);
    this.sorted.clear();
    this.cache?.clear();
  }

  private keysOf(bucket: BucketId): readonly Key[] {
    const known = this.sorted.get(bucket);
    if (known !== undefined) return known;
    const keys = Array.from(this.live.get(bucket)?.keys() ?? []).toSorted(inOrder);
    this.sorted.set(bucket, keys);
    return keys;
  }

  /** Call before the write is applied. */
  private sort({ bucket, key, record }: Write): void {
    const keys = this.sorted.get(bucket);
    if (keys === undefined) return;
    if (key === null) {
      this.sorted.delete(bucket);
      return;
    }
    const place = placeOf(keys, key);
    const isThere = keys[place] === key;
    if (record === null && isThere) keys.splice(place, 1);
    else if (record !== null && !isThere) keys.splice(place, 0, key);
  }

  private write(write: Write): void {
    for (const value of this.peeked) value.fill(0);
    this.peeked = [];
    const { bucket, key } = write;
    this.sort(write);
    apply(this.live, write);
    if (key === null) this.cache?.clear();
    else this.cache?.onWritten(bucket, key);
    for (const name of this.damaged) {
      if (key === null ? name.startsWith(`${bucket}/`) : name === `${bucket}/${key}`) {
        this.damaged.delete(name);
      }
    }
    this.pending.push(write);
  }
}
