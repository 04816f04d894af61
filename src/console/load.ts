// Turns the counters of the servers into the rates and latencies of the whole cluster.
import type { ActivitySample, GetActivityResponse } from '../wire/gen/kvs/v1/activity.js';
import { type LoadPoint, POINT_MS } from './protocol.js';

/** A shorter part of the present interval would make its rates jump. */
const LEAST_MS = 1000;

/** The samples of one server, and the wall clock at which they arrived. */
export interface ServerSamples extends Pick<GetActivityResponse, 'samples' | 'latencyBoundsMs'> {
  readonly atMs: number;
}

interface Interval {
  reads: number;
  writes: number;
  failures: number;
  readonly readLatency: number[];
  readonly writeLatency: number[];
}

/**
 * Returns a point for each interval between two times of the wall clock. Servers take samples at
 * different times, so the counts between two samples are spread evenly over that time.
 */
export function pointsOf(servers: readonly ServerSamples[], fromMs: number, toMs: number) {
  const intervals = new Map<number, Interval>();
  for (const { samples, atMs } of servers) {
    for (const [at, later] of samples.entries()) {
      const earlier = samples[at - 1];
      if (earlier === undefined || later.uptimeMs < earlier.uptimeMs) continue;
      const [start, end] = [atMs - earlier.ageMs, atMs - later.ageMs];
      for (let ms = start - (start % POINT_MS); ms < Math.min(end, toMs); ms += POINT_MS) {
        if (ms < fromMs || start === end) continue;
        const interval = intervals.getOrInsertComputed(ms, emptyInterval);
        const overlapMs = Math.min(end, toMs, ms + POINT_MS) - Math.max(start, ms);
        addPart(interval, earlier, later, overlapMs / (end - start));
      }
    }
  }
  const bounds = servers[0]?.latencyBoundsMs ?? [];
  return Array.from(intervals)
    .filter(([atMs]) => toMs - atMs >= LEAST_MS)
    .toSorted(([one], [other]) => one - other)
    .map(([atMs, { reads, writes, failures, readLatency, writeLatency }]): LoadPoint => {
      const seconds = Math.min(POINT_MS, toMs - atMs) / 1000;
      return {
        atMs,
        reads: reads / seconds,
        writes: writes / seconds,
        failures: failures / seconds,
        readP50Ms: quantile(readLatency, bounds, 0.5),
        readP99Ms: quantile(readLatency, bounds, 0.99),
        writeP50Ms: quantile(writeLatency, bounds, 0.5),
        writeP99Ms: quantile(writeLatency, bounds, 0.99),
      };
    });
}

/** Returns the operations per second of one server over its last three samples. */
export function rateOf(samples: readonly ActivitySample[]): number {
  const [first, last] = [samples.at(-3) ?? samples[0], samples.at(-1)];
  if (first === undefined || last === undefined || first.ageMs <= last.ageMs) return 0;
  const operations = last.reads + last.writes - first.reads - first.writes;
  return (1000 * operations) / (first.ageMs - last.ageMs);
}

function emptyInterval(): Interval {
  return { reads: 0, writes: 0, failures: 0, readLatency: [], writeLatency: [] };
}

function addPart(sum: Interval, earlier: ActivitySample, later: ActivitySample, part: number) {
  for (const name of ['reads', 'writes', 'failures'] as const) {
    sum[name] += part * (later[name] - earlier[name]);
  }
  for (const name of ['readLatency', 'writeLatency'] as const) {
    for (const [at, count] of later[name].entries()) {
      sum[name][at] = (sum[name][at] ?? 0) + part * (count - (earlier[name][at] ?? 0));
    }
  }
}

/** Interpolates within a bucket of a histogram, as Prometheus does. Null if that is empty. */
function quantile(counts: readonly number[], bounds: readonly number[], rank: number) {
  let left = rank * counts.reduce((sum, count) => sum + count, 0);
  if (left <= 0) return null;
  for (const [at, upper] of bounds.entries()) {
    const [count = 0, lower = 0] = [counts[at], bounds[at - 1]];
    if (count >= left) return lower + ((upper - lower) * left) / count;
    left -= count;
  }
  return bounds.at(-1) ?? null;
}
