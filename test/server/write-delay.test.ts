import { expect, test } from '@jest/globals';

import { WriteDelay } from '../../src/server/write-delay.js';

const KIB = 1024;

/** Returns how many writes of 1 KiB one caller makes in 10 s. */
function writesWith(backlog: number): number {
  const delay = new WriteDelay();
  let writes = 0;
  for (let now = 0; now < 10_000; writes += 1) now += delay.next(KIB, backlog, now);
  return writes;
}

test('each unit of the backlog halves the write rate', () => {
  expect([7, 8].map(writesWith)).toEqual([10 * KIB, 5 * KIB]);
});

test('no answer waits longer than a second, and no debt outlasts that', () => {
  const delay = new WriteDelay();
  expect([0, 0].map((now) => delay.next(2 ** 30, 9, now))).toEqual([1000, 1000]);
  expect(delay.next(KIB, 1, 1000)).toBe(0);
});
