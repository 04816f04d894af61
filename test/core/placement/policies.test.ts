import { createHash } from 'node:crypto';

import { describe, expect, test } from '@jest/globals';

import { comparePolicies } from '../../../src/core/placement/compare-policies.js';
import { bucketInPool } from '../../../src/core/view/key-location.js';
import { place } from '../../../src/core/placement/place.js';
import { evenSplit, seededSplit } from '../../../src/core/placement/shards.js';
import { sha1, sha1Modulo } from '../../../src/core/common/sha1.js';
import { learnersOf } from '../../../src/core/view/view.js';
import { founded, LeaderHarness } from '../leader-harness.js';
import * as fc from '../../support/properties.js';

function serversOf(count: number) {
  return Array.from({ length: count }, (_, at) => {
    return { ordinal: at + 1, id: `id ${at + 1}`, zone: '', machine: '', weight: 1, shard: 0 };
  });
}

describe('SHA-1', () => {
  test('is what everyone else computes', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 200 }), (bytes) => {
        const text = Buffer.from(bytes).toString('latin1');
        const words = sha1(text).map((word) => word.toString(16).padStart(8, '0'));
        expect(words.join('')).toBe(createHash('sha1').update(bytes).digest('hex'));
      }),
    );
  });

  test('modulo a number is that of the whole digest', async () => {
    await fc.assert(
      fc.property(fc.string(), fc.integer({ min: 1, max: 65_536 }), (text, divisor) => {
        const digest = createHash('sha1').update(text, 'latin1').digest('hex');
        const latin = Buffer.from(text, 'latin1').toString('latin1');
        expect(sha1Modulo(latin, divisor)).toBe(Number(BigInt(`0x${digest}`) % BigInt(divisor)));
      }),
    );
  });
});

describe('modulo', () => {
  test('a key is on server sha1(key) mod N and on those that follow', () => {
    const parameters = { bucketCount: 5040, replicaCount: 2, policy: 'modulo', shardCount: 0 };
    for (const count of [3, 5, 7]) {
      const table = place(serversOf(count), parameters, null);
      for (let key = 0; key < 200; key += 1) {
        const first = sha1Modulo(`key ${key}`, count);
        const set = table[bucketInPool(`key ${key}`, parameters)];
        expect(set).toEqual([first + 1, ((first + 1) % count) + 1]);
      }
    }
  });
});

describe('shards', () => {
  test('an even split is contiguous, and the last group takes what is left over', () => {
    const shards = Array.from(evenSplit(serversOf(8), 3).values());
    expect(shards).toEqual([1, 1, 2, 2, 3, 3, 3, 3]);
  });

  test('a seeded split gives every shard at least two servers, or one if there are too few', () => {
    const table = seededSplit(serversOf(12), 4);
    const sizes = [1, 2, 3, 4].map(
      (shard) => Array.from(table?.values() ?? []).filter((one) => one === shard).length,
    );
    expect(Math.min(...sizes)).toBeGreaterThanOrEqual(2);
    expect(seededSplit(serversOf(12), 4)).toEqual(table);
    expect(new Set(seededSplit(serversOf(3), 2)?.values())).toEqual(new Set([1, 2]));
  });

  test('all members of a shard hold all its buckets, and one of them leads', () => {
    const split = evenSplit(serversOf(6), 3);
    const servers = serversOf(6).map((one) => ({ ...one, shard: split.get(one.ordinal) ?? 0 }));
    const parameters = { bucketCount: 96, replicaCount: 3, policy: 'shards', shardCount: 3 };
    const table = place(servers, parameters, null);
    for (const [bucket, set] of table.entries()) {
      const shard = 1 + Math.floor(bucket / 32);
      expect(set.toSorted()).toEqual([2 * shard - 1, 2 * shard]);
    }
    expect(new Set(table.map((set) => set.join())).size).toBe(3);
  });
});

test('a shard without a server has none in its sets', () => {
  const parameters = { bucketCount: 4, replicaCount: 3, policy: 'shards', shardCount: 2 };
  const servers = serversOf(2).map((one) => ({ ...one, shard: 1 }));
  expect(place(servers, parameters, null)).toEqual([[1, 2], [1, 2], [], []]);
});

