import { Buffer } from 'node:buffer';
import { setTimeout as pause } from 'node:timers/promises';

import type { BucketId, Key } from '../../../core/common/ids.js';
import { sizeOf, type StoredRecord } from '../../../core/common/operation.js';
import { endOfPage, type ScanPage } from '../../../core/protocol/outbox.js';
import { isBefore } from '../../../core/records/range-lists.js';
import { headOfValue } from '../../../core/records/value-head.js';
import { namespaceOf } from '../../../core/view/namespace.js';
import type { Engine } from '../../../storage/engine/engine.js';
import type { Coverage } from '../../checkers/coverage.js';
import type { Prng } from '../../checkers/prng.js';
import { BUCKETS, digestOf, type Model, NAMESPACES } from './model.js';

/** Each kind of read of the engine. Every method throws if an answer differs from the model. */
export class Readers {
  private snapshots = 0;

  constructor(
    private readonly engine: Engine,
    private readonly model: Model,
    private readonly random: Prng,
    private readonly coverage: Coverage,
  ) {}

  get(key: Key = this.random.pick(this.model.keys)): void {
    const { engine, model } = this;
    const isHead = this.random.chance(0.2);
    const bucket = model.bucketOf(key);
    const found = isHead ? engine.peek(bucket, key, true) : engine.get(bucket, key);
    compare('a get', found, model.records.get(key), isHead);
    this.coverage.count('get');
  }

  /** Reads in the thread pool, as on a slow disk. A late one must not bring an outdated row. */
  async fetch(): Promise<void> {
    const { model, random } = this;
    const rows = Array.from({ length: random.whole(1, 40) }, () => {
      const key = random.pick(model.keys);
      return { bucket: model.bucketOf(key), key, isHead: random.chance(0.5) };
    });
    this.engine.values.reads.isSlow = random.chance(0.7);
    await this.engine.fetch(rows, random.chance(0.5));
    for (const { key } of rows) this.get(key);
    this.coverage.count('fetch');
  }

  counts(): void {
    const { engine, model } = this;
    for (const bucket of BUCKETS) {
      const all = model.listOf([bucket]);
      for (const space of [null, ...NAMESPACES]) {
        const list = all.filter(({ key }) => space === null || namespaceOf(key) === space);
        const found = space === null ? engine.counts(bucket) : engine.countsIn(bucket, space);
        const what = `the count of bucket ${bucket}, namespace ${space}`;
        expect(what, `${found.records}, ${found.bytes} B`, `${list.length}, ${sizeOf(list)} B`);
      }
    }
    this.coverage.count('count');
  }

  /** Reads a page of the same range for two sets of buckets at once, as the logs of a scan do. */
  async scan(): Promise<void> {
    const { random } = this;
    const isReverse = random.chance(0.3);
    const request = {
      ...this.page(),
      ...(!isReverse && random.chance(0.2) && { rows: random.whole(1, 200) }),
      isReverse,
      isHead: random.chance(0.2),
      isBulk: !isReverse && random.chance(0.2),
    };
    const read = async (buckets: readonly BucketId[]): Promise<void> => {
      const wanted = this.model.listOf(buckets, request.start, request.end);
      const page = await this.engine.scan({ ...request, buckets });
      comparePage('a scan', page, isReverse ? wanted.toReversed() : wanted, request.isHead);
      this.coverage.count('scan');
    };
    await Promise.all([read(this.buckets()), read(this.buckets())]);
  }

  /** Reads a page as a donor does, and decodes it as a learner does. */
  async rawScan(): Promise<void> {
    const { engine, random } = this;
    const limits = { rows: random.pick([1, 20, 1000]), isBulk: true, passesDamage: true };
    const request = { ...this.page(), ...limits, buckets: this.buckets(), isRaw: true };
    const wanted = this.model.listOf(request.buckets, request.start, request.end);
    const page = await engine.scan(request);
    const rows = engine.recordsIn(page.rows?.bytes ?? new Uint8Array())!;
    const records = [...rows, ...page.records].toSorted((a, b) => (a.key < b.key ? -1 : 1));
    const end = endOfPage(page, request);
    const covered = wanted.filter(({ key }) => isBefore(key, end));
    expect('the count of a raw page', rows.length, page.rows?.count ?? 0);
    expect('the progress of a raw page', String(isBefore(request.start, end)), 'true');
    comparePage('a raw page', { records, more: false }, covered);
    if (rows.length > 0) this.coverage.count('raw page');
  }

