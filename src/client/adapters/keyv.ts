import { AdapterKeys } from '../adapter-keys.js';
import { type AnyNamespace, checkAdapter, lifeMs } from '../adapter-parts.js';
import type { KvsError } from '../index.js';

export interface KeyvStoreOptions {
  /** Prefix of the keys, before the namespace of Keyv. Default: `keyv/`. */
  readonly prefix?: string | undefined;
}

/** A store of Keyv 5 and 6. It also has their methods for several keys, whose types differ. */
export interface KeyvStore {
  /** Keyv sets it to its own namespace, so each Keyv needs a store of its own. */
  namespace?: string | undefined;
  readonly opts: Record<string, unknown>;
  get<Value>(key: string): Promise<Value | undefined>;
  has(key: string): Promise<boolean>;
  /** Deletes the former value if kvs refuses the new one. */
  set(key: string, value: string, ttlMs?: number): Promise<void>;
  delete(key: string): Promise<boolean>;
  /** Deletes only the keys of `namespace`. */
  clear(): Promise<void>;
  iterator(): AsyncGenerator<[key: string, value: string], void>;
  /** The store has no events. Its errors are those of its calls. */
  on(event: string, listener: unknown): KeyvStore;
}

/** Keyv 6 leaves namespaces only to a store that has all of these, and a property `namespace`. */
interface Batches {
  getMany(keys: string[]): Promise<unknown[]>;
  hasMany(keys: string[]): Promise<boolean[]>;
  setMany(entries: { key: string; value: string; ttl?: unknown }[]): Promise<boolean[]>;
  deleteMany(keys: string[]): Promise<boolean[] | boolean>;
}

/** Most calls of a batch that are under way, because the timeout of each begins with the call. */
const GROUP_CALLS = 256;
/** The refusals of a write after which a delete can succeed. */
const REFUSALS = new Set(['TOO_LARGE', 'INVALID', 'QUOTA_EXCEEDED', 'DISK_FULL', 'OVERLOADED']);

/**
 * Returns a store for Keyv 5 or 6, and so for cache-manager and NestJS.
 *
 * @example
 * const cache = new Keyv({ store: keyvStore(kvs), namespace: 'prices', ttl: 60_000 });
 */
export function keyvStore(namespace: AnyNamespace, options: KeyvStoreOptions = {}): KeyvStore {
  checkAdapter(namespace, options);
  const { prefix = 'keyv/' } = options;
  // The keys of Keyv 6, and those with `useKeyPrefix: false`, do not contain the namespace.
  const values = (): AdapterKeys =>
    new AdapterKeys(namespace, `${prefix}${encodeURIComponent(store.namespace ?? '')}/`);
  /** Returns a refusal. cache-manager drops that error, so the former value must not stay. */
  const replace = async (key: string, value: string, ttl: unknown): Promise<KvsError | null> => {
    try {
      await values().set(key, value, lifeMs(ttl));
      return null;
    } catch (error) {
      if (!REFUSALS.has((error as KvsError).code)) throw error;
      await values().delete(key);
      return error as KvsError;
    }
  };
  let isKeyv5 = false;
  const store: KeyvStore & Batches = {
    namespace: undefined,
    // Only Keyv 5 reads this. It offers its iterator only for the dialects that it lists.
    get opts() {
      isKeyv5 = true;
      return { dialect: 'etcd' };
    },
    get: async (key) => (await values().get(key)) as never,
    has: async (key) => (await values().ttl(key)) !== null,
    set: async (key, value, ttl) => void (await store.setMany([{ key, value, ttl }])),
    delete: async (key) => values().delete(key),
    getMany: async (keys) => inGroups(keys, store.get),
    hasMany: async (keys) => inGroups(keys, store.has),
    async setMany(entries) {
      const refusals = await inGroups(entries, ({ key, value, ttl }) => replace(key, value, ttl));
      for (const refusal of refusals) if (refusal !== null) throw refusal;
      return entries.map(() => true);
    },
    async deleteMany(keys) {
      const deleted = await inGroups(keys, store.delete);
      return isKeyv5 ? deleted.every(Boolean) : deleted;
    },
    clear: async () => values().clear(),
    iterator: () => values().entries(),
    on: () => store,
  };
  return store;
}

async function inGroups<T, R>(all: readonly T[], call: (one: T) => Promise<R>): Promise<R[]> {
  const results: R[] = [];
  for (let at = 0; at < all.length; at += GROUP_CALLS) {
    results.push(...(await Promise.all(all.slice(at, at + GROUP_CALLS).map(call))));
  }
  return results;
}
