// H3: copies are in different zones, and on different machines, whenever that is possible.
import { describe, expect, test } from '@jest/globals';

import { bestSpread, checkSpread } from '../../../src/tools/checkers/spread.js';
import { byDomain, type FailureDomains } from '../../../src/core/view/failure-domains.js';
import { place } from '../../../src/core/placement/place.js';
import type { PlacementTable } from '../../../src/core/placement/placement.js';
import { type ShardCandidate, spreadShards } from '../../../src/core/placement/shards.js';
import { learnersOf, type ViewParameters } from '../../../src/core/view/view.js';
import { LeaderHarness } from '../leader-harness.js';
import * as fc from '../../support/properties.js';

/** `a1` is machine 1 in zone a, and `1` a machine without a zone. */
function locations(text: string): FailureDomains[] {
  return text.split(' ').map((machine) => ({ zone: machine.replace(/\d+$/, ''), machine }));
}

function serversAt(text: string): ShardCandidate[] {
  return locations(text).map((location, at) => {
    return { ...location, ordinal: at + 1, id: `id ${at + 1}`, weight: 1, shard: 0 };
  });
}

function placed(text: string, policy = 'ring', previous: PlacementTable | null = null) {
  const parameters = { bucketCount: 120, replicaCount: 3, policy, shardCount: 0 };
  return place(serversAt(text), parameters, previous);
}

function settle(harness: LeaderHarness): void {
  harness.pass(1000);
  while (harness.logs().some((row) => learnersOf(row).length > 0)) {
    harness.admitAll();
    harness.pass(300);
  }
  harness.pass(500);
}

function clusterAt(text: string, more: Partial<ViewParameters> = {}, host = 'host'): LeaderHarness {
  const harness = new LeaderHarness(null, more);
  for (const [at, location] of locations(text).entries()) {
    harness.register(at + 1, { ...location, address: `${host}:${at + 1}` });
  }
  settle(harness);
  return harness;
}

/** The facts of a problem about the copies in these machines or zones. */
function copiesIn(domain: string, names: string[], loss: string): object {
  return { kind: 'copies-in-domain', domain, names, loss };
}

/** The machines of each replica set. */
function setsOf(harness: LeaderHarness): string[] {
  const machineOf = (server: number): string => harness.view.members.get(server)!.machine;
  const sets = harness.logs().map(({ replicas }) => replicas.map(machineOf).toSorted().join(' '));
  return Array.from(new Set(sets)).toSorted();
}

describe.each(['ring', 'modulo'])('the policy %s', (policy) => {
  const server = fc.record({
    zone: fc.constantFrom('', 'a', 'b', 'c'),
    machine: fc.constantFrom('1', '2', '3'),
    weight: fc.constantFrom(1, 1, 1, 1, 1, 1, 0.001, 2, 10),
  });
  const history = fc.record({
    all: fc.array(server, { minLength: 9, maxLength: 9 }),
    hasZones: fc.boolean(),
    replicaCount: fc.integer({ min: 1, max: 5 }),
    steps: fc.array(fc.subarray([0, 1, 2, 3, 4, 5, 6, 7, 8], { minLength: 1 }), { maxLength: 4 }),
  });

  test('spreads every set as well as any other could be, after any history', async () => {
    await fc.assert(
      fc.property(history, ({ all, hasZones, replicaCount, steps }) => {
        const members = all.map((one, at) => {
          const zone = hasZones ? one.zone : '';
          return {
            ...one,
            zone,
            machine: zone + one.machine,
            ordinal: at + 1,
            id: `${at}`,
            shard: 0,
          };
        });
        let table: PlacementTable | null = null;
        for (const present of steps) {
          const servers = present.map((at) => members[at]!);
          table = place(servers, { bucketCount: 32, replicaCount, policy, shardCount: 0 }, table);
          const size = Math.min(replicaCount, servers.length);
          const isBest = bestSpread(servers, size);
          const wrong = table.filter((set) => {
            const holders = servers.filter(({ ordinal }) => set.includes(ordinal));
            return holders.length !== size || !isBest(holders);
          });
          expect(wrong).toEqual([]);
        }
      }),
    );
  });

  test.each([
    ['a1 b1 c1 c2', [120, 120, 60, 60]],
    ['1 1 2 2 3 3', [60, 60, 60, 60, 60, 60]],
    ['a1 a2 b1 b2', [90, 90, 90, 90]],
  ])('loads %s as evenly as the spread allows', (text, expected) => {
    const held = placed(text, policy).flat();
    expect(expected.map((_, at) => held.filter((one) => one === at + 1).length)).toEqual(expected);
  });
});

