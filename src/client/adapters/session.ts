import process from 'node:process';

import { type AnyNamespace, checkAdapter, setUnlessExpired, wholeMs } from '../adapter-parts.js';
import { FUNCTION, optional, TTL_MS } from '../arguments.js';
import type { KvsError } from '../index.js';

export interface SessionStoreOptions {
  /** Prefix of the sessions. Default: `session/`. */
  readonly prefix?: string | undefined;
  /** Time to live in ms of a session whose cookie has no expiry. Default: one day. */
  readonly ttlMs?: number | undefined;
}

/** What the store reads of a session. It stores all fields as JSON. */
export interface StoredSession {
  readonly cookie?: { readonly expires?: Date | string | null | undefined } | undefined;
}

/** Receives a `KvsError`, or null and the result. */
export type SessionCallback<T = void> = (error: unknown, result?: T) => void;

/** The store of express-session and of `@fastify/session`. */
export interface WebSessionStore {
  get<Data = StoredSession>(id: string, callback: SessionCallback<Data | null>): void;
  /** Does not bring back a session that a request of express-session has loaded or saved. */
  set(id: string, session: StoredSession, callback?: SessionCallback): void;
  /**
   * For `@fastify/session`: replaces a session, unless it was destroyed or regenerated. Then the
   * error has the code `ENOENT`.
   */
  compareAndSet(
    id: string,
    cookieId: string,
    session: StoredSession,
    callback?: SessionCallback,
  ): void;
  /** Moves the expiry to that of the cookie. Does not bring back a destroyed session. */
  touch(id: string, session: StoredSession, callback?: SessionCallback): void;
  destroy(id: string, callback?: SessionCallback): void;
  all<Data = StoredSession>(callback: SessionCallback<Record<string, Data>>): void;
  length(callback: SessionCallback<number>): void;
  clear(callback?: SessionCallback): void;
}

type Change = (stored: StoredSession | undefined) => StoredSession | undefined;

/** A session that a request of express-session has loaded or saved. */
interface HeldSession {
  readonly id: string;
  /** Its data as they were loaded. Null once the request has saved other data. */
  loaded: string | null;
}

/** A key that outlasts its cookie by less was not touched: requests take time. */
const TOUCH_MS = 100;

/**
 * Returns a store for express-session, whose stores must extend its class `Store`.
 *
 * @example
 * app.use(session({ secret, store: sessionStore(kvs, { base: session.Store }) }));
 */
export function sessionStore<Base extends object>(
  namespace: AnyNamespace,
  options: SessionStoreOptions & { readonly base: abstract new () => Base },
): Base & WebSessionStore;
/**
 * Returns a store for `@fastify/session`.
 *
 * @example
 * app.register(fastifySession, { secret, store: sessionStore(kvs) });
 */
