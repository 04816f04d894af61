import type { BucketId, Key } from '../core/common/ids.js';
import { namespaceOf, plainKey, RESERVED } from '../core/view/namespace.js';
import type { KvsError } from '../runtime/kvs-error.js';
import { asBuffer } from '../wire/binary.js';
import { OperationKind, type Result } from '../core/common/operation.js';

/** Carries out an operation on a bucket. */
type Ask = (
  kind: OperationKind,
  after: Key,
  parts: { readonly bucket: BucketId; readonly snapshot: number },
) => Promise<Result>;

/** A record of a strong namespace or without a namespace. */
export interface SnapshotRecord {
  /** Number of the namespace; 0 if there is none. */
  readonly namespace: number;
  readonly key: Buffer;
  readonly value: Buffer;
  /** Remaining time to live in ms; 0: unlimited. */
  readonly ttlMs: number;
}

/** A position in the records of a log. Everything before it has been read. */
export interface LogCursor {
  readonly bucket: BucketId;
  /** The key in its stored form, one character per byte. */
  readonly after: Key;
}

export interface SnapshotPage {
  readonly records: readonly SnapshotRecord[];
  /** Start of the next page; null after the last one. */
  readonly next: LogCursor | null;
  /** True if the rest of the bucket is unreadable, because the only copy of a record is damaged. */
  readonly isDamaged: boolean;
}

/** The server that kept the snapshot has ended or dropped it. The log must be read again. */
export class SnapshotGone extends Error {
  override readonly name = 'SnapshotGone';
}

const PAGES_AT_ONCE = 8;

/**
 * The records of `buckets` at one instant. One replicated log orders their writes. The primary
 * keeps the snapshot for ten minutes after each use.
 */
export class LogSnapshot {
  private readonly following = new Map<BucketId, BucketId | undefined>();

  constructor(
    private readonly ask: Ask,
    /** At least one, in ascending order. */
    readonly buckets: readonly BucketId[],
    readonly number: number,
  ) {
    for (const [index, bucket] of buckets.entries()) this.following.set(bucket, buckets[index + 1]);
  }

  /** Throws SnapshotGone. */
  async *pages(
    from: LogCursor = { bucket: this.buckets[0]!, after: '' },
  ): AsyncGenerator<SnapshotPage> {
    const pages: Promise<SnapshotPage>[] = [];
    let ahead: LogCursor | null = from;
    const readAhead = (): void => {
      for (; ahead !== null && pages.length < PAGES_AT_ONCE; ahead = this.sectionAfter(ahead)) {
        const page = this.page(ahead);
        // A later page may fail before it is awaited, which must not be unhandled.
        page.catch(() => undefined);
        pages.push(page);
      }
    };
    readAhead();
    for (let reading = pages.shift(); reading !== undefined; reading = pages.shift()) {
      const page = await reading;
      const { next } = page;
      // The rest of this section comes before the sections that are already being read.
      if (next !== null && next.after !== '' && next.after !== RESERVED) {
        const rest = this.page(next);
        rest.catch(() => undefined);
        pages.unshift(rest);
      } else readAhead();
      yield page;
    }
  }

  private async page(place: LogCursor): Promise<SnapshotPage> {
    const { bucket, after } = place;
    let result: Result;
    try {
      result = await this.ask(OperationKind.Scan, after, { bucket, snapshot: this.number });
    } catch (error) {
      if ((error as Partial<KvsError>).code !== 'DAMAGED') throw error;
      return { records: [], next: this.sectionAfter(place), isDamaged: true };
    }
    if (!result.found) throw new SnapshotGone(`the snapshot of bucket ${bucket} is gone`);
    const records = result.records.map(({ key, value, ttlMs = 0 }) => ({
      namespace: namespaceOf(key),
      key: Buffer.from(plainKey(key), 'latin1'),
      value: asBuffer(value),
      ttlMs,
    }));
    const last = result.records.at(-1);
    const next = result.more && last !== undefined ? { bucket, after: last.key } : null;
    return { records, next: next ?? this.sectionAfter(place), isDamaged: false };
  }

  /** Returns the next section. A bucket has two: records without a namespace, then the others. */
  private sectionAfter({ bucket, after }: LogCursor): LogCursor | null {
    if (!after.startsWith(RESERVED)) return { bucket, after: RESERVED };
    const next = this.following.get(bucket);
    return next === undefined ? null : { bucket: next, after: '' };
  }
}
