// The load generator of `kvs-client bench` in a process of its own, with its own CPU time.
import process from 'node:process';

import { type Mix, RequestKind } from '../../cli/workload/mix.js';
import { run } from '../../cli/workload/run.js';
import { type WorkloadStore, Workload } from '../../cli/workload/workload.js';
import type { Namespace } from '../../client/index.js';
import { serveTasks } from '../harness/client-process.js';
import { cpuMs, type Report } from './figures.js';
import { type BenchOptions, connectWith } from './library.js';
import { Shop } from './shop.js';
import type { Side, Turn } from './system.js';
import { valkeyStore } from './valkey-client/store.js';

/** The cluster under load. It is the same in all tasks of a process. */
export type Target = (KvsTarget | { readonly valkeyPort: number }) & {
  /** Process ids of the daemons. */
  readonly servers: readonly number[];
};

interface KvsTarget {
  readonly checkout: string;
  readonly options: BenchOptions;
  /** The kind of the namespace, which is its name, too. */
  readonly namespace: Side['namespace'];
}

interface Records {
  readonly target: Target;
  readonly mix: Mix;
  readonly records: number;
}

export type Task =
  | ({ readonly type: 'fill' } & Records)
  | ({ readonly type: 'overwrite'; readonly inFlight: number } & Records)
  /** `index`: the number of this process among those of the turn. */
  | { readonly type: 'load'; readonly target: Target; readonly turn: Turn; readonly index: number };

/** More writes in flight make larger batches, which shortens the fill. */
const LARGE_FILL = { records: 200_000, inFlight: 2000 } as const;

const stores: WorkloadStore[] = [];

async function storesOf(target: Target, clients: number): Promise<WorkloadStore[]> {
  while (stores.length < clients) stores.push(await open(target));
  return stores.slice(0, clients);
}

async function open(target: Target): Promise<WorkloadStore> {
  if ('valkeyPort' in target) return valkeyStore(target.valkeyPort);
  const { checkout, options, namespace } = target;
  const client = await connectWith(checkout, options);
  return namespace === undefined ? client : client.namespace(namespace);
}

async function load(target: Target, turn: Turn, index: number): Promise<Report> {
  const { mix, records, inFlight, clients = 1, processes = 1 } = turn;
  const workload = new Workload({ mix, records, process: [index, processes] });
  let [serverCpuMs, clientCpuMs] = [0, 0];
  const onEdge = (edge: 'begin' | 'end'): void => {
    const sign = edge === 'begin' ? -1 : 1;
    const { user, system } = process.cpuUsage();
    clientCpuMs += (sign * (user + system)) / 1000;
    serverCpuMs += sign * cpuMs(target.servers);
  };
  const own = await storesOf(target, Math.ceil(clients / processes));
  const shop = turn.buysWith && (await Shop.open(own[0] as Namespace, turn));
  let [errors, firstError] = [0, ''];
  const onFailure = (error: unknown): void => {
    errors += 1;
    firstError ||= String(error);
  };
  const { seconds, reads, writes } = await run(own, shop ?? workload, {
    concurrency: Math.ceil(inFlight / processes),
    warmMs: turn.leadSeconds * 1000,
    forMs: turn.seconds * 1000,
    onEdge,
    onFailure,
  });
  // A failed checkout may have taken effect. It fails the run by itself.
  if (errors === 0) await shop?.verify();
  const latencies = [...reads.toCounts(), ...writes.toCounts()];
  return { seconds, latencies, errors, firstError, clientCpuMs, serverCpuMs };
}

serveTasks(async (task: Task) => {
  if (task.type === 'load') return load(task.target, task.turn, task.index);
  const [store] = await storesOf(task.target, 1);
  const workload = new Workload(task);
  let left = task.records;
  const overwrite = async (): Promise<void> => {
    while (left-- > 0) await workload.begin(RequestKind.Update, store!);
  };
  const atOnce = task.records >= LARGE_FILL.records ? LARGE_FILL.inFlight : undefined;
  if (task.type === 'fill') await workload.load(store!, undefined, atOnce);
  else await Promise.all(Array.from({ length: task.inFlight }, overwrite));
  return null;
});
