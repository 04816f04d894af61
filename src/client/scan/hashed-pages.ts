import { clock, sleep } from '../../runtime/clock.js';
import { Code } from '../../core/common/codes.js';
import type { BucketId, Epoch, Key, LogId, Ordinal } from '../../core/common/ids.js';
import { LIMITS } from '../../core/common/limits.js';
import { type AnsweredRecord, type Result, sizeOf } from '../../core/common/operation.js';
import { OperationKind } from '../../core/common/operation-kinds.js';
import type { KeyRange } from '../../core/common/ordered.js';
import { isDamageMark } from '../../core/protocol/outbox.js';
import { justBefore, SCAN_BYTES } from '../../core/records/scan-pages.js';
import { keyIn, plainKey, RESERVED, storedRange } from '../../core/view/namespace.js';
import type { View } from '../../core/view/view.js';
import { KvsError } from '../../runtime/kvs-error.js';
import type { OperationParts } from '../store/operation-factory.js';
import type { FoundKey, Pages } from '../store/store.js';
import type { ScanPosition } from './position.js';

const LEAST_PAGE = 16;
/** The version of a `passMark`. */
const PASSED = -1;
/** Most lost keys that an error names. */
export const NAMED_KEYS = 10;
/** Pause before the next attempt while client and server have different logs in their views. */
export const REGROUP_MS = 25;

/** The part of `BucketReads` that a scan uses. */
interface LogReads {
  readonly namespace: number;
  view(): View;
  logs(range: KeyRange): Map<LogId, BucketId>;
  ask(kind: OperationKind, key: Key, parts: OperationParts): Promise<Result>;
  found(record: AnsweredRecord, epoch: Epoch, server: Ordinal): FoundKey;
}

/** The records of one log, which its server has merged. */
interface Stream {
  readonly log: LogId;
  /** Any bucket of the log. */
  readonly bucket: BucketId;
  /** The part of the next records that the log is expected to have, up to 1. */
  share: number;
  /** Stored key after which the next page begins; null at the end. */
  after: Key | null;
  /** Received records, the next one last. */
  records: AnsweredRecord[];
  server: Ordinal;
  epoch: Epoch;
  /** Most records of the next page. */
  pageRecords: number;
}

/**
 * The pages of a scan of hashed keys. Merges one stream for each log into one order. All buckets
 * that the same servers hold share a log.
 */
export class HashedPages implements Pages {
  private streams: readonly Stream[] | null = null;
  /** The first keys that were left out, and the number of all. */
  private readonly lost: Key[] = [];
  private lostCount = 0;

  constructor(
    private readonly reads: LogReads,
    readonly position: ScanPosition,
    /** Beginning of all keys of the range. The client needs the permission to read it. */
    private readonly prefix: Key,
    private readonly timeoutMs: number,
    /** Gets the stored keys of lost records, which then are no error. */
    private readonly onLost?: (key: Key) => void,
  ) {}

  finish(last?: Key): void {
    const { lost, lostCount } = this;
    if (lostCount === 0 || (last !== undefined && lost[0]! > last !== this.position.isReverse))
      return;
    throw leftOut(lost, lostCount);
  }

  async fetch(): Promise<readonly FoundKey[]> {
    const { start, end } = this.position.range;
    if (end !== '' && start >= end) return this.merge([]);
    let untilMs: number | undefined;
    do {
      const streams = (this.streams ??= this.open());
      const filled = await Promise.all(streams.map((one) => this.fill(one)));
      if (!filled.includes(false)) return this.merge(streams);
      // An answer from a newer view makes the client fetch that view.
      this.streams = null;
      // From now, because the requests have their own timeouts, and may have outlasted an outage.
      untilMs ??= clock.now() + this.timeoutMs;
      await sleep(REGROUP_MS);
    } while (clock.now() < untilMs);
    const why = 'the scan did not finish in time, because the servers are reorganizing their data';
    throw KvsError.ofCode(
      Code.Unavailable,
      why,
      "scan again, and pass this scan's `cursor` as an option",
    );
  }

  /** Returns a stream for each log of the present view, from the position of the scan on. */
  private open(): Stream[] {
    const { reads } = this;
    const logs = reads.logs(this.position.range);
    const { rows, parameters } = reads.view();
    const after = keyIn(reads.namespace, this.firstAfter());
    return Array.from(logs, ([log, bucket]) => ({
      log,
      bucket,
      share: logs.size === 1 ? 1 : (rows[bucket]?.buckets.length ?? 1) / parameters.bucketCount,
      after,
      records: [],
      server: 0,
      epoch: 0,
      pageRecords: LIMITS.scanRecords,
    }));
  }