test('modulo keeps its formula for the primary', () => {
  const primaries = placed('a1 a1 b1 c1', 'modulo').map(([primary]) => primary);
  expect(primaries).toEqual(primaries.map((_, bucket) => 1 + (bucket % 4)));
});

test('servers of three large machines form teams without a common server', () => {
  expect(new Set(placed('1 1 1 2 2 2 3 3 3').map(String)).size).toBe(3);
});

test('a server that joins a zone takes copies only from that zone', () => {
  const before = placed('a1 b1 c1');
  const after = placed('a1 b1 c1 c2', 'ring', before);
  const gained = after.flatMap((set, at) => set.filter((one) => !before[at]!.includes(one)));
  expect(gained).toEqual(Array.from({ length: 60 }, () => 4));
});

test('placing again moves nothing', () => {
  const machines = 'a1 c1 b1 b1 d1 c1 b2 a2 c2 a1 b1'.split(' ');
  for (const replicaCount of [2, 3]) {
    const parameters = { bucketCount: 64, replicaCount, policy: 'ring', shardCount: 0 };
    let table: PlacementTable | null = null;
    for (let count = 1; count <= machines.length; count += 1) {
      const servers = serversAt(machines.slice(0, count).join(' '));
      table = place(servers, parameters, table);
      expect(place(servers, parameters, table)).toEqual(table);
    }
  }
});

describe('shards', () => {
  const shards = { policy: 'shards', shardCount: 2 };

  test.each(['even', 'seeded'])('are spread when founded and resharded: %s', (shardSpread) => {
    const harness = clusterAt('a1 a1 a1 b1 b1 b1', { ...shards, shardSpread, shardCount: 3 });
    expect(setsOf(harness)).toEqual(['a1 b1']);
    expect(harness.leader.shards.reshard(2).ok).toBe(true);
    settle(harness);
    expect(setsOf(harness).filter((set) => !/a1.*b1/.test(set))).toEqual([]);
  });

  test.each(['a1 a2 a3 b1 b2 b3 c1 c2', '1 1 1 2 2 2 3 3'])(
    'get other sizes to spread %s',
    (text) => {
      // The even split has 2, 2 and 4 servers, and there are only three domains.
      const harness = clusterAt(text, { ...shards, shardCount: 3, minInSync: 1 });
      expect(harness.problems).toEqual([]);
    },
  );

  test('of equal size differ by at most one server in each zone, and then stay', async () => {
    const zones = fc.array(fc.constantFrom('a1', 'b1', 'c1', 'd1'), {
      minLength: 12,
      maxLength: 12,
    });
    await fc.assert(
      fc.property(zones, fc.constantFrom(2, 3, 4, 6), (places, count) => {
        const split = serversAt(places.join(' ')).map((one, at) => ({
          ...one,
          shard: 1 + (at % count),
        }));
        const moved = spreadShards(split, () => true);
        const servers = split.map((one) => ({
          ...one,
          shard: moved.get(one.ordinal) ?? one.shard,
        }));
        for (const zone of byDomain(servers, 'zone').values()) {
          const held = Array.from({ length: count }, (_, at) => {
            return zone.filter(({ shard }) => shard === at + 1).length;
          });
          expect(Math.max(...held) - Math.min(...held)).toBeLessThanOrEqual(1);
        }
        expect(spreadShards(servers, () => true).size).toBe(0);
      }),
    );
  });

  test('take a new server where its domain is missing', () => {
    const harness = clusterAt('1 2 1 3', shards);
    harness.register(5, { machine: '2' });
    settle(harness);
    expect(setsOf(harness)).toEqual(['1 2', '1 2 3']);
  });

  test("keep an operator's choice, and status reports it", () => {
    const harness = clusterAt('1 2 3 1 2 3', { ...shards, minInSync: 1 });
    for (const [shard, server] of [
      [1, 1],
      [1, 4],
    ] as const) {
      expect(harness.leader.shards.addMember(shard, `id ${server}`).ok).toBe(true);
      settle(harness);
    }
    expect(setsOf(harness)).toEqual(['1 1 2 3', '2 3']);
    expect(harness.problems).toMatchObject([copiesIn('machine', ['1'], 'several-copies')]);
  });
});

