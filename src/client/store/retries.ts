import { sumOf } from '../../core/common/decimal.js';
import { backoffMs } from '../../runtime/backoff.js';
import { clock, sleep } from '../../runtime/clock.js';
import type { ErrorCode } from '../../runtime/error-code.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { untilAborted } from '../signals.js';

const PAUSE_MS = { least: 3, most: 140 } as const;
/** A request that is sent with less time left would fail with an unknown outcome, ms. */
const LEAST_LEFT_MS = 50;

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
