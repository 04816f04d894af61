// Slow servers in sets of two, of which one in-sync replica is enough (H2, H3).
import { describe, expect, test } from '@jest/globals';

import { founded, type LeaderHarness } from '../leader-harness.js';

/** Server 1 shares logs with two others. */
function pairs(): LeaderHarness {
  return founded(3, { replicaCount: 2, minInSync: 1, slowAfterMs: 40 });
}

function reportSlow(harness: LeaderHarness, reporter: number, server = 1): void {
  const evidence = { lagMs: 80, othersMs: 2, keptUpMs: 0 };
  const report = { server, epoch: harness.view.epoch, ...evidence };
  harness.leader.step(reporter, { type: 'paceReport', ...report }, harness.now, harness);
  harness.pass(100);
}

describe.each([
  [1, 2],
  [1, 3],
  [2, 3],
  [3, 2],
])('server %d reports server 1 as slow', (reporter, third) => {
  test('which leaves all sets at once', () => {
    const harness = pairs();
    reportSlow(harness, reporter);
    expect(harness.logs().filter(({ replicas }) => replicas.includes(1))).toEqual([]);
  });

  test(`which keeps the logs that it shares with server ${third}, which has just died`, () => {
    const harness = pairs();
    harness.alive.delete(third);
    harness.frozen.add(third);
    reportSlow(harness, reporter);
    harness.pass(3000);
    expect(harness.logs().filter(({ replicas }) => replicas.includes(third))).toEqual([]);
  });
});

test('the warning about a slow server names a cut link to another secondary (U4)', () => {
  const harness = founded(3, { slowAfterMs: 40 });
  reportSlow(harness, 2);
  const [primary, other] = harness.logs()[0]!.replicas as [number, number];
  const problem = (heardBy1: number[]) => {
    harness.heard.set(1, heardBy1).set(other, [primary]).set(primary, [1, other]);
    harness.pass(500);
    return harness.problem('server-slow');
  };
  expect(problem([primary])).toMatchObject({ server: 1, peer: other, starved: undefined });
  expect(problem([primary, other])).toMatchObject({
    server: 1,
    peer: undefined,
    starved: undefined,
  });
});

test('a server that stays slow can be drained, and keeps its copies until others are in sync', () => {
  const harness = pairs();
  reportSlow(harness, 2);
  for (const server of [4, 5, 6]) harness.register(server);
  harness.operator.drain('id 1', false);
  const since = harness.published.length;
  for (let round = 0; round < 10; round += 1) {
    for (const row of harness.logs()) {
      harness.admit({ ...row, target: row.target.filter((server) => server !== 1) });
    }
    harness.pass(500);
  }
  for (const { replicas, target } of harness.logs()) {
    expect([replicas.length, target.length, target.includes(1)]).toEqual([2, 2, false]);
  }
  const rows = harness.published.slice(since).flatMap((view) => view.rows);
  expect(rows.filter(({ ending, replicas }) => ending && replicas.length < 2)).toEqual([]);
});

test('a log is split although its plan names no healthy server beside the primary', () => {
  const harness = founded(2, { replicaCount: 2, minInSync: 1, slowAfterMs: 40 });
  reportSlow(harness, 2);
  const before = harness.logs().map(({ log }) => log);
  harness.register(3);
  harness.pass(1000);
  expect(harness.logs().map(({ log }) => log)).toEqual(before);
  reportSlow(harness, 2, 3);
  harness.pass(5000);
  expect(harness.view.members.get(3)?.slowness?.endedAtMs).toBe(0);
  expect(harness.logs().filter(({ log }) => before.includes(log))).toEqual([]);
});

test('a server that is found slow while it is drained stays on probation', () => {
  const harness = founded(4, { slowAfterMs: 40 });
  harness.operator.drain('id 1', false);
  harness.pass(1000);
  reportSlow(harness, 2);
  harness.pass(1000);
  expect(harness.logs().filter(({ replicas }) => replicas.includes(1))).toEqual([]);
  expect(harness.view.members.get(1)?.slowness?.endedAtMs).toBe(0);
});
