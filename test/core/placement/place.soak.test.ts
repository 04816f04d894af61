import { describe, expect, test } from '@jest/globals';

import { BUILD } from '../../../src/core/common/build.js';
import { murmur3 } from '../../../src/core/common/hash.js';
import { bucketInPool } from '../../../src/core/view/key-location.js';
import { DEFAULT_BUCKETS } from '../../../src/core/common/limits.js';
import type { PlacementCandidate, PlacementTable } from '../../../src/core/placement/placement.js';
import { placeByRing } from '../../../src/core/placement/bounded-ring.js';
import { placePools } from '../../../src/core/placement/place-pools.js';
import { Mode } from '../../../src/core/view/namespace.js';
import { NO_VIEW } from '../../../src/core/view/view.js';
import * as fc from '../../support/properties.js';

function serversOf(
  count: number,
  zones = 1,
  weights: readonly number[] = [],
): PlacementCandidate[] {
  return Array.from({ length: count }, (_, index) => ({
    ordinal: index + 1,
    id: `00000000-0000-4000-8000-${String(index).padStart(12, '0')}`,
    zone: zones === 1 ? '' : `zone ${index % zones}`,
    machine: '',
    weight: weights[index] ?? 1,
  }));
}

function busyServersOf(count: number): PlacementCandidate[] {
  return serversOf(count).map((server) => ({ ...server, isBusy: true }));
}

function loads(table: PlacementTable): Map<number, number> {
  const counts = new Map<number, number>();
  for (const set of table) for (const one of set) counts.set(one, (counts.get(one) ?? 0) + 1);
  return counts;
}

function primaries(table: PlacementTable): Map<number, number> {
  return loads(table.map((set) => set.slice(0, 1)));
}

/** Replicas in `after` that were not there before. */
function moved(before: PlacementTable, after: PlacementTable): number {
  return after.reduce((sum, set, bucket) => {
    return sum + set.filter((one) => !before[bucket]?.includes(one)).length;
  }, 0);
}

/** The fewest replicas that any way from one balance to the other moves. */
function least(before: PlacementTable, after: PlacementTable): number {
  const old = loads(before);
  return Array.from(loads(after)).reduce((sum, [server, count]) => {
    return sum + Math.max(0, count - (old.get(server) ?? 0));
  }, 0);
}

const protocol = BUILD.newestProtocol;
const parameters = { bucketCount: 1024, replicaCount: 3, protocol };

describe('hash', () => {
  test('is murmur3 x86 32 as published', () => {
    expect(murmur3('')).toBe(0);
    expect(murmur3('', 1)).toBe(0x514e28b7);
    expect(murmur3('', 0xffffffff)).toBe(0x81f16f39);
    expect(murmur3('\0\0\0\0')).toBe(0x2362f9de);
    expect(murmur3('test', 0x9747b28c)).toBe(0x704b81dc);
    expect(murmur3('Hello, world!', 0x9747b28c)).toBe(0x24884cba);
    expect(murmur3('The quick brown fox jumps over the lazy dog', 0x9747b28c)).toBe(0x2fa826cd);
  });

  test('spreads keys over buckets', () => {
    const counts = Array.from({ length: 64 }, () => 0);
    for (let key = 0; key < 64_000; key += 1)
      counts[bucketInPool(`key ${key}`, { bucketCount: 64, policy: 'ring' })]! += 1;
    expect(Math.min(...counts)).toBeGreaterThan(850);
    expect(Math.max(...counts)).toBeLessThan(1150);
  });
});

/** Different replica sets, each of which needs a log. */
function setsIn(table: PlacementTable): number {
  return new Set(table.map((set) => set.join())).size;
}

