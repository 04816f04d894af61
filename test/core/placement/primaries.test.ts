import { describe, expect, test } from '@jest/globals';

import { BUILD } from '../../../src/core/common/build.js';
import { murmur3 } from '../../../src/core/common/hash.js';
import { placeByRing } from '../../../src/core/placement/bounded-ring.js';
import {
  holdsSame,
  loadsIn,
  type PlacementCandidate,
  type PlacementTable,
} from '../../../src/core/placement/placement.js';
import { withStandIns } from '../../../src/core/placement/stand-ins.js';
import { bucketInPool } from '../../../src/core/view/key-location.js';
import { targetsIn } from '../../../src/core/view/view.js';
import * as fc from '../../support/properties.js';
import { founded, type LeaderHarness } from '../leader-harness.js';

const FORMER = { bucketCount: 128, replicaCount: 3 };
const PRESENT = { ...FORMER, protocol: 2 };

function serversOf(count: number, isBusy = false): PlacementCandidate[] {
  return Array.from({ length: count }, (_, at) => {
    return { ordinal: at + 1, id: `id ${at}`, zone: '', machine: '', weight: 1, isBusy };
  });
}

/** Returns the number of buckets of each primary. */
function led(table: PlacementTable): number[] {
  return Array.from(loadsIn(table.map((set) => set.slice(0, 1))).values());
}

function moved(before: PlacementTable, after: PlacementTable): number {
  return after.flatMap((set, at) => set.filter((one) => !before[at]!.includes(one))).length;
}

/** Returns the least number of servers of which each set has one, by trying all choices. */
function fewest(table: PlacementTable): number {
  const masks = Array.from(new Set(table.map((set) => set.reduce((a, b) => a | (1 << b), 0))));
  const choices = Array.from({ length: 2 * Math.max(...masks) }, (_, choice) => choice);
  const covers = choices.filter((choice) => masks.every((mask) => (mask & choice) !== 0));
  return Math.min(...covers.map((choice) => choice.toString(2).replaceAll('0', '').length));
}

/** Servers before and after a join or a drain. Half have equal weights, and half one zone. */
const change = fc
  .record({
    places: fc.array(fc.tuple(fc.nat(11), fc.nat(2)), { minLength: 4, maxLength: 10, size: 'max' }),
    zones: fc.constantFrom(1, 1, 1, 2, 3, 4),
    weights: fc.constantFrom(1, 3),
    replicaCount: fc.constantFrom(3, 3, 2, 4),
    changed: fc.nat(),
    joins: fc.boolean(),
  })
  .map(({ places, zones, weights, replicaCount, changed, joins }) => {
    const all = serversOf(places.length).map((server, at) => {
      const [zone, weight] = places[at]!;
      return { ...server, zone: `zone ${zone % zones}`, weight: 1 + (weight % weights) };
    });
    const less = all.toSpliced(changed % all.length, 1);
    const [before, after] = joins ? [less, all] : [all, less];
    const former = { ...FORMER, replicaCount };
    return { before, after, former, present: { ...PRESENT, replicaCount } };
  });

describe('overlapping teams', () => {
  test.each([
    [4, 2],
    [5, 2],
    [7, 3],
    [8, 3],
    [100, 34],
  ])('of %i servers have %i primaries, and all while they are busy', (count, primaries) => {
    const parameters = { ...PRESENT, bucketCount: 512 };
    const table = placeByRing(serversOf(count), parameters, null);
    expect(led(table)).toHaveLength(primaries);
    expect(led(placeByRing(serversOf(count, true), parameters, table))).toHaveLength(count);
  });

  test('of four servers divide the buckets evenly among their primaries', () => {
    expect(led(placeByRing(serversOf(4), PRESENT, null))).toEqual([64, 64]);
    expect(led(placeByRing(serversOf(4, true), PRESENT, null))).toEqual([32, 32, 32, 32]);
  });

  test('have few primaries while servers stand in for a dead one', () => {
    const home = placeByRing(serversOf(5, true), PRESENT, null);
    const servers = serversOf(4).map((server) => ({ ...server, isUp: true }));
    expect(led(withStandIns(servers, home, home, PRESENT)!)).toHaveLength(2);
  });

  test('give the keys of the README different primaries, whatever the ids are', () => {
    const parameters = { ...PRESENT, bucketCount: 2048, policy: 'ring' };
    for (let run = 0; run < 5; run += 1) {
      const servers = serversOf(4).map((server) => ({ ...server, id: `${run} ${server.id}` }));
      const three = placeByRing(servers.slice(0, 3), parameters, null);
      const table = placeByRing(servers, parameters, three);
      const [alice, erin] = ['alice', 'erin'].map(
        (key) => table[bucketInPool(key, parameters)]![0],
      );
      expect(alice).not.toBe(erin);
    }
  });
});

