import { storedKey } from '../adapter-keys.js';
import { type AnyNamespace, checkAdapter, wholeMs } from '../adapter-parts.js';
import { check, TTL_MS } from '../arguments.js';
import type { KvsError } from '../index.js';

export interface RateLimitStoreOptions {
  /** Prefix of the counters. Give each limiter its own. Default: `rate-limit/`. */
  readonly prefix?: string | undefined;
}

/** The requests of one key in its current window. */
export interface RateLimitHits {
  totalHits: number;
  resetTime: Date | undefined;
}

/** The `Store` of express-rate-limit. */
export interface RateLimitStore {
  readonly prefix: string;
  init(limiter: { readonly windowMs: number }): void;
  get(key: string): Promise<RateLimitHits | undefined>;
  increment(key: string): Promise<RateLimitHits>;
  decrement(key: string): Promise<void>;
  resetKey(key: string): Promise<void>;
  resetAll(): Promise<void>;
}

/**
 * Returns a store for express-rate-limit. The window of a key begins with its first request.
 *
 * @example
 * app.use(rateLimit({ windowMs: 60_000, limit: 100, store: rateLimitStore(kvs) }));
 */
export function rateLimitStore(
  namespace: AnyNamespace,
  options: RateLimitStoreOptions = {},
): RateLimitStore {
  checkAdapter(namespace, options);
  const { prefix = 'rate-limit/' } = options;
  const counters = namespace.json<number>(prefix);
  let windowMs = 60_000;
  return {
    prefix,
    init(limiter) {
      // For NaN the limiter logs this error, and continues with the default.
      check('windowMs', wholeMs(limiter.windowMs), TTL_MS);
      windowMs = wholeMs(limiter.windowMs);
    },
    async get(given) {
      const key = storedKey(counters, given);
      const [entry, ttlMs] = await Promise.all([counters.get(key), counters.ttl(key)]);
      return entry === null || ttlMs === null ? undefined : hitsOf(entry.value, ttlMs);
    },
    async increment(given) {
      const key = storedKey(counters, given);
      const { value, ttlMs } = await counters.add(key, 1, { ttlIfNewMs: windowMs });
      return hitsOf(value, ttlMs);
    },
    async decrement(given) {
      const key = storedKey(counters, given);
      await counters.add(key, -1, { ifNotNegative: true }).catch(async (error: KvsError) => {
        // The window has ended, or the counter was reset.
        if (error.code === 'CONDITION_NOT_MET') return;
        // After a failover that refusal has an unknown outcome, which does not matter at 0.
        if (error.code !== 'OUTCOME_UNKNOWN' || (await counters.get(key))?.value) throw error;
      });
    },
    resetKey: async (key) => void (await counters.delete(storedKey(counters, key))),
    resetAll: async () => void (await counters.clear({ all: true })),
  };
}

function hitsOf(totalHits: number, ttlMs: number): RateLimitHits {
  return { totalHits, resetTime: ttlMs === 0 ? undefined : new Date(Date.now() + ttlMs) };
}
