import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import type { Daemon } from '../../harness/local-cluster.js';
import { programPath } from '../../harness/spawned.js';
import { type Figures, quantile } from '../figures.js';
import { type LoadClient, type Sample, SteadyLoad } from '../steady-load.js';
import type { Surroundings } from '../system.js';

/** Writes and reads together. */
const PER_SECOND = 400;
/** A record is written every 10 s, so its last write has ended or failed by then. */
const RECORDS = 2000;
const WARM = { callers: 16, ms: 3000 } as const;
const SHOWN = { operations: 5, epochs: 12 } as const;

/** What one measurement of one system runs in. */
export interface Trial extends Surroundings {
  /** Prints a line for diagnosis. */
  readonly note: (line: string) => void;
}

/** Throws unless the programs are installed. */
export function need(...programs: readonly string[]): void {
  const missing = programs.filter((name) => programPath(name) === null);
  if (missing.length > 0) throw new Error(`not found on PATH: ${missing.join(', ')}`);
}

/** Returns a load whose records are written. JavaScript is slow until it has run for a while. */
export async function warmLoad(trial: Trial, client: LoadClient): Promise<SteadyLoad> {
  const load = new SteadyLoad(client, RECORDS, PER_SECOND);
  trial.defer(() => load.stop());
  await load.fill();
  await load.saturate(WARM.callers, WARM.ms);
  if (load.failures.length > 0) throw new Error(`the warm-up failed: ${load.failures[0]}`);
  load.samples.length = 0;
  return load;
}

/** Stops the load and reads all records back. Throws if a value was lost or stale. */
export async function finish({ note }: Trial, load: SteadyLoad): Promise<Figures> {
  await load.stop();
  const { samples, failures, stale } = load;
  await load.verify().catch((error: unknown) => failures.push(`reading back: ${String(error)}`));
  if (samples.length > 0) note(`slowest: ${slowestOf(samples).join(', ')}`);
  for (const failure of Array.from(new Set(failures)).slice(0, SHOWN.operations)) note(failure);
  if (stale.length > 0) throw new Error(`${stale.length} lost or stale values: ${stale[0]}`);
  const of = (writes: boolean, share: number): number => {
    const times = samples.filter(({ isWrite }) => isWrite === writes).map(({ ms }) => ms);
    return quantile(times, share);
  };
  return {
    writeP50Ms: of(true, 0.5),
    writeP99Ms: of(true, 0.99),
    readP99Ms: of(false, 0.99),
    longestMs: longestOf(samples),
    failed: failures.length,
  };
}

export function longestOf(samples: readonly Sample[]): number {
  return samples.reduce((most, { ms }) => Math.max(most, ms), 0);
}

/** Returns a monotonic time as the time of day, as in the logs of the daemons. */
export function clock(ms = performance.now()): string {
  return new Date(performance.timeOrigin + ms).toISOString().slice(11, 23);
}

/** Describes the slowest operation of each of the worst seconds. */
function slowestOf(samples: readonly Sample[]): string[] {
  const ascending = samples.toSorted((a, b) => a.ms - b.ms);
  const bySecond = new Map(ascending.map((one) => [Math.floor(one.startMs / 1000), one]));
  return Array.from(bySecond.values())
    .toSorted((a, b) => b.ms - a.ms)
    .slice(0, SHOWN.operations)
    .map(({ isWrite, ms, startMs }) => {
      return `${isWrite ? 'write' : 'read'} ${ms.toFixed(0)} ms at ${clock(startMs)}`;
    });
}

export interface LoggedEpoch {
  readonly epoch: number;
  readonly time: string;
  readonly leader: string;
  readonly reason: string;
}

/** Returns the epochs that the view leaders have published, in ascending order. */
export function loggedEpochs(leaders: readonly Daemon[]): LoggedEpoch[] {
  const epochs = leaders.flatMap(({ name, directory }) => {
    const log = readFileSync(join(directory, 'log'), 'utf8');
    const lines = log.matchAll(/^\S+T(\S+)Z \w+ \S+ (.*) epoch=(\d+)$/gm);
    return Array.from(lines, ([, time = '', reason = '', epoch]) => {
      return { epoch: Number(epoch), time, leader: name, reason };
    });
  });
  return epochs.toSorted((a, b) => a.epoch - b.epoch);
}

/** Prints the last epochs at the end of the trial. */
export function noteEpochs({ defer, note }: Trial, leaders: readonly Daemon[]): void {
  defer(() => {
    for (const { epoch, time, leader, reason } of loggedEpochs(leaders).slice(-SHOWN.epochs)) {
      note(`${time} ${leader}, epoch ${epoch}: ${reason}`);
    }
  });
}
