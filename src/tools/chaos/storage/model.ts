import { Buffer } from 'node:buffer';
import { createHash } from 'node:crypto';

import type { BucketId, Key } from '../../../core/common/ids.js';
import type { StoredRecord } from '../../../core/common/operation.js';
import { type CopiedRecord, copiedRecord } from '../../../core/protocol/outbox.js';
import { keyIn } from '../../../core/view/namespace.js';
import { Prng } from '../../checkers/prng.js';

export const BUCKETS: readonly BucketId[] = [0, 1, 2, 3, 4, 5];
export const NAMESPACES = [0, 1, 2];
/** Parts of keys. Rows escape the first two, and short keys are prefixes of longer ones. */
const KEY_PARTS = ['\0', '\x01', '\x02', '/', 'a', 'b', '\xfe', 'a longer part of a key'];
const NOISE_BYTES = 256 * 1024;

/** The buckets that are copied together. Several copies may run at once. */
const COPIES: readonly (readonly BucketId[])[] = [[0], [1, 2], [3, 4, 5]];

/**
 * One change of the store. A `clear` is for the bucket of the key. `begin` empties the buckets of
 * the key's copy, and `load` stores the next page of that copy.
 */
export interface Write extends StoredRecord {
  /** Also its sequence in the log. */
  readonly version: number;
  readonly kind: 'put' | 'append' | 'remove' | 'clear' | 'begin' | 'load';
}

type Mixed = 'skew' | 'remove' | 'clear' | 'large' | 'bytes' | 'begin';

/**
 * What the storage must hold. Each write depends only on the seed and its sequence, so a process
 * can rebuild the model after a kill without trusting the disk.
 */
export class Model {
  /** All keys that writes may name, in order. */
  readonly keys: readonly Key[];
  readonly records = new Map<Key, StoredRecord>();
  /** The last write that `records` has. */
  sequence: number = 0;
  private readonly seed: number;
  private readonly buckets = new Map<Key, BucketId>();
  /** The same keys. Most writes are for the first ones. */
  private readonly byHeat: readonly Key[];
  private readonly noise = Buffer.alloc(NOISE_BYTES);
  private readonly mix: Readonly<Record<Mixed, number>>;
  /** For each copy, the index in `keys` at which its next page begins. */
  private readonly cursors = COPIES.map(() => Infinity);

  /**
   * `store`: 0, or the number of a further store of the seed. Those have small writes beside many
   * copies, as a new server has. Only then do LevelDB's levels keep gaps for loaded tables.
   */
  constructor(seed: number, store: number) {
    this.seed = store === 0 ? seed : new Prng(seed).fork(`store ${store}`).next();
    const random = new Prng(this.seed);
    for (const count = random.pick([300, 1000, 3000]); this.buckets.size < count;) {
      const parts = Array.from({ length: random.whole(1, 6) }, () => random.pick(KEY_PARTS));
      this.buckets.set(keyIn(random.pick(NAMESPACES), parts.join('')), random.pick(BUCKETS));
    }
    this.byHeat = Array.from(this.buckets.keys());
    this.keys = this.byHeat.toSorted();
    // Values from the second half can be compressed.
    for (let at = 0; at < NOISE_BYTES / 2; at += 1) this.noise[at] = random.next();
    this.mix = {
      skew: random.pick([1, 2, 4]),
      remove: random.pick([0.05, 0.2, 0.5]),
      clear: random.pick([0, 0.0002, 0.002]),
      large: random.pick([0, 0.05, 0.3]),
      bytes: random.pick([200, 1000, 2000]),
      begin: random.pick([0, 0.001, 0.004]),
      ...(store > 0 && { bytes: 40, begin: 0.02 }),
    };
  }

  bucketOf(key: Key): BucketId {
    return this.buckets.get(key)!;
  }

  /** Returns the number of the copy that has the key, and its buckets. */
  copyOf(key: Key): readonly [number, readonly BucketId[]] {
    const copy = COPIES.findIndex((buckets) => buckets.includes(this.bucketOf(key)));
    return [copy, COPIES[copy]!];
  }

  /** Returns the page of the next write, a `load`, and the cursor after it. */
  pageOf({ key, version }: Write): { records: CopiedRecord[]; cursor: number } {
    const random = new Prng(this.seed).fork(`page ${version}`);
    const [copy, buckets] = this.copyOf(key);
    // Some pages repeat keys, as after a failed request.
    const start = Math.max(0, this.cursors[copy]! - (random.chance(0.1) ? random.whole(1, 20) : 0));
    const cursor = start + random.whole(1, this.keys.length / 5);
    const records = this.keys
      .slice(start, cursor)
      .filter((one) => buckets.includes(this.bucketOf(one)) && random.chance(0.9))
      .map((one) =>
        copiedRecord(this.bucketOf(one), { key: one, value: this.value(random), version }),
      );
    return { records, cursor };
  }

  private value(random: Prng): Buffer {
    const { noise, mix } = this;
    const start = random.whole(0, 0.6 * NOISE_BYTES);
    const bytes = random.chance(mix.large) ? random.whole(2000, 9000) : random.whole(0, mix.bytes);
    return noise.subarray(start, start + bytes);
  }

  writeAt(version: number): Write {
    const { byHeat, mix } = this;
    const random = new Prng(this.seed).fork(String(version));
    const key = byHeat[Math.floor(byHeat.length * random.real() ** mix.skew)]!;
    const value = this.value(random);
    if (mix.begin > 0 && random.chance(mix.begin)) return { kind: 'begin', key, value, version };
    if (mix.begin > 0 && random.chance(0.1)) return { kind: 'load', key, value, version };
    if (random.chance(mix.clear)) return { kind: 'clear', key, value, version };
    if (random.chance(mix.remove)) return { kind: 'remove', key, value, version };
    return { kind: random.chance(0.1) ? 'append' : 'put', key, value, version };
  }

  apply(write: Write): void {
    const { kind, key, value, version } = write;
    const { records, cursors } = this;
    const [copy, buckets] = this.copyOf(key);
    this.sequence = version;
    const before = kind === 'append' ? records.get(key)?.value : undefined;
    if (kind === 'remove') records.delete(key);
    else if (kind === 'clear') {
      for (const one of this.keys)
        if (this.bucketOf(one) === this.bucketOf(key)) records.delete(one);
    } else if (kind === 'begin') {
      for (const record of this.listOf(buckets)) records.delete(record.key);
      cursors[copy] = 0;
    } else if (kind === 'load') {
      const page = this.pageOf(write);
      for (const record of page.records) records.set(record.key, record);
      cursors[copy] = page.cursor;
    } else {
      records.set(key, { key, value: before ? Buffer.concat([before, value]) : value, version });
    }
  }

  /** Returns the records of these buckets in key order. Later writes do not change the list. */
  listOf(buckets: readonly BucketId[], start: Key = '', end: Key = ''): StoredRecord[] {
    const list: StoredRecord[] = [];
    for (const key of this.keys) {
      if (key < start || (end !== '' && key >= end)) continue;
      const record = this.records.get(key);
      if (record !== undefined && buckets.includes(this.bucketOf(key))) list.push(record);
    }
    return list;
  }
}

/** Returns what `Engine.digest` must return for these records of a bucket. */
export function digestOf(records: readonly StoredRecord[]): string {
  const hash = createHash('sha256');
  const head = Buffer.alloc(16);
  for (const { key, value, version } of records) {
    head.writeUInt32BE(key.length);
    head.writeUInt32BE(value.length, 4);
    head.writeDoubleBE(version, 8);
    hash.update(head).update(key, 'latin1').update(value);
  }
  return hash.digest('hex');
}
