import process from 'node:process';

import { type AnyNamespace, checkAdapter, setUnlessExpired, wholeMs } from '../adapter-parts.js';
import { FUNCTION, optional, TTL_MS } from '../arguments.js';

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
  set(id: string, session: StoredSession, callback?: SessionCallback): void;
  /** Moves the expiry to that of the cookie. Does not bring back a destroyed session. */
  touch(id: string, session: StoredSession, callback?: SessionCallback): void;
  destroy(id: string, callback?: SessionCallback): void;
  all<Data = StoredSession>(callback: SessionCallback<Record<string, Data>>): void;
  length(callback: SessionCallback<number>): void;
  clear(callback?: SessionCallback): void;
}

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
  const store: WebSessionStore = {
    get: (id, callback) =>
      answer(callback, async () => ((await sessions.get(id))?.value ?? null) as never),
    set: (id, session, callback) =>
      answer(callback, () => setUnlessExpired(sessions, id, session, leftMs(session))),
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
  return Object.assign(Reflect.construct(base, []) as object, store);
}

/** Explains the missing option. Only express-session calls `on`, when it is set up. */
class WithoutBase {
  on(): never {
    throw new TypeError('express-session needs sessionStore(kvs, { base: session.Store })');
  }
}

/** Without a callback a failure is a warning, because a rejection would end the process. */
function answer<T>(reply: SessionCallback<T> | undefined, work: () => Promise<T>): void {
  const fail = reply ?? ((error: Error) => process.emitWarning(error));
  work().then((result) => reply?.(null, result), fail);
}
