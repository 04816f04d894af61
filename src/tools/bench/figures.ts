import { readdirSync, readFileSync } from 'node:fs';

import { count } from '../../cli/output.js';
import { type LatencyCounts, Latencies } from '../../cli/workload/latencies.js';

/** The name and the heading of each figure, in the order of a table's columns. */
export const FIGURES = {
  perSecond: 'ops/s',
  seconds: 'duration, s',
  p50Ms: 'p50, ms',
  p99Ms: 'p99, ms',
  longestMs: 'longest, ms',
  serverMicroseconds: 'server CPU, µs',
  clientMicroseconds: 'client CPU, µs',
  idleMsPerSecond: 'idle CPU of a server, ms/s',
  failed: 'failed',
} as const;
export type Figure = keyof typeof FIGURES;

/** What one turn measured. CPU times are per operation, of all servers or all clients together. */
export type Figures = Readonly<Partial<Record<Figure, number>>>;

/** The counts of one load process. Sent between processes as JSON. */
export interface Report {
  readonly seconds: number;
  readonly latencies: LatencyCounts;
  readonly errors: number;
  readonly firstError: string;
  /** CPU time of this process during the measurement. */
  readonly clientCpuMs: number;
  /** CPU time of the servers during the measurement. */
  readonly serverCpuMs: number;
}

/** Combines the reports of concurrent processes. */
export function figuresOf(reports: readonly Report[]): Figures {
  const all = new Latencies();
  let [perSecond, failed, clientCpuMs] = [0, 0, 0];
  for (const report of reports) {
    const before = all.count;
    all.merge(report.latencies);
    perSecond += (all.count - before) / report.seconds;
    failed += report.errors;
    clientCpuMs += report.clientCpuMs;
  }
  const { serverCpuMs, seconds } = reports[0]!;
  return {
    perSecond,
    p50Ms: all.quantile(0.5),
    p99Ms: all.quantile(0.99),
    serverMicroseconds: (serverCpuMs * 1000) / (perSecond * seconds),
    clientMicroseconds: (clientCpuMs * 1000) / all.count,
    failed,
  };
}

/** Returns the value below which `share` of a list lies; NaN if the list is empty. */
export function quantile(values: readonly number[], share: number): number {
  const sorted = values.toSorted((a, b) => a - b);
  return sorted[Math.min(sorted.length - 1, Math.floor(share * sorted.length))] ?? Number.NaN;
}

/** Formats a number with three digits, or as an integer from 100 on. */
export function threeDigits(value: number): string {
  return value >= 100 ? count(Math.round(value)) : String(Number(value.toPrecision(3)));
}

/** Formats the median of the ratios of the rounds, with their range. */
export function ratiosText(ratios: readonly number[]): string {
  const [least, median, most] = [0, 0.5, 1].map((share) => threeDigits(quantile(ratios, share)));
  return `**${median}×**${ratios.length > 1 ? ` (${least}–${most})` : ''}`;
}

/** For `JSON.stringify`: keeps five digits of a fraction. */
export function rounded(_: string, value: unknown): unknown {
  return typeof value === 'number' && !Number.isInteger(value)
    ? Number(value.toPrecision(5))
    : value;
}

export type Bound = readonly [is: 'at most' | 'at least', limit: number];

/** Formats a goal, and whether the value meets it. */
export function verdictOf(value: number, [is, limit]: Bound, unit: string): string {
  const isMet = is === 'at most' ? value <= limit : value >= limit;
  return `${is} ${limit}${unit}: ${isMet ? 'met' : '**missed**'}`;
}

/** Unit of CPU times in `/proc`. */
const TICK_MS = 10;
/** Positions of user time in `/proc/PID/stat` after the name. System time follows each. */
const FIELD = { own: 11, children: 13 } as const;

/** Returns the CPU time that these processes have used so far, without children, in ms. */
export function cpuMs(pids: readonly number[]): number {
  return pids.reduce((sum, pid) => sum + statMs(pid, FIELD.own), 0);
}

/** Like `cpuMs`, but exact to the nanosecond, and without the threads that have ended. */
export function threadsCpuMs(pids: readonly number[]): number {
  const files = pids.flatMap((pid) => {
    return readdirSync(`/proc/${pid}/task`).map((id) => `/proc/${pid}/task/${id}/schedstat`);
  });
  return files.reduce((sum, file) => sum + Number.parseInt(readFileSync(file, 'utf8')) / 1e6, 0);
}

/** Returns the CPU time of this process's finished children, in ms. */
export function childrenCpuMs(): number {
  return statMs('self', FIELD.children);
}

function statMs(pid: number | 'self', field: number): number {
  const text = readFileSync(`/proc/${pid}/stat`, 'utf8');
  const fields = text.slice(text.lastIndexOf(')') + 2).split(' ');
  return (Number(fields[field]) + Number(fields[field + 1])) * TICK_MS;
}
