// The upstream suite of abstract-level, for tape. It tests ranges, reverse scans and binary keys, so
// this adapter passes each range to the servers and filters nothing.
import { connect } from '@kvsdb/client';
import { AbstractIterator, AbstractLevel } from 'abstract-level';
import suite from 'abstract-level/test/index.js';
import test from 'tape';

const kvs = await connect({ timeoutMs: 60_000 });
const after = (key) => Buffer.concat([key, Buffer.of(0)]);
let databases = 0;

class KvsLevel extends AbstractLevel {
  // Each database begins empty, and may have the empty key.
  directory = Buffer.from(`level/${(databases += 1)}/`);

  constructor(options) {
    super({ encodings: { buffer: true }, has: true, implicitSnapshots: false }, options);
  }

  stored(key) {
    return Buffer.concat([this.directory, key]);
  }

  range({ gt, gte, lt, lte }) {
    const start = gte ?? (gt && after(gt)) ?? Buffer.of();
    const end = lte ? after(lte) : lt;
    // '0' is the character after '/'.
    return {
      start: this.stored(start),
      end: end ? this.stored(end) : Buffer.from(`${this.directory.subarray(0, -1)}0`),
    };
  }

  async _get(key) {
    return (await kvs.get(this.stored(key)))?.value;
  }

  async _getMany(keys) {
    return (await kvs.getr(keys.map((key) => this.stored(key)))).map((entry) => entry?.value);
  }

  async _has(key) {
    return (await kvs.count({ key: this.stored(key) })) === 1;
  }

  async _hasMany(keys) {
    return (await this._getMany(keys)).map((value) => value !== undefined);
  }

  async _put(key, value) {
    await kvs.set(this.stored(key), value);
  }

  async _del(key) {
    await kvs.delete(this.stored(key));
  }

  async _batch(operations) {
    // The last operation on a key wins.
    const last = new Map(operations.map((one) => [one.key.toString('hex'), one]));
    await kvs.setr(
      Array.from(last.values(), ({ type, key, value }) => ({
        key: this.stored(key),
        ...(type === 'put' ? { value } : { delete: true }),
      })),
    );
  }

  async _clear({ limit, reverse, ...bounds }) {
    const range = this.range(bounds);
    if (limit < 0 || limit === Infinity) return void (await kvs.clear(range));
    const entries = await kvs.scan(range, { limit, reverse, keysOnly: true }).toArray();
    if (entries.length > 0) await kvs.setr(entries.map(({ key }) => ({ key, delete: true })));
  }

  _iterator(options) {
    return new KvsIterator(this, options);
  }
}

class KvsIterator extends AbstractIterator {
  constructor(db, options) {
    super(db, options);
    this.range = db.range(options);
    const { reverse, values, limit } = options;
    this.options = { reverse, keysOnly: !values, limit: limit < 0 ? undefined : limit };
    this.scan = kvs.scan(this.range, this.options);
  }

  async _next() {
    const { value: entry } = (await this.scan?.next()) ?? {};
    return entry && [Buffer.from(entry.key).subarray(this.db.directory.length), entry.value];
  }

  _seek(target) {
    const key = this.db.stored(target);
    const { start, end } = this.range;
    const rest = this.options.reverse ? { start, end: after(key) } : { start: key, end };
    // A target outside the range ends the iterator.
    this.scan =
      key.compare(start) < 0 || key.compare(end) >= 0 ? null : kvs.scan(rest, this.options);
  }
}

test.onFinish(() => kvs.close());
suite({ test, factory: (options) => new KvsLevel(options) });
