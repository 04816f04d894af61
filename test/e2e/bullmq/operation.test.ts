// What applications and operators do to queues in ordinary use.
import { once } from 'node:events';

import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { KvsError } from '../../../src/runtime/kvs-error.js';
import { numbers, processWith, until } from './stage.js';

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
  expect(errors).toEqual([]);
  isFull = false;
  expect((await once(worker, 'completed'))[0]).toMatchObject({ data: 1, attemptsStarted: 1 });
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
