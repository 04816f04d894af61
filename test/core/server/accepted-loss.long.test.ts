// After an accepted loss, no request applies twice and no version is assigned twice (D4, D6).
import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import type { Operation } from '../../../src/core/common/operation.js';
import { PROBE, type RestorePart } from '../../../src/core/common/ordered.js';
import { floorAfterLoss, versionsUntil } from '../../../src/core/common/version-floor.js';
import { DEDUP_AGE_MS, LOST_REQUESTS } from '../../../src/core/protocol/request-results.js';
import { type Cluster, Node, text } from '../cluster.js';
import { ALL, asked, ordered, put, transaction } from '../ordered/namespace.js';
import { rowOf, viewOf } from '../views.js';

const FLOOR = 2 ** 32;

function sentIn(firstEpoch: number, operation: Operation): Operation {
  return Object.assign(operation, { firstEpoch });
}

/** Servers 2 and 3 keep their complete copies, and server 1 continues alone in epoch 3. */
function leaveAlone(cluster: Cluster): void {
  cluster.pass(500);
  const { view } = cluster.node(1).machine;
  cluster.lost = () => true;
  const alone = viewOf(3, rowOf(3, [1], [1, 2, 3], 1), [1]);
  cluster.adopt({ ...alone, namespaces: view.namespaces }, [1]);
  cluster.pass(1500);
}

/** Server `lost` is given up, and `to` continues, with the view that the view leader makes. */
function lose(cluster: Cluster, lost: number, to: number, epoch: number, floor = FLOOR): void {
  const { namespaces } = cluster.node(lost).machine.view;
  cluster.nodes.delete(lost);
  if (!cluster.nodes.has(to)) cluster.nodes.set(to, new Node(cluster, to, 1));
  const view = viewOf(epoch, { ...rowOf(epoch, [to], [to], 1), founded: epoch }, [to]);
  const raised = Array.from(namespaces, ([number, space]) => {
    return [number, { ...space, firstRevision: floor }] as const;
  });
  const parameters = { ...view.parameters, versionFloor: floor };
  cluster.adopt({ ...view, parameters, namespaces: new Map(raised) }, [to]);
  cluster.pass(5000);
}

test('a lease whose renewal was lost has its whole time to live, but only once (L1)', () => {
  const cluster = ordered();
  const leftMs = (): number => {
    const result = cluster.run(2, asked({ type: 'timeToLive', lease: 1, withKeys: false }));
    return result!.ordered!.leases[0]!.remainingMs ?? 0;
  };
  cluster.run(1, asked({ type: 'grant', lease: 1, ttlMs: 20_000 }));
  cluster.pass(6000);
  leaveAlone(cluster);
  cluster.pass(10_000);
  const renewed = cluster.run(1, asked({ type: 'renew', leases: [1] }));
  expect(renewed?.ordered?.leases).toEqual([{ lease: 1, ttlMs: 20_000 }]);
  const endMs = cluster.now + 20_000;
  lose(cluster, 1, 2, 4);
  expect(leftMs()).toBeGreaterThanOrEqual(endMs - cluster.now);
  cluster.pass(6000);
  cluster.restart(2, 2);
  cluster.register();
  cluster.pass(2000);
  // The log has the time every 5 s.
  expect(cluster.now + leftMs()).toBeLessThan(endMs + 5500);
});