describe('with any weights and zones', () => {
  test('the primaries are the fewest, and neither sharing nor placing again moves data', async () => {
    await fc.assert(
      fc.property(change, ({ before, after, present }) => {
        const few = placeByRing(after, present, placeByRing(before, present, null));
        expect(led(few)).toHaveLength(fewest(few));
        const busy = after.map((server) => ({ ...server, isBusy: true }));
        const shared = placeByRing(busy, present, few);
        expect(led(shared)).toHaveLength(after.length);
        const merged = placeByRing(after, present, shared);
        expect(led(merged)).toHaveLength(fewest(few));
        expect([moved(few, shared), moved(few, merged)]).toEqual([0, 0]);
        const unknown = after.map((server) => ({ ...server, isBusy: undefined }));
        for (const [servers, table] of [
          [after, few],
          [busy, shared],
          [after, few.toReversed()],
          [unknown, few],
          [unknown, shared],
        ] as const) {
          expect(placeByRing(servers, present, table).join(';')).toBe(table.join(';'));
        }
      }),
    );
  });

  test('a table of protocol version 1 gets few primaries, and its data stays', async () => {
    await fc.assert(
      fc.property(change, ({ before, after, former, present }) => {
        const table = placeByRing(after, former, placeByRing(before, former, null));
        const few = placeByRing(after, present, table);
        expect(led(few)).toHaveLength(fewest(table));
        expect(moved(table, placeByRing(after, present, few)) + moved(table, few)).toBe(0);
      }),
    );
  });

  test('joins and drains ignore the primaries, and in sum move no more than in version 1', async () => {
    let surplus = 0;
    await fc.assert(
      fc.property(change, ({ before, after, former, present }) => {
        const table = placeByRing(before, former, null);
        const next = placeByRing(after, present, table);
        const reversed = table.map((set) => set.toReversed());
        expect(holdsSame(placeByRing(after, present, reversed), next)).toBe(true);
        surplus += moved(table, next) - moved(table, placeByRing(after, former, table));
      }),
    );
    expect(surplus).toBeLessThanOrEqual(0);
  });

  test('a changed weight still moves data', () => {
    const servers = serversOf(7).map((server, at) => ({ ...server, weight: 4 + (at % 2) }));
    const parameters = { ...PRESENT, bucketCount: 1024 };
    const table = placeByRing(servers, parameters, null);
    const next = placeByRing(servers.with(0, { ...servers[0]!, weight: 5 }), parameters, table);
    expect(loadsIn(next).get(1)).toBeGreaterThan(1.15 * loadsIn(table).get(1)!);
  });
});

test('protocol version 1 has the tables of release 0.1.0', () => {
  const tables: PlacementTable[] = [];
  for (const count of [3, 4, 5, 6, 7, 8, 5, 4]) {
    tables.push(placeByRing(serversOf(count), FORMER, tables.at(-1) ?? null));
  }
  expect(murmur3(JSON.stringify(tables))).toBe(3_102_174_909);
});

describe('the view leader of four servers', () => {
  const primariesAfter = (harness: LeaderHarness, ms: number): number => {
    const [logs, table] = [harness.logs().map(({ log }) => log), targetsIn(harness.logs())];
    harness.pass(ms);
    expect(harness.logs().map(({ log }) => log)).toEqual(logs);
    expect(holdsSame(targetsIn(harness.logs()), table)).toBe(true);
    return new Set(harness.logs().map(({ replicas }) => replicas[0])).size;
  };

  test('takes two primaries when the upgrade is finalized', () => {
    const harness = founded(4, { protocol: 1 });
    expect(primariesAfter(harness, 15_000)).toBe(4);
    expect(harness.leader.upgrade.finalize([{ address: 'a:1', build: BUILD }]).ok).toBe(true);
    expect(primariesAfter(harness, 3000)).toBe(2);
  });

  test('hands logs over while a server is busy, also after its own restart', () => {
    const harness = founded(4, { protocol: 2 });
    expect(primariesAfter(harness, 15_000)).toBe(2);
    harness.busy.add(1);
    expect(primariesAfter(harness, 1000)).toBe(4);
    const again = harness.restart();
    again.busy.add(1);
    for (const server of [1, 2, 3, 4])
      again.register(server, { clusterId: 'cluster', build: BUILD });
    expect(primariesAfter(again, 15_000)).toBe(4);
    again.busy.clear();
    expect(primariesAfter(again, 3000)).toBe(2);
  });
});
