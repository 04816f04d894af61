// Buckets that the same servers hold share a log: logs are split before a plan parts their
// buckets, and joined when they have come to the same servers.
import { describe, expect, test } from '@jest/globals';

import type { LogId } from '../../../src/core/common/ids.js';
import { reconfigure } from '../../../src/core/protocol/messages.js';
import { Mode } from '../../../src/core/view/namespace.js';
import { ChangePhase, learnersOf, type LogRow, tableOf } from '../../../src/core/view/view.js';
import { founded, LeaderHarness } from '../leader-harness.js';

/** The servers of each log, primary first. */
function sets(harness: LeaderHarness): string[] {
  return harness.logs().map(({ replicas }) => replicas.join());
}

function isEnding(harness: LeaderHarness): boolean {
  return harness.logs().some(({ ending }) => ending);
}

function numbers(rows: readonly LogRow[]): LogId[] {
  return rows.map(({ log }) => log);
}

/** Each bucket has one log, and no two logs of the same servers are left. */
function checkTable(harness: LeaderHarness): void {
  const { rows } = harness.view;
  const logs = harness.logs();
  const buckets = logs.flatMap((row) => row.buckets);
  expect(buckets.toSorted((a, b) => a - b)).toEqual(Array.from(rows.keys()));
  for (const row of logs) for (const bucket of row.buckets) expect(rows[bucket]).toBe(row);
  expect(new Set(sets(harness)).size).toBe(logs.length);
}

/** Four servers, the last of which has just joined. The primary of the only log is `server`. */
function growing(): { harness: LeaderHarness; primary: number } {
  const harness = founded(3);
  const primary = harness.logs()[0]!.replicas[0]!;
  harness.register(4);
  return { harness, primary };
}

describe('a new cluster', () => {
  test('has one log for each team of servers', () => {
    for (const [servers, logs] of [
      [1, 1] as const,
      [3, 1] as const,
      [4, 4] as const,
      [6, 2] as const,
      [7, 5] as const,
    ]) {
      const harness = founded(servers);
      expect(harness.logs()).toHaveLength(logs);
      checkTable(harness);
    }
  });

  test('admits a server to all buckets of a log at once, and counts each of them', () => {
    const harness = founded(2);
    harness.register(3);
    harness.pass(1000);
    harness.admitAll();
    harness.pass(1000);
    expect(sets(harness)).toEqual(['1,2,3']);
    expect(harness.view.change).toMatchObject({ replicasMoved: 32, recordsSent: 320 });
  });
});

