// The planner with disks of limited sizes (M4), and the way back from a drain.
import { describe, expect, test } from '@jest/globals';

import { explain, sentenceOf } from '../../../src/core/reports/problem-texts.js';
import type { Shortage } from '../../../src/core/reports/problem.js';
import { isNewTo, learnersOf, type ViewParameters } from '../../../src/core/view/view.js';
import { patternFrom } from '../../support/reports.js';
import { founded, LeaderHarness } from '../leader-harness.js';

const GIB = 2 ** 30;
const BUCKETS = 32;

/** Gives each bucket 1 GiB, and each server a disk with this many GiB. */
function withDisks(harness: LeaderHarness, sizes: readonly number[]): LeaderHarness {
  for (let bucket = 0; bucket < BUCKETS; bucket += 1) harness.bucketBytes.set(bucket, GIB);
  for (const [at, size] of sizes.entries()) harness.disks.set(at + 1, { sizeBytes: size * GIB });
  harness.pass(200);
  return harness;
}

function cluster(sizes: readonly number[], more: Partial<ViewParameters> = {}): LeaderHarness {
  return withDisks(founded(sizes.length, more), sizes);
}

/** Lets the view leader replace the server, and makes all copies that it plans. */
function lose(harness: LeaderHarness, server: number): void {
  harness.kill(server);
  harness.pass(32_000);
  harness.finish();
}

function bucketsOn({ view }: LeaderHarness, server: number): number {
  return view.rows.filter(({ replicas }) => replicas.includes(server)).length;
}

function placement({ view }: LeaderHarness): string[] {
  return view.rows.map(({ replicas }) => replicas.toSorted().join());
}

describe('the loss of a server', () => {
  test('is repaired as far as the disks have space, and the cluster then rests', () => {
    const harness = cluster([32, 32, 32, 32]);
    lose(harness, 4);
    expect([1, 2, 3].map((one) => bucketsOn(harness, one))).toEqual([28, 28, 28]);
    const { epoch } = harness.view;
    harness.pass(120_000);
    expect(harness.view.epoch).toBe(epoch);
    const { viewChange, space } = harness.leader.status(harness.now);
    expect(space.lackingReplicas).toBe(12);
    expect(viewChange.phase).toBe('blocked');
    expect(viewChange.waitsFor).toMatchObject({
      kind: 'copies-do-not-fit',
      replicas: 12,
      bytes: 12 * GIB,
    });
    const [first, ...others] = (viewChange.waitsFor as Shortage).disks;
    expect([first!.server, others.length]).toEqual([1, 2]);
    expect(first!.limitBytes / GIB).toBeCloseTo(28.4, 1);
    expect(first!.lackingBytes / GIB).toBeCloseTo(4, 1);
  });

  test('is repaired completely once the disks have grown', () => {
    const harness = cluster([28, 28, 28, 28]);
    lose(harness, 4);
    withDisks(harness, [40, 40, 40]).pass(3000);
    harness.finish();
    expect(new Set(placement(harness))).toEqual(new Set(['1,2,3']));
    expect(harness.problems).toEqual([]);
  });

  test('is repaired after a learner has collected the garbage that stopped its copy', () => {
    const harness = cluster([40, 40, 40, 40]);
    harness.kill(4);
    harness.pass(32_000);
    harness.disks.set(1, { sizeBytes: 40 * GIB, garbageBytes: 15 * GIB });
    harness.pass(15_000);
    harness.finish();
    expect(bucketsOn(harness, 1)).toBe(24);
    withDisks(harness, [40]).pass(15_000);
    harness.finish();
    expect(bucketsOn(harness, 1)).toBe(BUCKETS);
  });

  test('leaves the server its places if no other has space, so that it can return', () => {
    const harness = cluster([26, 26, 26, 26]);
    const before = placement(harness);
    lose(harness, 4);
    harness.refusing.clear();
    harness.register(4, { incarnation: 2 });
    harness.finish();
    expect(placement(harness)).toEqual(before);
  });

  test('makes a returning server a new learner of the logs that were rebuilt elsewhere', () => {
    const harness = cluster([32, 32, 32, 32]);
    lose(harness, 4);
    const rebuilt = harness.view.rows.map(({ target }) => !target.includes(4));
    harness.refusing.clear();
    harness.register(4, { incarnation: 2 });
    harness.pass(3000);
    const rows = harness.view.rows.filter((row, at) => rebuilt[at] && row.target.includes(4));
    expect(new Set(rows.map((row) => isNewTo(row, 4)))).toEqual(new Set([true]));
  });

  test('gives the copies for a small disk to a large one', () => {
    const harness = cluster([22, 60, 60, 60, 60]);
    const held = bucketsOn(harness, 1);
    lose(harness, 5);
    expect(bucketsOn(harness, 1)).toBeLessThanOrEqual(held);
    expect(harness.leader.status(harness.now).underReplicated).toBe(0);
  });

  test.each([true, false])(
    'plans no more for a new view leader (buckets counted: %s)',
    (counts) => {
      const first = cluster([32, 32, 32, 32]);
      lose(first, 4);
      const harness = first.restart();
      harness.countsBuckets = counts;
      harness.pass(2000);
      for (const server of [1, 2, 3]) harness.register(server);
      withDisks(harness, [32, 32, 32]).pass(5000);
      expect(harness.published.flatMap(({ rows }) => rows.flatMap(learnersOf))).not.toContain(1);
      expect(harness.leader.status(harness.now).space.lackingReplicas).toBe(12);
    },
  );
});

