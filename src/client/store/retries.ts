import { Code } from '../../core/common/codes.js';
import { sumOf } from '../../core/common/decimal.js';
import type { Key, Version } from '../../core/common/ids.js';
import type { Result } from '../../core/common/operation.js';
import { backoffMs } from '../../runtime/backoff.js';
import { clock, sleep } from '../../runtime/clock.js';
import type { ErrorCode } from '../../runtime/error-code.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { untilAborted } from '../signals.js';
import { Timeout } from '../timeout.js';
import type { Fenced, Store } from './store.js';

const PAUSE_MS = { least: 3, most: 140 } as const;
/** A request that is sent with less time left would fail with an unknown outcome, ms. */
const LEAST_LEFT_MS = 50;
/**
 * Attempts of an update before it queues at the primary. An update that declines to write delays
 * the queue, and the second attempt is the one that finds that another client has done the work.
 */
const UNQUEUED_ATTEMPTS = 2;
/** With less time left, a queued get could fail as `UNAVAILABLE` before its conflict arrives. */
const LEAST_QUEUED_MS = 500;

export function hasCode(error: unknown, ...codes: readonly ErrorCode[]): error is KvsError {
  return error instanceof KvsError && codes.includes(error.code);
}

/** Pauses after a conflict, with jitter. Returns false if no time is left for another attempt. */
export async function backOff(
  attempt: number,
  deadlineMs: number,
  signal: AbortSignal | undefined,
): Promise<boolean> {
  const pauseMs = backoffMs(attempt, PAUSE_MS);
  if (deadlineMs - clock.now() <= pauseMs + LEAST_LEFT_MS) return false;
  await untilAborted(sleep(pauseMs), signal);
  return true;
}

/**
 * Writes a key unless it has changed since it was read; null deletes it. Without `ttlMs` an
 * existing key keeps its expiry time.
 */
type WriteBack = (value: Uint8Array | null, ttlMs: number | undefined) => Promise<Version>;

/**
 * Reads a key and runs `attempt`, and again while another write comes before its own. Throws
 * `CONFLICT` after the timeout.
 */
export async function readAndWrite<T>(
  store: Store,
  key: Key,
  options: Fenced,
  attempt: (before: Result, write: WriteBack) => Promise<T>,
): Promise<T> {
  const { signal } = options;
  const timeout = Timeout.of(store.connection, options);
  for (let count = 1; ; count += 1) {
    const isQueued = count > UNQUEUED_ATTEMPTS && timeout.latestMs - clock.now() >= LEAST_QUEUED_MS;
    const read = { signal, isQueued, timeout: count === 1 || isQueued ? timeout : timeout.next() };
    const before = await store.get(key, read, (one) => one);
    let isDisturbed = false;
    const write: WriteBack = async (value, ttlMs) => {
      const life = value === null ? {} : ttlMs || !before.found ? { ttlMs } : { keeps: before };
      const fields = { ...options, ttlMs: undefined, ...life, timeout: timeout.next() };
      const ifVersion = before.found ? before.version : 0;
      try {
        return await store.write(key, value, { ...fields, ifVersion }, ({ version }) => version);
      } catch (error) {
        // An expiring lease deletes the key.
        isDisturbed = hasCode(error, 'CONDITION_NOT_MET', 'LEASE_ENDED');
        throw error;
      }
    };
    try {
      return await attempt(before, write);
    } catch (error) {
      if (!isDisturbed) throw error;
    }
    timeout.progressMs = clock.now();
    if (await backOff(count, timeout.latestMs, signal)) continue;
    const why =
      "other writes changed the data between this call's read and its write, in all " +
      `${count} attempts`;
    throw KvsError.ofCode(Code.Conflict, why, 'try again, or choose a longer timeoutMs');
  }
}

/** Returns the sum of a value and a number; null counts as 0. Throws `CANNOT_ADD`. */
export function checkedSum(
  value: Uint8Array | null,
  amount: number,
  ifNotNegative = false,
): number {
  const sum = sumOf(value, amount, ifNotNegative);
  if (typeof sum !== 'number') throw KvsError.ofCode(sum.code, sum.detail);
  return sum;
}
