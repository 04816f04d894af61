import type { BucketId, Key } from '../common/ids.js';
import { sizeOf, type StoredRecord } from '../common/operation.js';
import type { Completion } from '../protocol/outbox.js';
import type { ServerContext } from '../protocol/server-context.js';

/** Records that are read of each bucket beyond its share, because keys are not spread evenly. */
const SPARE_RECORDS = 4;
const LEAST_BUCKET_BYTES = 16 * 1024;
const BUCKETS_AT_ONCE = 4;

export type Scanned = Extract<Completion, { type: 'scanned' | 'damaged' }>;

export interface PageRequest {
  /** The page begins after this key, in the order of the scan. */
  readonly after: Key;
  readonly isReverse: boolean;
  /** Approximate number of records. */
  readonly records: number;
  /** The page ends with the record that reaches this size, at the latest. */
  readonly bytes: number;
}

/**
 * Reads a page of several buckets as if they were one: it has all their records up to its last one,
 * in order. The buckets are read at different instants.
 */
export function readMerged(
  host: Pick<ServerContext, 'outbox' | 'expect'>,
  buckets: readonly BucketId[],
  { after, isReverse, records, bytes }: PageRequest,
  done: (page: Scanned) => void,
): void {
  const bucketRecords = Math.ceil(records / buckets.length) + SPARE_RECORDS;
  const bucketBytes = Math.max(LEAST_BUCKET_BYTES, Math.ceil(bytes / buckets.length));
  const page = new MergedPage(isReverse, bytes);
  const unread = buckets.toReversed();
  let missing = buckets.length;
  const onRead = (completion: Completion): void => {
    if (missing === 0) return;
    if (completion.type === 'damaged') {
      missing = 0;
      done(completion);
    } else if (completion.type === 'scanned') {
      page.add(completion.records, completion.more);
      missing -= 1;
      if (missing === 0) done(page.finish());
      else readNext();
    }
  };
  const readNext = (): void => {
    const bucket = unread.pop();
    if (bucket === undefined) return;
    host.outbox.scan(host.expect(onRead), bucket, after, bucketRecords, bucketBytes, 0, isReverse);
  };
  for (let begun = 0; begun < BUCKETS_AT_ONCE; begun += 1) readNext();
}

/** Collects records in any order, and keeps the first ones in the order of a scan. */
class MergedPage {
  private records: StoredRecord[] = [];
  private bytes = 0;
  /** Records after this key may be missing; null: none are. */
  private last: Key | null = null;

  constructor(
    private readonly isReverse: boolean,
    private readonly limitBytes: number,
  ) {}

  /** `more`: their bucket has records after the last of these. */
  add(records: readonly StoredRecord[], more: boolean): void {
    const last = records.at(-1);
    if (more && last !== undefined && this.covers(last.key)) this.last = last.key;
    const covered = records.filter(({ key }) => this.covers(key));
    for (const record of covered) this.records.push(record);
    this.bytes += sizeOf(covered);
    if (this.bytes > 2 * this.limitBytes) this.shorten();
  }

  finish(): Extract<Scanned, { type: 'scanned' }> {
    this.shorten();
    return { type: 'scanned', token: 0, records: this.records, more: this.last !== null };
  }

  /** True unless the key comes after the end of the page. */
  private covers(key: Key): boolean {
    return this.last === null || (this.isReverse ? key >= this.last : key <= this.last);
  }

  /** Sorts the records, and ends the page with the one that reaches its size. */
  private shorten(): void {
    const sorted = this.records
      .filter(({ key }) => this.covers(key))
      .toSorted((left, right) => (left.key < right.key !== this.isReverse ? -1 : 1));
    let count = 0;
    for (this.bytes = 0; count < sorted.length && this.bytes < this.limitBytes; count += 1) {
      const { key, value } = sorted[count]!;
      this.bytes += key.length + value.length;
    }
    if (count < sorted.length) this.last = sorted[count - 1]!.key;
    this.records = sorted.slice(0, count);
  }
}
