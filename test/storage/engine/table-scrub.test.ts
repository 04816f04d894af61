import { afterEach, expect, jest, test } from '@jest/globals';

import { ScrubRest } from '../../../src/core/common/scrub-rest.js';
import type { BatchMark } from '../../../src/storage/engine/batch-mark.js';
import { TableScrub } from '../../../src/storage/engine/table-scrub.js';

afterEach(() => void jest.useRealTimers());

test('unused tables are checked in every tenth round, and in the next one after a use', async () => {
  jest.useFakeTimers();
  const scrub = new TableScrub('', {} as BatchMark, { onFatal: jest.fn() });
  const live = jest.fn(() => []);
  let uses = 0;
  const roundsIn = async (steps: number): Promise<number> => {
    live.mockClear();
    await jest.advanceTimersByTimeAsync(steps * 5000);
    return live.mock.calls.length;
  };
  scrub.start(
    live,
    () => uses,
    () => 0,
  );
  expect(await roundsIn(2)).toBe(2);
  expect(await roundsIn(40)).toBe(4);
  for (uses = 1; uses < 5; uses += 1) expect(await roundsIn(1)).toBe(1);
  await scrub.stop();
});

test('a scrub rests for at most a day', () => {
  const DAY_MS = 24 * 3_600_000;
  const rest = new ScrubRest();
  for (const day of [0, 3]) rest.onRoundEnd(day * DAY_MS);
  expect(rest.isResting(4 * DAY_MS - 1, 0)).toBe(true);
  expect(rest.isResting(4 * DAY_MS, 0)).toBe(false);
});
