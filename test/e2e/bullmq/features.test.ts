import { once } from 'node:events';

import { expect, jest, test } from '@jest/globals';
import { Queue } from 'bullmq';

import { withTransaction } from '../../../src/client/adapters/bullmq.js';
import { connect } from '../../../src/client/index.js';
import { sharedCluster, unique } from '../../support/shared-cluster.js';
import { jobsOf, numbers, processWith, stage, until } from './stage.js';

test('one worker process runs jobs by priority, and then in the order of all producers', async () => {
  const queues = [processWith().queue(), processWith().queue()];
  await queues[0]!.add('job', 'last', { priority: 2 });
  await queues[0]!.add('job', 'urgent', { priority: 1 });
  for (const at of numbers(30)) await queues[at % 2]!.add('job', at);
  await queues[0]!.add('job', 'first', { lifo: true });
  const ran: unknown[] = [];
  processWith().worker((job) => ran.push(job.data), { concurrency: 4 });
  await until(() => ran.length === 33);
  expect(ran).toEqual(['first', ...numbers(30), 'urgent', 'last']);
});

test('four processes add and run each job once, and keep the newest finished ones', async () => {
  const ran: string[] = [];
  const all = numbers(4).map(() => processWith());
  const added = await Promise.all(all.map((one) => one.queue().addBulk(jobsOf(300))));
  const options = { concurrency: 8, removeOnComplete: { count: 10 } };
  const workers = all.map((one) => one.worker((job) => ran.push(job.id!), options));
  await until(() => ran.length >= 1200);
  await Promise.all(workers.map((worker) => worker.close()));
  expect(new Set(ran).size).toBe(1200);
  expect(ran.toSorted()).toEqual(added.flatMap((jobs) => jobs.map(({ id }) => id!)).toSorted());
  expect(await stage.keys.count({ prefix: 'bullmq/queue/bull:q/job/' })).toBe(10);
});

test('a worker with a backlog does not wait for the removal of finished jobs', async () => {
  let ran = 0;
  const app = processWith(async (request, send) => {
    if (/"delete":"[^"]*\/completed\//.test(request)) await until(() => ran === 100);
    return send();
  });
  const queue = app.queue();
  await queue.addBulk(jobsOf(100));
  const worker = app.worker(() => (ran += 1), { removeOnComplete: { count: 2 } });
  await until(() => ran === 100);
  await worker.close();
  expect((await queue.getCompleted()).map(({ data }) => data)).toEqual([99, 98]);
});

test('a delayed job is retried with backoff, and its events, log and metrics follow', async () => {
  const app = processWith();
  const [queue, events, seen] = [app.queue(), app.events(), [] as string[]];
  for (const name of ['delayed', 'active', 'completed'] as const) {
    events.on(name, () => seen.push(name));
  }
  await events.waitUntilReady();
  const job = await queue.add('job', 1, { delay: 20, attempts: 2, backoff: 20 });
  const run = async (one: typeof job): Promise<string> => {
    await one.log(`attempt ${one.attemptsMade}`);
    if (one.attemptsMade === 0) throw new Error('not yet');
    return 'done';
  };
  app.worker(run, { metrics: { maxDataPoints: 5 } });
  await until(() => seen.includes('completed'));
  expect(seen).toEqual(['delayed', 'active', 'delayed', 'active', 'completed']);
  expect(await queue.getJobLogs(job.id!)).toEqual({ logs: ['attempt 0', 'attempt 1'], count: 2 });
  expect(await queue.getCompleted()).toMatchObject([{ returnvalue: 'done', attemptsMade: 2 }]);
  expect((await queue.getMetrics('completed')).meta.count).toBe(1);
  expect(await queue.getWorkersCount()).toBe(1);
});

test('a deduplication id admits one job of several processes', async () => {
  const queues = numbers(3).map(() => processWith().queue());
  const options = { deduplication: { id: 'same' } };
  const jobs = await Promise.all(queues.map((queue) => queue.add('job', 1, options)));
  expect(new Set(jobs.map(({ id }) => id)).size).toBe(1);
  expect(await queues[0]!.count()).toBe(1);
});

