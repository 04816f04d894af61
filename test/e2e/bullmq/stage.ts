// Queues and workers of the real BullMQ, on one server, as an ordered namespace has one primary.
import { afterAll, afterEach, beforeAll, beforeEach } from '@jest/globals';
import * as bullmq from 'bullmq';

import { bullmqBackend } from '../../../src/client/adapters/bullmq.js';
import type { KvsClient, OrderedNamespace } from '../../../src/client/index.js';
import { waitFor } from '../../../src/embedded/daemon.js';
import { type TestCluster, testCluster } from '../../../src/embedded/testing.js';
import { unique } from '../../support/shared-cluster.js';

type Transact = OrderedNamespace<string>['transact'];
/** Replaces a call of `transact`. `send` carries it out. */
export type Fault = (request: string, send: () => ReturnType<Transact>) => ReturnType<Transact>;

const connection = {};
/** `keys`: a prefix of the namespace that only the running test uses. */
export const stage = {} as { kvs: KvsClient; keys: OrderedNamespace<string> };
const opened: { close(force?: boolean): Promise<void> }[] = [];
const namespace = 'jobs';
let cluster: TestCluster;

beforeAll(async () => {
  cluster = await testCluster();
  stage.kvs = await cluster.connect({ timeoutMs: 60_000 });
  await stage.kvs.admin.namespaces.create(namespace, { kind: 'ordered' });
}, 120_000);
beforeEach(() => {
  stage.keys = stage.kvs.namespace(namespace, { kind: 'ordered' }).text(`${unique('test')}/`);
});
afterEach(() => Promise.all(opened.splice(0).map((one) => one.close(true))));
afterAll(() => cluster.close());

export const numbers = (length: number): number[] => Array.from({ length }, (_, at) => at);
export const jobsOf = (count: number) => numbers(count).map((data) => ({ name: 'job', data }));
export const until = (condition: () => boolean | Promise<boolean>): Promise<void> =>
  waitFor('the condition', 50_000, condition);

/** Returns what one process has: a backend of its own. */
export function processWith(fault?: Fault, keys: OrderedNamespace<string> = stage.keys) {
  const handle = keys.text();
  const transact = handle.transact.bind(handle);
  if (fault) handle.transact = (parts) => fault(JSON.stringify(parts.do), () => transact(parts));
  const classes = bullmq.withBackend(bullmqBackend({ json: keys.json, text: () => handle }));
  const kept = <T extends (typeof opened)[number]>(one: T): T => (opened.push(one), one);
  return {
    queue: (name = 'q') => kept(new classes.Queue(name, { connection })),
    flows: () => kept(new classes.FlowProducer({ connection })),
    events: (more = {}) => kept(new classes.QueueEvents('q', { connection, ...more })),
    worker: (run: ((job: bullmq.Job) => unknown) | null, more = {}, name = 'q') =>
      kept(new classes.Worker(name, run && (async (job) => run(job)), { connection, ...more })),
  };
}

export type Queue = ReturnType<ReturnType<typeof processWith>['queue']>;