describe('a command that does not fit', () => {
  const SHARDS = { policy: 'shards', shardCount: 2 };
  const IDS = ['id 1', 'id 2', 'id 3'];

  /** Returns a pattern for the text about this many replicas, up to the figures of its first disk. */
  function shortage(replicas?: number): string {
    return patternFrom((any) => {
      // The decimals vary, too.
      const bytes = 1.01 * any * GIB;
      const disks = [{ server: any, limitBytes: bytes, lackingBytes: bytes }];
      const facts = { replicas: replicas ?? any, bytes, disks };
      const words = explain({ kind: 'copies-do-not-fit', ...facts }, new Map());
      return sentenceOf({ ...words, steps: [] });
    });
  }

  test.each<[string, number, Partial<ViewParameters>, (harness: LeaderHarness) => unknown]>([
    ['a drain', 30, {}, ({ operator }) => operator.drain('id 4', false)],
    ['a view change', 30, {}, ({ operator }) => operator.change(IDS)],
    [
      'a fourth replica',
      30,
      {},
      (one) => one.leader.clusterSettings.change({ replicas: 4 }, false),
    ],
    ['a reshard', 24, SHARDS, ({ leader }) => leader.shards.reshard(1)],
    ['the removal of a shard', 24, SHARDS, ({ leader }) => leader.shards.remove(2)],
  ])('is refused with the figures, and changes nothing: %s', (_, size, parameters, command) => {
    const harness = cluster([size, size, size, size], parameters);
    const { epoch } = harness.view;
    expect(command(harness)).toEqual({
      ok: false,
      code: 'NO_SPACE',
      message: expect.stringMatching(new RegExp(`^${shortage()}.* nothing was changed$`)),
    });
    harness.pass(1000);
    expect(harness.view.epoch).toBe(epoch);
    withDisks(harness, [60, 60, 60, 60]);
    expect(command(harness)).toMatchObject({ ok: true });
  });

  test('is refused although even more copies lack space already', () => {
    const harness = cluster([28, 28, 28, 28]);
    lose(harness, 4);
    expect(harness.operator.drain('id 3', false)).toMatchObject({ code: 'NO_SPACE' });
    expect(harness.operator.drain('id 4', false)).toMatchObject({ ok: true });
  });

  test('has a preview with the same figures, and with the sizes of the servers', () => {
    const answer = cluster([30, 30, 30, 30]).leader.operator.preview({
      added: 0,
      without: ['id 4'],
      only: null,
    });
    expect(answer).toMatchObject({
      preview: { shortage: expect.stringMatching(`^${shortage(18)}`) },
    });
    expect(answer.ok && answer.preview.loads[0]).toMatchObject({
      bytesBefore: 24 * GIB,
      bytesAfter: 26 * GIB,
    });
  });

  test('is judged by the sum of the servers that share a file system', () => {
    const harness = cluster([120, 120, 120, 120]);
    for (const one of [1, 2, 3, 4]) harness.disks.set(one, { sizeBytes: 120 * GIB, name: 'all' });
    harness.pass(200);
    expect(harness.operator.drain('id 4', false)).toMatchObject({ code: 'NO_SPACE' });
  });

  test('is judged by the size of a heavy bucket, not by the number of buckets', () => {
    const harness = cluster([45, 45, 45, 45]);
    const heavy = harness.view.rows.findIndex(({ replicas }) => replicas.includes(4));
    harness.bucketBytes.set(heavy, 12 * GIB);
    harness.pass(200);
    expect(harness.operator.drain('id 4', false)).toMatchObject({ code: 'NO_SPACE' });
    expect(harness.problems).toContainEqual({
      kind: 'bucket-heavy',
      bucket: heavy,
      percent: 28,
      bytes: 12 * GIB,
    });
  });
});