  /** Returns a key shortly before the range in the order of the scan; '' is before all keys. */
  private firstAfter(): Key {
    const { range, isReverse } = this.position;
    if (!isReverse) return justBefore(range.start).slice(0, LIMITS.keyBytes);
    return this.reads.namespace === 0 && range.end >= RESERVED ? '' : range.end;
  }

  /**
   * Reads until the stream has a record or is exhausted. Returns false if its bucket has another
   * log.
   */
  private async fill(stream: Stream): Promise<boolean> {
    const { reads } = this;
    const { range, left, isReverse, keysOnly } = this.position;
    const { start, end } = storedRange(keyIn(reads.namespace, ''), range);
    // Two standard deviations more than the log's share, so that a second request is rare.
    const expected = left * stream.share;
    const wanted = Math.min(left, Math.ceil(expected + 2 * Math.sqrt(expected)));
    const limit = Math.min(stream.pageRecords, Math.max(LEAST_PAGE, wanted));
    const prefix = keyIn(reads.namespace, this.prefix);
    const parts = { bucket: stream.bucket, limit, prefix, isReverse, keysOnly };
    while (stream.records.length === 0 && stream.after !== null) {
      const result = await reads.ask(OperationKind.ScanLog, stream.after, parts);
      const { log } = result;
      if (log !== stream.log) return false;
      const { passed } = result;
      const records = passed === '' ? result.records : [...result.records, passMark(passed)];
      const last = records.at(-1)?.key;
      const isBeyond = last !== undefined && (isReverse ? last <= start : last >= end);
      stream.after = result.more && !isBeyond ? (last ?? stream.after) : null;
      stream.records = records.filter(({ key }) => key >= start && key < end).toReversed();
      stream.server = result.server;
      stream.epoch = result.epoch;
      stream.pageRecords = pageRecordsAfter(result.records);
      // A log that needs a further page may have a large hash tag.
      stream.share = Math.min(1, 2 * stream.share);
    }
    return true;
  }

  /** Takes records in order until a stream needs its next page. */
  private merge(streams: readonly Stream[]): FoundKey[] {
    const { position } = this;
    const page: FoundKey[] = [];
    let last: AnsweredRecord | undefined;
    while (page.length < position.left) {
      const stream = nearestOf(streams, position.isReverse);
      if (stream === undefined) break;
      const next = stream.records.pop()!;
      // The position stays before a mark, because another log may have a record with its key.
      if (next.version === PASSED) break;
      last = next;
      if (!isDamageMark(last)) page.push(this.reads.found(last, stream.epoch, stream.server));
      else if (this.onLost !== undefined) this.onLost(last.key);
      else if (++this.lostCount <= NAMED_KEYS) this.lost.push(plainKey(last.key));
      if (stream.records.length === 0 && stream.after !== null) break;
    }
    if (last !== undefined) position.pass(plainKey(last.key));
    position.left -= page.length;
    position.hasMore = streams.some(({ records, after }) => records.length > 0 || after !== null);
    return page;
  }
}

/** Stands after the records of a page, so that other logs can continue up to its key. */
function passMark(key: Key): AnsweredRecord {
  return { key, value: new Uint8Array(0), version: PASSED };
}

/** Returns the error of a scan that has left out `count` lost keys, of which it names the first. */
export function leftOut(first: readonly Key[], count: number): KvsError {
  const more = count > first.length ? ` and ${count - first.length} more` : '';
  const keys = `${first.map((key) => JSON.stringify(key)).join(', ')}${more}`;
  const why = `the scan has left out damaged keys that no server has an intact copy of: ${keys}`;
  return KvsError.ofCode(Code.Damaged, why);
}

/** Returns the stream with the next record, if there is one. */
function nearestOf(streams: readonly Stream[], isReverse: boolean): Stream | undefined {
  let nearest: Stream | undefined;
  let nearestKey = '';
  for (const stream of streams) {
    const key = stream.records.at(-1)?.key;
    if (key !== undefined && (nearest === undefined || key < nearestKey !== isReverse)) {
      nearest = stream;
      nearestKey = key;
    }
  }
  return nearest;
}

/** Small records get longer pages, which need fewer round trips. */
function pageRecordsAfter(records: readonly AnsweredRecord[]): number {
  const fitting = Math.floor((SCAN_BYTES * records.length) / Math.max(1, sizeOf(records)));
  return Math.min(LIMITS.longScanRecords, Math.max(LIMITS.scanRecords, fitting));
}
