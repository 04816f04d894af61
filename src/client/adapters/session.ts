import process from 'node:process';

import { AdapterKeys } from '../adapter-keys.js';
import { type AnyNamespace, checkAdapter } from '../adapter-parts.js';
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
  /** Saves the cookie with its expiry. Does not bring back a destroyed session. */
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
  /** The settings of its cookie as they were loaded or saved. */
  cookie: string;
}

/** A key that outlasts its cookie by less was not touched: requests take time. */
const TOUCH_MS = 100;
/** A read renews a session without an expiry after this part of `ttlMs`, to save writes. */
const RENEWED_AFTER = 0.01;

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
  const sessions = new AdapterKeys(namespace, prefix);
  const leftMs = (session: StoredSession): number => cookieLeftMs(session) ?? ttlMs;
  // A conflict during a failover has an unknown outcome, and a second save does no harm.
  const update = (id: string, session: StoredSession, next: Change, again = next) => {
    const attempt = (change: Change): Promise<void> =>
      sessions.update(id, (text) => JSON.stringify(change(parsed(text))), leftMs(session));
    return attempt(next).catch((error: KvsError) => {
      if (error.code !== 'OUTCOME_UNKNOWN') throw error;
      return attempt(again);
    });
  };
  const held = new WeakMap<StoredSession, HeldSession>();
  const hold = (id: string, session: StoredSession, loaded: string | null): void => {
    held.set(session, { id, loaded, cookie: settingsOf(session) });
  };
  const save = async (id: string, session: StoredSession): Promise<void> => {
    const known = held.get(session);
    if (known?.id !== id) {
      await sessions.set(id, JSON.stringify(session), leftMs(session));
      // Only a `Session` of express-session has a request.
      if (Object.hasOwn(session, 'req')) hold(id, session, null);
      return;
    }
    const data = dataOf(session);
    if (data !== known.loaded) known.loaded = null;
    // By default express-session also saves unchanged data, which may be outdated by now.
    const own = known.loaded === null ? (JSON.parse(data) as object) : null;
    // A lost session is no error: the result is that of a save just before the logout.
    const next: Change = (stored) => stored && { ...(own ?? stored), cookie: session.cookie };
    known.cookie = settingsOf(session);
    await update(id, session, next);
  };
  const touch = async (id: string, session: StoredSession): Promise<void> => {
    const [known, left] = [held.get(session), leftMs(session)];
    if (left <= 0) await sessions.delete(id);
    else if (known?.id === id && known.cookie === settingsOf(session)) {
      await sessions.expire(id, left);
    }
    // express-session saves no session in which only the cookie has changed, such as its `maxAge`.
    else await update(id, session, (stored) => stored && { ...stored, cookie: session.cookie });
  };
  const load = async (id: string): Promise<StoredSession | null> => {
    const [session, left] = await Promise.all([sessions.get(id).then(parsed), sessions.ttl(id)]);
    if (session === undefined) return null;
    // Without `rolling`, `@fastify/session` only reads a session in use. It has no `touch`.
    const isDue = !inflate && isEndless(session) && ttlMs - (left ?? 0) > ttlMs * RENEWED_AFTER;
    if (isDue) {
      const renewed: Change = (stored) => (stored && isEndless(stored) ? stored : undefined);
      // The session stays readable at a quota.
      await update(id, session, renewed).catch(warn);
    }
    return current(session, left ?? 0);
  };
  const store: WebSessionStore = {
    get: (id, callback) => answer(callback, () => load(id) as never),
    set: (id, session, callback) => answer(callback, () => save(id, session)),
    compareAndSet: (id, cookieId, session, callback) =>
      answer(callback, async () => {
        const next = replacing(id, [cookieId], session);
        const again = replacing(id, [cookieId, cookieIdOf(session, id)], session);
        await update(id, session, next, again);
      }),
    touch: (id, session, callback) => answer(callback, () => touch(id, session)),
    destroy: (id, callback) => answer(callback, async () => void (await sessions.delete(id))),
    all: (callback) =>
      answer(callback, async () => {
        const entries: [string, never][] = [];
        for await (const [id, text] of sessions.entries())
          entries.push([id, parsed(text) as never]);
        return Object.fromEntries(entries);
      }),
    length: (callback) => answer(callback, () => sessions.count()),
    clear: (callback) => answer(callback, () => sessions.clear()),
  };
  const instance = Object.assign(Reflect.construct(base, []) as object, store);
  // express-session turns the result of `get` into a `Session` with this method of its `Store`.
  const inflate = Reflect.get(instance, 'createSession');
  const createSession = (request: { sessionID: string }, stored: object): StoredSession => {
    const session: StoredSession = inflate.call(instance, request, stored);
    hold(request.sessionID, session, dataOf(session));
    return session;
  };
  return Object.assign(instance, inflate && { createSession });
}

function parsed(text: string | undefined): StoredSession | undefined {
  return text === undefined ? undefined : JSON.parse(text);
}

/** Returns the ms until the cookie expires; null without a date, as for `maxAge: Infinity`. */
function cookieLeftMs({ cookie }: StoredSession): number | null {
  const leftMs = new Date(cookie?.expires || NaN).getTime() - Date.now();
  return Number.isNaN(leftMs) ? null : leftMs;
}

function isEndless(session: StoredSession): boolean {
  return cookieLeftMs(session) === null;
}

/** Returns the cookie as JSON, without its expiry. */
function settingsOf({ cookie }: StoredSession): string {
  return JSON.stringify(cookie ?? null, (name, value) => (name === 'expires' ? undefined : value));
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
  const storedMs = cookieLeftMs(session);
  if (storedMs === null) return session;
  if (leftMs - storedMs < TOUCH_MS) return storedMs > 0 ? session : null;
  const expires = new Date(Date.now() + leftMs).toISOString();
  return { ...session, cookie: { ...session.cookie, expires } };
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
  work().then((result) => reply?.(null, result), reply ?? warn);
}

function warn(error: Error): void {
  process.emitWarning(error);
}