describe('a log whose buckets are to part', () => {
  test('is split before any of them moves', () => {
    const { harness, primary } = growing();
    const [before] = harness.logs();
    // The primary is cut off from the view leader for a while.
    harness.alive.delete(primary);
    harness.pass(700);
    expect(isEnding(harness)).toBe(true);
    expect(harness.view.change.phase).toBe(ChangePhase.Prime);
    harness.alive.set(primary, 1);
    harness.pass(500);
    expect(isEnding(harness)).toBe(false);
    expect(harness.logs()).toHaveLength(4);
    // The new logs begin where the former one was.
    for (const { log, replicas, founded: refounded, floor } of harness.logs()) {
      expect(log).toBeGreaterThan(before!.log);
      expect({ replicas, refounded, floor }).toEqual({
        replicas: before!.replicas,
        refounded: 0,
        floor: 2,
      });
    }
    harness.finish();
    expect(harness.view.change).toMatchObject({ phase: ChangePhase.Done, replicasMoved: 24 });
    checkTable(harness);
  });

  test('is moved by the next view leader, if the present one exits meanwhile', () => {
    const { harness, primary } = growing();
    harness.alive.delete(primary);
    harness.pass(700);
    const again = harness.restart();
    for (const server of [1, 2, 3, 4]) again.register(server, { clusterId: 'cluster' });
    again.pass(2000);
    again.finish();
    expect(again.logs()).toHaveLength(4);
    checkTable(again);
  });

  test('keeps one replica set for all its successors until they have begun', () => {
    const { harness, primary } = growing();
    harness.inDoubt = () => true;
    harness.pass(2000);
    expect(sets(harness)).toEqual(Array(4).fill('1,2,3'));
    const { ending, epoch } = harness.logs()[0]!;
    const eviction = reconfigure({ log: ending![0]!.log, bucketEpoch: epoch, evict: 3 });
    harness.leader.step(primary, eviction, harness.now, harness);
    harness.pass(500);
    expect(sets(harness)).toEqual(Array(4).fill('1,2'));
    expect(new Set(harness.logs().map((row) => row.epoch)).size).toBe(1);
    expect(isEnding(harness)).toBe(true);
  });

  test.each(['former', 'new'])('continues from a copy of the %s log after a loss (D6)', (which) => {
    const { harness } = growing();
    harness.inDoubt = () => true;
    harness.pass(2000);
    const logs = which === 'new' ? numbers(harness.logs()) : [harness.logs()[0]!.ending![0]!.log];
    for (const server of [2, 3]) harness.alive.delete(server);
    harness.pass(3000);
    expect(sets(harness)).toEqual(Array(4).fill('1'));
    harness.alive.delete(1);
    harness.alive.set(2, 1);
    const copy = { ballot: 1, last: 5, commitPoint: 5, records: 3, exact: true };
    harness.copies.set(
      2,
      logs.map((log) => ({ ...copy, log })),
    );
    harness.pass(3000);
    const older = [{ records: 3 * logs.length }];
    expect(harness.operator.remove('id 1', true)).toMatchObject({ ok: true, lost: 0, older });
    harness.pass(100);
    expect(new Set(sets(harness))).toEqual(new Set(['2']));
    if (which === 'former') expect(harness.logs()[0]!.ending![0]!.log).toBe(logs[0]);
  });

  test('counts a log as lost that was to end together with one that has a copy (D6)', () => {
    const harness = founded(3);
    harness.leader.namespaces.create('other', Mode.Strong, 0, 4);
    harness.pass(500);
    harness.inDoubt = () => true;
    for (const server of [4, 5]) harness.register(server);
    harness.pass(3000);
    for (const server of [2, 3]) harness.alive.delete(server);
    harness.pass(3000);
    harness.alive.delete(1);
    const { ending } = harness.logs()[0]!;
    const [first, second] = ending!;
    const other = harness.view.rows[second!.buckets[0]!]!;
    const copy = { ballot: 1, last: 5, commitPoint: 5, records: 3, exact: true };
    const unfinished = { ballot: 0, last: 0, commitPoint: 0, records: 3, exact: false };
    const own = { ...unfinished, log: harness.view.rows[first!.buckets[0]!]!.log };
    harness.copies.set(2, [{ ...copy, log: first!.log }, own]);
    harness.copies.set(3, [{ ...unfinished, log: other.log }]);
    for (const server of [2, 3]) harness.alive.set(server, 1);
    harness.pass(3000);
    expect(harness.operator.remove('id 1', false, true)).toMatchObject({
      lost: second!.buckets.length,
      older: [{ server: 'id 2', buckets: first!.buckets.length }],
    });
  });

  test('continues from its own best copy if it was split while its primary was dead (D6)', () => {
    const harness = founded(3);
    harness.leader.namespaces.create('other', Mode.Strong, 0, 4);
    for (const server of [2, 3, 1]) {
      harness.alive.delete(server);
      harness.pass(8000);
    }
    const former = harness.logs();
    harness.unheard.set(4, [1]);
    for (const server of [4, 5]) harness.register(server);
    harness.pass(5000);
    expect(harness.logs().every(({ ending }) => ending)).toBe(true);
    const copy = { ballot: 1, last: 5, commitPoint: 5, records: 3, exact: true };
    for (const [at, { log }] of former.entries()) {
      harness.alive.set(2 + at, 1);
      harness.copies.set(2 + at, [{ ...copy, log }]);
    }
    harness.pass(3000);
    expect(harness.operator.remove('id 1', true)).toMatchObject({ ok: true, lost: 0 });
    harness.pass(100);
    expect(former.map(({ buckets }) => harness.view.rows[buckets[0]!]!.replicas)).toEqual([
      [2],
      [3],
    ]);
  });

  test('stays one when the change is cancelled meanwhile; the status shows that it waits', () => {
    const { harness } = growing();
    const ids = [1, 2, 3, 4].map((server) => `id ${server}`);
    expect(harness.operator.change(ids)).toEqual({ ok: true, replicas: 24 });
    expect(harness.leader.status(harness.now).viewChange.phase).toBe('waiting');
    harness.operator.steer({ cancel: true });
    harness.pass(1000);
    harness.finish();
    expect(sets(harness)).toEqual(['1,2,3']);
    expect(harness.view.rows.every((row) => learnersOf(row).length === 0)).toBe(true);
  });

  test('is not split while a lost replica of it is rebuilt (D6)', () => {
    const harness = founded(3);
    harness.alive.delete(3);
    harness.pass(2000);
    harness.alive.set(3, 1);
    harness.register(4);
    harness.pass(3000);
    // Server 3 learns. It may have the only other copy.
    expect(sets(harness)).toEqual(['1,2']);
    expect(isEnding(harness)).toBe(false);
    harness.admitAll();
    harness.pass(1000);
    expect(harness.logs()).toHaveLength(4);
    harness.finish();
    checkTable(harness);
  });

  test('moves as a whole when one server takes the place of another', () => {
    const harness = founded(3);
    harness.alive.delete(3);
    harness.pass(2000);
    harness.register(4);
    harness.pass(40_000);
    harness.finish();
    expect(sets(harness)).toEqual([expect.stringMatching(/^([124],?){3}$/)]);
  });
});

