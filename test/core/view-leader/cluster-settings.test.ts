import { describe, expect, test } from '@jest/globals';

import { LeaderHarness, founded } from '../leader-harness.js';

function change(harness: LeaderHarness, wanted: object, dryRun = false) {
  const answer = harness.leader.clusterSettings.change(wanted, dryRun);
  harness.pass(50);
  return answer;
}

describe('the settings of a cluster', () => {
  test('are those that it was founded with, whatever the view leader is started with', () => {
    const harness = new LeaderHarness(null, { replicaCount: 5, minInSync: 3 });
    for (const server of [1, 2, 3, 4, 5]) harness.register(server);
    harness.pass(1000);
    const { parameters, rows } = harness.view;
    const again = harness.restart();
    for (const server of [1, 2, 3, 4, 5]) again.register(server, { incarnation: 2 });
    again.pass(2000);
    expect(again.view.parameters).toEqual(parameters);
    expect(again.view.rows.map(({ replicas }) => replicas)).toEqual(
      rows.map(({ replicas }) => replicas),
    );
  });

  test('fewer replicas wait while one that leaves may have the only intact copy (M2)', () => {
    const harness = founded(3);
    const copies = (): number[] => harness.view.rows.map(({ replicas }) => replicas.length);
    const logs = (): number[] => Array.from(harness.view.logs.keys());
    harness.unreleased = logs;
    change(harness, { replicas: 1, minInSync: 1 });
    harness.pass(5000);
    expect(new Set(copies())).toEqual(new Set([3]));
    harness.unreleased = () => [];
    harness.pass(5000);
    expect(new Set(copies())).toEqual(new Set([1]));
  });

  test('fewer replicas do not wait for a copy that is kept for lost records (M1)', () => {
    const harness = founded(3);
    harness.unreleased = harness.keptForDamage = () => Array.from(harness.view.logs.keys());
    change(harness, { replicas: 1, minInSync: 1 });
    harness.pass(5000);
    expect(harness.view.rows.filter(({ replicas }) => replicas.length > 1)).toEqual([]);
  });

  test('more replicas are made by a command; a dry run changes nothing', () => {
    const harness = founded(5);
    const before = harness.view;
    expect(change(harness, { replicas: 5 }, true)).toMatchObject({
      ok: true,
      effects: [expect.stringMatching(/5 instead of 3 replicas.*copied/)],
    });
    expect(harness.view).toBe(before);
    const preview = harness.leader.clusterSettings.preview({ replicas: 5 });
    expect(preview.ok && preview.preview.replicasLeast).toBe(64);
    change(harness, { replicas: 5 });
    expect(harness.view.rows.every(({ target }) => target.length === 5)).toBe(true);
    expect(harness.view.rows.every(({ replicas }) => replicas.length === 3)).toBe(true);
  });

  test.each([{ replicas: 0 }, { replicas: 2 ** 32 - 1 }, { minInSync: 0 }, { replicas: 1 }])(
    'a preview refuses what a change refuses: %j',
    (wanted) => {
      const { leader } = founded(5);
      expect(leader.clusterSettings.preview(wanted)).toMatchObject({ ok: false, code: 'INVALID' });
      expect(leader.clusterSettings.change(wanted, false)).toMatchObject({ code: 'INVALID' });
    },
  );

  test('fewer copies for a write are reported, and let buckets take writes again (D2)', () => {
    const harness = founded(3);
    for (const server of [2, 3]) {
      harness.alive.delete(server);
      harness.pass(8000);
    }
    const isClosed = (): boolean =>
      harness.view.rows.every(({ replicas, floor }) => replicas.length < floor);
    expect(isClosed()).toBe(true);
    const epochs = harness.view.rows.map(({ epoch }) => epoch);
    expect(change(harness, { minInSync: 1 })).toMatchObject({
      ok: true,
      effects: [expect.stringMatching(/1 instead of 2.*one server can lose .*; 32 buckets take/)],
    });
    expect(isClosed()).toBe(false);
    expect(harness.view.rows.map(({ epoch }) => epoch)).toEqual(epochs);
    // The old number counts again as soon as a bucket has as many.
    change(harness, { minInSync: 2 });
    expect(harness.view.rows.every(({ floor }) => floor === 1)).toBe(true);
    for (const server of [2, 3]) harness.alive.set(server, 1);
    harness.pass(100);
    harness.admitAll();
    harness.pass(500);
    expect(harness.view.rows.every(({ floor }) => floor === 2)).toBe(true);
  });

  test('that cannot be are refused, and say why', () => {
    const harness = founded(3);
    const { view } = harness;
    expect(change(harness, { replicas: 1 })).toMatchObject({ code: 'INVALID' });
    expect(change(harness, { minInSync: 4 })).toMatchObject({ code: 'INVALID' });
    expect(change(harness, { replicas: 0, minInSync: 0 })).toMatchObject({ code: 'INVALID' });
    expect(change(harness, { replicas: 17 })).toMatchObject({ code: 'INVALID' });
    expect(harness.view).toBe(view);
    const shards = new LeaderHarness(null, { policy: 'shards', shardCount: 1 });
    for (const server of [1, 2]) shards.register(server);
    shards.pass(1000);
    expect(change(shards, { replicas: 2 })).toMatchObject({ code: 'NOT_WITH_SHARDS' });
  });
});

test('a change can take back another one that is not published yet', () => {
  const harness = founded(3);
  for (const minInSync of [1, 2]) harness.leader.clusterSettings.change({ minInSync }, false);
  harness.pass(100);
  expect(harness.view.parameters.minInSync).toBe(2);
});
