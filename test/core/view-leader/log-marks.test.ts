// The view leader as a witness of how far each log had come (D2, D6).
import { describe, expect, test } from '@jest/globals';

import { makeBallot } from '../../../src/core/common/ids.js';
import { termOf } from '../../../src/core/view/terms.js';
import { founded, type LeaderHarness } from '../leader-harness.js';

const ALL = [1, 2, 3];

/** Lets a server report that every log has come this far. */
function report(harness: LeaderHarness, server: number, last: number, incarnation = 1): void {
  const marks = harness.logs().map(({ log, epoch }) => {
    return termOf(log, makeBallot(epoch, incarnation), last);
  });
  harness.more.set(server, { marks });
  harness.pass(100);
}

/** Starts a server again, with copies that end at `last`, and that may lack the marks. */
function restart(harness: LeaderHarness, server: number, last: number, incarnation = 2): void {
  const logs = harness.logs().map(({ log }) => log);
  const copy = { ballot: 1, last, commitPoint: last, records: last, exact: true };
  harness.register(server, { incarnation, start: harness.now, isFirst: true });
  harness.unverified.set(server, logs);
  harness.copies.set(
    server,
    logs.map((log) => ({ log, ...copy })),
  );
  harness.more.set(server, { outdated: last < markOf(harness) ? logs : [] });
}

function markOf(harness: LeaderHarness): number {
  return Math.min(...harness.logs().map(({ mark }) => mark?.last ?? 0));
}

function setsOf(harness: LeaderHarness): string[] {
  return Array.from(new Set(harness.logs().map(({ replicas }) => replicas.toSorted().join())));
}

/** All servers lose power at entry 9. Servers 1 and 2 return with entry 5 and 7. */
function twoOutdated(): LeaderHarness {
  const harness = founded(3);
  report(harness, 3, 9);
  harness.alive.clear();
  harness.pass(2000);
  restart(harness, 1, 5);
  restart(harness, 2, 7);
  for (const server of [1, 2]) harness.unheard.set(server, [3]);
  harness.pass(60_000);
  return harness;
}

describe('a mark', () => {
  test('makes no epoch while the cluster only writes', () => {
    const harness = founded(3);
    const { epoch } = harness.view;
    for (const last of [1, 2, 3]) report(harness, 1, last);
    expect(harness.view.epoch).toBe(epoch);
  });

  test.each([[[3]], [ALL]])('outlives the view leader once the servers %j are gone', (gone) => {
    const harness = founded(3);
    report(harness, 1, 9);
    for (const server of gone) harness.alive.delete(server);
    harness.pass(2000);
    expect(markOf(harness.restart())).toBe(9);
  });

  test('is stored once with the first ballot after a start', () => {
    const harness = founded(1);
    harness.register(1, { incarnation: 2 });
    for (const last of [4, 5]) report(harness, 1, last, 2);
    expect(markOf(harness)).toBe(4);
  });

  test('is raised by a learner only while no replica serves', () => {
    const harness = founded(3);
    harness.alive.delete(3);
    harness.pass(2000);
    harness.alive.set(3, 1);
    report(harness, 3, 9);
    for (const server of [1, 2]) restart(harness, server, 5);
    expect(markOf(harness)).toBe(0);
    harness.pass(100);
    expect(markOf(harness)).toBe(9);
  });
});

describe('outdated replicas', () => {
  test('wait for the sound one, which stays in the set', () => {
    const harness = twoOutdated();
    expect(setsOf(harness)).toEqual(['1,2,3']);
    expect(harness.leader.status(harness.now).unavailable).toBe(32);
    expect(harness.remedies()).toContain('kvs-client server resume 1 2 --accept-data-loss');
  });

  test('do not lose the sound one to the last heartbeat of a server that failed with it', () => {
    const harness = founded(3);
    report(harness, 3, 9);
    restart(harness, 1, 5);
    harness.pass(100);
    harness.alive.delete(3);
    harness.pass(400);
    harness.alive.delete(2);
    harness.pass(5000);
    expect(setsOf(harness)).toEqual(['1,2,3']);
  });

  test('do not continue by the removal of the sound one, unless the loss is accepted', () => {
    const harness = twoOutdated();
    expect(harness.operator.remove('id 3', false)).toMatchObject({ code: 'DATA_LOSS' });
    expect(harness.operator.remove('id 3', true)).toMatchObject({ older: [{ server: 'id 2' }] });
  });

  test('continue from the newest copy by an accepted loss, above all lost versions', () => {
    const harness = twoOutdated();
    expect(harness.operator.resume(['id 1'], false)).toMatchObject({ code: 'DATA_LOSS' });
    expect(markOf(harness)).toBe(9);
    expect(harness.operator.resume(['id 1'], true)).toMatchObject({ older: [{ server: 'id 2' }] });
    harness.pass(100);
    expect([setsOf(harness), markOf(harness)]).toEqual([['2'], 0]);
    expect(harness.view.parameters.versionFloor).toBeGreaterThan(9);
  });

  test('cannot be resumed once the sound one runs', () => {
    const harness = twoOutdated();
    restart(harness, 3, 9);
    harness.pass(100);
    expect(harness.operator.resume(['id 1'], true)).toMatchObject({ code: 'NOTHING_TO_RESUME' });
  });
});

test('a process from a directory with fewer starts is admitted, under new ballots', () => {
  const harness = founded(3);
  harness.register(1, { incarnation: 5 });
  restart(harness, 1, 0, 2);
  expect(harness.view.members.get(1)?.incarnation).toBe(2);
  expect(harness.logs().every(({ epoch }) => epoch === harness.view.epoch)).toBe(true);
});

test('kept writes are reported through restarts, until an operator gives them up', () => {
  const first = founded(3);
  first.more.set(3, { keptBuckets: 32 });
  first.pass(100);
  const harness = first.restart();
  for (const server of [1, 2]) harness.register(server);
  restart(harness, 3, 9);
  harness.pass(1000);
  expect(harness.problem('writes-missing')).toMatchObject({ server: 3, buckets: 32 });
  expect(harness.remedies().slice(0, 2)).toEqual([
    'kvs-server --data-dir DIRECTORY --extract kept',
    'kvs-client server resume 3 --accept-data-loss',
  ]);
  harness.alive.delete(3);
  harness.pass(12_000);
  expect(harness.operator.remove('id 3', false)).toMatchObject({ code: 'DATA_LOSS' });
  expect(harness.operator.resume(['id 3'], true)).toMatchObject({ discarded: 32 });
  harness.pass(100);
  expect(harness.remedies().join()).not.toContain('server resume');
});

test('a server whose clock is wrong leads no log until it is right', () => {
  const harness = founded(3);
  const primary = harness.view.rows[0]!.replicas[0]!;
  harness.more.set(primary, { isClockWrong: true });
  harness.pass(1000);
  expect(harness.view.rows.filter(({ replicas }) => replicas[0] === primary)).toEqual([]);
  expect(setsOf(harness)).toEqual(['1,2,3']);
  expect(harness.leader.status(harness.now).viewChange.phase).toBe('idle');
  harness.more.clear();
  harness.pass(1000);
  expect(harness.view.rows[0]!.replicas[0]).toBe(primary);
});
