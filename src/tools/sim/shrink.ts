import { LASTING } from './faults/lasting-faults.js';
import { type Limits, type RunReport, run } from './run.js';
import type { Sabotage } from './sabotage/sabotage.js';

/** Limits the time, as a run takes about 100 ms. */
const MOST_RUNS = 200;

/**
 * Makes a failed run smaller while it still breaks the same promise. Removes faults first (delta
 * debugging: Zeller & Hildebrandt 2002, ddmin), then time and clients.
 */
export async function shrink(failed: RunReport, sabotage: Sabotage): Promise<RunReport> {
  const promises = new Set(failed.violations.map(({ promise }) => promise));
  let smallest = failed;
  let runs = 0;
  const fails = async (limits: Limits): Promise<boolean> => {
    if (runs >= MOST_RUNS) return false;
    runs += 1;
    const outcome = await run(failed.seed, sabotage, limits);
    if (!outcome.violations.some(({ promise }) => promises.has(promise))) return false;
    smallest = outcome;
    return true;
  };
  const faults = await fewest(
    failed.faults.map(({ number }) => number),
    (some) => fails({ ...smallest.limits, faults: some }),
  );
  const last = failed.faults.find(({ number }) => number !== LASTING && number === faults.at(-1));
  const lastMs = last?.atMs ?? 0;
  const { chaosMs, clients } = failed.settings;
  for (const share of [0, 0.1, 0.25, 0.5, 0.75]) {
    const untilMs = Math.ceil(lastMs + 1 + (chaosMs - lastMs) * share);
    if (await fails({ ...smallest.limits, chaosMs: untilMs })) break;
  }
  for (let fewer = 1; fewer < clients; fewer++) {
    if (await fails({ ...smallest.limits, clients: fewer })) break;
  }
  return smallest;
}

/** Returns a small part of `all` for which `fails` holds, found by removing parts. */
export async function fewest<T>(
  all: readonly T[],
  fails: (some: readonly T[]) => Promise<boolean>,
): Promise<readonly T[]> {
  let left = all;
  if (left.length > 0 && (await fails([]))) return [];
  for (let parts = 2; left.length >= 2;) {
    const size = Math.ceil(left.length / parts);
    const starts = Array.from({ length: Math.ceil(left.length / size) }, (_, at) => at * size);
    let without: readonly T[] | undefined;
    for (const start of starts) {
      const some = [...left.slice(0, start), ...left.slice(start + size)];
      if (without === undefined && (await fails(some))) without = some;
    }
    if (without !== undefined) {
      left = without;
      parts = Math.max(2, parts - 1);
    } else if (size === 1) break;
    else parts = Math.min(left.length, parts * 2);
  }
  return left;
}
