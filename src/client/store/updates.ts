import { Code } from '../../core/common/codes.js';
import type { Key, Version } from '../../core/common/ids.js';
import type { Result } from '../../core/common/operation.js';
import { logFor } from '../../core/view/log-layout.js';
import { keyIn } from '../../core/view/namespace.js';
import { clock } from '../../runtime/clock.js';
import type { ErrorCode } from '../../runtime/error-code.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { Timeout } from '../timeout.js';
import { backOff, hasCode } from './retries.js';
import { assertSteps } from './steps.js';
import type { Fenced, FoundKey, KeyOptions, KeyReadOptions, KeyWrite, Store } from './store.js';

/** Read-modify-write calls: they read, and write unless another write came between. */

/**
 * Attempts of an update before it queues at the primary. An update of one key that declines to
 * write delays the queue, and its second attempt finds that another client has done the work.
 */
const UNQUEUED_ATTEMPTS = { one: 2, several: 1 } as const;
/** With less time left, a queued get could fail as `UNAVAILABLE` before its conflict arrives. */
const LEAST_QUEUED_MS = 500;
const TICKETS_IN_MS = 1024;
/** Ends an attempt that is to be repeated. The function of an update cannot throw this one. */
const DISTURBED = new Error('another write came between');

/**
 * Writes a key unless it has changed since it was read; null deletes it. Without `ttlMs` an
 * existing key keeps its expiry time.
 */
type WriteBack = (value: Uint8Array | null, ttlMs: number | undefined) => Promise<Version>;

/** Like `WriteBack`, with one value for each key that was read; undefined leaves it unchanged. */
type WriteAllBack = (values: readonly (Uint8Array | null | undefined)[]) => Promise<Version>;

/** Sends the conditional write of an attempt, with the options of the call. */
type Guarded = (write: (options: Fenced) => Promise<Version>) => Promise<Version>;

/**
 * Reads a key and runs `attempt`, and again while another write comes before its own. Throws
 * `CONFLICT` after the timeout.
 */
export function readAndWrite<T>(
  store: Store,
  key: Key,
  options: Fenced,
  attempt: (before: Result, write: WriteBack) => Promise<T>,
): Promise<T> {
  return untilUndisturbed(store, options, 'one', async (read, guarded) => {
    const before = await store.get(key, read, (one) => one);
    return attempt(before, (value, ttlMs) => {
      const life = value === null ? {} : ttlMs || !before.found ? { ttlMs } : { keeps: before };
      const own = { ttlMs: undefined, ...life, ifVersion: before.found ? before.version : 0 };
      return guarded((call) => store.write(key, value, { ...call, ...own }, (one) => one.version));
    });
  });
}

/** Like `readAndWrite`, for different keys, which it reads at one instant. */
export async function readAndWriteAll<T>(
  store: Store,
  keys: readonly Key[],
  { ttlMs, ...options }: KeyOptions,
  attempt: (before: readonly (FoundKey | undefined)[], write: WriteAllBack) => Promise<T>,
): Promise<T> {
  assertSteps(store.connection);
  const life = ttlMs === undefined ? { keepTtl: true } : { ttlMs };
  let reserved = 0;
  try {
    return await untilUndisturbed(store, options, 'several', async (read, guarded) => {
      if (read.isQueued) reserved = read.ticket;
      const records = await disturbedBy(store.getr(keys, read), 'CONFLICT');
      const found = new Map(records.map((one) => [one.key, one]));
      const before = keys.map((key) => found.get(key));
      return attempt(before, (values) => {
        const steps = keys.map((key, at): KeyWrite => {
          const [value, ifVersion] = [values[at], before[at]?.version ?? 0];
          if (value === undefined) return { key, value: null, ifVersion, check: true };
          return { key, value, ifVersion, ...(value !== null && life) };
        });
        return guarded(async (call) => (await store.setr(steps, call)).version);
      });
    });
  } finally {
    if (reserved > 0) endReservation(store, keys, reserved);
  }
}

/** The caller does not wait for this, because a reservation also expires by itself. */
function endReservation(store: Store, keys: readonly Key[], ticket: number): void {
  const view = store.connection.views.view!;
  const byLog = new Map(keys.map((key) => [logFor(keyIn(store.space.number, key), view), key]));
  const options = { ticket, keysOnly: true, timeoutMs: LEAST_QUEUED_MS };
  for (const key of byLog.values()) {
    Promise.try(() => store.get(key, options, () => undefined)).catch(() => undefined);
  }
}

/** Replaces the errors with these codes by `DISTURBED`. */
function disturbedBy<T>(request: Promise<T>, ...codes: readonly ErrorCode[]): Promise<T> {
  return request.catch((error: unknown) => {
    throw hasCode(error, ...codes) ? DISTURBED : error;
  });
}

async function untilUndisturbed<T>(
  store: Store,
  options: Fenced,
  keys: keyof typeof UNQUEUED_ATTEMPTS,
  attempt: (
    read: KeyReadOptions & { isQueued: boolean; ticket: number },
    guarded: Guarded,
  ) => Promise<T>,
): Promise<T> {
  const { signal } = options;
  const timeout = Timeout.of(store.connection, options);
  const ticket = Math.floor((clock.wallMs() + Math.random()) * TICKETS_IN_MS);
  for (let count = 1; ; count += 1) {
    const hasTime = timeout.latestMs - clock.now() >= LEAST_QUEUED_MS;
    const isQueued = count > UNQUEUED_ATTEMPTS[keys] && hasTime;
    const own = count === 1 || isQueued ? timeout : timeout.next();
    // An expiring lease deletes the key.
    const guarded: Guarded = (write) =>
      disturbedBy(
        write({ ...options, timeout: timeout.next() }),
        'CONDITION_NOT_MET',
        'LEASE_ENDED',
      );
    try {
      return await attempt({ signal, isQueued, ticket, timeout: own }, guarded);
    } catch (error) {
      if (error !== DISTURBED) throw error;
    }
    timeout.progressMs = clock.now();
    // Other updates wait for one that has reserved its keys, so its pauses do not grow.
    if (await backOff(keys === 'one' ? count : 1, timeout.latestMs, signal)) continue;
    const why =
      "other writes changed the data between this call's read and its write, in all " +
      `${count} attempts`;
    throw KvsError.ofCode(Code.Conflict, why, 'try again, or choose a longer timeoutMs');
  }
}