test('a job whose lock expires runs again, and its first worker cannot finish it', async () => {
  await processWith().queue().add('job', 1);
  const job = await processWith().worker(null, { lockDuration: 50 }).getNextJob('token');
  const second = processWith().worker(() => 'second', { stalledInterval: 50 });
  expect((await once(second, 'completed'))[0]).toMatchObject({ stalledCounter: 1 });
  await expect(job.moveToCompleted('first', 'token')).rejects.toThrow(/Missing lock/);
});

test.each(['rate limit', 'concurrency'])('a global %s holds for all processes', async (kind) => {
  const queue = processWith().queue();
  await (kind === 'concurrency' ? queue.setGlobalConcurrency(2) : queue.setGlobalRateLimit(2, 1e6));
  await queue.addBulk(jobsOf(5));
  const workers = numbers(4).map(() => processWith().worker(null));
  const jobs = await Promise.all(workers.map((one) => one.getNextJob('token', { block: false })));
  expect(jobs.filter(Boolean)).toHaveLength(2);
});

test.each(['concurrency', 'rate limit'])(
  'under a global %s, two processes keep the order',
  async (kind) => {
    const queue = processWith().queue();
    await (kind === 'concurrency'
      ? queue.setGlobalConcurrency(1)
      : queue.setGlobalRateLimit(99, 1e6));
    await queue.addBulk(jobsOf(40));
    const [workers, ran] = [numbers(2).map(() => processWith().worker(null)), [] as unknown[]];
    for (const at of numbers(40)) {
      const job = await workers[at % 2]!.getNextJob('token', { block: false });
      ran.push(job.data);
      await job.moveToCompleted(1, 'token', false);
    }
    expect(ran).toEqual(numbers(40));
  },
);

test('stalled jobs run next, in their former order and whatever their priority', async () => {
  const app = processWith();
  const [queue, worker] = [app.queue(), app.worker(null)];
  await queue.addBulk(jobsOf(12).map((job) => ({ ...job, opts: { priority: 5 } })));
  // The token 0 takes no lock.
  for (const _ of numbers(12)) await worker.getNextJob('0');
  await queue.add('job', 'later');
  await worker.getBackend().moveStalledJobsToWait();
  expect((await queue.getWaiting()).map(({ data }) => data)).toEqual([...numbers(12), 'later']);
});

test('of many jobs that are due at once, the most urgent one runs first', async () => {
  const app = processWith();
  const due = (data: number) => ({ timestamp: 1, delay: 1, priority: 100 - data });
  await app.queue().addBulk(jobsOf(100).map((job) => ({ ...job, opts: due(job.data) })));
  expect(await app.worker(null).getNextJob('token')).toMatchObject({ data: 99 });
});

test('jobs that two processes delay until the same time keep their order', async () => {
  const [app, opts] = [processWith(), { timestamp: 1, delay: 1 }];
  await app.queue().addBulk(jobsOf(2).map((job) => ({ ...job, opts })));
  // Another process shares no module with this one.
  await jest.isolateModulesAsync(async () => {
    const { bullmqBackend } = await import('../../../src/client/adapters/bullmq.js');
    const other = new Queue('q', { connection: {} }, bullmqBackend(stage.keys));
    await other.add('job', 2, opts);
    await other.close();
  });
  expect((await app.queue().getDelayed()).map(({ data }) => data)).toEqual(numbers(3));
});

test('large jobs that are due at once do not block their queue', async () => {
  const app = processWith();
  const large = { data: 'x'.repeat(900_000), opts: { timestamp: 1, delay: 1 } };
  await app.queue().addBulk(numbers(4).map((at) => ({ name: String(at), ...large })));
  expect(await app.worker(null).getNextJob('token')).toMatchObject({ name: '0' });
});

test('data and results count with the size of their JSON, however many quotes that has', async () => {
  const app = processWith();
  const [queue, events, data] = [app.queue(), app.events(), '"\\'.repeat(255_000)];
  await events.waitUntilReady();
  const job = await queue.add('job', data);
  app.worker((one) => one.data === data && data.slice(0, 250_000));
  expect(await job.waitUntilFinished(events)).toBe(data.slice(0, 250_000));
  expect((await queue.getJob(job.id!))?.data).toBe(data);
});

