// What moves when a server is dead, returns (V5), or is succeeded by an empty one (M3).
import { describe, expect, test } from '@jest/globals';

import { Mode } from '../../../src/core/view/namespace.js';
import { MemberState, stageOf, type View } from '../../../src/core/view/view.js';
import { checkSpread } from '../../../src/tools/checkers/spread.js';
import { LeaderHarness } from '../leader-harness.js';

const REPLACE_AFTER_MS = 3000;
const PATIENT = { replaceAfterMs: 300_000 };

function found(harness: LeaderHarness, servers: number, zones = 1): LeaderHarness {
  for (let one = 1; one <= servers; one += 1) harness.register(one, { zone: `z${one % zones}` });
  harness.pass(1000);
  return harness;
}

function hasty(servers: number, zones = 1): LeaderHarness {
  const settings = { replaceAfterMs: REPLACE_AFTER_MS };
  return found(new LeaderHarness(null, { bucketCount: 64 }, settings), servers, zones);
}

function lose(harness: LeaderHarness, server: number): void {
  harness.kill(server);
  harness.pass(REPLACE_AFTER_MS + 500);
  harness.finish();
}

function bringBack(harness: LeaderHarness, server: number): void {
  harness.refusing.delete(server);
  harness.register(server, { zone: harness.view.members.get(server)!.zone, incarnation: 2 });
  harness.finish();
}

/** Registers server 99, with an empty disk, at the address of `former`. Returns its ordinal. */
function succeed(harness: LeaderHarness, former: number): number {
  const { address, zone } = harness.view.members.get(former)!;
  harness.register(99, { address, zone });
  return harness.view.members.size;
}

function setsIn({ rows }: View, rename = (one: number) => one): Set<number>[] {
  return rows.map(({ replicas }) => new Set(replicas.map(rename)));
}

function heldBy({ rows }: View, server: number): number {
  return rows.filter(({ replicas }) => replicas.includes(server)).length;
}

/** Number of bucket copies that were made since the view `first`. */
function copiesSince({ published }: LeaderHarness, first: View): number {
  const views = [first, ...published.filter(({ epoch }) => epoch > first.epoch)];
  return views.slice(1).flatMap(({ rows }, at) => {
    return rows.flatMap(({ replicas }, bucket) => {
      return replicas.filter((one) => !views[at]!.rows[bucket]!.replicas.includes(one));
    });
  }).length;
}

describe('a dead server', () => {
  test.each([
    [4, 1],
    [5, 1],
    [6, 1],
    [7, 1],
    [9, 1],
    [12, 1],
    [4, 3],
    [6, 3],
    [8, 2],
  ])('of %i in %i zones costs its copies once, and once on its return', (servers, zones) => {
    for (const gone of [2, servers]) {
      const harness = hasty(servers, zones);
      const before = harness.view;
      lose(harness, gone);
      expect(copiesSince(harness, before)).toBe(heldBy(before, gone));
      expect(checkSpread(harness.view)).toEqual([]);
      expect(harness.view.logs.size).toBeLessThanOrEqual(2 * servers);
      bringBack(harness, gone);
      expect(copiesSince(harness, before)).toBe(2 * heldBy(before, gone));
      expect(setsIn(harness.view)).toEqual(setsIn(before));
      expect(harness.view.logs.size).toBe(before.logs.size);
    }
  });

  test('keeps its stand-ins when another one dies, and both get their copies back', () => {
    const harness = hasty(9);
    const whole = harness.view;
    lose(harness, 1);
    const before = harness.view;
    lose(harness, 4);
    expect(copiesSince(harness, before)).toBe(heldBy(before, 4));
    for (const server of [1, 4]) bringBack(harness, server);
    expect(setsIn(harness.view)).toEqual(setsIn(whole));
  });

  test('keeps its stand-ins when the view leader restarts', () => {
    const harness = hasty(9);
    lose(harness, 9);
    const next = found(harness.restart(), 8);
    next.finish();
    expect(copiesSince(next, harness.view)).toBe(0);
  });

  test('keeps its share during a reboot', () => {
    const harness = found(new LeaderHarness(null, {}, PATIENT), 4);
    harness.kill(2);
    harness.pass(60_000);
    expect(harness.state(2)).toBe(MemberState.Down);
  });

  test('keeps its share if another replica is away for a moment', () => {
    const harness = found(new LeaderHarness(null, {}, PATIENT), 4);
    harness.kill(2);
    harness.pass(35_000);
    harness.kill(3);
    harness.pass(3000);
    expect(harness.state(2)).toBe(MemberState.Down);
  });

  test('is replaced after 30 s if writes wait, although another learner is up', () => {
    const harness = found(new LeaderHarness(null, {}, PATIENT), 4);
    for (const server of [2, 3]) {
      harness.kill(server);
      harness.pass(2000);
    }
    harness.refusing.delete(3);
    harness.register(3, { zone: 'z0', incarnation: 2 });
    harness.pass(30_000);
    expect(harness.state(2)).toBe(MemberState.Replaced);
  });

  test('has a warning if the rebuild of its copies stalls during a pause', () => {
    const settings = { replaceAfterMs: REPLACE_AFTER_MS };
    const harness = found(new LeaderHarness(null, { rebalancePaused: true }, settings), 4);
    harness.kill(2);
    harness.pass(70_000);
    expect(harness.kinds).toContain('move-stalled');
  });

  test('is replaced after 30 s if writes wait for it, and no floor falls', () => {
    const harness = found(new LeaderHarness(null, { replicaCount: 2 }, PATIENT), 4);
    harness.kill(2);
    harness.pass(31_000);
    expect(harness.state(2)).toBe(MemberState.Replaced);
    expect(harness.logs().filter(({ floor }) => floor < 2)).toEqual([]);
  });

  test.each([
    [undefined, 1],
    [3_600_000, 2],
  ])('of two: with --degrade-after %s, writes need %i copies after 30 s', (ms, floor) => {
    const harness = found(new LeaderHarness(null, {}, { ...PATIENT, degradeAfterMs: ms }), 2);
    harness.kill(2);
    harness.pass(31_000);
    expect(harness.logs()).toMatchObject([{ floor }]);
  });
});