describe.each([
  ['an older copy', 2, 3],
  ['nothing', 4, 5],
])('a log that continues from %s', (_, first, second) => {
  test('refuses writes without an epoch, although its clock skips a stop before the loss', () => {
    const cluster = ordered();
    leaveAlone(cluster);
    cluster.now += 3_600_000;
    for (const server of [2, 3]) cluster.restart(server, 2);
    lose(cluster, 1, first, 4);
    expect(cluster.run(first, sentIn(0, cluster.add('n', 1)))?.code).toBe(Code.StaleEpoch);
  });

  test('answers a retry with its result, or refuses it', () => {
    const cluster = ordered();
    const kept = sentIn(2, cluster.add('n', 1));
    const { version } = cluster.run(1, kept)!;
    leaveAlone(cluster);
    const lost = sentIn(3, cluster.add('n', 10));
    expect(cluster.run(1, lost)?.code).toBe(Code.Ok);
    lose(cluster, 1, first, 4);
    const refusal = { code: Code.StaleEpoch, epoch: 4 };
    const result = first === 2 ? { code: Code.Ok, version } : refusal;
    expect(cluster.run(first, kept)).toMatchObject(result);
    expect(cluster.run(first, lost)).toMatchObject(refusal);
    expect(cluster.run(first, sentIn(4, cluster.add('n', 100)))?.code).toBe(Code.Ok);
    expect(text(cluster.run(first, cluster.get('n')))).toBe(first === 2 ? '101' : '100');
  });

  test('refuses writes without an epoch for as long as results are kept', () => {
    const cluster = ordered();
    leaveAlone(cluster);
    lose(cluster, 1, first, 4);
    const write = sentIn(0, cluster.set('k', 'v'));
    expect(cluster.run(first, write)?.code).toBe(Code.StaleEpoch);
    cluster.restart(first, 2);
    cluster.register();
    cluster.pass(DEDUP_AGE_MS - 20_000);
    expect(cluster.run(first, write)?.code).toBe(Code.StaleEpoch);
    const prolonging = Object.assign(cluster.set('k', 'v'), LOST_REQUESTS);
    expect(cluster.run(first, prolonging)?.code).toBe(Code.Invalid);
    cluster.pass(30_000);
    expect(cluster.run(first, write)?.code).toBe(Code.Ok);
  });

  test('assigns higher versions and revisions after each of two losses', () => {
    const cluster = ordered();
    let number = 1000;
    const write = (server: number): number[] => [
      cluster.run(server, cluster.set('k', 'v'))!.version,
      cluster.run(server, asked(transaction([put('k', 'v')]), (number += 1)))!.ordered!.revision,
    ];
    write(1);
    leaveAlone(cluster);
    const all = [write(1)];
    lose(cluster, 1, first, 4);
    all.push(write(first));
    lose(cluster, first, second, 5, floorAfterLoss(FLOOR, 10_000, 0));
    const after = all[1]![1]!;
    const watch = asked({ type: 'changes', range: ALL, after, waitMs: 0, previous: false });
    expect(cluster.run(second, watch)?.code).toBe(Code.Compacted);
    all.push(write(second));
    for (const at of [1, 2]) {
      for (const kind of [0, 1]) expect(all[at]![kind]).toBeGreaterThan(all[at - 1]![kind]!);
    }
  });
});

test.each([
  ['an older copy', 2, false],
  ['nothing', 4, true],
])('the probe of a restore is right for an emptied namespace with %s left', (_, to, isUnused) => {
  const cluster = ordered();
  cluster.run(1, asked(transaction([put('k', 'v')])));
  cluster.run(1, asked(transaction([{ type: 'delete', range: ALL }])));
  leaveAlone(cluster);
  lose(cluster, 1, to, 4);
  const succeeds = (part: RestorePart) =>
    cluster.run(to, sentIn(4, asked({ type: 'restore', ...part })))?.ordered?.succeeded;
  expect(succeeds(PROBE)).toBe(isUnused);
  expect(succeeds({ ...PROBE, backup: 1, oldest: 5 })).toBe(isUnused);
  expect(succeeds(PROBE)).toBe(false);
});

test('every replica reports the highest version of its logs', () => {
  const cluster = ordered();
  const { version } = cluster.run(1, cluster.set('k', 'v'))!;
  cluster.pass(1000);
  for (const { toLeaderMessages } of cluster.nodes.values()) {
    const beat = toLeaderMessages.findLast(({ type }) => type === 'heartbeat');
    expect(beat).toMatchObject({ highestVersion: version });
  }
});

describe('the floor after a loss', () => {
  const NOW = Date.UTC(2030, 0);
  const YEAR_MS = 365 * 24 * 3_600_000;

  test('is above the versions of a year if one of the clocks is right', () => {
    const floor = versionsUntil(NOW);
    const assigned = floor + 900 * YEAR_MS;
    expect(floorAfterLoss(floor, null, NOW + YEAR_MS)).toBeGreaterThan(assigned);
    expect(floorAfterLoss(floor, YEAR_MS, 0)).toBeGreaterThan(assigned);
  });

  test('rises without any clock, also after the highest restore', () => {
    const floor = versionsUntil(Infinity);
    expect(floorAfterLoss(floor, null, 0)).toBe(floor + 2 ** 32);
  });

  test('stays below that of a later restore into another cluster', () => {
    let floor = versionsUntil(NOW);
    for (const ms of [1000, 2000, 3000]) floor = floorAfterLoss(floor, 1000, NOW + ms);
    expect(floor).toBeLessThan(versionsUntil(NOW + 4000));
  });
});
