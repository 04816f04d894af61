// The real BullMQ while an operator moves, backs up and restores its namespace.
import { join } from 'node:path';

import { expect, test } from '@jest/globals';
import { type Job, withBackend } from 'bullmq';

import { bullmqBackend } from '../../../src/client/adapters/bullmq.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import {
  afterTest,
  clientOf,
  type OwnCluster,
  startCluster,
  temporaryDirectory,
  THROUGH_FAULTS_MS,
} from '../support.js';

const WAIT_MS = 120_000;
const connection = {};

const jobsOf = (first: number, length: number) =>
  Array.from({ length }, (_, at) => ({ name: 'job', data: first + at }));
const ascending = (numbers: readonly number[]): number[] => numbers.toSorted((a, b) => a - b);

/** Returns a client with a backend of its own, as one process has. */
async function programOn(cluster: OwnCluster) {
  const kvs = await clientOf(cluster, THROUGH_FAULTS_MS);
  const { Queue, QueueEvents, FlowProducer, Worker } = withBackend(bullmqBackend(kvs));
  const errors: unknown[] = [];
  const kept = <T extends NodeJS.EventEmitter & { close(force?: true): unknown }>(one: T): T => {
    afterTest(() => one.close(true));
    return one.on('error', (error) => errors.push(error));
  };
  return {
    kvs,
    errors,
    queue: kept(new Queue<number>('q', { connection })),
    flows: kept(new FlowProducer({ connection })),
    events: () => kept(new QueueEvents('q', { connection })),
    worker: (run: (job: Job<number>) => Promise<unknown>, more = {}) =>
      kept(new Worker<number>('q', run, { connection, concurrency: 8, ...more })),
  };
}

test('each job runs and is reported once while the queue moves to new servers', async () => {
  const cluster = await startCluster(3);
  const [producer, one, other] = [
    await programOn(cluster),
    await programOn(cluster),
    await programOn(cluster),
  ];
  const [ran, reported] = [[] as number[], [] as number[]];
  const events = producer.events();
  events.on('completed', ({ returnvalue }) => reported.push(Number(returnvalue)));
  await events.waitUntilReady();
  for (const { worker } of [one, other]) worker(async ({ data }) => (ran.push(data), data));

  let added = 0;
  const moved = new AbortController();
  const adding = (async () => {
    for (; !moved.signal.aborted; added += 10) {
      await producer.queue.addBulk(jobsOf(added, 10));
      await waitFor('the workers', WAIT_MS, () => added - ran.length < 200);
    }
  })();
  const move = async (): Promise<void> => {
    const { admin } = producer.kvs;
    const locate = () => admin.locate('bullmq/', { namespace: 'bullmq' });
    const first = [...cluster.servers];
    for (let servers = 4; servers <= 6; servers += 1) await cluster.addServer();
    await cluster.settled(6, WAIT_MS);
    for (const { ports } of first) {
      await admin.servers.drain(ports!.id);
      await cluster.drained(ports!.id, WAIT_MS);
    }
    const addresses = cluster.servers.slice(3).map(({ listen }) => listen);
    expect((await locate()).replicas.toSorted()).toEqual(addresses.toSorted());
  };
  await Promise.all([move().finally(() => moved.abort()), adding]);

  await waitFor('the last event', WAIT_MS, () => reported.length >= added);
  const all = jobsOf(0, added).map(({ data }) => data);
  expect([ascending(ran), ascending(reported)]).toEqual([all, all]);
  expect([...producer.errors, ...one.errors, ...other.errors]).toEqual([]);
}, 600_000);

test('a backup of a busy queue continues in a new cluster, with jobs in every state', async () => {
  const file = join(temporaryDirectory(), 'jobs.kvs');
  const old = await startCluster(3);
  const before = await programOn(old);
  const [HELD, DELAYED, PARENT, JOBS] = [0, 1, 2, 3000];
  await before.queue.add('job', HELD);
  const delayed = await before.queue.add('job', DELAYED, { delay: 3_600_000 });
  const children = jobsOf(3, JOBS - 3).map((job) => ({ ...job, queueName: 'q' }));
  await before.flows.add({ name: 'job', queueName: 'q', data: PARENT, children });
  // The last child keeps its parent waiting, however fast the others are.
  const hangs = (data: number): boolean => data === HELD || data === JOBS - 1;
  const busy = before.worker(({ data }) => new Promise((done) => hangs(data) || done(data)), {
    lockDuration: 10_000,
  });
  await waitFor(
    'the first jobs',
    WAIT_MS,
    async () => (await before.queue.getCompletedCount()) > 0,
  );
  expect(await old.client(['backup', file])).toMatchObject({ code: 0 });
  await busy.close(true);

  const cluster = await startCluster(4);
  expect(await cluster.client(['restore', file])).toMatchObject({ code: 0 });
  const { queue, worker, events, errors } = await programOn(cluster);
  const finished = (await queue.getCompleted()).map(({ data }) => data);
  const ran: number[] = [];
  const listener = events();
  await listener.waitUntilReady();
  worker(async ({ data }) => (ran.push(data), data), { stalledInterval: 1000 });
  await (await queue.getJob(delayed.id!))!.promote();
  const added = await queue.add('job', JOBS);
  expect(await added.waitUntilFinished(listener)).toBe(JOBS);
  await waitFor('all jobs', WAIT_MS, async () => (await queue.getCompletedCount()) > JOBS);

  expect(ascending([...finished, ...ran])).toEqual(jobsOf(0, JOBS + 1).map(({ data }) => data));
  expect(ran.indexOf(PARENT)).toBeGreaterThan(ran.indexOf(JOBS - 1));
  expect(errors).toEqual([]);
}, 600_000);
