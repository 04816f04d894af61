import { type AnyNamespace, checkAdapter, setUnlessExpired } from '../adapter-parts.js';
import type { Namespace } from '../index.js';

export interface KeyvStoreOptions {
  /** Prefix of the keys, before the namespace of Keyv. Default: `keyv/`. */
  readonly prefix?: string | undefined;
}

/** The `KeyvStoreAdapter` of Keyv 5. */
export interface KeyvStore {
  /** Keyv sets it to its own namespace, so each Keyv needs a store of its own. */
  namespace?: string | undefined;
  readonly opts: Record<string, unknown>;
  get<Value>(key: string): Promise<Value | undefined>;
  set(key: string, value: string, ttlMs?: number): Promise<void>;
  delete(key: string): Promise<boolean>;
  /** Deletes only the keys of `namespace`. */
  clear(): Promise<void>;
  iterator(): AsyncGenerator<[key: string, value: string], void>;
  /** The store has no events. Its errors are those of its calls. */
  on(event: string, listener: unknown): KeyvStore;
}

/**
 * Returns a store for Keyv 5, and so for cache-manager and NestJS.
 *
 * @example
 * const cache = new Keyv({ store: keyvStore(kvs), namespace: 'prices', ttl: 60_000 });
 */
export function keyvStore(namespace: AnyNamespace, options: KeyvStoreOptions = {}): KeyvStore {
  checkAdapter(namespace, options);
  const { prefix = 'keyv/' } = options;
  // With `useKeyPrefix: false` the keys of Keyv do not contain its namespace.
  const values = (): Namespace<string> =>
    namespace.text(`${prefix}${encodeURIComponent(store.namespace ?? '')}/`);
  const store: KeyvStore = {
    // Keyv offers its iterator only for the dialects that it lists.
    opts: { dialect: 'etcd' },
    get: async (key) => (await values().get(key))?.value as never,
    set: (key, value, ttlMs) => setUnlessExpired(values(), key, value, ttlMs || undefined),
    delete: async (key) => (await values().delete(key)).deleted,
    clear: async () => void (await values().clear({ all: true })),
    async *iterator() {
      for await (const { key, value } of values().scan()) yield [key, value];
    },
    on: () => store,
  };
  return store;
}
