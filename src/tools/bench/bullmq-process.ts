// A producer or a worker of the scenario `bullmq`. Every backend uses the checkout's BullMQ.
import { setTimeout as pause } from 'node:timers/promises';

import { createPostgresBackend, Queue, Worker } from 'bullmq';

import { bullmqBackend } from '../../client/adapters/bullmq.js';
import { connect, type ConnectOptions } from '../../client/index.js';
import { serveTasks, sharedMs } from '../harness/client-process.js';

export interface Target {
  readonly backend: 'kvs' | 'postgres' | 'redis';
  /** The options of the backend's client. */
  readonly connection: object;
}

/** `fill` and `trickle` answer with the number of jobs, `count` with that of completed ones. */
export type Task =
  | { readonly type: 'fill'; readonly target: Target; readonly name: string; readonly jobs: number }
  | { readonly type: 'trickle'; readonly target: Target; readonly name: string; seconds: number }
  | { readonly type: 'open'; readonly target: Target; readonly name: string }
  | { readonly type: 'run' | 'count' | 'close' };

interface Data {
  readonly index: number;
  readonly addedMs: number;
  readonly payload: string;
}

/** The answer to `close`. */
export interface Work {
  readonly runs: { index: number; addedMs: number; startedMs: number }[];
  readonly errors: string[];
}

const CONCURRENCY = 16;
const BULK = 1000;
/** The pause after a single job, in which the worker becomes idle, ms. */
const TRICKLE_MS = 20;
const PAYLOAD = 'x'.repeat(100);

let kvs: unknown;
let current: Work & { readonly worker: Worker<Data>; completed: number };

/** Returns the last arguments of `Queue` and `Worker`, typed as for the default backend. */
async function backendOf({ backend, connection }: Target) {
  if (backend === 'kvs') kvs ??= bullmqBackend(await connect(connection as ConnectOptions));
  const factory = { kvs, postgres: createPostgresBackend, redis: undefined }[backend];
  const options = { connection: backend === 'kvs' ? {} : connection };
  return [options, factory as undefined] as const;
}

async function produce(task: Task & { type: 'fill' | 'trickle' }): Promise<number> {
  const queue = new Queue<Data>(task.name, ...(await backendOf(task.target)));
  await queue.waitUntilReady();
  let count = 0;
  const next = (): Data => ({ index: count++, addedMs: sharedMs(), payload: PAYLOAD });
  if (task.type === 'fill') {
    for (let left = task.jobs; left > 0; left -= BULK) {
      const length = Math.min(left, BULK);
      await queue.addBulk(Array.from({ length }, () => ({ name: 'job', data: next() })));
    }
  } else {
    for (const endMs = sharedMs() + task.seconds * 1000; sharedMs() < endMs;) {
      await queue.add('job', next());
      await pause(TRICKLE_MS);
    }
  }
  await queue.close();
  return count;
}

async function open(target: Target, name: string): Promise<void> {
  const [options, factory] = await backendOf(target);
  const processor = async ({ data: { index, addedMs } }: { data: Data }): Promise<void> => {
    current.runs.push({ index, addedMs, startedMs: sharedMs() });
  };
  const settings = { ...options, concurrency: CONCURRENCY, autorun: false };
  const worker = new Worker<Data>(name, processor, settings, factory);
  current = { worker, runs: [], errors: [], completed: 0 };
  worker.on('completed', () => (current.completed += 1)).on('error', report);
  await worker.waitUntilReady();
}

function report(error: unknown): void {
  current.errors.push(String(error));
}

serveTasks(async (task: Task) => {
  if (task.type === 'fill' || task.type === 'trickle') return produce(task);
  if (task.type === 'count') return current.completed;
  if (task.type === 'open') await open(task.target, task.name);
  if (task.type === 'run') current.worker.run().catch(report);
  if (task.type !== 'close') return null;
  await current.worker.close();
  return { runs: current.runs, errors: current.errors };
});
