import { describe, expect, test } from '@jest/globals';

import type { HeldCopy } from '../../../src/core/protocol/messages.js';
import { Mode, USUAL_HISTORY } from '../../../src/core/view/namespace.js';
import { survivorsOf } from '../../../src/core/view-leader/commands/server-removal.js';
import { MemberState } from '../../../src/core/view/view.js';
import { founded, type LeaderHarness } from '../leader-harness.js';

function copy(ballot: number, last: number, more: Partial<HeldCopy> = {}): HeldCopy {
  return { log: 0, ballot, last, commitPoint: last, records: last, exact: true, ...more };
}

/** Copies of all logs, with as many records in each bucket as the log has entries. */
function copiesOf(harness: LeaderHarness, ballot: number, last: number): HeldCopy[] {
  return harness.logs().map(({ log, buckets }) => {
    return copy(ballot, last, { log, records: last * buckets.length });
  });
}

/** Server 1 has the only in-sync copies and is dead; 2 and 3 are back with older ones. */
function alone(harness = founded(3)): LeaderHarness {
  for (const server of [2, 3]) {
    harness.alive.delete(server);
    harness.pass(8000);
  }
  harness.alive.delete(1);
  for (const server of [2, 3]) harness.alive.set(server, 1);
  harness.pass(8000);
  expect(harness.state(1)).toBe(MemberState.Down);
  expect(harness.view.rows.every(({ replicas }) => replicas.join() === '1')).toBe(true);
  return harness;
}

