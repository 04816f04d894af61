import process from 'node:process';

import { type TextChanges, AdapterKeys } from '../adapter-keys.js';
import { type AnyNamespace, checkAdapter, lifeMs } from '../adapter-parts.js';
import { type ArgumentCheck, FUNCTION, optional, refused } from '../arguments.js';

/** Text stands for its number, as in the `ttl` of an item. */
const SECONDS: ArgumentCheck = (value) => {
  const isTime = (typeof value === 'number' || typeof value === 'string') && Number(value) >= 0;
  return isTime ? null : refused(value, 'a number of seconds, at least 0');
};

export interface UnstorageDriverOptions {
  /** Prefix of the keys. Default: `unstorage/`. */
  readonly prefix?: string | undefined;
  /** Time to live of an item without its own `ttl`, in seconds. Default: 0, which is unlimited. */
  readonly ttl?: number | undefined;
  /** Receives the error of a listener, or of a failed watch. Default: a process warning. */
  readonly onError?: ((error: Error) => void) | undefined;
}

/** The `Driver` of unstorage. Each `ttl` is in seconds. */
export interface UnstorageDriver {
  readonly name: string;
  readonly flags: { readonly ttl: boolean };
  hasItem(key: string): Promise<boolean>;
  getItem(key: string): Promise<string | null>;
  setItem(key: string, value: string, options?: { readonly ttl?: number }): Promise<void>;
  removeItem(key: string): Promise<void>;
  getMeta(key: string): Promise<{ ttl?: number } | null>;
  getKeys(base?: string): Promise<string[]>;
  clear(base?: string): Promise<void>;
  /** Reports the changes of all processes, and expiry. Resolves to the function that stops it. */
  watch(listener: (event: 'update' | 'remove', key: string) => void): Promise<() => Promise<void>>;
  /** Closes the watches. The client stays open. */
  dispose(): Promise<void>;
}

/**
 * Returns a driver for unstorage, the storage of Nuxt and Nitro.
 *
 * @example
 * const storage = createStorage({ driver: unstorageDriver(kvs) });
 */
export function unstorageDriver(
  namespace: AnyNamespace,
  options: UnstorageDriverOptions = {},
): UnstorageDriver {
  checkAdapter(namespace, options, { ttl: optional(SECONDS), onError: optional(FUNCTION) });
  const { prefix = 'unstorage/', ttl, onError = (error) => process.emitWarning(error) } = options;
  const items = new AdapterKeys(namespace, prefix);
  const watches = new Set<TextChanges>();
  return {
    name: 'kvs',
    flags: { ttl: true },
    hasItem: async (key) => (await items.ttl(key)) !== null,
    getItem: async (key) => (await items.get(key)) ?? null,
    setItem: async (key, value, given) => items.set(key, value, lifeMs(given?.ttl ?? ttl, 1000)),
    removeItem: async (key) => void (await items.delete(key)),
    async getMeta(key) {
      const ttlMs = await items.ttl(key);
      return ttlMs ? { ttl: ttlMs / 1000 } : null;
    },
    getKeys: (base = '') => items.keys(base),
    clear: (base) => items.clear(base),
    async watch(listener) {
      const watch = await items.watch();
      watches.add(watch);
      const report = async (event: 'update' | 'remove', key: string) => listener(event, key);
      void (async () => {
        for await (const { key, isDeleted } of watch.changes) {
          report(isDeleted ? 'remove' : 'update', key).catch(onError);
        }
      })()
        .catch(onError)
        .finally(() => watches.delete(watch));
      return watch.close;
    },
    dispose: async () => void (await Promise.all(Array.from(watches, (watch) => watch.close()))),
  };
}
