import type { BucketId, Key } from '../../core/common/ids.js';
import { bucketInPool } from '../../core/common/hash.js';
import { LIMITS } from '../../core/common/limits.js';
import { isNamed, namespaceOf, placedPart, plainKey, RESERVED } from '../../core/view/namespace.js';
import type { View } from '../../core/view/view.js';
import { asBuffer } from '../../wire/binary.js';
import { OperationKind, type Result } from '../../core/common/operation.js';

/** Carries out an operation on a bucket. */
type Ask = (
  kind: OperationKind,
  after: Key,
  parts: { readonly bucket: BucketId; readonly snapshot: number; readonly limit: number },
) => Promise<Result>;

/** A record of a strong namespace. */
export interface SnapshotRecord {
  /** Number of the namespace; 0 if there is none. */
  readonly namespace: number;
  readonly key: Buffer;
  readonly value: Buffer;
  /** Remaining time to live in ms; 0: unlimited. */
  readonly ttlMs: number;
}

/** A stored key, one character per byte. The records of a log up to it have been read. */
export type LogCursor = Key;

export interface SnapshotPage {
  readonly records: readonly SnapshotRecord[];
  /** Start of the next page; null after the last one. */
  readonly next: LogCursor | null;
  /** True if the page lacks records, because the only copy of one of them is damaged. */
  readonly isDamaged: boolean;
}

/** The server that kept the snapshot has ended or dropped it. The log must be read again. */
export class SnapshotGone extends Error {
  override readonly name = 'SnapshotGone';
}

/**
 * The records of `buckets` at one instant. One replicated log orders their writes. The primary
 * keeps the snapshot for ten minutes after each use.
 */
export class LogSnapshot {
  constructor(
    private readonly ask: Ask,
    private readonly view: () => View,
    /** At least one, in ascending order. */
    readonly buckets: readonly BucketId[],
    readonly number: number,
  ) {}

  /** Yields the records in key order. Throws SnapshotGone. */
  async *pages(from: LogCursor = ''): AsyncGenerator<SnapshotPage> {
    const { parameters } = this.view();
    // The server keeps all buckets of the log, which are in one pool.
    const wanted = new Set(this.buckets.map((bucket) => bucket % parameters.bucketCount));
    const isWanted = (key: Key): boolean => wanted.has(bucketInPool(placedPart(key), parameters));
    for (let next: Promise<SnapshotPage> | null = this.page(from, isWanted); next !== null;) {
      const page: SnapshotPage = await next;
      next = page.next === null ? null : this.page(page.next, isWanted);
      // The next page may fail before it is awaited, which must not be unhandled.
      next?.catch(() => undefined);
      yield page;
    }
  }

  private async page(after: LogCursor, isWanted: (key: Key) => boolean): Promise<SnapshotPage> {
    const bucket = this.buckets[0]!;
    const parts = { bucket, snapshot: this.number, limit: LIMITS.longScanRecords };
    const result = await this.ask(OperationKind.Scan, after, parts);
    if (!result.found) throw new SnapshotGone(`the snapshot of bucket ${bucket} is gone`);
    const records = result.records
      .filter(({ key }) => isWanted(key))
      .map(({ key, value, ttlMs = 0 }) => ({
        namespace: namespaceOf(key),
        key: Buffer.from(plainKey(key), 'latin1'),
        value: asBuffer(value),
        ttlMs,
      }));
    const last = result.more ? result.records.at(-1)?.key : undefined;
    // A scan reads either the records of `default`, or the others.
    const next = last ?? (isNamed(after) ? null : RESERVED);
    return { records, next, isDamaged: result.count > 0 };
  }
}
