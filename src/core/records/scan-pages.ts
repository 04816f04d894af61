import { isNamed, keyIn, namespaceOf, plainKey, RESERVED, storedRange } from '../view/namespace.js';
import type { Damage } from '../protocol/integrity.js';
import type { HostWith } from '../protocol/server-context.js';
import type { BucketId, Key } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import type { KeyRange } from '../common/ordered.js';
import type { AnsweredRecord, Operation, StoredRecord } from '../common/operation.js';

/** A page of a scan ends with the record that reaches this size. */
export const SCAN_BYTES = 512 * 1024;
/**
 * Most stored rows that a page passes, so that it finishes in time. The keys of one hash tag, which
 * may belong to another log, can be millions of rows in a row.
 */
export const PASSED_ROWS = 65_536;
const NO_VALUE = new Uint8Array(0);
/**
 * One step of a count ends with the page that reaches one of these, so that it finishes in time.
 */
const COUNT_STEP = { records: 16_384, ms: 100 } as const;
/** Size of the pages that a server reads for itself. */
export const WALK_PAGE = { records: 2048, bytes: 1024 * 1024 } as const;

/** Returns a text shortly before `prefix` in the order; '' if there is none. */
export function justBefore(prefix: Key): Key {
  const last = prefix.charCodeAt(prefix.length - 1);
  const start = prefix.slice(0, -1);
  return last > 0 ? `${start}${String.fromCharCode(last - 1)}\xff` : start;
}

/** Returns the first key after all that begin with `prefix`; '' if there is none. */
export function justAfter(prefix: Key): Key {
  let { length } = prefix;
  while (length > 0 && prefix.charCodeAt(length - 1) === 0xff) length -= 1;
  if (length === 0) return '';
  return prefix.slice(0, length - 1) + String.fromCharCode(prefix.charCodeAt(length - 1) + 1);
}

/** Returns the stored keys of a count or a clear. */
export function rangeOfOperation({ key, end }: Operation): KeyRange {
  return storedRange(keyIn(namespaceOf(key), ''), { start: plainKey(key), end });
}

/** Returns the stored keys with a prefix, either those in namespaces or the others. */
export function keysWith(prefix: Key, areNamed = isNamed(prefix)): KeyRange {
  const end = justAfter(prefix);
  if (areNamed) return { start: prefix > RESERVED ? prefix : RESERVED, end };
  return { start: prefix, end: end === '' || end > RESERVED ? RESERVED : end };
}

/** Returns the keys of a range that come after `key` in the order of a scan. */
export function restOf({ start, end }: KeyRange, key: Key, isReverse = false): KeyRange {
  if (isReverse) return { start, end: end === '' || key < end ? key : end };
  return { start: key < start ? start : `${key}\0`, end };
}

/** What a scan still has to read. */
export interface ScanStep extends KeyRange {
  readonly isReverse: boolean;
  /** See `PageRequest`. */
  readonly isHead: boolean;
  /** Most records that are read at once. */
  readonly records: number;
  readonly bytes: number;
  readonly rows: number;
  /** When the client stops waiting, monotonic ms. */
  readonly untilMs: number;
}

/** Returns the first step of a scan. In reverse, a key up to the prefix stands for the end. */
export function firstStep(operation: Operation, now: number): ScanStep {
  const { key, prefix, limit, timeoutMs, isReverse, keysOnly: isHead } = operation;
  const all = keysWith(prefix, isNamed(key));
  const { start, end } = isReverse && key <= prefix ? all : restOf(all, key, isReverse);
  return {
    start,
    end,
    isReverse,
    isHead,
    records: limit,
    bytes: SCAN_BYTES,
    rows: PASSED_ROWS,
    untilMs: now + timeoutMs,
  };
}

/** Returns the step after a page without any record for the client. It reads a full page. */
export function nextStep(step: ScanStep, last: Key): ScanStep {
  return { ...step, ...restOf(step, last, step.isReverse), records: LIMITS.scanRecords };
}

/** Why a scan is refused whose client has stopped waiting. */
export const LATE_SCAN = 'the scan did not finish in time';

/** Returns a record as a scan answers with it. `ttlMs`: 0 if it does not expire. */
export function scanned(
  record: StoredRecord,
  ttlMs: number,
  { keysOnly }: Operation,
): AnsweredRecord {
  const sent = keysOnly ? { key: record.key, value: NO_VALUE, version: record.version } : record;
  return ttlMs > 0 ? { ...sent, ttlMs } : sent;
}

/**
 * Reads the records of some buckets in a range, a page at a time, in key order, with only the heads
 * of their values. `page` gets the key after which more may follow, or '', and returns false to
 * stop. `done` gets true if the end was reached. A lost record is a `damageMark`. Other damage
 * stops the walk.
 */
export function walk(
  host: HostWith<'integrity'>,
  buckets: readonly BucketId[],
  range: KeyRange,
  page: (records: readonly StoredRecord[], last: Key) => boolean,
  done: (whole: boolean, damage?: Damage) => void,
): void {
  const token = host.expect((completion, met) => {
    if (completion.type !== 'scanned') return done(false, met);
    const damage = host.integrity.firstRepairable(completion.damage);
    if (damage !== null) return done(false, damage);
    const { records, more, passed } = completion;
    const last = more ? (passed ?? records.at(-1)!.key) : '';
    const continues = page(records, last);
    if (continues && more) walk(host, buckets, restOf(range, last), page, done);
    else done(continues);
  });
  host.outbox.scan(token, {
    buckets,
    start: range.start,
    end: range.end,
    isHead: true,
    isBulk: true,
    passesDamage: true,
    rows: PASSED_ROWS,
    ...WALK_PAGE,
  });
}

/** One step of a count. With `more`, the only record has the last key that was read. */
interface Counted {
  readonly count: number;
  readonly more: boolean;
  readonly records: AnsweredRecord[];
}

interface Counter {
  readonly isCounted: (record: StoredRecord) => boolean;
  /** Returns true to finish the step with the present page. */
  readonly isFull?: () => boolean;
}

/** Counts among the first records of the operation's range. */
export function countStep(
  host: HostWith<'integrity'>,
  buckets: readonly BucketId[],
  operation: Operation,
  { isCounted, isFull }: Counter,
  done: (step: Counted | Damage) => void,
): void {
  // A step that outlasts its caller would be repeated from the beginning, forever.
  const untilMs = host.now + Math.min(COUNT_STEP.ms, operation.timeoutMs / 2);
  let [count, read] = [0, 0];
  const last: AnsweredRecord[] = [];
  const page = (records: readonly StoredRecord[], key: Key): boolean => {
    for (const record of records) if (isCounted(record)) count += 1;
    read += records.length;
    if (key === '' || (read < COUNT_STEP.records && host.now < untilMs && !isFull?.())) return true;
    last.push({ key, value: NO_VALUE, version: 0 });
    return false;
  };
  walk(host, buckets, rangeOfOperation(operation), page, (whole, damage) => {
    done(damage ?? { count, more: !whole, records: last });
  });
}
