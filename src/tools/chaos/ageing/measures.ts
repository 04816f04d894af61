// What the ageing run measures, on Linux. Costs are CPU times, divided by those of a young
// server in the same seconds, because the speed of a shared machine varies by a factor of two.
import { cpSync, existsSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import { basename, join } from 'node:path';

import { Daemon, type LocalCluster, waitFor } from '../../harness/local-cluster.js';
import { MEMORY_FILE } from './collector.js';

/**
 * The second cheapest attempt of each read counts. The scrub and compactions only add CPU time, but
 * the cheapest can be 0, because the kernel reports the time of a running thread late. Samples of a
 * cost vary by about 10 %. With a quarter of the attempts, their noise alone can exceed `ALLOWED`.
 */
const ATTEMPTS = 24;
const WAIT_MS = 60_000;
/** The file that a server keeps for a full disk. It has no data. */
const RESERVE = 'reserve';

/** Returns `memoryMiB` of a daemon that has loaded `collector.js`. */
export async function memoryOf(daemon: Daemon): Promise<number> {
  const path = join(daemon.directory, MEMORY_FILE);
  rmSync(path, { force: true });
  daemon.signal('SIGUSR2');
  await waitFor(`the memory of ${daemon.name}`, WAIT_MS, () => existsSync(path));
  return Number(readFileSync(path, 'utf8'));
}

/** Returns the size of the files in the data directories, MiB. */
export function diskOf(daemons: readonly Daemon[]): number {
  return (
    daemons.reduce((sum, { directory }) => sum + bytesAt(join(directory, 'data')), 0) / 2 ** 20
  );
}

function bytesAt(path: string): number {
  // The server may have removed the file meanwhile.
  const found = statSync(path, { throwIfNoEntry: false });
  if (found?.isDirectory() !== true) return basename(path) === RESERVE ? 0 : (found?.size ?? 0);
  return readdirSync(path).reduce((sum, name) => sum + bytesAt(join(path, name)), 0);
}

/** Returns a file of each thread of a process. */
function ofThreads(pid: number, name: string): string[] {
  return readdirSync(`/proc/${pid}/task`).flatMap((thread) => {
    try {
      return readFileSync(`/proc/${pid}/task/${thread}/${name}`, 'utf8');
    } catch {
      // The thread has ended.
      return [];
    }
  });
}

export function cpuMsOf(processes: readonly { readonly pid: number }[]): number {
  const lines = processes.flatMap(({ pid }) => ofThreads(pid, 'schedstat'));
  return lines.reduce((sum, line) => sum + Number.parseInt(line, 10), 0) / 1e6;
}

/** Servers, and short reads that they answer. */
export interface Reads {
  readonly servers: readonly Daemon[];
  readonly parts: readonly (() => Promise<unknown>)[];
}

/** Returns the CPU time that servers need for reads, as a multiple of the reference. */
export async function readCost(aged: Reads, young: Reads): Promise<number> {
  const sides = [aged, young].map((reads) => ({
    ...reads,
    timesMs: reads.parts.map((): number[] => []),
  }));
  for (let attempt = 0; attempt < ATTEMPTS; attempt += 1) {
    for (const at of aged.parts.keys()) {
      for (const { servers, parts, timesMs } of sides) {
        const before = cpuMsOf(servers);
        await parts[at]!();
        timesMs[at]!.push(cpuMsOf(servers) - before);
      }
    }
  }
  const [agedMs, youngMs] = sides.map(({ timesMs }) =>
    meanOf(timesMs.map((times) => times.toSorted((a, b) => a - b)[1]!)),
  );
  return agedMs! / youngMs!;
}

export function meanOf(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length;
}

/**
 * Measures the restart after a crash on copies of a data directory, because a restart of the server
 * itself would undo its ageing. Only the copies have TLS, so they reach no peer.
 */
export class Restarts {
  private readonly copy: Daemon;
  private readonly images: { readonly aged: string; readonly young: string };

  /** `owner` ends the copy if the run is interrupted. */
  constructor(
    private readonly server: Daemon,
    owner: LocalCluster,
    directory: string,
    certsDir: string,
  ) {
    // A server at another address would wait for its view leader.
    const addresses = ['--listen', '127.0.0.1:0', '--advertise', server.listen];
    const options = [...addresses, '--leader', '127.0.0.1:1', '--certs-dir', certsDir];
    this.copy = new Daemon('copy', 'kvs-server', join(directory, 'copy'), options, false, [], []);
    owner.servers.push(this.copy);
    this.images = { aged: join(directory, 'aged'), young: join(directory, 'young') };
  }

  /** Takes the present directory as the reference. */
  keepReference(): Promise<void> {
    return this.takeImage(this.images.young);
  }

  /** Returns the CPU time of a restart until it is ready, as a multiple of the reference. */
  async cost(): Promise<number> {
    const { aged, young } = this.images;
    await this.takeImage(aged);
    const costs: number[] = [];
    for (const image of [aged, young, young, aged]) costs.push(await this.start(image));
    return Math.min(costs[0]!, costs[3]!) / Math.min(costs[1]!, costs[2]!);
  }

  private async takeImage(image: string): Promise<void> {
    const { server } = this;
    server.signal('SIGSTOP');
    try {
      const isStill = (): boolean =>
        ofThreads(server.pid, 'stat').every((one) => /\) T /.test(one));
      await waitFor(`${server.name} to stand still`, WAIT_MS, isStill, 1);
      replace(image, join(server.directory, 'data'));
    } finally {
      server.signal('SIGCONT');
    }
  }

  private async start(image: string): Promise<number> {
    const { copy } = this;
    replace(join(copy.directory, 'data'), image);
    copy.spawn();
    await copy.ready();
    const cpuMs = cpuMsOf([copy]);
    await copy.kill();
    return cpuMs;
  }
}

function replace(directory: string, source: string): void {
  rmSync(directory, { recursive: true, force: true });
  cpSync(source, directory, { recursive: true, filter: hasData });
}

function hasData(path: string): boolean {
  return basename(path) !== RESERVE && !statSync(path).isSocket();
}

/** Figures of one moment, by name. */
export type Sample = Readonly<Record<string, number>>;

/** The last third of a run may exceed the second by this factor. */
const ALLOWED = 1.1;

/**
 * Returns for each third of the samples the mean of its middle half. Unlike the median, that does
 * not jump when a figure alternates between two levels. Caches and logs fill in the first third.
 */
export function thirdsOf(
  samples: readonly Sample[],
): { readonly name: string; readonly thirds: number[]; readonly isGrowing: boolean }[] {
  return Object.keys(samples[0]!).map((name) => {
    const thirds = [0, 1, 2].map((third) => {
      const [from, to] = [third, third + 1].map((at) => Math.floor((at * samples.length) / 3));
      const values = samples.slice(from, to).map((one) => one[name]!);
      const outer = Math.min(Math.round(values.length / 4), (values.length - 1) >> 1);
      return meanOf(values.toSorted((a, b) => a - b).slice(outer, values.length - outer));
    });
    return { name, thirds, isGrowing: !(thirds[2]! <= ALLOWED * thirds[1]!) };
  });
}
