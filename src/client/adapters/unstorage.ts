import process from 'node:process';

import { type AnyNamespace, checkAdapter, setUnlessExpired } from '../adapter-parts.js';
import { FUNCTION, optional } from '../arguments.js';
import type { Watch } from '../index.js';

export interface UnstorageDriverOptions {
  /** Prefix of the keys. Default: `unstorage/`. */
  readonly prefix?: string | undefined;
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
  checkAdapter(namespace, options, { onError: optional(FUNCTION) });
  const { prefix = 'unstorage/', onError = (error) => process.emitWarning(error) } = options;
  const items = namespace.text(prefix);
  const watches = new Set<Watch<string>>();
  return {
    name: 'kvs',
    flags: { ttl: true },
    hasItem: async (key) => (await items.ttl(key)) !== null,
    getItem: async (key) => (await items.get(key))?.value ?? null,
    setItem: (key, value, { ttl } = {}) =>
      setUnlessExpired(items, key, value, ttl ? ttl * 1000 : undefined),
    removeItem: async (key) => void (await items.delete(key)),
    async getMeta(key) {
      const ttlMs = await items.ttl(key);
      return ttlMs ? { ttl: ttlMs / 1000 } : null;
    },
    async getKeys(base = '') {
      const entries = await items.scan({ prefix: base }, { keysOnly: true }).toArray();
      return entries.map(({ key }) => key);
    },
    clear: async (base) => void (await items.clear(base ? { prefix: base } : { all: true })),
    async watch(listener) {
      const watch = await items.watch();
      watches.add(watch);
      const report = async (event: 'update' | 'remove', key: string) => listener(event, key);
      void (async () => {
        for await (const { changes } of watch) {
          for (const { key, deleted } of changes) {
            report(deleted ? 'remove' : 'update', key).catch(onError);
          }
        }
      })()
        .catch(onError)
        .finally(() => watches.delete(watch));
      return () => watch.close();
    },
    dispose: async () => void (await Promise.all(Array.from(watches, (watch) => watch.close()))),
  };
}
