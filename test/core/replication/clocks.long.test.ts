// Values with a time to live, and machines that sleep.
import { describe, expect, test } from '@jest/globals';

import { NO_CONTEXT } from '../../../src/core/common/session-context.js';
import { keyIn, Mode } from '../../../src/core/view/namespace.js';
import { Code } from '../../../src/core/common/codes.js';
import { MemberState } from '../../../src/core/view/view.js';
import { Cluster, text } from '../cluster.js';
import { rowOf, viewOf } from '../views.js';
import { founded, type LeaderHarness } from '../leader-harness.js';

const ALL = [1, 2, 3];
const KEY = keyIn(1, 'session');
const SESSIONS = { number: 1, name: 'sessions', mode: Mode.Strong, replicas: 0, pool: 0 };
/** Values live for 20 s. */
const NAMESPACES = new Map([[1, { ...SESSIONS, ttlMs: 20_000, deleted: false }]]);

function clusterOf(...servers: readonly number[]): Cluster {
  const cluster = new Cluster(servers);
  cluster.adopt({ ...viewOf(1, rowOf(1, servers), servers), namespaces: NAMESPACES });
  cluster.pass(1000);
  cluster.run(1, { ...cluster.set(KEY, 'v'), context: NO_CONTEXT });
  return cluster;
}

function read(cluster: Cluster, at: number): string | null {
  const result = cluster.run(at, { ...cluster.get(KEY), context: NO_CONTEXT });
  expect(result?.code).toBe(Code.Ok);
  return text(result);
}

/** Restarts servers every 7 s, for a time that 7 s divides. */
function restartFor(cluster: Cluster, ms: number, servers: readonly number[]): void {
  for (let passed = 0; passed < ms; passed += 7000) {
    for (const server of servers) cluster.restart(server, cluster.now);
    cluster.register();
    cluster.pass(7000);
  }
}

describe('a value with a time to live ends in time, and not before', () => {
  test('while its primary restarts again and again', () => {
    const cluster = clusterOf(...ALL);
    restartFor(cluster, 14_000, [1]);
    cluster.pass(5000);
    expect(read(cluster, 1)).toBe('v');
    cluster.pass(1500);
    expect(read(cluster, 1)).toBeNull();
  });

  test('when another server takes over', () => {
    const cluster = clusterOf(...ALL);
    cluster.pass(15_000);
    cluster.nodes.delete(1);
    const view = viewOf(2, rowOf(2, [2, 3], ALL), ALL);
    cluster.adopt({ ...view, namespaces: NAMESPACES });
    cluster.pass(4000);
    expect(read(cluster, 2)).toBe('v');
    cluster.pass(1500);
    expect(read(cluster, 2)).toBeNull();
  });

  test('while all replicas restart', () => {
    const cluster = clusterOf(1);
    restartFor(cluster, 14_000, [1]);
    cluster.pass(5000);
    expect(read(cluster, 1)).toBe('v');
    cluster.pass(1500);
    expect(read(cluster, 1)).toBeNull();
  });
});

describe('after a sleep of the machine', () => {
  test.each([
    ['', 0],
    [', and its wall clock was set back by a day', 24 * 3_600_000],
  ])('a primary does not answer under a lease that ended meanwhile (D1)%s', (_, aheadMs) => {
    const cluster = clusterOf(...ALL);
    cluster.run(1, cluster.set('k', 'old'));
    const sleeper = cluster.node(1);
    const asleepMs = cluster.now;
    sleeper.machine.readWall(asleepMs + aheadMs, asleepMs);
    cluster.nodes.delete(1);
    cluster.adopt(viewOf(2, rowOf(2, [2, 3], ALL), ALL));
    cluster.pass(2000);
    cluster.run(2, cluster.set('k', 'new'));
    // It wakes: its monotonic clock has stood still.
    sleeper.machine.readWall(cluster.now, asleepMs + 1);
    const request = cluster.newRequest();
    sleeper.machine.submit(request, cluster.get('k'), asleepMs + 1, sleeper);
    expect(cluster.results.get(request)).toBeUndefined();
  });

  test('the view leader gives servers time to come back', () => {
    const harness = founded(4);
    harness.pass(100);
    harness.sleep(60_000);
    harness.alive.delete(2);
    harness.pass(5000);
    expect(harness.state(2)).toBe(MemberState.Up);
    harness.pass(10_000);
    expect(harness.state(2)).toBe(MemberState.Down);
  });
});

describe('a view leader that is interrupted every two seconds', () => {
  const interruptions: [string, (harness: LeaderHarness) => void][] = [
    ['stands still for 0.6 s', (harness) => harness.stall(600)],
    ['stands still for a minute', (harness) => harness.stall(60_000)],
    ['reads heartbeats first after a minute', (harness) => (harness.now += 60_000)],
    ['sleeps', (harness) => harness.sleep(60_000)],
  ];

  test.each(interruptions)('and %s replaces a dead server, and no other', (_, interrupt) => {
    const harness = founded(4);
    harness.pass(100);
    harness.alive.delete(2);
    const rounds = (count: number): void => {
      for (let round = 0; round < count; round += 1) {
        interrupt(harness);
        harness.pass(2000);
      }
    };
    rounds(7);
    expect(harness.state(2)).toBe(MemberState.Down);
    rounds(16);
    const { Up, Replaced } = MemberState;
    expect([1, 2, 3, 4].map((server) => harness.state(server))).toEqual([Up, Replaced, Up, Up]);
  });
});

test.each([
  [600, 1500],
  [60_000, 10_500],
])('after a stall of %d ms, a dead server is down within %d ms', (stallMs, withinMs) => {
  const harness = founded(4);
  harness.pass(100);
  harness.alive.delete(2);
  harness.now += stallMs;
  harness.pass(withinMs - 700);
  expect(harness.state(2)).toBe(MemberState.Up);
  harness.pass(700);
  expect(harness.state(2)).toBe(MemberState.Down);
});

test('a server that dies after a long stall is down as soon as after a start', () => {
  const harness = founded(4);
  harness.pass(100);
  harness.now += 3_600_000;
  harness.pass(100);
  harness.alive.delete(2);
  harness.pass(10_500);
  expect(harness.state(2)).toBe(MemberState.Down);
});

test('a short stall does not use up the time that servers need after a long one', () => {
  const harness = founded(4);
  harness.pass(100);
  harness.alive.delete(2);
  harness.stall(600);
  harness.stall(60_000);
  harness.pass(5000);
  expect(harness.state(2)).toBe(MemberState.Up);
});
