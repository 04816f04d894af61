import { readdirSync, readFileSync } from 'node:fs';

import { count } from '../../cli/output.js';
import { type LatencyCounts, Latencies } from '../../cli/workload/latencies.js';

/** The name and the heading of each figure, in the order of a table's columns. */
export const FIGURES = {
  perSecond: 'ops/s',
  cpuMsPerMegabyte: 'CPU, ms/MB',
  seconds: 'duration, s',
  megabytesPerSecond: 'MB/s',
  p50Ms: 'p50, ms',
  p99Ms: 'p99, ms',
  writeP50Ms: 'write p50, ms',
  writeP99Ms: 'write p99, ms',
  readP99Ms: 'read p99, ms',
  renewalP99Ms: 'renewal p99, ms',
  eventP99Ms: 'event p99, ms',
  longestMs: 'longest, ms',
  withoutEtcdLeaderMs: "longest if etcd's leader stays, ms",
  withEtcdLeaderMs: "longest if etcd's leader is lost, ms",
  serverMicroseconds: 'server CPU, µs/op',
  loopMicroseconds: 'event loops, µs/op',
  loopPercent: 'busiest event loop, % of its limit',
  clientMicroseconds: 'client CPU, µs/op',
  idleMsPerSecond: 'CPU of a server, ms/s',
  cpuMs: 'CPU, ms',
  cpuSeconds: 'CPU, s',
  memoryMiB: 'peak memory, MiB',
  diskMiB: 'disk, MiB',
  openTablesMiB: 'open tables, MiB',
  readMegabytes: 'read, MB',
  freedPercent: 'freed, % of the moved bytes',
  writtenPerByte: 'bytes written per byte',
  diskPerByte: 'disk in use per live byte',
  leftPercent: 'disk in use, % of the peak',
  probeP50Ms: 'probe p50, ms',
  probeP99Ms: 'probe p99, ms',
  probeLongestMs: 'longest probe, ms',
  blockingReads: 'blocking reads',
  epochs: 'epochs',
  wrongEpochs: 'lost or repeated epochs',
  failed: 'failed',
} as const;
export type Figure = keyof typeof FIGURES;

export function isMoreBetter(figure: Figure): boolean {
  return figure === 'perSecond' || figure === 'megabytesPerSecond';
}

/** What one turn measured. CPU times are those of all servers or all clients together. */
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

/** Returns the first error of each process that had any. */
export function errorsOf(reports: readonly Report[]): string[] {
  return reports.filter(({ errors }) => errors > 0).map(({ firstError }) => firstError);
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

/** Formats a ratio, with the range of those of all rounds. */
export function ratiosText(shown: number, rounds: readonly number[]): string {
  const [least, most] = [0, 1].map((share) => threeDigits(quantile(rounds, share)));
  return `**${threeDigits(shown)}×**${rounds.length > 1 ? ` (${least}–${most})` : ''}`;
}

/** Unit of CPU times in `/proc`. */
const TICK_MS = 10;
/** Positions of user time in `/proc/PID/stat` after the name. System time follows each. */
const FIELD = { own: 11, children: 13 } as const;

/**
 * Returns the CPU time that these processes have used so far, in ms. `withChildren`: a process may
 * have exited since it was listed, and then counts in its parent.
 */
export function cpuMs(pids: readonly number[], { withChildren = false } = {}): number {
  const of = (pid: number): number => {
    if (!withChildren) return statMs(pid, FIELD.own);
    try {
      return statMs(pid, FIELD.own) + statMs(pid, FIELD.children);
    } catch (error) {
      if (/^(ENOENT|ESRCH)$/.test((error as NodeJS.ErrnoException).code ?? '')) return 0;
      throw error;
    }
  };
  return pids.reduce((sum, pid) => sum + of(pid), 0);
}

/** Like `cpuMs`, but exact to the nanosecond, and without the threads that have ended. */
export function threadsCpuMs(pids: readonly number[]): number {
  const files = pids.flatMap((pid) => {
    return readdirSync(`/proc/${pid}/task`).map((id) => `/proc/${pid}/task/${id}/schedstat`);
  });
  return files.reduce((sum, file) => sum + Number.parseInt(readFileSync(file, 'utf8')) / 1e6, 0);
}

/** Returns the CPU time of the main thread of a process, in ms. */
export function loopCpuMs(pid: number): number {
  return Number.parseInt(readFileSync(`/proc/${pid}/task/${pid}/schedstat`, 'utf8')) / 1e6;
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
