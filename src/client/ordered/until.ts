import { setMaxListeners } from 'node:events';

import { KvsError } from '../../runtime/kvs-error.js';

/** Repeats a request until it is answered or refused. Rejects when the signal is aborted. */
export async function untilAnswered<T>(
  request: () => Promise<T>,
  signal: AbortSignal | undefined,
): Promise<T> {
  for (;;) {
    signal?.throwIfAborted();
    try {
      return await untilAborted(request(), signal);
    } catch (error) {
      if (!(error instanceof KvsError && error.retryable)) throw error;
    }
  }
}

/** Settles as the promise does, or rejects at once when the signal is aborted. */
export function untilAborted<T>(promise: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (signal === undefined) return promise;
  // One signal may end many watches, each with requests to many logs. Node.js warns of eleven.
  setMaxListeners(0, signal);
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(signal.reason);
    if (signal.aborted) abort();
    signal.addEventListener('abort', abort, { once: true });
    const settled = (): void => signal.removeEventListener('abort', abort);
    void promise.then(resolve, reject).then(settled);
  });
}
