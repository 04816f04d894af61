import { expect, jest, test } from '@jest/globals';

import { Pace } from '../../../src/storage/engine/pace.js';

test('a long task continues soon after the process was suspended for a minute', async () => {
  let nowMs = 0;
  const clock = jest.spyOn(performance, 'now').mockImplementation(() => nowMs);
  const pace = new Pace();
  expect(pace.isOver).toBe(false);
  nowMs = 60_000;
  expect(pace.isOver).toBe(true);
  // With a pause in proportion to the minute, the test would time out.
  await pace.rest();
  expect(pace.isOver).toBe(false);
  clock.mockRestore();
});
