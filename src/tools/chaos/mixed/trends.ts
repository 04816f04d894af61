import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';

import type { Daemon } from '../../harness/local-cluster.js';

/** Figures of one moment, by name. Each name ends with a key of `ALLOWED`. */
export type Sample = Readonly<Record<string, number>>;

/** By how much a figure may grow: to this multiple of its earlier value, plus `more`. */
const ALLOWED = {
  'memory, MiB': { factor: 1.15, more: 16 },
  'open files': { factor: 1.1, more: 8 },
  'disk, MiB': { factor: 1.15, more: 32 },
  // The speed of a shared machine varies by a factor of two.
  'latency, ms': { factor: 2, more: 1 },
} as const;

/** Reads the memory and the open files of processes, and the disk use of a directory, on Linux. */
export function sampleOf(daemons: readonly Daemon[], directory: string): Sample {
  const sample: Record<string, number> = {};
  for (const { name, ports } of daemons) {
    const status = readFileSync(`/proc/${ports!.pid}/status`, 'utf8');
    sample[`${name}: memory, MiB`] = Number(/VmRSS:\s+(\d+)/.exec(status)![1]) / 1024;
    sample[`${name}: open files`] = readdirSync(`/proc/${ports!.pid}/fd`).length;
  }
  // `du` fails for a file that is deleted meanwhile, and still prints the sum.
  const used = execFileSync('sh', ['-c', 'du -sk "$0" 2>/dev/null || true', directory]);
  sample['cluster: disk, MiB'] = Number.parseInt(used.toString()) / 1024;
  return sample;
}

export interface Trend {
  readonly name: string;
  /** The median of each quarter of the samples. */
  readonly quarters: readonly number[];
  readonly isGrowing: boolean;
}

/** Compares the last quarter of the samples with the second, because caches fill in the first. */
export function trendsOf(samples: readonly Sample[]): Trend[] {
  return Object.keys(samples[0]!).map((name) => {
    const quarters = [0, 1, 2, 3].map((quarter) => {
      const [from, to] = [quarter, quarter + 1].map((at) => Math.floor((at * samples.length) / 4));
      const values = Float64Array.from(samples.slice(from, to), (sample) => sample[name]!);
      return values.toSorted()[values.length >> 1]!;
    });
    const { factor, more } = ALLOWED[name.split(': ')[1] as keyof typeof ALLOWED];
    return { name, quarters, isGrowing: !(quarters[3]! <= factor * quarters[1]! + more) };
  });
}