describe('teams of servers', () => {
  test('hold their fair share, and have no server in common if that is possible', () => {
    for (const [count, teams] of [
      [4, 4],
      [5, 5],
      [6, 2],
      [7, 5],
      [8, 6],
      [9, 3],
      [10, 6],
      [12, 4],
    ] as const) {
      const table = placeByRing(serversOf(count), parameters, null);
      const fair = (1024 * 3) / count;
      for (const load of loads(table).values()) expect(load).toBeLessThanOrEqual(fair * 1.02);
      expect(setsIn(table)).toBe(teams);
      expect(primaries(table).size).toBe(Math.ceil(count / 3));
    }
  });

  test('give a newcomer its share; their partners change as little as that allows', () => {
    let table: PlacementTable = placeByRing(serversOf(3), parameters, null);
    for (let count = 4; count <= 10; count += 1) {
      const next = placeByRing(serversOf(count), parameters, table);
      expect(least(table, next)).toBeLessThanOrEqual(Math.ceil((1024 * 3) / count));
      // Five servers with one more become two teams, which moves more.
      const times = count % 3 === 0 ? 2.1 : 1.5;
      expect(moved(table, next)).toBeLessThanOrEqual(least(table, next) * times);
      table = next;
    }
  });

  test('take over what a server had that left', () => {
    const servers = serversOf(6);
    const table = placeByRing(servers, parameters, null);
    for (const { ordinal } of servers) {
      // Otherwise two teams with the same members have one log.
      const others = busyServersOf(6).filter((server) => server.ordinal !== ordinal);
      const next = placeByRing(others, parameters, table);
      expect(moved(table, next)).toBeLessThanOrEqual((loads(table).get(ordinal) ?? 0) * 1.9);
      expect(setsIn(next)).toBe(5);
    }
  });

  test('hold shares that follow the weights', () => {
    const table = placeByRing(serversOf(5, 1, [1, 1, 2, 2, 2]), parameters, null);
    const held = loads(table);
    for (const light of [1, 2]) expect(held.get(light)).toBe(384);
    for (const heavy of [3, 4, 5]) expect(held.get(heavy)).toBe(768);
  });

  test('are in distinct zones, again after every server was replaced', () => {
    const crowded = (table: PlacementTable, zones: ReadonlyMap<number, string>): number =>
      table.filter((set) => new Set(set.map((one) => zones.get(one))).size < 3).length;
    let servers = serversOf(9, 3);
    let table = placeByRing(servers.slice(0, 6), parameters, null);
    for (const { zone, ordinal } of servers) {
      table = placeByRing(servers, parameters, table);
      const zones = new Map(servers.map((server) => [server.ordinal, server.zone]));
      expect(crowded(table, zones)).toBe(0);
      const others = servers.filter((server) => server.ordinal !== ordinal);
      table = placeByRing(others, parameters, table);
      servers = [
        ...others,
        { ordinal: 10 + ordinal, id: `id ${ordinal}`, zone, machine: '', weight: 1 },
      ];
    }
  });

  test('of a thousand servers are balanced, and take in one more', () => {
    const large = { bucketCount: 16_384, replicaCount: 3, protocol };
    const table = placeByRing(serversOf(999, 3), large, null);
    expect(setsIn(table)).toBe(333);
    expect(new Set(table.map((set) => new Set(set).size))).toEqual(new Set([3]));
    const next = placeByRing(serversOf(1000, 3), large, table);
    for (const one of [table, next]) {
      // The fair share is 49.2.
      expect(Math.max(...loads(one).values())).toBeLessThanOrEqual(52);
    }
    expect(moved(table, next)).toBeLessThanOrEqual(2 * least(table, next));
    expect(placeByRing(serversOf(1000, 3), large, next)).toEqual(next);
  });
});

test('a cluster that was founded with defaults spreads over 1,000 servers', () => {
  const settings = { bucketCount: DEFAULT_BUCKETS, replicaCount: 3, protocol };
  let table = placeByRing(serversOf(3), settings, null);
  for (const count of [10, 100, 1000]) table = placeByRing(serversOf(count), settings, table);
  const copies = loads(table);
  expect(copies.size).toBe(1000);
  expect(Math.max(...copies.values()) / ((3 * DEFAULT_BUCKETS) / 1000)).toBeLessThanOrEqual(1.15);
});

