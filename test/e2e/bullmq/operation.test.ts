// What applications and operators do to queues in ordinary use.
import { once } from 'node:events';

import { expect, test } from '@jest/globals';

import { withTransaction } from '../../../src/client/adapters/bullmq.js';
import { Code } from '../../../src/core/common/codes.js';
import { KvsError } from '../../../src/runtime/kvs-error.js';
import { fill, withQuota } from './full.js';
import { jobsOf, numbers, processWith, stage, until } from './stage.js';

/** As it comes from an environment variable. Redis converts it. */
const asText = (number: number): number => String(number) as unknown as number;

test('a delay that is given as text counts as a number', async () => {
  const queue = processWith().queue();
  await queue.add('job', 1, { delay: asText(1) });
  const [counted] = await queue.getBackend().getCounts(['delayed'], Date.now() + 60_000);
  expect(counted).toBe(1);
});

test('an interval that is given as text counts as a number', async () => {
  const app = processWith();
  const queue = app.queue();
  await queue.upsertJobScheduler('hourly', { every: asText(3_600_000) });
  const first = (await queue.getJobScheduler('hourly'))!.next!;
  await app.worker(null).getNextJob('token');
  expect((await queue.getJobScheduler('hourly'))!.next).toBe(first + 3_600_000);
});

test('a scheduler with a pattern reports the offset 0', async () => {
  const queue = processWith().queue();
  await queue.upsertJobScheduler('yearly', { pattern: '0 0 1 1 *' });
  expect(await queue.getJobScheduler('yearly')).toMatchObject({ offset: 0 });
});

test('a scheduler can be upserted again after its job was promoted', async () => {
  const app = processWith();
  const queue = app.queue();
  const upsert = () => queue.upsertJobScheduler('yearly', { pattern: '0 0 1 1 *' });
  const promoted = await upsert();
  const { next } = (await queue.getJobScheduler('yearly'))!;
  await promoted.promote();
  await app.worker(null).getNextJob('token');
  const { id } = await upsert();
  expect(await queue.getDelayed()).toMatchObject([{ id }]);
  expect(await queue.getJobScheduler('yearly')).toMatchObject({ next: next! + 1 });
  expect(await promoted.getState()).toBe('active');
});

test.each([
  ['quota', Code.QuotaExceeded],
  ['disk', Code.DiskFull],
])('a worker waits with its result while the %s is full, and a queue fails', async (_, code) => {
  const full = KvsError.ofCode(code, 'injected');
  let [isFull, refused, runs] = [false, 0, 0];
  const app = processWith((__, send) => (isFull ? (refused++, Promise.reject(full)) : send()));
  const [queue, errors] = [app.queue(), [] as unknown[]];
  await queue.add('job', 1);
  const worker = app.worker(() => (isFull = ++runs === 1));
  worker.on('error', (error) => errors.push(error));
  await until(() => refused > 3);
  await expect(queue.add('job', 2)).rejects.toBe(full);
  expect(errors).toEqual([full]);
  isFull = false;
  expect((await once(worker, 'completed'))[0]).toMatchObject({ data: 1, attemptsStarted: 1 });
});

test('at a quota, workers and each way to remove jobs continue, and `add` does not', async () => {
  const app = processWith(undefined, await withQuota(500_000));
  const queue = app.queue();
  await queue.addBulk(jobsOf(200));
  await fill(queue, 20_000);
  const worker = app.worker(null);
  for (const at of numbers(2)) {
    const job = await worker.getNextJob('token');
    expect([job.data, await job.extendLock('token', 60_000)]).toEqual([at, 1]);
    await job.moveToCompleted('done', 'token', false);
  }
  expect(await queue.getWorkersCount()).toBe(1);
  await expect(queue.add('job', 1)).rejects.toMatchObject({ code: 'QUOTA_EXCEEDED' });
  expect([await queue.remove('1'), await queue.clean(0, 0)]).toEqual([1, ['2']]);
  await queue.drain();
  expect(await queue.count()).toBe(0);
  await queue.obliterate();
});

test('drain removes one job after the other if their list cannot be stored', async () => {
  await processWith().queue().addBulk(jobsOf(1100));
  const full = KvsError.ofCode(Code.QuotaExceeded, 'injected');
  const isSecondChunk = /"set":"[^"]*staged\/tasks\/[^"]*\/1"/;
  const app = processWith((steps, send) =>
    isSecondChunk.test(steps) ? Promise.reject(full) : send(),
  );
  await app.queue().drain();
  expect(await app.queue().count()).toBe(0);
  expect(await stage.keys.count({ prefix: 'bullmq/staged/' })).toBe(0);
});