export function sessionStore(
  namespace: AnyNamespace,
  options?: SessionStoreOptions,
): WebSessionStore;
export function sessionStore(
  namespace: AnyNamespace,
  options: SessionStoreOptions & { readonly base?: abstract new () => object } = {},
): WebSessionStore {
  checkAdapter(namespace, options, { ttlMs: TTL_MS, base: optional(FUNCTION) });
  const { prefix = 'session/', ttlMs = 24 * 3_600_000, base = WithoutBase } = options;
  const sessions = namespace.json<StoredSession>(prefix);
  const leftMs = ({ cookie }: StoredSession): number =>
    cookie?.expires ? new Date(cookie.expires).getTime() - Date.now() : ttlMs;
  // A conflict during a failover has an unknown outcome, and a second save does no harm.
  const update = (id: string, session: StoredSession, next: Change, again = next) => {
    const attempt = async (change: Change): Promise<void> => {
      await sessions.update(id, change, { ttlMs: wholeMs(Math.max(1, leftMs(session))) });
    };
    return attempt(next).catch((error: KvsError) => {
      if (error.code !== 'OUTCOME_UNKNOWN') throw error;
      return attempt(again);
    });
  };
  const held = new WeakMap<StoredSession, HeldSession>();
  const save = async (id: string, session: StoredSession): Promise<void> => {
    const known = held.get(session);
    if (known?.id !== id) {
      await setUnlessExpired(sessions, id, session, leftMs(session));
      // Only a `Session` of express-session has a request.
      if (Object.hasOwn(session, 'req')) held.set(session, { id, loaded: null });
      return;
    }
    const data = dataOf(session);
    if (data !== known.loaded) known.loaded = null;
    // By default express-session also saves unchanged data, which may be outdated by now.
    const own = known.loaded === null ? (JSON.parse(data) as object) : null;
    // A lost session is no error: the result is that of a save just before the logout.
    const next: Change = (stored) => stored && { ...(own ?? stored), cookie: session.cookie };
    await update(id, session, next);
  };
  const store: WebSessionStore = {
    get: (id, callback) =>
      answer(callback, async () => {
        const [entry, left] = await Promise.all([sessions.get(id), sessions.ttl(id)]);
        return (entry && current(entry.value, left ?? 0)) as never;
      }),
    set: (id, session, callback) => answer(callback, () => save(id, session)),
    compareAndSet: (id, cookieId, session, callback) =>
      answer(callback, async () => {
        const next = replacing(id, [cookieId], session);
        const again = replacing(id, [cookieId, cookieIdOf(session, id)], session);
        await update(id, session, next, again);
      }),
    touch: (id, session, callback) =>
      answer(callback, async () => {
        const left = leftMs(session);
        await (left <= 0 ? sessions.delete(id) : sessions.expire(id, wholeMs(left)));
      }),
    destroy: (id, callback) => answer(callback, async () => void (await sessions.delete(id))),
    all: (callback) =>
      answer(callback, async () => {
        const entries = await sessions.scan().toArray();
        return Object.fromEntries(entries.map(({ key, value }) => [key, value as never]));
      }),
    length: (callback) => answer(callback, () => sessions.count()),
    clear: (callback) => answer(callback, async () => void (await sessions.clear({ all: true }))),
  };
  const instance = Object.assign(Reflect.construct(base, []) as object, store);
  // express-session turns the result of `get` into a `Session` with this method of its `Store`.
  const inflate = Reflect.get(instance, 'createSession');
  const createSession = (request: { sessionID: string }, stored: object): StoredSession => {
    const session: StoredSession = inflate.call(instance, request, stored);
    held.set(session, { id: request.sessionID, loaded: dataOf(session) });
    return session;
  };
  return Object.assign(instance, inflate && { createSession });
}

/** Returns a session as JSON, without its cookie. */
function dataOf(session: StoredSession): string {
  return JSON.stringify({ ...session, cookie: undefined });
}

/**
 * Gives the cookie the expiry of its key, which `touch` has moved. Otherwise a request that calls
 * `save` would write the former expiry, and so expire a session that is in use. Returns null if the
 * session has expired, although its key has not yet.
 */
function current(session: StoredSession, leftMs: number): StoredSession | null {
  const { cookie } = session;
  if (!cookie?.expires) return session;
  const storedMs = new Date(cookie.expires).getTime() - Date.now();
  if (leftMs - storedMs < TOUCH_MS) return storedMs > 0 ? session : null;
  const expires = new Date(Date.now() + leftMs).toISOString();
  return { ...session, cookie: { ...cookie, expires } };
}

/** The change throws `ENOENT` unless the stored session has one of `cookieIds`. */
function replacing(id: string, cookieIds: unknown[], session: StoredSession): Change {
  return (stored) => {
    if (stored !== undefined && cookieIds.includes(cookieIdOf(stored, id))) return session;
    const error = new Error('the session was destroyed or regenerated; nothing was saved');
    throw Object.assign(error, { code: 'ENOENT' });
  };
}

/** Returns the id that `regenerate` of `@fastify/session` changes, while the key stays. */
function cookieIdOf(session: object, id: string): unknown {
  return Reflect.get(session, '__fastifySessionMetadata')?.['generation'] ?? id;
}

/** Explains the missing option. Only express-session calls `on`, when it is set up. */
class WithoutBase {
  on(): never {
    throw new TypeError('express-session needs sessionStore(kvs, { base: session.Store })');
  }
}

/** Without a callback a failure is a warning, because a rejection would crash the process. */
function answer<T>(reply: SessionCallback<T> | undefined, work: () => Promise<T>): void {
  const fail = reply ?? ((error: Error) => process.emitWarning(error));
  work().then((result) => reply?.(null, result), fail);
}