test('placing again moves nothing, however full the zones are', () => {
  const settings = { bucketCount: 64, replicaCount: 3, protocol };
  for (const sizes of [
    [6, 6, 2],
    [6, 1],
    [5, 2, 2],
    [4, 4, 4],
    [3, 3, 2],
  ]) {
    const zones = sizes.flatMap((size, at) => Array.from({ length: size }, () => `zone ${at}`));
    const servers = serversOf(zones.length).map((server, at) => ({ ...server, zone: zones[at]! }));
    const table = placeByRing(servers, settings, null);
    expect(placeByRing(servers, settings, table)).toEqual(table);
  }
});

test('servers of one zone do not form a team because they have the same weight', () => {
  const servers = serversOf(9, 3).map((server, at) => ({ ...server, weight: 2 ** (at % 3) }));
  const table = placeByRing(servers, { bucketCount: 64, replicaCount: 3, protocol }, null);
  const zoneOf = new Map(servers.map(({ ordinal, zone }) => [ordinal, zone]));
  const crowded = table.filter((set) => new Set(set.map((one) => zoneOf.get(one))).size === 1);
  expect(crowded).toEqual([]);
});

describe('any chain of joins and leaves', () => {
  const chain = fc.record({
    buckets: fc.integer({ min: 1, max: 256 }),
    replicas: fc.integer({ min: 1, max: 4 }),
    zones: fc.integer({ min: 1, max: 3 }),
    weights: fc.array(fc.integer({ min: 1, max: 4 }), { minLength: 9, maxLength: 9 }),
    present: fc.array(fc.subarray([1, 2, 3, 4, 5, 6, 7, 8, 9], { minLength: 1 }), {
      minLength: 1,
      maxLength: 6,
    }),
  });

  test('leaves whole sets', async () => {
    await fc.assert(
      fc.property(chain, ({ buckets, replicas, zones, weights, present }) => {
        const all = serversOf(9, zones, weights);
        let table: PlacementTable | null = null;
        for (const ordinals of present) {
          const servers = all.filter(({ ordinal }) => ordinals.includes(ordinal));
          table = placeByRing(
            servers,
            { bucketCount: buckets, replicaCount: replicas, protocol },
            table,
          );
          expect(table).toHaveLength(buckets);
          const size = Math.min(replicas, servers.length);
          const isWhole = (set: readonly number[]): boolean =>
            new Set(set).size === size && set.every((one) => ordinals.includes(one));
          expect(table.filter((set) => !isWhole(set))).toEqual([]);
        }
      }),
    );
  });

  test('of equal servers leaves even loads, and nothing to move', async () => {
    await fc.assert(
      fc.property(chain, ({ buckets, replicas, zones, present }) => {
        const all = serversOf(9, zones);
        const settings = { bucketCount: buckets, replicaCount: replicas, protocol };
        let table: PlacementTable | null = null;
        for (const ordinals of present) {
          const servers = all.filter(({ ordinal }) => ordinals.includes(ordinal));
          table = placeByRing(servers, settings, table);
          if (servers.length <= replicas) continue;
          // Each team may have one bucket more than others.
          const fair = buckets / servers.length;
          const most = Math.max(...loads(table).values());
          expect(zones > 1 || most < (fair + 1) * replicas).toBe(true);
          // A team without a bucket is forgotten.
          if (buckets >= servers.length) {
            expect(moved(table, placeByRing(servers, settings, table))).toBe(0);
          }
        }
      }),
    );
  });
});