test.each([
  { attempts: Infinity },
  { delay: NaN },
  { removeOnFail: { age: Infinity, count: 100 } },
  { removeOnComplete: NaN },
  { backoff: { type: 'fixed', delay: -Infinity } },
  { priority: -1 },
])('the options %o are refused, because they cannot be obeyed', async (opts) => {
  const queue = processWith().queue();
  const calls = [
    queue.add('job', 1, opts),
    queue.addBulk([...jobsOf(2), { name: 'job', data: 1, opts }]),
    queue.upsertJobScheduler('tick', { every: 1000 }, { opts }),
  ];
  const codes = await Promise.all(calls.map((call) => call.catch(({ code }) => code)));
  expect(codes).toEqual(['INVALID', 'INVALID', 'INVALID']);
  expect(await queue.count()).toBe(0);
});

test.each([null, '', 'never'])('a limit of %p removes no failed job', async (limit) => {
  const app = processWith();
  const removeOnFail = { age: limit, count: limit } as never;
  await app.queue().addBulk(jobsOf(2).map((job) => ({ ...job, opts: { removeOnFail } })));
  const worker = app.worker(null);
  for (const _ of numbers(2)) {
    await (await worker.getNextJob('token')).moveToFailed(new Error('failed'), 'token');
  }
  await worker.close();
  expect(await app.queue().getFailedCount()).toBe(2);
});

test('a number stands for an id, and text for an index', async () => {
  const app = processWith();
  const [queue, one] = [app.queue(), 1 as unknown as string];
  await queue.addBulk(jobsOf(12));
  for (const row of numbers(12)) await queue.addJobLog(one, String(row));
  expect((await queue.getJobLogs(one, asText(0), asText(1))).logs).toEqual(['0', '1']);
  expect(await queue.getWaiting(asText(0), asText(1))).toHaveLength(2);
  expect(await queue.remove(one)).toBe(1);
  await app.queue('ticks').upsertJobScheduler(one, { every: 3_600_000 });
  expect(await app.worker(null, {}, 'ticks').getNextJob('token')).toMatchObject({ name: '1' });
  expect(await app.queue('ticks').getDelayedCount()).toBe(1);
});

test('a listener with an event id of Redis reports it, and gets all events', async () => {
  const app = processWith();
  await app.queue().add('earlier', 1);
  const [events, seen] = [app.events({ lastEventId: `${Date.now()}-0` }), [] as unknown[]];
  events.on('error', (error) => seen.push(error)).on('added', (event) => seen.push(event));
  await until(() => seen.length === 2);
  expect(seen).toMatchObject([{ code: 'INVALID' }, { name: 'earlier' }]);
});

test('the template of a scheduler cannot have a transaction', async () => {
  const opts = withTransaction({ do: [{ set: 'key', value: 'value' }] });
  const upsert = processWith().queue().upsertJobScheduler('tick', { every: 1000 }, { opts });
  await expect(upsert).rejects.toMatchObject({ code: 'INVALID' });
});

test('workers are listed if their name, or that of their queue, has a space', async () => {
  const app = processWith();
  await app.worker(null, { name: 'first one' }, 'my mail').waitUntilReady();
  expect(await app.queue('my mail').getWorkers()).toMatchObject([{ name: 'my mail' }]);
});

test('a kept job is added although its deduplication key was removed', async () => {
  const app = processWith();
  const [queue, deduplication] = [app.queue(), { id: 'same', keepLastIfActive: true }];
  await queue.add('first', 1, { deduplication });
  const first = await app.worker(null).getNextJob('token');
  await queue.add('kept', 2, { deduplication });
  await queue.removeDeduplicationKey('same');
  await first.moveToCompleted('done', 'token', false);
  expect(await queue.getWaiting()).toMatchObject([{ name: 'kept' }]);
});

test('the workers of 1,300 queues in one process each get their job', async () => {
  let commits = 0;
  const app = processWith((_, send) =>
    ++commits > 500 ? Promise.reject(new Error('the claims make no progress')) : send(),
  );
  const names = numbers(1300).map((at) => `q${at}`);
  await app.flows().addBulk(names.map((name) => ({ name, queueName: name })));
  const workers = names.map((name) => app.worker(null, {}, name));
  await Promise.all(workers.map((worker) => worker.waitUntilReady()));
  const jobs = await Promise.all(workers.map((worker) => worker.getNextJob('token')));
  expect(jobs.map((job) => job?.name)).toEqual(names);
}, 120_000);
