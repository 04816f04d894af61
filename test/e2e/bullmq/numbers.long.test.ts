// Numbers as they come from a URL or the environment.
import { expect, test } from '@jest/globals';

import { jobsOf, numbers, processWith, type Queue } from './stage.js';

const TEXT = '5m' as never;

test.each<[string, (queue: Queue) => unknown]>([
  ['delay', (queue) => queue.add('job', 1, { delay: TEXT })],
  ['backoff', (queue) => queue.add('job', 1, { backoff: { type: 'fixed', delay: TEXT } })],
  ['ttl', (queue) => queue.add('job', 1, { deduplication: { id: 'same', ttl: TEXT } })],
  ['every', (queue) => queue.upsertJobScheduler('tick', { every: TEXT })],
  ['offset', (queue) => queue.upsertJobScheduler('tick', { every: 1000, offset: TEXT })],
  ['setGlobalConcurrency', (queue) => queue.setGlobalConcurrency(TEXT)],
  ['setGlobalRateLimit', (queue) => queue.setGlobalRateLimit(1, TEXT)],
  ['rateLimit', (queue) => queue.rateLimit(TEXT)],
  ['limiter', () => processWith().worker(null, { limiter: { max: 1, duration: TEXT } })],
  ['clean', (queue) => queue.clean(TEXT, 0)],
  ['retryJobs', (queue) => queue.retryJobs({ timestamp: TEXT })],
  ['clearLogs', (queue) => queue.getBackend().clearLogs('1', TEXT)],
])('%s refuses text that is no number', async (_, call) => {
  const queue = processWith().queue();
  await expect(Promise.try(call, queue)).rejects.toMatchObject({ code: 'INVALID' });
  expect(await queue.count()).toBe(0);
});

test('a date is a time, and a custom backoff may have any delay', async () => {
  const queue = processWith().queue();
  await queue.retryJobs({ timestamp: new Date() as never });
  await queue.add('job', 1, { backoff: { type: 'custom', delay: TEXT } });
  expect(await queue.count()).toBe(1);
});

test('text as `removeOnFail` is a count, and does not remove all failed jobs', async () => {
  const app = processWith();
  const opts = { removeOnFail: '2' as never };
  await app.queue().addBulk(jobsOf(3).map((job) => ({ ...job, opts })));
  const worker = app.worker(null);
  for (const _ of numbers(3)) {
    await (await worker.getNextJob('token')).moveToFailed(new Error('failed'), 'token');
  }
  expect(await app.queue().getFailedCount()).toBe(2);
});
