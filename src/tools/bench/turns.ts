import { join } from 'node:path';

import { loadBuilt } from './lib/built.js';
import { makeCertificates } from '../harness/certificates.js';
import type { LocalCluster as Cluster } from '../harness/local-cluster.js';
import { type NewCluster, withClusters } from '../harness/temporary-clusters.js';
import { type Mix, READS, UPDATES } from '../../cli/workload/mix.js';
import type { Crew } from './lib/load-processes.js';
import { quantile } from './lib/load.js';
import type { Build } from './profile/profile.js';
import { type Figures, figuresOf } from './lib/report.js';

const SERVERS = 3;
const RECORDS = 10_000;
const WARM_MS = 6000;
const UNIFORM = { by: 'zipf', exponent: 0 } as const;

export interface Turns {
  readonly buckets: number;
  readonly rounds: number;
  readonly seconds: number;
  readonly work: 'read' | 'write';
}

/** A cluster of one build, with a client of the same build. */
interface Side {
  readonly name: string;
  readonly crew: Crew;
  readonly figures: Map<number, Figures[]>;
}

/**
 * Runs clusters of several builds at the same time and loads them in turns, because the speed of
 * the machine changes from minute to minute. Prints the medians.
 */
export function measureInTurns(
  builds: readonly Build[],
  turns: Turns,
  say: (line: string) => void,
): Promise<void> {
  return withClusters((create, directory) => measure(create, directory, builds, turns, say));
}

async function measure(
  create: NewCluster,
  directory: string,
  builds: readonly Build[],
  { buckets, rounds, seconds, work }: Turns,
  say: (line: string) => void,
): Promise<void> {
  const mix: Mix = { ...(work === 'read' ? READS : UPDATES), skew: UNIFORM };
  const sides: Side[] = [];
  try {
    for (const { name, directory: built, hasTls = false } of builds) {
      const { LocalCluster } = await loadBuilt<{ LocalCluster: typeof Cluster }>(
        built,
        'harness/local-cluster.js',
      );
      const { Crew: CrewOf } = await loadBuilt<{ Crew: typeof Crew }>(
        built,
        'bench/lib/load-processes.js',
      );
      const leaderOptions = ['--buckets', String(buckets)];
      const identity = hasTls ? { certsDir: makeCertificates(join(directory, 'certs')) } : {};
      const options = { leaderOptions, ...identity };
      const cluster = create(options, LocalCluster);
      await cluster.start(SERVERS);
      await cluster.settled(SERVERS);
      const pids = cluster.daemons.map(({ pid }) => pid);
      const crew = await CrewOf.start(cluster.leaderAddress, 1, 1, pids, options.certsDir);
      sides.push({ name, crew, figures: new Map(IN_FLIGHT.map((count) => [count, []])) });
      await crew.load({ ...UPDATES, skew: UNIFORM }, RECORDS);
      for (const concurrency of IN_FLIGHT.toReversed()) {
        await crew.run({ mix, records: RECORDS, warmMs: 0, forMs: WARM_MS, concurrency });
      }
    }
    for (let round = 0; round < rounds; round += 1) {
      for (const { crew, figures } of sides) {
        for (const [concurrency, list] of figures) {
          const point = { mix, records: RECORDS, warmMs: 0, forMs: seconds * 1000, concurrency };
          list.push(figuresOf(await crew.run(point)));
        }
      }
    }
    for (const concurrency of IN_FLIGHT) {
      for (const { name, figures } of sides) {
        say(`${concurrency} in flight, ${name}: ${described(figures.get(concurrency) ?? [])}`);
      }
    }
  } finally {
    for (const { crew } of sides) await crew.stop();
  }
}

const IN_FLIGHT = [1, 64, 1000];

function described(figures: readonly Figures[]): string {
  const median = (of: (figure: Figures) => number): number => quantile(figures.map(of), 0.5);
  const rate = median(({ operationsPerSecond }) => operationsPerSecond).toFixed(0);
  const [p50, p99] = [median(({ p50Ms }) => p50Ms), median(({ p99Ms }) => p99Ms)];
  const cpu = median(({ serverMicroseconds }) => serverMicroseconds).toFixed(1);
  const failed = figures.reduce((sum, { errors }) => sum + errors, 0);
  return (
    `${rate} a second, p50 ${p50.toFixed(2)} ms, p99 ${p99.toFixed(1)} ms, ` +
    `servers ${cpu} µs each; ${failed} failed`
  );
}
