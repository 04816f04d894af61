// Where ordered namespaces are placed.
import { describe, expect, test } from '@jest/globals';

import { bucketOf } from '../../../src/core/view/key-location.js';
import { FIRST_ORDERED, keyIn, Mode, USUAL_HISTORY } from '../../../src/core/view/namespace.js';
import type { ViewParameters } from '../../../src/core/view/view.js';
import { founded, type LeaderHarness } from '../leader-harness.js';

/** Creates an ordered namespace, and returns its bucket. */
function create(harness: LeaderHarness, name: string, replicas = 0): number {
  const answer = harness.leader.namespaces.create(name, Mode.Strong, 0, replicas, USUAL_HISTORY);
  if (!answer.ok) throw new Error(answer.message);
  harness.leader.flush(harness.now, harness.now, harness);
  return bucketOf(keyIn(answer.namespace.number, 'key'), harness.view);
}

function createMany(harness: LeaderHarness, length: number, replicas = 0): number[] {
  return Array.from({ length }, (_, at) => create(harness, `n${at}`, replicas));
}

function report(harness: LeaderHarness, sizes: readonly number[]): void {
  const counts = sizes.map((bytes, bucket) => ({ bucket, records: 1, bytes }));
  harness.census.set(1, counts);
  harness.beat(1, 1);
  harness.census.clear();
}

function targets({ view }: LeaderHarness): string[] {
  return view.rows.map(({ target }) => target.join());
}

describe('the bucket of an ordered namespace', () => {
  test.each([
    { policy: 'ring', bucketCount: 64 },
    { policy: 'modulo', bucketCount: 60 },
    { policy: 'shards', bucketCount: 7, shardCount: 1 },
  ])('is its own with the policy $policy', (parameters) => {
    const buckets = createMany(founded(3, parameters), parameters.bucketCount);
    expect(new Set(buckets).size).toBe(parameters.bucketCount);
  });

  test('stays its own while others come and go, which skips at most every second number', () => {
    const harness = founded(3);
    const lasting = createMany(harness, 16);
    for (let round = 0; round < 96; round += 1) {
      expect(lasting).not.toContain(create(harness, 'brief'));
      harness.leader.namespaces.delete('brief');
    }
    expect(Math.max(...harness.view.namespaces.keys())).toBeLessThan(FIRST_ORDERED + 2 * 96);
  });
});

/** Six servers, of which server 1 has all namespaces that are not empty. */
function lopsided(bytes: number, more: Partial<ViewParameters> = {}): [LeaderHarness, number[]] {
  const harness = founded(6, more);
  createMany(harness, 32);
  return [harness, harness.view.rows.map(({ target }) => (target.includes(1) ? bytes : 0))];
}

describe('placement by bytes', () => {
  test.each([
    { servers: 12, replicas: 0 },
    { servers: 7, replicas: 0 },
    { servers: 5, replicas: 2 },
  ])('evens out $servers servers, and later plans keep that', ({ servers, replicas }) => {
    const harness = founded(servers, { bucketCount: 128 });
    const isOnFirst = (bucket: number): number => +harness.view.rows[bucket]!.target.includes(1);
    const buckets = createMany(harness, 100, replicas).toSorted(
      (a, b) => isOnFirst(b) - isOnFirst(a),
    );
    const sizes = harness.view.rows.map((_, at) => {
      return buckets.includes(at) ? Math.round(1e10 / (1 + buckets.indexOf(at))) : 0;
    });
    const overMean = (): number => {
      const loads = Array.from(harness.view.members.keys(), (server) => {
        const own = sizes.filter((_, at) => harness.view.rows[at]!.replicas.includes(server));
        return own.reduce((a, b) => a + b);
      });
      return (Math.max(...loads) * servers) / loads.reduce((a, b) => a + b);
    };
    const logs = harness.view.logs.size;
    expect(overMean()).toBeGreaterThan(1.5);
    report(harness, sizes);
    for (let round = 0; round < 2; round += 1) {
      harness.pass(60_000);
      harness.finish();
    }
    expect(overMean()).toBeLessThan(1.15);
    expect(harness.view.logs.size).toBe(logs);

    const again = harness.restart();
    for (let server = 1; server <= servers; server += 1) again.register(server);
    report(again, sizes);
    again.pass(61_000);
    expect(targets(again)).toEqual(targets(harness));
  });

  test.each([
    ['namespaces are small', 1e6, {}],
    ['rebalancing is paused', 1e9, { rebalancePaused: true }],
    ['the policy is a formula', 1e9, { policy: 'modulo' }],
  ])('moves nothing if %s', (_, bytes, more) => {
    const [harness, sizes] = lopsided(bytes, more);
    const before = targets(harness);
    report(harness, sizes);
    harness.pass(61_000);
    expect(targets(harness)).toEqual(before);
  });

  test('waits for the sizes of all buckets', () => {
    const [harness, sizes] = lopsided(1e9);
    const before = targets(harness);
    report(harness, sizes.slice(0, -1));
    harness.pass(61_000);
    expect(targets(harness)).toEqual(before);
    report(harness, sizes);
    harness.pass(61_000);
    expect(targets(harness)).not.toEqual(before);
  });
});
