import process from 'node:process';

import type { Mix } from '../../../cli/workload/mix.js';
import { run } from '../../../cli/workload/run.js';
import { type Store, Workload } from '../../../cli/workload/workload.js';
import { type ClientOptions, connect } from '../../../client/index.js';
import { serveTasks } from '../../harness/client-process.js';
import { cpuMs } from './cpu.js';
import type { Report } from './report.js';

/** The task of a load process. */
export type Task =
  | {
      readonly type: 'connect';
      readonly leader: string;
      readonly clients: number;
      /** Directory with certificates, if the cluster has them. */
      readonly certsDir?: string;
      /** Default: keys without a namespace. */
      readonly space?: Space;
    }
  | { readonly type: 'load'; readonly mix: Mix; readonly records: number }
  | {
      readonly type: 'run';
      readonly mix: Mix;
      readonly records: number;
      /** Operations in flight in this process. */
      readonly concurrency: number;
      readonly batch: number;
      /** True if each batch is one transaction. */
      readonly commits: boolean;
      readonly warmMs: number;
      readonly forMs: number;
      readonly process: readonly [index: number, count: number];
      /** Process ids of servers whose CPU time is measured, too. */
      readonly servers: readonly number[];
    };

/** A strong namespace for the load. */
export interface Space {
  readonly name: string;
  readonly isOrdered: boolean;
}

const TIMEOUT_MS = 30_000;

let stores: Store[] = [];

async function carryOut(task: Task): Promise<Report | null> {
  switch (task.type) {
    case 'connect': {
      const { leader, certsDir, space } = task;
      const options = {
        leader,
        timeoutMs: TIMEOUT_MS,
        ...(certsDir !== undefined && { certsDir }),
      };
      const all = Array.from({ length: task.clients }, () => open(options, space));
      stores = await Promise.all(all);
      return null;
    }
    case 'load': {
      const { mix, records } = task;
      await new Workload({ mix, records }).load(stores[0]!);
      return null;
    }
    case 'run':
      return load(task);
  }
}

async function open(options: ClientOptions, space: Space | undefined): Promise<Store> {
  const client = await connect(options);
  if (space === undefined) return client;
  if (!space.isOrdered) return client.namespace(space.name);
  // Mixes of single reads and updates call only `get` and `set`, which both kinds have.
  return (await client.ordered(space.name)) as unknown as Store;
}

async function load(task: Task & { type: 'run' }): Promise<Report> {
  const { servers, mix, records, concurrency, batch, commits, warmMs, forMs } = task;
  const workload = new Workload({ mix, records, process: task.process });
  let serverCpuMs = 0;
  let clientCpuMs = 0;
  const onEdge = (edge: 'begin' | 'end'): void => {
    const sign = edge === 'begin' ? -1 : 1;
    const { user, system } = process.cpuUsage();
    clientCpuMs += (sign * (user + system)) / 1000;
    serverCpuMs += sign * cpuMs(servers);
  };
  const options = { concurrency, batch, commits, warmMs, forMs, onEdge };
  const outcome = await run(stores, workload, options);
  const { seconds, reads, writes, errors, firstError } = outcome;
  return {
    seconds,
    reads: reads.toCounts(),
    writes: writes.toCounts(),
    errors,
    firstError,
    clientCpuMs,
    serverCpuMs,
  };
}

serveTasks(carryOut);
