import { NO_SUCH_VERSION } from '../core/common/operation.js';
import { bucketOf } from '../core/view/key-location.js';
import type { View } from '../core/view/view.js';
import { KvsError } from '../runtime/kvs-error.js';
import type { KvsClient } from './api/client.js';
import { internals } from './internal.js';

/** Most replica sets that are tried. All buckets of one set are served alike. */
const MOST = 64;
/** Number of keys per bucket that are tried to find one for each replica set. */
const KEYS = 32;

/** The result of a trial, in buckets of the namespace `default`. */
export interface Trial {
  readonly view: View;
  readonly tried: number;
  readonly readable: number;
  readonly writable: number;
  /** True if the client lacks a permission. Its operations then show only that servers answer. */
  readonly isDenied?: boolean;
  /** Reasons why buckets were not served, each one once. */
  readonly problems: readonly string[];
}

/**
 * Reads and writes as any client does, one key for each set of replicas. The condition of the
 * writes is never met, so they test the whole path up to the log without an effect.
 */
export async function tryBuckets(client: KvsClient): Promise<Trial> {
  const view = await internals(client).view();
  const problems = new Set<string>();
  let isDenied = false;
  const attempt = async (operation: Promise<unknown>): Promise<boolean> => {
    try {
      await operation;
      return true;
    } catch (error) {
      if (!(error instanceof KvsError)) throw error;
      isDenied ||= error.code === 'NOT_ALLOWED';
      // A server that refuses the trial for lack of a permission answers.
      if (['CONDITION_NOT_MET', 'NOT_ALLOWED'].includes(error.code)) return true;
      problems.add(`${error.code}: ${error.message}`);
      return false;
    }
  };
  const results = await Promise.all(
    keysOf(view).map(async ({ key, buckets }) => {
      const [isReadable, isWritable] = await Promise.all([
        attempt(client.get(key)),
        attempt(client.set(key, '', { ifVersion: NO_SUCH_VERSION })),
      ]);
      return { buckets, isReadable, isWritable };
    }),
  );
  const sum = (some: typeof results): number => some.reduce((all, { buckets }) => all + buckets, 0);
  return {
    view,
    tried: sum(results),
    readable: sum(results.filter(({ isReadable }) => isReadable)),
    writable: sum(results.filter(({ isWritable }) => isWritable)),
    isDenied,
    problems: Array.from(problems),
  };
}

/** Returns a key for each set of replicas, with the number of buckets of that set. */
function keysOf(view: View): { readonly key: string; readonly buckets: number }[] {
  const { bucketCount } = view.parameters;
  const sets = new Map<string, number>();
  const nameOf = (bucket: number): string => {
    const { replicas = [], floor = 0 } = view.rows[bucket] ?? {};
    return `${replicas.join()} ${floor}`;
  };
  for (let bucket = 0; bucket < bucketCount; bucket += 1) {
    const name = nameOf(bucket);
    sets.set(name, (sets.get(name) ?? 0) + 1);
  }
  const found = new Map<string, string>();
  const wanted = Math.min(MOST, sets.size);
  for (let at = 0; found.size < wanted && at < KEYS * bucketCount; at += 1) {
    const key = `kvs-client status ${at}`;
    const name = nameOf(bucketOf(key, view));
    if (!found.has(name)) found.set(name, key);
  }
  return Array.from(found, ([name, key]) => ({ key, buckets: sets.get(name) ?? 0 }));
}