test('a copy for which its server has no space goes to another one in the same zone', () => {
  const harness = new LeaderHarness();
  for (let one = 1; one <= 7; one += 1) harness.register(one, { zone: `zone ${one % 3}` });
  harness.pass(1000);
  withDisks(harness, [100, 100, 100, 100, 100, 100, 1.1 * bucketsOn(harness, 7) + 1]);
  expect(harness.operator.drain('id 1', false)).toMatchObject({ ok: true });
  harness.finish();
  expect(bucketsOn(harness, 1)).toBe(0);
  const zones = harness.view.rows.map(({ replicas }) => new Set(replicas.map((one) => one % 3)));
  expect(zones.filter(({ size }) => size < 3)).toEqual([]);
});

describe('status', () => {
  test('answers while the only server is too full to found the cluster', () => {
    const harness = new LeaderHarness();
    harness.full.add(1);
    harness.register(1);
    withDisks(harness, [0.1]).pass(1000);
    expect(harness.problem('disk-full')).toMatchObject({ server: 1 });
  });

  test('blames no single disk while equal disks all lack space', () => {
    const harness = withDisks(founded(4), [27, 27, 27, 27, 27]);
    lose(harness, 4);
    harness.register(5);
    harness.finish();
    expect(harness.leader.status(harness.now).space).toMatchObject({
      lackingReplicas: 1,
      fillingEarly: [],
    });
  });

  test('has no warning while the disks are equal and ample', () => {
    expect(cluster([40, 40, 40, 40]).problems).toEqual([]);
    expect(cluster([38, 38, 38]).problems).toEqual([]);
  });

  test('warns ahead when the loss of a server could not be repaired', () => {
    const harness = cluster([32, 32, 32, 32]);
    expect(harness.problems[0]).toMatchObject({ kind: 'loss-irreparable', lost: 1, replicas: 12 });
    expect(harness.leader.status(harness.now).space.irreparable).toEqual([1, 2, 3, 4]);
  });

  test('names the weight for a disk that fills much sooner than the others', () => {
    expect(cluster([100, 40, 100, 100]).problems).toEqual([
      { kind: 'disk-fills-early', server: 2, percent: 60, othersPercent: 24, weight: 0.4 },
    ]);
  });

  test('says what a new server with a small disk could not take', () => {
    const harness = withDisks(founded(3), [100, 100, 100, 10]);
    harness.register(4);
    harness.finish();
    expect(bucketsOn(harness, 4)).toBe(8);
    expect(harness.leader.status(harness.now).viewChange.phase).toBe('idle');
    expect(harness.problem('share-displaced')).toMatchObject({ server: 4, bytes: 16 * GIB });
    expect(harness.problem('share-displaced')?.weight).toBeGreaterThan(0);
  });
});

describe.each<[string, number, Partial<ViewParameters>]>([
  ['ring', 4, {}],
  ['ring', 7, {}],
  ['ring', 5, { replicaCount: 2 }],
  ['modulo', 5, { policy: 'modulo' }],
])('with the policy %s on %i servers, an undone drain', (_, servers, parameters) => {
  test.each(['nothing', 'a part', 'everything'])(
    'returns to the former placement after %s has moved',
    (moved) => {
      const harness = founded(servers, parameters);
      const before = placement(harness);
      expect(harness.operator.drain('id 1', false)).toMatchObject({ ok: true });
      harness.pass(1000);
      if (moved === 'everything') harness.finish();
      if (moved === 'a part') harness.admit(harness.logs().find((row) => learnersOf(row)[0])!);
      harness.pass(1000);
      harness.operator.drain('id 1', true);
      harness.pass(1000);
      expect(harness.logs().flatMap(learnersOf).length > 0).toBe(moved !== 'nothing');
      harness.finish();
      expect(placement(harness)).toEqual(before);
    },
  );

  test('moves nothing although the view leader has restarted meanwhile', () => {
    const first = founded(servers, parameters);
    const before = placement(first);
    first.operator.drain('id 1', false);
    first.pass(1000);
    const harness = first.restart();
    for (let server = 1; server <= servers; server += 1) harness.register(server);
    harness.pass(2000);
    harness.operator.drain('id 1', true);
    harness.pass(1000);
    expect(harness.logs().flatMap(learnersOf)).toEqual([]);
    expect(placement(harness)).toEqual(before);
  });
});

test('an undone drain gives a server that had filled up its shard back to its own', () => {
  const harness = founded(5, { policy: 'shards', shardCount: 2 });
  const before = placement(harness);
  harness.operator.drain('id 1', false);
  harness.pass(1000);
  expect(harness.view.members.get(5)?.shard).toBe(1);
  harness.operator.drain('id 1', true);
  harness.finish();
  expect(placement(harness)).toEqual(before);
});
