// What keeps a worker from claiming a job, and the metrics of finished jobs.
import { wholeMs } from '../../adapter-parts.js';
import { below, type Keys } from './keys.js';
import type { Transaction } from './transaction.js';

/** The settings of a queue that all its workers obey, by BullMQ's names. */
export type Config = Readonly<
  Partial<Record<'paused' | 'concurrency' | 'max' | 'duration', string>>
>;

/** The finished jobs of each minute, the newest first, and the total at the last point. */
export interface Metrics {
  readonly points: readonly number[];
  readonly atMs: number;
  readonly count: number;
}

const MINUTE_MS = 60_000;
/** Ten weeks, which fit into a value. */
const MOST_POINTS = 100_800;

/** Returns the time until the rate limit allows another job, ms. */
export async function limitedMs(tx: Transaction, keys: Keys, most: number): Promise<number> {
  return (await countInWindow(tx, keys)) >= most ? tx.ttl(keys.limit('window')) : 0;
}

/** Counts a job towards the rate limit. The first one opens a window. */
export async function countJob(tx: Transaction, keys: Keys, durationMs: number): Promise<void> {
  const count = await countInWindow(tx, keys);
  if (count === 0) openWindow(tx, keys, Math.abs(durationMs), 1);
  else tx.set(keys.limit('count'), count + 1);
}

export function openWindow(tx: Transaction, keys: Keys, durationMs: number, count: number): void {
  if (durationMs > 0) tx.set(keys.limit('window'), 1, wholeMs(durationMs));
  else tx.delete(keys.limit('window'));
  tx.set(keys.limit('count'), count);
}

async function countInWindow(tx: Transaction, keys: Keys): Promise<number> {
  if ((await tx.get(keys.limit('window'))) === null) return 0;
  return (await tx.get<number>(keys.limit('count'))) ?? 0;
}

/** Returns the revision at which `most` jobs were active, or 0 if another one may begin. */
export async function maxedAt(tx: Transaction, keys: Keys, most: number): Promise<number> {
  const { keys: active, revision } = await tx.scan(below(keys.active));
  if (active.length >= most) return revision;
  tx.expect(keys.active, { prefix: keys.active, created: { less: revision + 1 } });
  return 0;
}

/** Counts a finished job. Workers conflict only when a new minute adds a point. */
export async function measure(
  tx: Transaction,
  keys: Keys,
  state: string,
  mostPoints: number,
): Promise<void> {
  const [{ points: key, count: totalKey }, atMs] = [keys.metrics(state), Date.now()];
  const earlier = tx.increment(totalKey);
  const minute = Math.floor(atMs / MINUTE_MS);
  if (tx.note(`measured ${key} ${minute}`) > 1) return;
  const old = await tx.get<Metrics>(key);
  if (old === null) return tx.set(key, { points: [], atMs, count: 0 });
  const most = Math.min(mostPoints, MOST_POINTS);
  const minutes = Math.min(minute - Math.floor(old.atMs / MINUTE_MS), most);
  if (minutes <= 0) return;
  const count = Number((await tx.namespace.get(totalKey))?.value ?? 0) + earlier;
  const idle = Array.from({ length: minutes - 1 }, () => 0);
  tx.set(key, { points: [...idle, count - old.count, ...old.points].slice(0, most), atMs, count });
}
