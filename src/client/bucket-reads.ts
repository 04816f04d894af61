import { randomInt } from 'node:crypto';

import type { BucketId, Key, Version } from '../core/common/ids.js';
import { isNamed, keyIn, plainKey } from '../core/view/namespace.js';
import { OperationKind, type AnsweredRecord, type Result } from '../core/common/operation.js';
import { bucketOf } from '../core/view/key-location.js';
import type { KeyRange, OrderedRequest } from '../core/common/ordered.js';
import { justBefore } from '../core/records/scan-pages.js';
import type { View } from '../core/view/view.js';
import { asBuffer } from '../wire/binary.js';
import { LogSnapshot } from './log-snapshot.js';

/** Fields of a bucket operation in addition to its kind and key. */
export interface BucketParts {
  readonly bucket: BucketId;
  /** Most records that a scan returns. */
  readonly limit?: number;
  readonly snapshot?: number;
  /** Beginning of the stored keys that a scan returns. */
  readonly prefix?: Key;
  /** End of the range of a count or clear: see `Operation`. */
  readonly end?: Key;
  /** The scan reads backwards: see `Operation`. */
  readonly isReverse?: boolean;
  readonly keysOnly?: boolean;
  readonly ordered?: OrderedRequest;
}

export interface ExportedRecord {
  readonly key: Buffer;
  readonly value: Buffer;
  readonly version: Version;
  /** Remaining time to live in ms; 0: unlimited. */
  readonly ttlMs: number;
  /** Address of the server that answered. */
  readonly server: string;
}

/** A page of the records of a bucket. */
interface Page {
  readonly bucket: BucketId;
  readonly records: readonly ExportedRecord[];
  /** Last key of the page, from which the next one continues; null at the end. */
  readonly last: Key | null;
}

const AT_ONCE = 8;

/** Reads whole buckets, for the keys of one namespace. Keys have their stored form. */
export class BucketReads {
  constructor(
    /** Number of the namespace; 0: keys without one. */
    readonly namespace: number,
    readonly view: () => Promise<View>,
    readonly ask: (kind: OperationKind, key: Key, parts: BucketParts) => Promise<Result>,
    readonly addressOf: (result: Result) => string,
  ) {}

  /** Yields records whose key starts with `prefix`, in no particular order. */
  async *export(prefix: Key): AsyncGenerator<ExportedRecord> {
    const buckets = await this.buckets();
    const before = this.before(prefix);
    const pages: Promise<Page>[] = [];
    const read = (bucket: BucketId, after: Key): void => {
      const page = this.page(bucket, prefix, after);
      // A later page may fail before it is awaited, which must not be unhandled.
      page.catch(() => undefined);
      pages.push(page);
    };
    for (const bucket of buckets.splice(0, AT_ONCE)) read(bucket, before);
    for (let page = pages.shift(); page !== undefined; page = pages.shift()) {
      const { bucket, records, last } = await page;
      if (last !== null) read(bucket, last);
      else for (const next of buckets.splice(0, 1)) read(next, before);
      yield* records;
    }
  }

  /** Counts the records of a range of the user's keys, without expired and deleted ones. */
  async count({ start, end }: KeyRange): Promise<number> {
    const first = keyIn(this.namespace, start);
    const buckets = await this.buckets();
    let records = 0;
    const countOn = async (): Promise<void> => {
      for (let bucket = buckets.pop(); bucket !== undefined; bucket = buckets.pop()) {
        const { count } = await this.ask(OperationKind.Count, first, { bucket, end });
        records += count;
      }
    };
    await Promise.all(Array.from({ length: AT_ONCE }, countOn));
    return records;
  }

  /** See `KvsClient.keepLog`. */
  async keep(buckets: readonly BucketId[]): Promise<LogSnapshot> {
    const snapshot = randomInt(1, 2 ** 48 - 1);
    await this.ask(OperationKind.Keep, '', { bucket: buckets[0]!, snapshot });
    return this.kept(buckets, snapshot);
  }

  kept(buckets: readonly BucketId[], snapshot: number): LogSnapshot {
    return new LogSnapshot(this.ask, buckets, snapshot);
  }

  /** Returns the buckets that may have keys of the namespace. */
  async buckets(): Promise<BucketId[]> {
    const view = await this.view();
    const first = bucketOf(keyIn(this.namespace, ''), view);
    const { bucketCount } = view.parameters;
    const start = first - (first % bucketCount);
    return Array.from({ length: bucketCount }, (_, at) => start + at);
  }

  /** Returns a key before all that start with `prefix`, and after most others. */
  private before(prefix: Key): Key {
    return keyIn(this.namespace, justBefore(plainKey(prefix)));
  }

  private async page(bucket: BucketId, prefix: Key, after: Key): Promise<Page> {
    const result = await this.ask(OperationKind.Scan, after, { bucket, prefix });
    const records: ExportedRecord[] = [];
    for (const record of result.records) {
      const { key } = record;
      if (key.startsWith(prefix) && isNamed(key) === this.namespace > 0) {
        records.push(exported(record, this.addressOf(result)));
        // Keys are in order, so no further ones match.
      } else if (key > prefix) return { bucket, records, last: null };
    }
    const last = result.more ? (result.records.at(-1)?.key ?? after) : null;
    return { bucket, records, last };
  }
}

export function exported(
  { key, value, version, ttlMs = 0 }: AnsweredRecord,
  server: string,
): ExportedRecord {
  return {
    key: Buffer.from(plainKey(key), 'latin1'),
    value: asBuffer(value),
    version,
    ttlMs,
    server,
  };
}
