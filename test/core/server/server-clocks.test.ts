import { expect, test } from '@jest/globals';

import { ServerClocks, VIEW_LEADER, votesOf } from '../../../src/core/protocol/server-clocks.js';
import { MemberState } from '../../../src/core/view/view.js';
import { rowOf, viewOf } from '../views.js';

function started(servers = [1, 2, 3]) {
  const host = { self: 1, view: viewOf(1, rowOf(1, servers), servers), now: 0, wallMs: 1e12 };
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

test('in a cluster, a reading is uncertain by its round trip, also from the same machine', () => {
  const { host, pass, clocks } = started();
  const wallMs = host.wallMs + 30;
  pass(100);
  clocks.onReading(2, { sentMs: 0, wallMs, machine: 2 });
  clocks.onReading(3, { sentMs: 0, wallMs, machine: 1 });
  for (const from of [2, 3]) {
    expect(clocks.all().get(from)).toMatchObject({ leastMs: wallMs, mostMs: wallMs + 101 });
  }
});

test('a single server takes the clock of a view leader on its machine for its own', () => {
  const { host, pass, clocks } = started([1]);
  const wallMs = host.wallMs + 30;
  pass(100);
  clocks.onReading(VIEW_LEADER, { sentMs: 0, wallMs, machine: 1 });
  const own = { leastMs: host.wallMs, mostMs: host.wallMs };
  expect(clocks.all().get(VIEW_LEADER)).toMatchObject(own);
});

test('the processes of a machine have one vote, unless there is no other machine', () => {
  const values = [9, 9, 1].map((ms) => ({ machine: ms, ms }));
  expect([votesOf(values, false), votesOf(values, true)]).toEqual([
    [1, 9],
    [1, 9, 9],
  ]);
});

test.each([
  ['is empty and down', true, { state: MemberState.Down, emptied: { lastWrite: 0 } }],
  ['is empty and up', false, { emptied: { lastWrite: 0 } }],
  ['is down during its drain', false, { state: MemberState.Down }],
])('if the only other machine %s, one machine confirms the time: %s', (_, isConfirmed, more) => {
  const { host, clocks } = started([1, 2]);
  const other = { ...host.view.members.get(2)!, machine: 'other', drained: true, ...more };
  host.view = { ...host.view, members: new Map(host.view.members).set(2, other) };
  clocks.onReading(VIEW_LEADER, { sentMs: 0, wallMs: host.wallMs, machine: 1 });
  expect(clocks.isConfirmed).toBe(isConfirmed);
});

test('the clocks of servers that were drained and stopped lose their votes', () => {
  const { host, clocks } = started([1, 2, 3]);
  clocks.onReading(VIEW_LEADER, { sentMs: 0, wallMs: host.wallMs, machine: 9 });
  const members = new Map(host.view.members);
  for (const from of [2, 3]) {
    clocks.onReading(from, { sentMs: 0, wallMs: host.wallMs - 60_000, machine: from });
    const left = { drained: true, state: MemberState.Down, emptied: { lastWrite: 0 } };
    members.set(from, { ...members.get(from)!, ...left });
  }
  host.view = { ...host.view, members };
  clocks.refresh();
  expect(clocks.wallMs).toBe(host.wallMs);
});