describe('removing the server with the only in-sync copies (D6)', () => {
  test('is refused while the reports may be from before a stall of the view leader', () => {
    const harness = alone();
    harness.stall(3000);
    const refused = harness.operator.remove('id 1', true);
    expect(refused).toMatchObject({ ok: false, code: 'NOT_YET_KNOWN' });
    harness.copies.set(2, copiesOf(harness, 5, 100));
    harness.pass(8000);
    expect(harness.operator.remove('id 1', true)).toMatchObject({ ok: true, lost: 0 });
  });

  test('continues from the most complete copy that a live server has', () => {
    const harness = alone();
    harness.copies.set(2, copiesOf(harness, 5, 100));
    harness.copies.set(3, copiesOf(harness, 5, 90));
    harness.pass(50);
    const older = [{ server: 'id 2', buckets: 32, records: 3200 }];
    expect(harness.operator.remove('id 1', false, true)).toEqual({
      ok: true,
      buckets: 32,
      lost: 0,
      older,
    });
    const before = harness.view;
    const refused = harness.operator.remove('id 1', false);
    expect(refused).toMatchObject({ ok: false, code: 'DATA_LOSS' });
    expect(refused.ok ? '' : refused.message).toMatch(
      /32 buckets would resume from the copy on server 2, which may be older \(it has at least 3200 records\)/,
    );
    harness.pass(50);
    expect(harness.view).toBe(before);
    expect(harness.operator.remove('id 1', true)).toMatchObject({ ok: true, lost: 0, older });
    harness.pass(50);
    for (const { replicas, epoch, founded: refounded, floor } of harness.view.rows) {
      expect(replicas).toEqual([2]);
      expect(refounded).toBe(epoch);
      // Writes wait for a second copy, as before (D2).
      expect(floor).toBe(2);
    }
  });

  test('raises the floor of versions, and the revisions of ordered namespaces', () => {
    const three = founded(3);
    three.leader.namespaces.create('ordered', Mode.Strong, 0, 0, USUAL_HISTORY);
    const harness = alone(three);
    harness.leader.clusterSettings.raiseVersions(2 ** 51);
    harness.pass(1000);
    expect(harness.operator.remove('id 1', true)).toMatchObject({ ok: true });
    harness.pass(50);
    const { parameters, namespaces } = harness.view;
    expect(parameters.versionFloor).toBeGreaterThan(2 ** 51 + 1_000_000);
    const revisions = Array.from(namespaces.values(), ({ firstRevision }) => firstRevision);
    expect(revisions).toEqual([parameters.versionFloor]);
  });

  test.each([0, 2 ** 51])('skips lost versions after a restart, by no clock: floor %d', (floor) => {
    const before = alone(founded(3));
    before.leader.clusterSettings.raiseVersions(floor);
    before.pass(50);
    const { epoch } = before.view;
    let highest = floor;
    for (let step = 0; step < 21; step += 1) {
      highest += 2 ** 29;
      before.highestVersions.set(2, highest);
      before.pass(50);
    }
    expect(before.view.epoch - epoch).toBeLessThanOrEqual(5);
    const harness = before.restart();
    for (const server of [2, 3]) harness.register(server);
    harness.pass(11_000);
    expect(harness.operator.remove('id 1', true)).toMatchObject({ ok: true });
    harness.pass(50);
    expect(harness.view.parameters.versionFloor).toBeGreaterThan(highest + 2 ** 31);
  });

  test('counts the time since a restore, also if reports have raised the floor since', () => {
    const harness = alone(founded(3));
    harness.leader.clusterSettings.raiseVersions(2 ** 51);
    harness.now += 10_000_000;
    harness.highestVersions.set(2, 2 ** 51 + 2 ** 31);
    harness.pass(20_000);
    expect(harness.operator.remove('id 1', true)).toMatchObject({ ok: true });
    harness.pass(50);
    expect((harness.view.parameters.versionFloor! - 2 ** 51) / 1e10).toBeCloseTo(1);
  });

  test('begins empty only where no live server has a copy, and says so before', () => {
    const two = founded(3);
    two.leader.namespaces.create('other', Mode.Strong, 0, 4);
    const harness = alone(two);
    harness.copies.set(3, copiesOf(harness, 5, 90).slice(1));
    harness.pass(50);
    const refused = harness.operator.remove('id 1', false);
    expect(refused.ok ? '' : refused.message).toMatch(/32 buckets would resume.*32 would be lost/);
    expect(harness.operator.remove('id 1', true)).toMatchObject({ ok: true, lost: 32 });
    harness.pass(50);
    expect(harness.logs().map(({ replicas }) => replicas.join())).toEqual(['2,3', '3']);
  });

  test('continues from a complete copy or begins empty, and a dry run says which', () => {
    const harness = alone();
    const unfinished = (records: number): HeldCopy[] =>
      copiesOf(harness, 0, 0).map((one) => ({ ...one, records, exact: false }));
    harness.copies.set(2, unfinished(500));
    harness.copies.set(3, copiesOf(harness, 5, 1));
    harness.pass(50);
    const complete = [{ server: 'id 3', buckets: 32, records: 32 }];
    expect(harness.operator.remove('id 1', false, true)).toMatchObject({ older: complete });
    harness.copies.set(3, unfinished(700));
    harness.pass(50);
    const refused = harness.operator.remove('id 1', false);
    expect(refused.ok ? '' : refused.message).toMatch(
      /32 would be lost entirely, as no live server has a complete copy/,
    );
    for (const isDryRun of [true, false]) {
      expect(harness.operator.remove('id 1', true, isDryRun)).toMatchObject({
        lost: 32,
        older: [],
      });
    }
  });

  test('waits until every live server has said what it has', () => {
    const harness = alone();
    harness.copies.set(2, copiesOf(harness, 5, 100));
    harness.pass(50);
    // It has started again, and was not heard since.
    harness.register(3, { incarnation: 2 });
    expect(harness.operator.remove('id 1', true)).toMatchObject({ code: 'NOT_YET_KNOWN' });
    harness.pass(50);
    expect(harness.operator.remove('id 1', true)).toMatchObject({ ok: true });
  });

  test('is refused while another server hears it: it may still serve (V2)', () => {
    const harness = alone();
    harness.heard.set(3, [1]);
    harness.pass(50);
    const refused = harness.operator.remove('id 1', true);
    expect(refused).toMatchObject({ ok: false, code: 'SERVER_IS_UP' });
    expect(refused.ok ? '' : refused.message).toMatch(
      /server 3 still receives its messages.*process has exited/,
    );
  });

  test('continues from all copies that are equal', () => {
    const harness = alone();
    for (const server of [2, 3]) harness.copies.set(server, copiesOf(harness, 5, 100));
    harness.pass(50);
    expect(harness.operator.remove('id 1', true)).toMatchObject({ lost: 0 });
    harness.pass(50);
    expect(harness.logs().map(({ replicas }) => replicas.join())).toEqual(['2,3']);
  });
});

describe('a server that started again and was not compared with others', () => {
  /** Server 1 is back after all three were gone. */
  function back(): LeaderHarness {
    const again = founded(3).restart();
    again.register(1, { incarnation: 2 });
    again.unverified.set(1, Array.from(again.view.logs.keys()));
    again.copies.set(1, copiesOf(again, 5, 100));
    again.pass(20_000);
    return again;
  }

  test('is not left alone with a bucket unless that is accepted', () => {
    const harness = back();
    expect(harness.operator.remove('id 2', false)).toMatchObject({ ok: true });
    harness.pass(100);
    const refused = harness.operator.remove('id 3', false);
    expect(refused).toMatchObject({ ok: false, code: 'DATA_LOSS' });
    expect(refused.ok ? '' : refused.message).toMatch(/32 buckets would resume.*server 1/);
    harness.pass(100);
    expect(harness.view.rows.every(({ replicas }) => replicas.length === 2)).toBe(true);
    expect(harness.operator.remove('id 3', true)).toMatchObject({ ok: true, lost: 0 });
    harness.pass(100);
    expect(harness.view.rows.every(({ replicas }) => replicas.join() === '1')).toBe(true);
  });

  test('is named by status, with the servers that it waits for', () => {
    const harness = back();
    const { problems } = harness.leader.status(0);
    const at = problems.findIndex(({ kind }) => kind === 'log-unverified');
    expect(problems[at]).toEqual({ kind: 'log-unverified', server: 1, servers: [2, 3] });
    expect(harness.remedies(problems.slice(0, at)).join()).toContain('server remove 2');
  });
});