describe('servers that hold everything', () => {
  function onlyPrimary(table: PlacementTable): number {
    const led = primaries(table);
    expect(led.size).toBe(1);
    expect(setsIn(table)).toBe(1);
    return Array.from(led.keys())[0]!;
  }

  test('are one team; another server takes over all buckets of its leader', () => {
    const servers = serversOf(3, 1, [1, 5, 1]);
    const first = placeByRing(servers, parameters, null);
    expect(onlyPrimary(first)).toBe(2);
    const two = servers.filter(({ ordinal }) => ordinal !== 2);
    const without = placeByRing(two, parameters, first);
    expect(onlyPrimary(without)).toBe(1);
    // A server that comes back takes nothing away, whatever its weight is.
    expect(onlyPrimary(placeByRing(servers, parameters, without))).toBe(1);
  });

  test('part when a server comes that does not', () => {
    const three = placeByRing(serversOf(3), parameters, null);
    const led = primaries(placeByRing(busyServersOf(4), parameters, three));
    expect(Array.from(led.values())).toEqual([256, 256, 256, 256]);
  });
});

describe('the servers of a team', () => {
  const some = (busy: readonly number[], count = 6): PlacementCandidate[] =>
    serversOf(count).map((server) => ({ ...server, isBusy: busy.includes(server.ordinal) }));

  test('lead an equal part each while one of them is busy, which moves nothing', () => {
    const calm = placeByRing(some([]), parameters, null);
    expect(setsIn(calm)).toBe(2);
    const busy = placeByRing(some([2]), parameters, calm);
    const isOfTwo = (set: readonly number[]): boolean => set.includes(2);
    const led = Array.from(primaries(busy.filter(isOfTwo)).values());
    expect(led.toSorted()).toEqual([170, 171, 171]);
    expect(setsIn(busy.filter((set) => !isOfTwo(set)))).toBe(1);
    expect(moved(calm, busy)).toBe(0);
    expect(placeByRing(some([2]), parameters, busy)).toEqual(busy);
    expect(placeByRing(some([]), parameters, busy)).toEqual(calm);
  });

  test('continue as before while their load is not known', () => {
    const busy = placeByRing(some([1], 3), parameters, null);
    expect(primaries(busy).size).toBe(3);
    expect(placeByRing(serversOf(3), parameters, busy)).toEqual(busy);
    expect(primaries(placeByRing(serversOf(3), parameters, null)).size).toBe(1);
  });
});

test('a busy server leads at most one log, so a scan passes its rows once (decision 27)', () => {
  let table: PlacementTable | null = null;
  for (let count = 3; count <= 9; count += 1) {
    table = placeByRing(busyServersOf(count), parameters, table);
    expect([count, setsIn(table)]).toEqual([count, primaries(table).size]);
  }
});

test('each pool of buckets is placed by itself, with its number of replicas', () => {
  const space = { name: '', mode: Mode.Strong, ttlMs: 0, deleted: false };
  const namespaces = new Map([
    [1, { ...space, number: 1, replicas: 2, pool: 1 }],
    [2, { ...space, number: 2, replicas: 5, pool: 2 }],
  ]);
  const wanted = { ...NO_VIEW.parameters, ...parameters, policy: 'ring' };
  const servers = serversOf(5).map((server) => ({ ...server, shard: 0 }));
  const table = placePools(servers, { parameters: wanted, namespaces }, []);
  expect(table).toHaveLength(3 * 1024);
  const pools = [0, 1, 2].map((pool) => table.slice(pool * 1024, (pool + 1) * 1024));
  expect(pools.map(setsIn)).toEqual([5, 4, 1]);
  for (const [at, replicas] of [3, 2, 5].entries()) {
    const held = Array.from(loads(pools[at]!).values());
    expect(Math.max(...held) - Math.min(...held)).toBeLessThanOrEqual(replicas);
    expect(held.reduce((sum, load) => sum + load, 0)).toBe(replicas * 1024);
  }
  // A pool that is added moves nothing in the others.
  expect(placePools(servers, { parameters: wanted, namespaces }, table.slice(0, 1024))).toEqual(
    table,
  );
});
