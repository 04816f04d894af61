import { ClientProcess } from '../../harness/client-process.js';
import type { Mix } from '../../../cli/workload/mix.js';
import type { Space, Task } from './load-process.js';
import type { Report } from './report.js';

const PROGRAM = new URL('load-process.js', import.meta.url);

export interface CrewPoint {
  readonly mix: Mix;
  readonly records: number;
  /** Operations in flight in all processes together; a multiple of their number. */
  readonly concurrency: number;
  /** Operations that begin together in one turn of the event loop. Default 1. */
  readonly batch?: number;
  /** True if each batch is one transaction. */
  readonly commits?: boolean;
  readonly warmMs: number;
  readonly forMs: number;
}

/** Client processes. They are separate from this one to have their own CPU time and event loops. */
export class Crew {
  private constructor(
    private readonly members: readonly ClientProcess<Task>[],
    private readonly servers: readonly number[],
  ) {}

  /** `clients`: number per process; they share connections. `servers`: process ids to measure. */
  static async start(
    leader: string,
    processes: number,
    clients: number,
    servers: readonly number[],
    certsDir?: string,
    space?: Space,
  ): Promise<Crew> {
    const members = Array.from({ length: processes }, () => new ClientProcess<Task>(PROGRAM));
    const crew = new Crew(members, servers);
    try {
      await crew.all(() => ({
        type: 'connect',
        leader,
        clients,
        ...(certsDir !== undefined && { certsDir }),
        ...(space !== undefined && { space }),
      }));
    } catch (error) {
      await crew.stop();
      throw error;
    }
    return crew;
  }

  async load(mix: Mix, records: number): Promise<void> {
    await this.members[0]!.ask({ type: 'load', mix, records });
  }

  async run({ concurrency, batch = 1, commits = false, ...point }: CrewPoint): Promise<Report[]> {
    const count = this.members.length;
    const reports = await this.all((index) => ({
      type: 'run',
      ...point,
      concurrency: concurrency / count,
      batch,
      commits,
      process: [index, count],
      servers: index === 0 ? this.servers : [],
    }));
    return reports.filter((report) => report !== null);
  }

  async stop(): Promise<void> {
    await Promise.all(this.members.map((member) => member.kill()));
  }

  private all(taskOf: (index: number) => Task): Promise<(Report | null)[]> {
    return Promise.all(
      this.members.map((member, index) => member.ask<Report | null>(taskOf(index))),
    );
  }
}