test('in-sync sets stay in all zones while every copy moves', () => {
  const harness = clusterAt('a1 b1 c1');
  for (const [at, location] of locations('c2 b2 a2').entries()) harness.register(4 + at, location);
  const zoneOf = (server: number): string => harness.view.members.get(server)!.zone;
  settle(harness);
  const zones = harness.published.flatMap(({ logs }) => {
    return Array.from(logs.values(), ({ replicas }) => new Set(replicas.map(zoneOf)).size);
  });
  expect(new Set(zones)).toEqual(new Set([3]));
  expect(setsOf(harness)).toEqual(['a1 b1 c1', 'a2 b2 c2']);
});

describe('a server that comes back with another machine name', () => {
  const machines = ['boot-1', 'boot-1', 'boot-2', 'boot-3'];

  function started(): LeaderHarness {
    const harness = new LeaderHarness();
    for (const [at, machine] of machines.entries()) harness.register(at + 1, { machine });
    settle(harness);
    return harness;
  }

  test('moves no data after a reboot, however late the other servers of its machine are', () => {
    const harness = started();
    const targets = () => harness.view.rows.map(({ target }) => target);
    const before = targets();
    for (const server of [1, 2]) harness.alive.delete(server);
    harness.pass(3000);
    for (const server of [1, 2]) {
      harness.register(server, { machine: 'boot-4', incarnation: 2 });
      harness.pass(3000);
      expect(harness.view.members.get(2)?.machine).toBe('boot-4');
      expect(targets()).toEqual(before);
    }
  });

  test('has changed machines if its former one still runs, and copies are spread again', () => {
    const harness = started();
    harness.register(1, { machine: 'boot-2', incarnation: 2 });
    settle(harness);
    expect(harness.view.members.get(2)?.machine).toBe('boot-1');
    expect(checkSpread(harness.view)).toEqual([]);
  });
});

describe('status', () => {
  const LOWER = ['kvs-client settings set min-in-sync=1'];

  test.each<[string, Partial<ViewParameters>, object[], string[]]>([
    ['a1 b1 c1 c2', {}, [], []],
    ['1 1 2 2 3', {}, [], []],
    ['1 1 1', {}, [{ ...copiesIn('machine', ['1'], 'all-copies'), buckets: 32 }], []],
    ['a1 a2 a3', {}, [copiesIn('zone', ['a'], 'all-copies')], []],
    ['a1 a2 b1', {}, [{ ...copiesIn('zone', ['a'], 'writes'), buckets: 32 }], LOWER],
    ['a1 a2 b1', { minInSync: 1 }, [copiesIn('zone', ['a'], 'several-copies')], []],
    ['1 2', { replicaCount: 2 }, [copiesIn('machine', ['1', '2'], 'writes')], LOWER],
    ['1 2', { replicaCount: 2, minInSync: 1 }, [], []],
  ])('of servers at %s with %j', (text, more, expected, remedies) => {
    const harness = clusterAt(text, more);
    expect(harness.problems).toMatchObject(expected.map((one) => ({ ...one, isAvoidable: false })));
    expect(harness.remedies()).toEqual(remedies);
  });

  test('has no warning for one machine that only its own processes reach', () => {
    const harness = clusterAt('1 1 1', {}, '127.0.0.1');
    harness.leader.viewLeaders = () => locations('1');
    expect(harness.problems).toEqual([]);
  });

  test('does not guess the zone of a view leader whose machine has servers of several', () => {
    const harness = new LeaderHarness();
    for (const [at, zone] of ['a', 'b', 'c', 'c'].entries()) {
      harness.register(at + 1, { zone, machine: '1', address: `127.0.0.1:${at + 1}` });
    }
    settle(harness);
    harness.leader.viewLeaders = () => locations('1');
    expect(harness.problems).toEqual([]);
  });

  test.each<[string, object[]]>([
    ['a1', [{ domain: 'machine', names: ['a1'], leaders: 1 }]],
    ['a1 a1', [{ domain: 'machine', names: ['a1'], leaders: 2, server: 1 }]],
    ['a2', [{ domain: 'zone', names: ['a'] }]],
    ['a1 b1', []],
    ['d1', []],
  ])('with view leaders at %s', (text, expected) => {
    const harness = clusterAt('a1 b1 c1');
    harness.leader.viewLeaders = () => locations(text);
    expect(harness.problems).toMatchObject(
      expected.map((one) => ({ kind: 'leaders-in-domain', ...one })),
    );
  });
});
