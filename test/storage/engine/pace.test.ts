import { afterEach, beforeEach, describe, expect, jest, test } from '@jest/globals';

import { Housekeeping, Pace, pauseInWriting } from '../../../src/storage/engine/pace.js';

let nowMs = 0;

beforeEach(() => {
  nowMs = 0;
  jest.spyOn(performance, 'now').mockImplementation(() => nowMs);
});
afterEach(() => void jest.restoreAllMocks());

test.each([
  ['writing rows', pauseInWriting],
  ['housekeeping', new Housekeeping({ isShort: false }).pauseAfter],
])('%s continues soon after the process was suspended for a minute', async (_, pauseAfter) => {
  const pace = new Pace(pauseAfter);
  expect(pace.isOver).toBe(false);
  nowMs = 60_000;
  expect(pace.isOver).toBe(true);
  // With a pause in proportion to the minute, the test would time out.
  await pace.rest();
  expect(pace.isOver).toBe(false);
});

/** Runs tasks with turns of 5 ms for a virtual minute. Returns the percent of it that each got. */
function percents(housekeeping: Housekeeping, count: number): number[] {
  const tasks = Array.from({ length: count }, () => ({ dueMs: 0, workedMs: 0 }));
  while (nowMs < 60_000) {
    const next = tasks.toSorted((left, right) => left.dueMs - right.dueMs)[0]!;
    nowMs = Math.max(nowMs, next.dueMs) + 5;
    next.workedMs += 5;
    next.dueMs = nowMs + housekeeping.pauseAfter(5);
  }
  return tasks.map(({ workedMs }) => Math.round(workedMs / 600));
}

describe('housekeeping', () => {
  test.each([
    [1, [10]],
    [5, [2, 2, 2, 2, 2]],
  ])('gives about a tenth of the time to %i tasks together', (count, expected) => {
    expect(percents(new Housekeeping({ isShort: false }), count)).toEqual(expected);
  });

  test.each([
    ['yields to a move', false, 2],
    ['hurries on a disk that is short of space, also during a move', true, 50],
  ])('%s', (_, isShort, expected) => {
    const housekeeping = new Housekeeping({ isShort });
    housekeeping.isMoving = true;
    expect(percents(housekeeping, 1)).toEqual([expected]);
  });
});