describe('a cluster of shards', () => {
  function sharded(servers: number): LeaderHarness {
    const harness = new LeaderHarness(null, { policy: 'shards', shardCount: 3 });
    for (let server = 1; server <= servers; server += 1) harness.register(server);
    harness.pass(1000);
    return harness;
  }

  function settle(harness: LeaderHarness): void {
    for (let round = 0; round < 8; round += 1) {
      harness.admitAll();
      harness.pass(500);
    }
    expect(harness.view.rows.every((row) => learnersOf(row).length === 0)).toBe(true);
  }

  function shardsOf(harness: LeaderHarness): number[] {
    return Array.from(harness.view.members.values(), ({ shard }) => shard);
  }

  test('waits for a server for each shard, and says so; later ones join the smallest', () => {
    const harness = sharded(2);
    expect(harness.view.rows).toEqual([]);
    expect(harness.problems).toContainEqual({
      kind: 'shards-lack-servers',
      shards: 3,
      least: 1,
      present: 2,
    });
    harness.register(3);
    harness.pass(1000);
    expect(harness.view.rows).toHaveLength(32);
    expect(shardsOf(harness)).toEqual([1, 2, 3]);
    for (const server of [4, 5, 6]) harness.register(server);
    harness.pass(1000);
    expect(shardsOf(harness)).toEqual([1, 2, 3, 1, 2, 3]);
  });

  test('spreads the servers that there are', () => {
    expect(shardsOf(sharded(5)).toSorted()).toEqual([1, 1, 2, 3, 3]);
  });

  test('a server joins the shard that is named, or the smallest one', () => {
    const harness = sharded(6);
    harness.register(7);
    harness.pass(1000);
    expect(shardsOf(harness)).toEqual([1, 1, 2, 2, 3, 3, 1]);
    settle(harness);
    expect(harness.leader.shards.addMember(3, 'id 7')).toEqual({ ok: true });
    settle(harness);
    expect(shardsOf(harness)[6]).toBe(3);
    const { replicasMoved, replicasLeast } = harness.view.change;
    expect([replicasMoved > 0, replicasLeast]).toEqual([true, replicasMoved]);
    for (const [bucket, { replicas }] of harness.view.rows.entries()) {
      expect(replicas.includes(7)).toBe(3 * bucket >= 2 * harness.view.rows.length);
    }
    const { shards } = harness.leader;
    expect(shards.addMember(1, 'id 3')).toMatchObject({ code: 'TOO_FEW_SERVERS' });
    expect(shards.addMember(9, 'id 7')).toMatchObject({ code: 'UNKNOWN_SHARD' });
    expect(shards.addMember(1, 'nobody')).toMatchObject({ code: 'UNKNOWN_SERVER' });
  });

  test('is resharded, and refuses what would leave a shard with one server', () => {
    const harness = sharded(6);
    const { shards } = harness.leader;
    const refused = shards.reshard(4);
    expect(refused).toMatchObject({ ok: false, code: 'TOO_FEW_SERVERS' });
    expect(refused.ok ? '' : refused.message).toMatch(/4 shards need 8 servers.*there are 6/);
    expect(harness.leader.shards.preview(2)).toMatchObject({ ok: true });
    expect(shards.reshard(2)).toEqual({ ok: true });
    settle(harness);
    expect(shardsOf(harness)).toEqual([1, 1, 1, 2, 2, 2]);
    expect(harness.view.parameters.shardCount).toBe(2);
    for (const [bucket, { replicas }] of harness.view.rows.entries()) {
      expect(replicas.toSorted()).toEqual(
        2 * bucket < harness.view.rows.length ? [1, 2, 3] : [4, 5, 6],
      );
    }
  });

  test('a whole shard is removed: its servers hold nothing, the others all', () => {
    const harness = sharded(6);
    expect(harness.leader.shards.remove(2)).toEqual({ ok: true });
    settle(harness);
    expect(harness.view.rows.some(({ replicas }) => replicas.some((one) => one === 3))).toBe(false);
    expect(harness.view.rows.some(({ replicas }) => replicas.some((one) => one === 4))).toBe(false);
    expect(shardsOf(harness)).toEqual([1, 1, 0, 0, 2, 2]);
    expect(harness.leader.shards.remove(2)).toEqual({ ok: true });
    expect(harness.leader.shards.remove(1)).toMatchObject({ code: 'LAST_SHARD' });
  });

  test('a shard that lost a server gets one of the largest', () => {
    const harness = sharded(8);
    expect(shardsOf(harness)).toEqual([1, 1, 2, 2, 3, 3, 3, 3]);
    harness.alive.delete(1);
    harness.pass(40_000);
    expect(shardsOf(harness)).toEqual([1, 1, 2, 2, 3, 3, 3, 1]);
  });

  test('a server that its shard needs is not drained', () => {
    const harness = sharded(6);
    const refused = harness.operator.drain('id 2', false);
    expect(refused).toMatchObject({ ok: false, code: 'TOO_FEW_SERVERS' });
    expect(refused.ok ? '' : refused.message).toMatch(
      /without server 2 there are 5: add a server first, or use fewer shards/,
    );
    harness.register(7);
    harness.pass(1000);
    settle(harness);
    expect(harness.operator.drain('id 2', false)).toMatchObject({ ok: true });
    settle(harness);
    expect(harness.view.rows.every(({ replicas }) => replicas.length === 2)).toBe(true);
  });

  test('with another policy there are none', () => {
    const harness = founded(3);
    expect(harness.leader.shards.reshard(2)).toMatchObject({ ok: false });
    expect(harness.leader.shards.addMember(1, 'id 1')).toMatchObject({
      code: 'NO_SHARDS',
    });
  });
});

test('the ring is even, and moves little more than the least, up to 64 servers', () => {
  for (const servers of [5, 10, 32, 64]) {
    const rows = comparePolicies(servers, { bucketCount: 1024, replicaCount: 3 });
    const ring = rows.find(({ policy }) => policy === 'ring');
    expect(ring?.replicasOverMean).toBeLessThanOrEqual(1.05);
    expect(ring?.join.moved).toBeLessThanOrEqual((ring?.join.least ?? 0) * 2.4);
    expect(ring?.leave.moved).toBeLessThanOrEqual((ring?.leave.least ?? 0) * 2.4);
  }
});

test('with 256 buckets no server up to 44 holds 5 % more than its share', () => {
  for (let servers = 3; servers <= 44; servers += 1) {
    const rows = comparePolicies(servers, { bucketCount: 256, replicaCount: 3 });
    const ring = rows.find(({ policy }) => policy === 'ring');
    expect(ring?.replicasOverMean).toBeLessThanOrEqual(1.05);
  }
});
