import { expect, test } from '@jest/globals';

import { jobsOf, numbers, processWith, until } from '../e2e/bullmq/stage.js';

test('a worker of BullMQ runs the jobs of a queue in their order', async () => {
  const done: number[] = [];
  const queue = processWith().queue();
  await queue.addBulk(jobsOf(5));
  processWith().worker(({ data }) => void done.push(data));
  await until(async () => (await queue.getCompletedCount()) === 5);
  expect(done).toEqual(numbers(5));
});
