// What the stores on other machines have in common: errors, files, and the choice of a route.
import { readFile } from 'node:fs/promises';

import type { StoreProblem } from '../runtime/error-code.js';
import { KvsError } from '../runtime/kvs-error.js';
import { isRefusedConnection } from '../transport/grpc/call-error.js';

/**
 * A read without an answer is also sent on the next route after twice the time of the last answer,
 * within these limits, ms. A fixed time would triple the load on a store that is slow.
 */
const HEDGE_MS = { least: 100, most: 1000 } as const;
/** A read that another route has answered gets this much more time before it counts as lost. */
const OVERTAKEN_MS = 2000;
const REACH_HINT = 'check that the store runs, has a quorum, and can be reached from this machine';

/** The facts of an error, for a caller that uses etcd for something else than a view. */
export interface RemoteProblem {
  readonly problem: StoreProblem;
  readonly what: string;
}

/** Only `VIEW_STORE_UNAVAILABLE` is retryable: the other problems need an operator. */
export function storeError(
  store: string,
  problem: StoreProblem,
  what: string,
  hint: string,
): KvsError & RemoteProblem {
  const message = `view store ${store}: ${what}`;
  const exitCode = problem === 'INSECURE' ? 2 : 1;
  const traits = { exitCode, retryable: problem === 'UNAVAILABLE', outcome: 'unknown' } as const;
  const error = new KvsError(`VIEW_STORE_${problem}`, message, hint, traits);
  return Object.assign(error, { problem, what });
}

export function unavailable(store: string, what: string): KvsError {
  return storeError(store, 'UNAVAILABLE', what, REACH_HINT);
}

/** Refuses a store in which a stranger could write itself a token of `root` (S3). */
export function insecure(store: string, what: string, hint: string): KvsError {
  const why =
    `${what}, so an unauthorized caller could make itself root (the cluster's administrator); ` +
    'the store is not used';
  return storeError(
    store,
    'INSECURE',
    why,
    `${hint}, or accept that risk with --insecure-view-store`,
  );
}

/** Codes of Node.js and OpenSSL for a handshake that one side has refused. */
const TLS_CODE = /^ERR_(?:TLS|SSL|OSSL)_|CERT|^UNABLE_TO_|^INVALID_(?:CA|PURPOSE)$/;

/** Translates the error of a connection to `address`. `tlsHint` names the settings for TLS. */
export function connectionError(
  store: string,
  address: string,
  error: unknown,
  tlsHint: string,
): KvsError {
  if (error instanceof KvsError) return error;
  const { code = '', message, reason } = error as NodeJS.ErrnoException & { reason?: string };
  if (!TLS_CODE.test(code)) {
    // A refused handshake can also arrive as a reset, before its alert.
    const hint = isRefusedConnection(message || code)
      ? REACH_HINT
      : `${REACH_HINT}; if so, ${tlsHint}`;
    return storeError(store, 'UNAVAILABLE', `${address}: ${message || code}`, hint);
  }
  const what = `TLS with ${address} failed: ${reason ?? message}`;
  return storeError(store, 'CERTIFICATE', what, tlsHint);
}

/** Reads a file with settings or credentials. */
export async function readSetting(store: string, path: string): Promise<string> {
  try {
    return await readFile(path, 'utf8');
  } catch (error) {
    const what = `cannot read ${path}: ${(error as NodeJS.ErrnoException).code}`;
    throw storeError(store, 'SETTINGS', what, 'name a file that this user may read');
  }
}

/**
 * Several ways to one store, of which the last that answered is tried first. A store sends each
 * write on the route that has just answered a read. So a write is not lost on a route that was
 * already broken, and it is sent only once.
 */
export class Routes<Route> {
  private best = 0;
  private hedgeMs: number = HEDGE_MS.least;

  constructor(
    private readonly store: string,
    readonly all: readonly Route[],
  ) {}

  /**
   * Resolves to the first answer to a call that may be repeated. The next route is tried when one
   * has failed or has been silent for `hedgeMs`. While one is silent, those that have failed are
   * tried again, because they may only have waited for an election. Rejects if all have failed, or
   * if `signal` aborts.
   */
  first<T>(
    signal: AbortSignal,
    call: (route: Route, signal: AbortSignal) => Promise<T>,
  ): Promise<[T, Route]> {
    const { all, best } = this;
    const waiting = [...all.slice(best), ...all.slice(0, best)];
    const errors = new Map<Route, KvsError>();
    const attempts = new AbortController();
    let [open, isOver] = [0, false];
    return new Promise((resolve, reject) => {
      const end = (): void => {
        isOver = true;
        clearInterval(hedge);
        signal.removeEventListener('abort', giveUp);
      };
      const fail = (otherwise: KvsError): void => {
        end();
        reject(errors.values().find(({ retryable }) => !retryable) ?? otherwise);
      };
      const giveUp = (): void => {
        if (open > 0) this.avoid(all[best]!);
        fail(unavailable(this.store, 'no answer in time'));
        attempts.abort();
      };
      const onAnswer = (route: Route, answer: T, tookMs: number): void => {
        if (isOver) return;
        end();
        this.hedgeMs = Math.min(HEDGE_MS.most, Math.max(HEDGE_MS.least, 2 * tookMs));
        this.best = all.indexOf(route);
        if (open > 1) setTimeout(() => attempts.abort(), OVERTAKEN_MS).unref();
        resolve([answer, route]);
      };
      const onError = (route: Route, error: KvsError): void => {
        if (isOver) return;
        open -= 1;
        errors.set(route, error);
        if (error.retryable) waiting.push(route);
        if (errors.size + open < all.length) tryNext();
        else if (open === 0) fail(error);
      };
      const tryNext = (): void => {
        const route = waiting.shift();
        if (route === undefined) return;
        open += 1;
        const sentMs = performance.now();
        call(route, attempts.signal).then(
          (answer) => onAnswer(route, answer, performance.now() - sentMs),
          (error: KvsError) => onError(route, error),
        );
      };
      const hedge = setInterval(tryNext, this.hedgeMs);
      signal.addEventListener('abort', giveUp);
      if (signal.aborted) giveUp();
      else tryNext();
    });
  }

  /** Makes a call that must not be repeated. If it fails, the next one begins on another route. */
  once<T>(route: Route, signal: AbortSignal, call: () => Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const fail = (error: KvsError): void => {
        this.avoid(route);
        reject(error);
      };
      const giveUp = (): void => fail(unavailable(this.store, 'no answer in time'));
      signal.addEventListener('abort', giveUp);
      call()
        .finally(() => signal.removeEventListener('abort', giveUp))
        .then(resolve, fail);
    });
  }

  private avoid(route: Route): void {
    if (this.all[this.best] === route) this.best = (this.best + 1) % this.all.length;
  }
}
