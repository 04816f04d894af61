import { expect, test } from '@jest/globals';

import { TimeSlice } from '../../src/runtime/time-slice.js';

test.each([
  { cpuShare: 1, restMs: 200, ms: 5 },
  { cpuShare: 1 / 8, restMs: 200, ms: 40 },
  { cpuShare: 0, restMs: 1, ms: 5 },
  { cpuShare: 0, restMs: 20, ms: 20 },
  { cpuShare: 0, restMs: 900, ms: 100 },
])('a backlog gets $ms ms with $cpuShare of a CPU, after $restMs ms of other work', (one) => {
  let now = 0;
  const slice = new TimeSlice(() => now * one.cpuShare);
  const lengthMs = (): number => {
    const beganMs = now;
    slice.begin(now);
    while (!slice.isOver(now)) now += 1;
    return now - beganMs;
  };
  expect(lengthMs()).toBe(5);
  now += one.restMs;
  expect(lengthMs()).toBe(one.ms);
});