describe('an empty server at the address of a member', () => {
  test('gets exactly its buckets from a view leader that has just started', () => {
    const former = found(new LeaderHarness(null, { bucketCount: 64 }, PATIENT), 7);
    const harness = former.restart();
    for (const one of [1, 3, 4, 5, 6, 7]) harness.register(one, { zone: 'z0' });
    succeed(harness, 2);
    harness.pass(15_000);
    harness.finish();
    expect(copiesSince(harness, former.view)).toBe(heldBy(former.view, 2));
  });

  test.each([
    ['ring', 2, 1],
    ['ring', 3, 3],
    ['ring', 7, 1],
    ['ring', 8, 3],
    ['shards', 7, 1],
    ['shards', 6, 3],
  ])('takes exactly its copies: %s, %i servers, %i zones', (policy, servers, zones) => {
    const parameters = { policy, shardCount: policy === 'shards' ? 2 : 0 };
    const harness = found(new LeaderHarness(null, parameters, PATIENT), servers, zones);
    const before = harness.view;
    harness.alive.delete(servers);
    const successor = succeed(harness, servers);
    harness.finish();
    const renamed = setsIn(before, (one) => (one === servers ? successor : one));
    expect(setsIn(harness.view)).toEqual(renamed);
    expect(copiesSince(harness, before)).toBe(heldBy(before, servers));
    const rows = harness.published.flatMap((view) => view.rows);
    expect(rows.filter(({ floor }) => floor < 2)).toEqual([]);
  });

  test('does not make the cluster give up a last copy', () => {
    const harness = found(new LeaderHarness(null, { replicaCount: 1, minInSync: 1 }, PATIENT), 3);
    const before = harness.view;
    harness.kill(2);
    succeed(harness, 2);
    harness.pass(5000);
    expect(setsIn(harness.view)).toEqual(setsIn(before));
    expect(harness.register(2, { address: 'elsewhere:2', incarnation: 2 }).ok).toBe(true);
  });

  test('does not replace one that sends heartbeats', () => {
    const harness = hasty(3);
    succeed(harness, 2);
    harness.pass(5000);
    expect(harness.state(2)).toBe(MemberState.Up);
  });
});

describe('with a causal namespace, a dead server', () => {
  function withoutSecond(): LeaderHarness {
    const harness = found(new LeaderHarness(null, { replicaCount: 3, minInSync: 1 }), 4);
    harness.leader.namespaces.create('carts', Mode.Causal, 0, 0, null, false);
    harness.kill(2);
    return harness;
  }

  function stageAfter(harness: LeaderHarness, ms: number): string {
    harness.pass(ms);
    harness.finish();
    return stageOf(harness.view.members.get(2));
  }

  test('is not removed by time alone, because it may only be cut off', () => {
    const harness = withoutSecond();
    expect(stageAfter(harness, 70_000)).toBe('replaced');
    const held = harness.problem('tombstones-held');
    expect(held).toMatchObject({ server: 2, hasSuccessor: false, removal: 'causal-writes' });
    expect(harness.remedies([held!])).toEqual(['kvs-client server remove 2']);
  });

  test('may return with its last writes although another server has its address', () => {
    const harness = withoutSecond();
    succeed(harness, 2);
    expect([stageAfter(harness, 0), stageAfter(harness, 70_000)]).toEqual(['replaced', 'replaced']);
    const held = harness.problem('tombstones-held');
    expect(held).toMatchObject({ server: 2, hasSuccessor: true });
    expect(harness.remedies([held!])).toEqual(['kvs-client server remove 2']);
    expect(harness.register(2, { address: 'elsewhere:2', incarnation: 2 }).ok).toBe(true);
  });
});
