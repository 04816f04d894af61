import { expect, test } from '@jest/globals';

import { ServerClocks, votesOf } from '../../../src/core/protocol/server-clocks.js';
import { rowOf, viewOf } from '../views.js';

function started() {
  const host = { self: 1, view: viewOf(1, rowOf(1, [1, 2, 3]), [1, 2, 3]), now: 0, wallMs: 1e12 };
  const pass = (ms: number): void => {
    host.now += ms;
    host.wallMs += ms;
  };
  return { host, pass, clocks: new ServerClocks(host, 1) };
}

test('a reading that has waited for a stopped process does not set the time back', () => {
  const { host, pass, clocks } = started();
  const wallMs = host.wallMs + 100;
  pass(5000);
  for (const from of [2, 3]) clocks.onReading(from, { sentMs: 0, wallMs, machine: from });
  expect([clocks.wallMs, clocks.isConfirmed]).toEqual([host.wallMs, false]);
  clocks.onReading(2, { sentMs: host.now, wallMs: host.wallMs - 5, machine: 2 });
  clocks.onReading(3, { sentMs: host.now, wallMs: host.wallMs - 3, machine: 3 });
  expect([clocks.wallMs, clocks.isConfirmed]).toEqual([host.wallMs - 3, true]);
});

test('a reading is uncertain by its round trip, unless it is of the same machine', () => {
  const { host, pass, clocks } = started();
  const wallMs = host.wallMs + 30;
  pass(100);
  clocks.onReading(2, { sentMs: 0, wallMs, machine: 2 });
  clocks.onReading(3, { sentMs: 0, wallMs, machine: 1 });
  expect(clocks.all().get(2)).toMatchObject({ leastMs: wallMs, mostMs: wallMs + 101 });
  expect(clocks.all().get(3)).toMatchObject({ leastMs: host.wallMs, mostMs: host.wallMs });
});

test('the processes of a machine have one vote, unless there is no other machine', () => {
  const values = [9, 9, 1].map((ms) => ({ machine: ms, ms }));
  expect([votesOf(values, false), votesOf(values, true)]).toEqual([
    [1, 9],
    [1, 9, 9],
  ]);
});