  /** Keeps a snapshot while writes continue, as a backup does, and reads all of it. */
  async snapshot(): Promise<void> {
    const { engine, model, random } = this;
    const [snapshot, buckets] = [String(++this.snapshots), this.buckets()];
    const bucket = buckets[0]!;
    const wanted = model.listOf(buckets);
    const keys = wanted.map(({ key }) => key).filter((key) => model.bucketOf(key) === bucket);
    engine.keep(snapshot, buckets, []);
    await pause(random.pick([0, 100, 500]));
    const range = { start: '', end: '' };
    for (let left = wanted, more = true; more;) {
      const request = { snapshot, bucket, ...this.page(), ...range, keys: [] };
      const page = (await engine.scanKept(request))!;
      comparePage('a snapshot', page, left);
      [left, more] = [left.slice(page.records.length), page.more];
      range.start = endOfPage(page, range);
    }
    if (keys.length > 0) {
      const page = await engine.scanKept({ snapshot, bucket, ...this.page(), keys });
      const own = wanted.filter(({ key }) => model.bucketOf(key) === bucket);
      comparePage('a get in a snapshot', page!, own);
    }
    engine.release(snapshot);
    this.coverage.count('snapshot');
  }

  /** A pass of the scrub, in parts, between which the writer continues. */
  async digest(buckets = this.buckets(), records = this.random.pick([20, 500])): Promise<void> {
    const limits = { purpose: 'scrub', records, bytes: Infinity, ms: Infinity } as const;
    for (let start = '', isLast = false; !isLast;) {
      const all = buckets.map((bucket) => this.model.listOf([bucket], start));
      const options = { ...limits, start, end: '' };
      const { digests, damage, end } = await this.engine.digest(buckets, options);
      if (damage.length > 0) throw damage[0];
      const wanted = all.map((list) => digestOf(list.filter(({ key }) => isBefore(key, end))));
      expect(`the digest of buckets ${buckets.join()}`, digests.join(), wanted.join());
      [start, isLast] = [end, end === ''];
    }
    this.coverage.count('scrub');
  }

  /** Compares everything. */
  async all(): Promise<void> {
    for (const key of this.model.keys) this.get(key);
    this.counts();
    await this.digest(BUCKETS, Infinity);
  }

  private buckets(): readonly BucketId[] {
    const first = this.random.pick(BUCKETS);
    return BUCKETS.filter((bucket) => bucket === first || this.random.chance(0.5));
  }

  private page(): { start: Key; end: Key; records: number; bytes: number } {
    const { random, model } = this;
    const [start, end] = [random.pick(model.keys), random.pick(model.keys)].toSorted();
    return {
      start: random.chance(0.2) ? '' : start!,
      end: random.chance(0.2) || start === end ? '' : end!,
      records: random.pick([1, 10, 100, 1000]),
      bytes: random.pick([10_000, 1_000_000]),
    };
  }
}

/** The page must be the beginning of `wanted`, and lack nothing of the range that it covers. */
function comparePage(what: string, page: ScanPage, wanted: StoredRecord[], isHead = false): void {
  const { records, more, passed = '' } = page;
  for (const [at, record] of records.entries()) compare(what, record, wanted[at], isHead);
  const next = wanted[records.length];
  if (!more || (next !== undefined && next.key < passed)) compare(what, undefined, next);
}

export function compare(
  what: string,
  found: StoredRecord | undefined,
  wanted: StoredRecord | undefined,
  isHead = false,
): void {
  expect(what, nameOf(found), nameOf(wanted));
  if (found === undefined || wanted === undefined) return;
  const [one, other] = [found, wanted].map(({ value }) => (isHead ? headOfValue(0, value) : value));
  if (Buffer.compare(one!, other!) !== 0) throw new Error(`${what}: ${nameOf(found)} is changed`);
}

export function expect(what: string, found: string | number, wanted: string | number): void {
  if (found !== wanted) throw new Error(`${what} gave ${found} instead of ${wanted}`);
}

function nameOf(record?: StoredRecord): string {
  return record ? `${JSON.stringify(record.key)} of write ${record.version}` : 'nothing';
}
