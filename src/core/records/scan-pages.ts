import { isNamed, keyIn, namespaceOf, plainKey, RESERVED, storedRange } from '../view/namespace.js';
import type { ServerContext } from '../protocol/server-context.js';
import type { BucketId, Key } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import type { Operation, AnsweredRecord, StoredRecord } from '../common/operation.js';
import { isInRange, type KeyRange } from '../common/ordered.js';

/** A page of a scan ends with the record that reaches this size. */
export const SCAN_BYTES = 512 * 1024;
const NO_VALUE = new Uint8Array(0);
const PAGE_RECORDS = 2048;
const PAGE_BYTES = 1024 * 1024;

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

/** Where a scan reads on. */
export interface ScanStep {
  readonly after: Key;
  /** Most records that are read at once. */
  readonly records: number;
  /** When the client stops waiting, monotonic ms. */
  readonly untilMs: number;
}

/** Returns the first step of a scan, which skips the records that come before those it wants. */
export function firstStep(operation: Operation, now: number): ScanStep {
  const { key, prefix, limit, timeoutMs, isReverse } = operation;
  const skipped = isReverse ? endOf(prefix) : justBefore(prefix);
  const isLater = key > (isReverse ? prefix : skipped);
  return { after: isLater ? key : skipped, records: limit, untilMs: now + timeoutMs };
}

/** Keys outside of namespaces come before those in namespaces. */
function endOf(prefix: Key): Key {
  const end = justAfter(prefix);
  return end === '' && !isNamed(prefix) ? RESERVED : end;
}

/** Returns the step after a page without any record for the client. It reads a full page. */
export function nextStep({ untilMs }: ScanStep, after: Key): ScanStep {
  return { after, records: LIMITS.scanRecords, untilMs };
}

/** Why a scan is refused whose client has stopped waiting. */
export const LATE_SCAN = 'the scan did not end in time';

/** Returns the records of a page with a prefix, and true if no later page can have any. */
export function partWithin(
  page: readonly StoredRecord[],
  { prefix, isReverse }: Pick<Operation, 'prefix' | 'isReverse'>,
): { readonly records: readonly StoredRecord[]; readonly isLast: boolean } {
  if (prefix === '') return { records: page, isLast: false };
  const records = page.filter(({ key }) => key.startsWith(prefix));
  const last = page.at(-1)?.key ?? prefix;
  const isLast = isReverse ? last <= prefix : last > prefix && !last.startsWith(prefix);
  return { records, isLast };
}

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
 * Reads the records of a bucket whose keys are in the range, a page at a time, in key order.
 * `page` returns false to stop. `done` gets true if the end was reached.
 */
export function walk(
  host: Pick<ServerContext, 'outbox' | 'expect'>,
  bucket: BucketId,
  range: KeyRange,
  page: (records: readonly StoredRecord[]) => boolean,
  done: (whole: boolean) => void,
): void {
  const next = (after: Key): void => {
    const token = host.expect((completion) => {
      if (completion.type !== 'scanned') {
        done(false);
        return;
      }
      const { records, more } = completion;
      const goesOn = page(records.filter(({ key }) => isInRange(key, range)));
      const last = records.at(-1);
      const isPast = last === undefined || (range.end !== '' && last.key >= range.end);
      if (!goesOn || !more || isPast) done(goesOn);
      else next(last.key);
    });
    host.outbox.scan(token, bucket, after, PAGE_RECORDS, PAGE_BYTES);
  };
  next(justBefore(range.start));
}