test('a job whose result is too large fails at once, because its work has succeeded', async () => {
  const app = processWith();
  const job = await app.queue().add('job', 1, { attempts: 3 });
  app.worker(() => 'x'.repeat(2_000_000)).on('error', () => undefined);
  await until(() => job.isFailed());
  expect(await app.queue().getJob(job.id!)).toMatchObject({ attemptsStarted: 1 });
});

test('a scheduler adds jobs up to its limit', async () => {
  const app = processWith();
  const queue = app.queue();
  await queue.upsertJobScheduler('tick', { every: 30, limit: 3 });
  app.worker(() => 1);
  await until(async () => (await queue.getCompletedCount()) === 3);
  expect(await queue.getJobSchedulers()).toMatchObject([{ key: 'tick', iterationCount: 3 }]);
  expect(await queue.count()).toBe(0);
});

test('a job and a write happen together or not at all', async () => {
  const queue = processWith().queue();
  const order = (key: string, value: string, jobId: string) =>
    withTransaction({ if: [{ key, exists: false }], do: [{ set: key, value }] }, { jobId });
  const outcomes = await Promise.allSettled([
    queue.add('job', 1, order('a', 'first', 'one')),
    queue.add('job', 2, order('a', 'unmet', 'two')),
    queue.add('job', 3, order('b', 'duplicate', 'one')),
    queue.addBulk([...jobsOf(300), { name: 'job', data: 4, opts: order('c', 'large', 'four') }]),
  ]);
  const codes = outcomes.map((one) => (one.status === 'rejected' ? one.reason.code : 'added'));
  expect(codes).toEqual(['added', 'CONDITION_NOT_MET', 'CONDITION_NOT_MET', 'TOO_LARGE']);
  expect(await stage.keys.getr(['a', 'b', 'c'])).toMatchObject([{ value: 'first' }, null, null]);
  expect(await queue.getWaiting()).toMatchObject([{ id: 'one', data: 1 }]);
});

test('large jobs run, and a job, an id or a result beyond the limit is refused whole', async () => {
  const app = processWith();
  const [queue, data] = [app.queue(), 'x'.repeat(900_000)];
  for (const wrong of [{ data: data + data }, { data: 1, opts: { jobId: 'x'.repeat(5000) } }]) {
    const adding = queue.addBulk([...jobsOf(200), { name: 'job', ...wrong }]);
    await expect(adding).rejects.toMatchObject({ code: 'TOO_LARGE' });
  }
  expect(await queue.count()).toBe(0);
  await queue.addBulk(numbers(5).map((at) => ({ name: String(at), data })));
  const worker = app.worker((job) => (job.name === '0' ? data : 1), { concurrency: 5 });
  expect((await once(worker, 'error'))[0]).toMatchObject({ code: 'TOO_LARGE' });
  await until(async () => (await queue.getJobCountByTypes('completed', 'failed')) === 5);
  const failedReason = expect.stringMatching(/job 1 is too large with its result/);
  expect(await queue.getFailed()).toMatchObject([{ failedReason }]);
});

test('a namespace that is not ordered is refused', async () => {
  const queue = processWith(undefined, stage.kvs.text() as never).queue();
  await expect(queue.add('job', 1)).rejects.toThrow(/needs an ordered namespace/);
});

test('a user needs only the rights for the prefix', async () => {
  const { leaderAddress: addresses, certsDir: directory } = await sharedCluster('tls');
  const root = await connect({ addresses, tls: { directory, user: 'root' }, timeoutMs: 60_000 });
  const name = unique('jobs');
  await root.admin.namespaces.create(name, { kind: 'ordered' });
  await root.admin.users.grant(name, {
    namespace: name,
    prefix: 'bullmq/',
    read: true,
    write: true,
  });
  const token = await root.admin.tokens.create(name);
  const kvs = await connect({ addresses, tls: { directory }, token, timeoutMs: 60_000 });
  const app = processWith(undefined, kvs.namespace(name, { kind: 'ordered' }).text());
  const [queue, events, worker] = [app.queue(), app.events(), app.worker(() => 'done')];
  try {
    const jobs = await queue.addBulk(jobsOf(150));
    expect(await jobs.at(-1)!.waitUntilFinished(events)).toBe('done');
  } finally {
    await Promise.all([queue, events, worker].map((one) => one.close()));
    await Promise.all([kvs.close(), root.close()]);
  }
}, 180_000); // It may have to start the shared cluster with TLS.
