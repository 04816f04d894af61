import type { LocalCluster } from '../../harness/local-cluster.js';
import { type Mix, READS, UPDATES, YCSB } from '../../../cli/workload/mix.js';
import { Crew } from '../lib/load-processes.js';
import type { Space } from '../lib/load-process.js';
import { type Figures, figuresOf, firstErrorOf } from '../lib/report.js';

/** Keys without skew, and 128 bytes for each value. */
const UNIFORM = { by: 'zipf', exponent: 0 } as const;
const MIXES: Readonly<Record<Work, Mix>> = {
  mixed: { ...YCSB[0]!, skew: UNIFORM },
  reads: { ...READS, skew: UNIFORM },
  writes: { ...UPDATES, skew: UNIFORM },
};

/** `mixed`: half reads, half writes. */
export type Work = 'mixed' | 'reads' | 'writes';

/** A load that several systems get in turns. */
export interface Point {
  readonly work: Work;
  readonly inFlight: number;
}

/** A system that takes turns with others. */
export interface Side {
  measure(point: Point, seconds: number): Promise<Figures>;
}

/** A cluster of kvs with its load process. The CPU time is that of its servers. */
export class ClusterSide implements Side {
  private constructor(
    private readonly crew: Crew,
    private readonly records: number,
  ) {}

  /** Writes every record once, into the namespace if there is one. */
  static async load(cluster: LocalCluster, records: number, space?: Space): Promise<ClusterSide> {
    const pids = cluster.servers.filter(({ alive }) => alive).map(({ pid }) => pid);
    const crew = await Crew.start(cluster.leaderAddress, 1, 1, pids, undefined, space);
    await crew.load(MIXES.writes, records);
    return new ClusterSide(crew, records);
  }

  async measure({ work, inFlight }: Point, seconds: number): Promise<Figures> {
    const reports = await this.crew.run({
      mix: MIXES[work],
      records: this.records,
      concurrency: inFlight,
      warmMs: 0,
      forMs: seconds * 1000,
    });
    const figures = figuresOf(reports);
    if (figures.errors === 0) return figures;
    throw new Error(`${figures.errors} operations failed: ${firstErrorOf(reports)}`);
  }

  /** Ends the load process. The cluster stays. */
  async stop(): Promise<void> {
    await this.crew.stop();
  }
}