describe('a team with a server whose CPU is saturated', () => {
  test('has a log for each of its servers, and one again when there is time', () => {
    const harness = founded(3);
    const primary = harness.logs()[0]!.replicas[0]!;
    harness.busy.add(primary);
    harness.pass(3000);
    const leaders = harness.logs().map(({ replicas }) => replicas[0]);
    expect(leaders.toSorted()).toEqual([1, 2, 3]);
    checkTable(harness);
    // The next view leader does not know the loads at first.
    const again = harness.restart();
    for (const server of [1, 2, 3]) again.register(server, { clusterId: 'cluster' });
    again.busy.add(primary);
    again.pass(3000);
    expect(again.logs()).toHaveLength(3);
    again.busy.clear();
    again.pass(5000);
    expect(again.logs()).toHaveLength(1);
    checkTable(again);
  });

  test('stays as it is after the operator has cancelled moves', () => {
    const { harness } = growing();
    harness.operator.change([1, 2, 3, 4].map((server) => `id ${server}`));
    harness.operator.steer({ cancel: true });
    harness.pass(1000);
    harness.busy.add(1);
    harness.pass(3000);
    expect(harness.logs()).toHaveLength(1);
  });
});

describe('logs that have come to the same servers', () => {
  /** Four servers become three: their logs come to the same ones. */
  function shrinking(): LeaderHarness {
    const harness = founded(4);
    expect(harness.operator.change(['id 1', 'id 2', 'id 3']).ok).toBe(true);
    return harness;
  }

  test('are joined when nothing is missing', () => {
    const harness = shrinking();
    const before = Math.max(...numbers(harness.logs()));
    harness.pass(2000);
    expect(harness.logs()).toHaveLength(4);
    harness.finish();
    expect(harness.logs()).toHaveLength(1);
    expect(harness.logs()[0]!.log).toBeGreaterThan(before);
    expect(harness.view.change).toMatchObject({ phase: ChangePhase.Done, replicasMoved: 24 });
    checkTable(harness);
    const { epoch } = harness.view;
    harness.pass(5000);
    expect(harness.view.epoch).toBe(epoch);
  });

  test('are joined whatever the order of their secondaries', () => {
    const { view } = founded(3);
    const [row] = view.logs.values() as Iterable<LogRow> as [LogRow];
    const even = row.buckets.filter((bucket) => bucket % 2 === 0);
    const odd = row.buckets.filter((bucket) => bucket % 2 === 1);
    const table = tableOf([
      { ...row, log: 1, buckets: even, replicas: [1, 2, 3] },
      { ...row, log: 2, buckets: odd, replicas: [1, 3, 2] },
    ]);
    const harness = new LeaderHarness({ ...view, ...table! });
    for (const server of [1, 2, 3]) harness.register(server, { clusterId: 'cluster' });
    harness.pass(3000);
    expect(harness.logs()).toHaveLength(1);
    checkTable(harness);
  });

  test('of different pools stay apart', () => {
    const harness = founded(3);
    expect(harness.leader.namespaces.create('same', 1, 0, 4).ok).toBe(true);
    harness.finish();
    expect(harness.logs().map(({ buckets }) => [buckets[0], buckets.length])).toEqual([
      [0, 32],
      [32, 32],
    ]);
  });
});

test('joins, removals and failures in any order end with the fewest logs', () => {
  const harness = founded(2);
  for (const [what, server] of [
    ['join', 3] as const,
    ['join', 4] as const,
    ['join', 5] as const,
    ['lose', 2] as const,
    ['drain', 1] as const,
    ['join', 6] as const,
    ['lose', 4] as const,
    ['drain', 5] as const,
  ]) {
    if (what === 'join') harness.register(server);
    else if (what === 'drain') harness.operator.drain(`id ${server}`, false);
    else harness.alive.delete(server);
    harness.pass(40_000);
    harness.finish();
    harness.finish();
    checkTable(harness);
    expect(harness.view.rows.every((row) => row.replicas.join() === row.target.join())).toBe(true);
  }
  expect(sets(harness)).toEqual(['6,3']);
});
