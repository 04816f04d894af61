import { afterEach, expect, jest, test } from '@jest/globals';

import { backoffMs, retryUntil } from '../../src/runtime/backoff.js';
import { clock } from '../../src/runtime/clock.js';

afterEach(() => void jest.restoreAllMocks());

test('a pause doubles up to its limit, and is drawn from the upper half', () => {
  const pauses = (): number[] =>
    [0, 1, 2, 5000].map((at) => backoffMs(at, { least: 10, most: 30 }));
  const random = jest.spyOn(Math, 'random').mockReturnValue(0);
  expect(pauses()).toEqual([5, 10, 15, 15]);
  random.mockReturnValue(1);
  expect(pauses()).toEqual([10, 20, 30, 30]);
});

test('attempts end with a result, and none begins after the deadline', async () => {
  const attempt = jest.fn(async (retries: number) => (retries === 2 ? 'done' : null));
  expect(await retryUntil(Infinity, { least: 1, most: 1 }, attempt)).toBe('done');
  expect(await retryUntil(clock.now() + 100, { least: 1000, most: 1000 }, attempt)).toBeNull();
  expect(attempt.mock.calls.flat()).toEqual([0, 1, 2, 0]);
});
