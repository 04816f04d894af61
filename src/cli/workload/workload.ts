import { Buffer } from 'node:buffer';
import { randomBytes } from 'node:crypto';

import type { Namespace } from '../../client/index.js';
import { type Distribution, Latest, type Random } from './distribution.js';
import { distributionOf, RequestKind, type Mix } from './mix.js';

/** The store under load: the library's client or a replacement. */
export type WorkloadStore = Pick<Namespace, 'get' | 'set' | 'setr' | 'delete' | 'scan'>;

export interface WorkloadOptions {
  readonly mix: Mix;
  /** Number of records that were loaded before. */
  readonly records: number;
  /** Prefix of every key. */
  readonly prefix?: string;
  /** Index of this process and number of processes, if several insert records. */
  readonly process?: readonly [index: number, count: number];
  readonly random?: Random;
}

/** Number of different values, cut from one random block. */
const VALUES = 256;
const SLAB_BYTES = 4 * 1024 * 1024;
const SCAN_DIGITS = 2;
const LOADS_AT_ONCE = 512;
/** Up to this number of records, keys are created in advance. */
const READY_KEYS = 1_000_000;
const PREFIX = 'key';

/** Draws operations of a mix and begins them. Each costs one draw and the store's promise. */
export class Workload {
  /** Number of read-modify-writes that were repeated after a concurrent write. */
  conflicts = 0;
  readonly mix: Mix;
  readonly records: number;
  private readonly random: Random;
  private readonly distribution: Distribution;
  private readonly kinds: readonly (readonly [RequestKind, number])[];
  private readonly ttls: readonly (readonly [number, number])[] | undefined;
  private readonly values: readonly Buffer[];
  private readonly keys: readonly string[];
  private readonly prefix: string;
  private readonly digits: number;
  private readonly process: readonly [number, number];
  private turn = 0;
  private inserted: number;
  private readonly acknowledged = new Set<number>();
  private readable: number;

  constructor({ mix, records, prefix = PREFIX, process = [0, 1], ...rest }: WorkloadOptions) {
    this.mix = mix;
    this.records = records;
    this.prefix = prefix;
    this.process = process;
    this.random = rest.random ?? Math.random;
    this.inserted = records;
    this.readable = records;
    this.digits = Math.max(String(records).length, mix.keyBytes - prefix.length);
    this.distribution = distributionOf(mix.skew, records, this.random);
    this.kinds = thresholds(mix.shares);
    this.ttls = mix.ttls && thresholds(mix.ttls);
    // Small values have no bytes in common, so that an engine finds nothing to compress.
    const step = Math.min(mix.valueBytes, Math.ceil(SLAB_BYTES / VALUES));
    const slab = randomBytes(mix.valueBytes + VALUES * step);
    this.values = Array.from({ length: VALUES }, (_, at) => {
      return slab.subarray(at * step, at * step + mix.valueBytes);
    });
    const ready = Math.min(records, READY_KEYS);
    this.keys = Array.from({ length: ready }, (_, record) => this.makeKey(record));
  }

  keyOf(record: number): string {
    return this.keys[record] ?? this.makeKey(record);
  }

  /** Writes every record once. Begins no further write after one, or `onProgress`, has thrown. */
  async load(
    store: WorkloadStore,
    onProgress?: (loaded: number) => void,
    atOnce = LOADS_AT_ONCE,
  ): Promise<void> {
    let next = 0;
    const loader = async (): Promise<void> => {
      while (next < this.records) {
        await this.write(store, this.keyOf(next++));
        onProgress?.(next);
      }
    };
    const loaders = Math.min(atOnce, this.records);
    await Promise.all(Array.from({ length: loaders }, loader)).finally(() => (next = this.records));
  }

  draw(): RequestKind {
    return this.oneOf(this.kinds);
  }

  /** Not async, because another promise would add to the measured cost of an operation. */
  begin(kind: RequestKind, store: WorkloadStore): Promise<unknown> {
    switch (kind) {
      case RequestKind.Read:
        return store.get(this.nextKey());
      case RequestKind.Update:
        return this.write(store, this.nextKey());
      case RequestKind.Delete:
        return store.delete(this.nextKey());
      case RequestKind.Insert:
        return this.insert(store);
      case RequestKind.Modify:
        return this.modify(store, this.nextKey());
      case RequestKind.Scan:
        return this.scan(store, this.nextKey());
      case RequestKind.Transaction:
        return this.transact(store, this.mix.transactionKeys ?? 2);
    }
  }

  /** Begins one transaction with `count` different keys. Throws if there are fewer. */
  private transact(store: WorkloadStore, count: number): Promise<unknown> {
    if (count > this.records) throw new RangeError(`${count} keys of ${this.records}`);
    const keys = new Set<string>();
    if (this.mix.hasTags === true) {
      const record = this.distribution.next();
      keys.add(this.keyOf(record)).add(this.keyOf(record ^ 1));
    }
    while (keys.size < count) keys.add(this.nextKey());
    return store.setr(Array.from(keys, (key) => ({ key, value: this.value() })));
  }

  private write(store: WorkloadStore, key: string): Promise<unknown> {
    if (this.ttls === undefined) return store.set(key, this.value());
    return store.set(key, this.value(), { ttlMs: this.oneOf(this.ttls) });
  }

  /** Draws from a result of `thresholds`. */
  private oneOf<T>(choices: readonly (readonly [T, number])[]): T {
    const part = this.random();
    for (const [choice, upTo] of choices) if (part < upTo) return choice;
    return choices[0]![0];
  }

  private nextKey(): string {
    return this.keyOf(this.distribution.next());
  }

  private value(): Buffer {
    return this.values[this.turn++ % VALUES]!;
  }

  private makeKey(record: number): string {
    const [index, count] = this.process;
    const beyond = record - this.records;
    const number = beyond < 0 ? record : this.records + beyond * count + index;
    const digits = String(number).padStart(this.digits, '0');
    const key = this.prefix + (this.mix.hasTags === true ? `{${number >> 1}}${digits}` : digits);
    // V8 joins the parts of a string on first use, which must not happen during the measurement.
    return Buffer.from(key).toString();
  }

  private async insert(store: WorkloadStore): Promise<void> {
    const record = this.inserted++;
    await store.set(this.keyOf(record), this.value());
    // As in YCSB, a record can be read when it and all earlier ones are acknowledged.
    this.acknowledged.add(record);
    while (this.acknowledged.delete(this.readable)) this.readable += 1;
    if (this.distribution instanceof Latest) this.distribution.grow(this.readable);
  }

  /** Repeats until no other write came between the read and the write. */
  private async modify(store: WorkloadStore, key: string): Promise<void> {
    for (;;) {
      const read = await store.get(key);
      try {
        await store.set(key, this.value(), { ifVersion: read?.version ?? 0 });
        return;
      } catch (error) {
        if ((error as { code?: unknown }).code !== 'CONDITION_NOT_MET') throw error;
        this.conflicts += 1;
      }
    }
  }

  /** Scans the keys that differ from `key` only in the last two digits, in order. */
  private async scan(store: WorkloadStore, key: string): Promise<void> {
    const records = store.scan(
      { prefix: key.slice(0, -SCAN_DIGITS) },
      { limit: 10 ** SCAN_DIGITS },
    );
    for await (const record of records) void record;
  }
}

function thresholds<T>(shares: readonly (readonly [T, number])[]): [T, number][] {
  let upTo = 0;
  return shares.map(([choice, share]) => {
    upTo += share;
    return [choice, upTo];
  });
}
