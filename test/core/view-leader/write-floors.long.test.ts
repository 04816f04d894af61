// When a bucket may take writes with fewer in-sync replicas than before (D2).
import { describe, expect, test } from '@jest/globals';

import { MemberState } from '../../../src/core/view/view.js';
import { founded, LeaderHarness } from '../leader-harness.js';

/** Two servers that hold everything. */
function pair(): LeaderHarness {
  const harness = new LeaderHarness();
  harness.register(1);
  harness.register(2);
  harness.pass(1000);
  return harness;
}

/** Two shards of two servers. */
function shards(): LeaderHarness {
  const harness = new LeaderHarness(null, { policy: 'shards', shardCount: 2 });
  for (const server of [1, 2, 3, 4]) harness.register(server);
  harness.pass(1000);
  return harness;
}

/** Buckets that take writes. */
function writable(harness: LeaderHarness): number {
  return harness.view.rows.filter(({ replicas, floor }) => replicas.length >= floor).length;
}

function floors(harness: LeaderHarness): Set<number> {
  return new Set(harness.view.rows.map(({ floor }) => floor));
}

describe.each([
  ['with two servers', pair, 0],
  ['with two servers a shard', shards, 16],
])('%s, one of which is gone', (_name, begin, others) => {
  test('the other one takes writes alone once the time to replace it is over', () => {
    const harness = begin();
    expect(writable(harness)).toBe(32);
    harness.alive.delete(2);
    harness.pass(29_000);
    expect(writable(harness)).toBe(others);
    expect(harness.problem('buckets-read-only')).toMatchObject({ servers: [2], isCopying: false });
    harness.pass(3000);
    expect(writable(harness)).toBe(32);
    expect(harness.events([harness.view])).toContainEqual({ kind: 'floor-lowered', floor: 1 });
    expect(harness.problem('buckets-degraded')).toMatchObject({ copies: 1, minInSync: 2 });
  });

  test('it is still waited for, and writes need two copies again when it is back', () => {
    const harness = begin();
    harness.alive.delete(2);
    harness.pass(40_000);
    expect(harness.state(2)).toBe(MemberState.Down);
    harness.alive.set(2, 1);
    harness.pass(100);
    harness.admitAll();
    harness.pass(500);
    expect(floors(harness)).toEqual(new Set([2]));
    for (const kind of ['buckets-degraded', 'buckets-read-only', 'server-missing']) {
      expect(harness.kinds).not.toContain(kind);
    }
  });

  test('its removal ends the waiting at once', () => {
    const harness = begin();
    harness.alive.delete(2);
    harness.pass(2000);
    expect(writable(harness)).toBe(others);
    expect(harness.operator.remove('id 2', false)).toMatchObject({ ok: true, lost: 0 });
    harness.pass(100);
    expect(writable(harness)).toBe(32);
  });
});

describe.each([
  ['three servers', {}],
  ['a shard of three', { policy: 'shards', shardCount: 1 }],
])('with %s, two of which are gone', (_name, parameters) => {
  function lastOfThree(degradeAfterMs?: number): LeaderHarness {
    const harness = founded(3, parameters, { degradeAfterMs });
    for (const server of [2, 3]) {
      harness.alive.delete(server);
      harness.unheard.set(1, [2, 3]);
      harness.pass(3000);
    }
    harness.pass(120_000);
    return harness;
  }

  test('the last one takes no writes until the others are removed', () => {
    const harness = lastOfThree();
    expect(writable(harness)).toBe(0);
    for (const id of ['id 2', 'id 3']) expect(harness.operator.remove(id, false).ok).toBe(true);
    harness.pass(100);
    expect(writable(harness)).toBe(32);
  });

  test('the last one takes no writes after a successor of both has failed, too', () => {
    const harness = lastOfThree();
    harness.register(4);
    harness.pass(2000);
    harness.alive.delete(4);
    harness.unheard.set(1, [2, 3, 4]);
    harness.pass(120_000);
    expect(writable(harness)).toBe(0);
  });

  test('the last one takes writes after --degrade-after, if that is set', () => {
    expect(writable(lastOfThree(30_000))).toBe(32);
  });
});

test('a copy that is being made is waited for, however long that takes', () => {
  const harness = pair();
  harness.alive.delete(2);
  harness.pass(2000);
  harness.register(3);
  harness.operator.remove('id 2', false);
  harness.pass(60_000);
  expect(writable(harness)).toBe(0);
  expect(harness.problem('buckets-read-only')).toMatchObject({ isCopying: true });
  harness.admitAll();
  harness.pass(500);
  expect(writable(harness)).toBe(32);
  expect(floors(harness)).toEqual(new Set([2]));
});

test('the first of two that come back waits for the other one as long', () => {
  const harness = pair();
  harness.alive.delete(2);
  harness.pass(10_000);
  harness.alive.delete(1);
  harness.pass(100_000);
  harness.alive.set(1, 1);
  harness.pass(25_000);
  expect(writable(harness)).toBe(0);
  harness.pass(6000);
  expect(writable(harness)).toBe(32);
});

test('two that do not hear each other: one of them takes writes in the end', () => {
  const harness = pair();
  harness.unheard.set(1, [2]);
  harness.unheard.set(2, [1]);
  harness.pass(20_000);
  expect(writable(harness)).toBe(0);
  expect(harness.problem('link-cut')).toMatchObject({ server: 1, peer: 2 });
  harness.pass(13_000);
  expect(writable(harness)).toBe(32);
  expect(harness.view.rows.every(({ replicas }) => replicas.length === 1)).toBe(true);
});

test('a lower --min-in-sync holds at once', () => {
  const harness = pair();
  harness.alive.delete(2);
  harness.pass(2000);
  expect(writable(harness)).toBe(0);
  expect(harness.leader.clusterSettings.change({ minInSync: 1 }, false).ok).toBe(true);
  harness.pass(100);
  expect(writable(harness)).toBe(32);
});

test('the removal of one server does not end the waiting for another', () => {
  const harness = founded(3);
  harness.pass(2000);
  harness.alive.delete(3);
  harness.pass(40_000);
  harness.alive.delete(2);
  harness.pass(1600);
  harness.operator.remove('id 3', false);
  harness.pass(100);
  expect(harness.view.rows[0]!.floor).toBe(2);
});

test('stalls of the view leader do not restart the wait for a lower floor', () => {
  const harness = pair();
  harness.alive.delete(2);
  for (let round = 0; round < 5; round += 1) {
    harness.pass(10_000);
    harness.stall(2000);
  }
  expect(writable(harness)).toBe(32);
});
