import { retryUntil } from '../runtime/backoff.js';
import { KvsError } from '../runtime/kvs-error.js';
import { isLaterThan } from './cluster/races.js';

/** Longest wait for clean-up that is not needed for correctness, ms. */
const BRIEF_MS = 1000;
const BACKOFF_MS = { least: 25, most: 400 } as const;

/** The calls that wait for each signal. */
const waiting = new WeakMap<AbortSignal, { readonly calls: Set<() => void>; abort(): void }>();

/**
 * Calls back when a signal is aborted that is not aborted yet. Returns the function that stops it.
 * All calls share one listener, because adding one takes linear time and Node.js warns of eleven.
 */
export function onAbort(signal: AbortSignal | undefined, call: () => void): () => void {
  if (signal === undefined) return () => undefined;
  let shared = waiting.get(signal);
  if (shared === undefined) {
    const calls = new Set<() => void>();
    // The last ones first, because aborting a call would send those that wait for it.
    const abort = (): void => [...calls].toReversed().forEach((one) => calls.has(one) && one());
    shared = { calls, abort };
    waiting.set(signal, shared);
  }
  const { calls, abort } = shared;
  if (calls.size === 0) signal.addEventListener('abort', abort);
  calls.add(call);
  return () => {
    calls.delete(call);
    if (calls.size === 0) signal.removeEventListener('abort', abort);
  };
}

/** Creates the error of an aborted call. `mayHaveEffect`: a write was sent. */
export function abortedError({ reason }: AbortSignal, mayHaveEffect = false): KvsError {
  const why = (reason as Partial<Error> | null)?.message ?? String(reason);
  const hint = mayHaveEffect ? 'read again to learn whether the write took effect' : 'call again';
  const outcome = mayHaveEffect ? 'unknown' : 'not-done';
  return new KvsError('ABORTED', `the call was aborted: ${why}`, hint, { outcome, cause: reason });
}

export function assertNotAborted(signal: AbortSignal | undefined): void {
  if (signal?.aborted === true) throw abortedError(signal);
}

/** Repeats a request until it is answered or refused. Rejects when the signal is aborted. */
export async function untilAnswered<T>(
  request: () => Promise<T>,
  signal: AbortSignal | undefined,
): Promise<T> {
  const answer = retryUntil(
    Infinity,
    BACKOFF_MS,
    async () => {
      assertNotAborted(signal);
      try {
        return { value: await request() };
      } catch (error) {
        if (error instanceof KvsError && error.retryable) return null;
        throw error;
      }
    },
    { ref: false },
  );
  return (await untilAborted(answer, signal))!.value;
}

/** Settles as the promise does, or rejects with `ABORTED` at once when the signal is aborted. */
export function untilAborted<T>(
  promise: Promise<T>,
  signal: AbortSignal | undefined,
  mayHaveEffect = false,
): Promise<T> {
  if (signal === undefined) return promise;
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(abortedError(signal, mayHaveEffect));
    if (signal.aborted) abort();
    void promise.finally(onAbort(signal, abort)).then(resolve, reject);
  });
}

/** Resolves when the promise has settled, or after a second. */
export function briefly(work: unknown): Promise<unknown> {
  return isLaterThan(Promise.resolve(work), BRIEF_MS);
}

/** The error of every call to a closed client. Retrying does not help. */
export function closedError(): KvsError {
  return KvsError.ofProcess(
    'CLOSED',
    'the client is closed',
    'create a new client with `connect()` or `open()`',
  );
}