test('a bucket is not left to a server that is down, unless that is accepted', () => {
  const harness = founded(5);
  const [bucket, row] = [...harness.view.rows.entries()][0]!;
  const [live, ...gone] = row.replicas;
  harness.alive.delete(live!);
  harness.pass(8000);
  for (const server of gone) harness.alive.delete(server);
  harness.pass(8000);
  const [first] = gone;
  expect(harness.operator.remove(`id ${first}`, false)).toMatchObject({ code: 'DATA_LOSS' });
  expect(harness.operator.remove(`id ${first}`, true)).toMatchObject({ ok: true });
  harness.pass(100);
  expect(harness.view.rows[bucket]!.replicas).toEqual(gone.slice(1));
});

describe('the most complete copy', () => {
  const of = (copies: Record<number, HeldCopy>): readonly number[] =>
    survivorsOf(new Map(Object.entries(copies).map(([server, one]) => [Number(server), one])))
      ?.replicas ?? [];

  test('is the one with the newest ballot, then the one with the longest log', () => {
    expect(of({})).toEqual([]);
    expect(of({ 1: copy(3, 500), 2: copy(4, 100), 3: copy(4, 90) })).toEqual([2]);
  });

  test('shares the replica set with copies that have all that is committed in it', () => {
    const best = copy(4, 100, { commitPoint: 95 });
    expect(of({ 1: copy(4, 94), 2: copy(4, 95), 3: best, 4: copy(3, 99) })).toEqual([3, 2]);
    // A snapshot may have brought records that the other one lacks.
    expect(of({ 2: copy(4, 95, { exact: false }), 3: best })).toEqual([3]);
  });
});

describe('servers that vanish together', () => {
  test('are taken out when a server that is left misses them; their buckets continue', () => {
    const harness = founded(5);
    for (const server of [1, 2, 3]) harness.alive.delete(server);
    harness.pass(2000);
    expect(harness.problem('mass-failure')).toMatchObject({ silent: 3, all: 5 });
    harness.unheard.set(4, [1, 2, 3]);
    harness.pass(100);
    expect(harness.kinds).not.toContain('mass-failure');
    expect([1, 2, 3].map((server) => harness.state(server))).toEqual(
      Array(3).fill(MemberState.Down),
    );
    for (const { replicas } of harness.view.rows) {
      const isLive = replicas.some((server) => server > 3);
      expect(replicas.every((server) => server > 3)).toBe(isLive);
    }
  });

  test('do not hold back the others when they were drained before', () => {
    const harness = founded(5);
    for (const server of [1, 2, 3]) harness.operator.drain(`id ${server}`, false);
    harness.pass(500);
    for (let round = 0; round < 6; round += 1) {
      harness.admitAll();
      harness.pass(500);
    }
    for (const server of [1, 2, 3]) harness.alive.delete(server);
    harness.pass(1200);
    expect(harness.kinds).not.toContain('mass-failure');
    harness.alive.delete(4);
    harness.pass(6000);
    expect(harness.view.rows.every(({ replicas }) => replicas.join() === '5')).toBe(true);
  });

  test('can be removed although the view has them as up', () => {
    const harness = founded(3);
    for (const server of [2, 3]) harness.alive.delete(server);
    harness.pass(10_000);
    const at = harness.kinds.indexOf('mass-failure');
    expect(at).toBeGreaterThan(0);
    expect(harness.remedies(harness.problems.slice(0, at))).toContain('kvs-client server remove 2');
    expect(harness.state(2)).toBe(MemberState.Up);
    expect(harness.operator.remove('id 2', false)).toMatchObject({ ok: true, lost: 0 });
    harness.pass(100);
    expect(harness.view.rows.every(({ replicas }) => replicas.join() === '1')).toBe(true);
  });

  test('an operator can remove two of three servers that are gone', () => {
    const again = founded(3).restart();
    again.register(1, { incarnation: 2 });
    again.pass(120_000);
    expect(again.operator.remove('id 2', false)).toMatchObject({ ok: true });
    again.pass(100);
    expect(again.operator.remove('id 3', false)).toMatchObject({ ok: true });
    again.pass(100);
    expect(again.view.rows.every(({ replicas }) => replicas.join() === '1')).toBe(true);
  });
});

test('a server that runs is not given up with what only it has', () => {
  const harness = founded(2);
  harness.pass(2000);
  harness.alive.delete(1);
  harness.pass(3000);
  harness.alive.set(1, 1);
  harness.refusing.add(2);
  harness.unheard.set(1, [2]);
  harness.unheard.set(2, [1]);
  harness.pass(8000);
  expect(harness.view.rows[0]!.replicas).toEqual([2]);
  expect(harness.operator.remove('id 2', true)).toMatchObject({ ok: false, code: 'SERVER_IS_UP' });
});
