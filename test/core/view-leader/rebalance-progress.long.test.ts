import { describe, expect, test } from '@jest/globals';

import { reconfigure } from '../../../src/core/protocol/messages.js';
import { ChangePhase, learnersOf } from '../../../src/core/view/view.js';
import { founded, type LeaderHarness } from '../leader-harness.js';

/** A fifth server has just joined. Its change is planned, and waits for the counts of the others. */
function planned(): LeaderHarness {
  const harness = founded(4);
  harness.register(5);
  for (const server of [1, 2, 3, 4]) harness.behind.add(server);
  harness.pass(1000);
  return harness;
}

function start(harness: LeaderHarness): void {
  harness.behind.clear();
  harness.pass(100);
}

/** The learners of one log have caught up, and no others. Returns the number of replicas. */
function admitOne(harness: LeaderHarness): number {
  const row = harness.logs().find((one) => learnersOf(one).length > 0)!;
  harness.admit(row);
  harness.pass(500);
  return row.buckets.length;
}

/** A transfer to server 5 that has not begun. */
function transferIn(harness: LeaderHarness) {
  const { log } = harness.logs().find((row) => learnersOf(row).includes(5))!;
  return { log, to: 5, pages: 0, recordsSent: 0, bytesSent: 0, recordsPlanned: 0, bytesPlanned: 0 };
}

describe('a counted view change (V4)', () => {
  test('counts a finished copy once, although the last heartbeat still lists it', () => {
    const harness = planned();
    start(harness);
    const transfer = { ...transferIn(harness), recordsSent: 10 };
    harness.vectors.set(1, [transfer]);
    harness.admit(harness.view.logs.get(transfer.log)!);
    harness.pass(500);
    const { viewChange } = harness.leader.status(harness.now);
    expect(viewChange).toMatchObject({
      phase: 'moving',
      recordsMoved: harness.view.change.recordsSent,
    });
  });

  test('counts a copy once if its server is slow before the admission is published', () => {
    const harness = founded(3, { slowAfterMs: 40 });
    harness.register(4);
    harness.pass(2000);
    const { replicasPlanned, replicasLeast } = harness.view.change;
    harness.admit(harness.logs().find((row) => learnersOf(row).includes(4))!);
    const report = (lagMs: number, keptUpMs: number): void => {
      const pace = { server: 4, epoch: harness.view.epoch, lagMs, othersMs: 2 };
      harness.leader.step(1, { type: 'paceReport', ...pace, keptUpMs }, harness.now, harness);
      harness.pass(5000);
    };
    report(80, 0);
    expect(harness.logs().filter(({ replicas }) => replicas.includes(4))).toEqual([]);
    expect(harness.view.change).toMatchObject({ replicasMoved: 0, recordsSent: 0 });
    report(0, 5000);
    harness.finish();
    const counts = { replicasPlanned, replicasLeast, replicasMoved: replicasPlanned };
    expect(harness.view.change).toMatchObject({ phase: ChangePhase.Done, ...counts });
  });

  test('is still reported after a server has only caught up', () => {
    const harness = planned();
    start(harness);
    harness.finish();
    const { replicasMoved } = harness.view.change;
    harness.kill(2);
    harness.pass(5000);
    harness.register(2);
    harness.finish();
    expect(harness.leader.status(harness.now)).toMatchObject({
      viewChange: { replicasMoved: 0 },
      lastMove: { replicasMoved },
    });
  });

  test('is not reported by a view leader that has started after its end', () => {
    const harness = planned();
    start(harness);
    harness.finish();
    const again = harness.restart();
    again.pass(1000);
    expect(again.leader.status(again.now).lastMove).toBeUndefined();
  });

  test('is reported as a whole if a slow server has interrupted it', () => {
    const harness = founded(4, { slowAfterMs: 40 });
    harness.kill(4);
    while (harness.view.change.replicasPlanned === 0) harness.pass(10_000);
    const { replicasPlanned } = harness.view.change;
    for (const row of harness.logs()) if (!learnersOf(row).includes(3)) harness.admit(row);
    harness.pass(500);
    for (const [lagMs, keptUpMs] of [
      [80, 0],
      [0, 5000],
    ] as const) {
      const pace = { server: 3, epoch: harness.view.epoch, lagMs, othersMs: 2 };
      const reporter = harness.logs().find(({ replicas }) => replicas[0] !== 3)!.replicas[0]!;
      harness.leader.step(
        reporter,
        { type: 'paceReport', ...pace, keptUpMs },
        harness.now,
        harness,
      );
      harness.pass(5000);
    }
    harness.finish();
    expect(harness.view.change.replicasMoved).toBeLessThan(replicasPlanned);
    expect(harness.leader.status(harness.now).lastMove?.replicasMoved).toBe(replicasPlanned);
  });

  test('has a warning after a minute without a page', () => {
    const harness = planned();
    start(harness);
    harness.pass(61_000);
    const { servers, stalledMs } = harness.problem('move-stalled')!;
    expect(servers).toContain(5);
    expect(Math.floor(stalledMs / 10_000)).toBe(6);
    expect(harness.leader.status(harness.now).viewChange.stalledMs).toBeGreaterThan(60_000);
    harness.vectors.set(1, [{ ...transferIn(harness), pages: 1 }]);
    harness.pass(500);
    expect(harness.kinds).not.toContain('move-stalled');
  });

  test('has no such warning when a server returns from a long reboot', () => {
    const harness = founded(3);
    harness.kill(3);
    harness.pass(70_000);
    harness.register(3, { incarnation: 2 });
    harness.pass(500);
    const { viewChange } = harness.leader.status(harness.now);
    expect(viewChange.phase).toBe('moving');
    expect(harness.kinds).not.toContain('move-stalled');
  });

  test('starts when every server with something to send has counted under the plan', () => {
    const harness = planned();
    const learning = harness.logs().filter((row) => learnersOf(row).length > 0);
    const [last, ...others] = Array.from(new Set(learning.map(({ replicas }) => replicas[0]!)));
    expect(others.length).toBeGreaterThan(0);
    expect(harness.view.change.phase).toBe(ChangePhase.Prime);
    const { viewChange } = harness.leader.status(harness.now);
    expect(viewChange.phase).toBe('counting');
    expect(viewChange.waitsFor).toEqual({
      kind: 'awaits-counts',
      servers: expect.arrayContaining([last, ...others]),
    });
    expect(viewChange.waitsFor).toMatchObject({ servers: expect.not.arrayContaining([5]) });
    const count = transferIn(harness);
    harness.vectors.set(1, [{ ...count, recordsPlanned: 100, bytesPlanned: 1000 }]);
    harness.vectors.set(2, [{ ...count, recordsPlanned: 50, bytesPlanned: 500 }]);
    for (const server of others) harness.behind.delete(server);
    harness.pass(500);
    expect(harness.view.change.phase).toBe(ChangePhase.Prime);
    harness.behind.delete(last!);
    harness.pass(500);
    expect(harness.view.change).toMatchObject({
      phase: ChangePhase.Move,
      recordsExpected: 150,
      bytesExpected: 1500,
    });
  });

  test('does not wait for the count of a server that went down', () => {
    const harness = planned();
    for (const server of [1, 2, 4]) harness.behind.delete(server);
    harness.alive.delete(3);
    harness.pass(5000);
    expect(harness.view.change.phase).toBe(ChangePhase.Move);
  });

  test('leaves out what a server counted before it went down, as its successors count it', () => {
    const harness = planned();
    const count = transferIn(harness);
    harness.vectors.set(1, [{ ...count, recordsPlanned: 100, bytesPlanned: 1000 }]);
    harness.vectors.set(3, [{ ...count, recordsPlanned: 50, bytesPlanned: 500 }]);
    harness.pass(500);
    for (const server of [1, 2, 4]) harness.behind.delete(server);
    harness.alive.delete(3);
    harness.pass(5000);
    expect(harness.view.change).toMatchObject({ recordsExpected: 100, bytesExpected: 1000 });
    const { viewChange, members } = harness.leader.status(harness.now);
    expect(viewChange).toMatchObject({ recordsPlanned: 100, bytesPlanned: 1000 });
    expect(members.map(({ recordsToSend }) => recordsToSend)).toEqual([100, 0, 0, 0, 0]);
    expect(members.map(({ recordsToGet }) => recordsToGet)).toEqual([0, 0, 0, 0, 100]);
  });

  test('hands nothing over of which the receiver has counted less than the sender', () => {
    const harness = planned();
    start(harness);
    const row = harness.logs().find((one) => learnersOf(one).length > 0)!;
    const short = reconfigure({
      log: row.log,
      bucketEpoch: row.epoch,
      admit: learnersOf(row)[0]!,
      recordsSent: 10,
      recordsTaken: 9,
      bytesSent: 100,
    });
    harness.leader.step(row.replicas[0]!, short, harness.now, harness);
    harness.pass(1000);
    expect(harness.view.logs.get(row.log)).toBe(row);
    expect(harness.view.change.replicasMoved).toBe(0);
  });

  test('is done when everything is in its place and the counts match', () => {
    const harness = planned();
    const { replicasPlanned, replicasLeast } = harness.view.change;
    // The fair share of the newcomer.
    expect(replicasLeast).toBeGreaterThanOrEqual(19);
    expect(replicasPlanned).toBeLessThan(1.5 * replicasLeast);
    start(harness);
    harness.finish();
    const records = 10 * replicasPlanned;
    expect(harness.view.change).toMatchObject({
      phase: ChangePhase.Done,
      replicasPlanned,
      replicasMoved: replicasPlanned,
      replicasLeast,
      recordsSent: records,
      recordsTaken: records,
    });
    expect(harness.view.rows.every(({ before }) => before.length === 0)).toBe(true);
    expect(harness.events()).toContainEqual({
      kind: 'move-finished',
      number: expect.any(Number),
      records,
    });
    expect(harness.leader.status(harness.now).viewChange.phase).toBe('idle');
  });

  test('continues where it was after a restart of the view leader', () => {
    const harness = planned();
    start(harness);
    const { number, replicasPlanned } = harness.view.change;
    const moved = admitOne(harness);
    const again = harness.restart();
    for (const server of [1, 2, 3, 4, 5]) again.register(server, { incarnation: 1 });
    again.pass(3000);
    expect(again.view.change).toMatchObject({
      number,
      replicasMoved: moved,
      recordsSent: 10 * moved,
    });
    again.finish();
    const change = { number, phase: ChangePhase.Done, recordsSent: 10 * replicasPlanned };
    expect(again.view.change).toMatchObject(change);
  });

  test('takes in a second plan', () => {
    const harness = planned();
    start(harness);
    const replicasMoved = admitOne(harness);
    const { number } = harness.view.change;
    harness.register(6);
    harness.pass(1000);
    expect(harness.view.change).toMatchObject({ number, replicasMoved });
    harness.finish();
    expect(harness.view.change).toMatchObject({ number, phase: ChangePhase.Done });
    const held = [1, 2, 3, 4, 5, 6].map(
      (server) => harness.view.rows.filter(({ replicas }) => replicas.includes(server)).length,
    );
    expect(Math.max(...held) - Math.min(...held)).toBeLessThanOrEqual(3);
  });

  test('that is cancelled goes back to the table before it, counted as well', () => {
    const harness = planned();
    const before = harness.view.rows.map(({ before: old, target }) =>
      old.length > 0 ? old : target,
    );
    start(harness);
    const moved = admitOne(harness);
    expect(harness.operator.steer({ cancel: true })).toEqual({ ok: true });
    harness.pass(500);
    expect(harness.view.change).toMatchObject({ cancelled: true, replicasPlanned: 2 * moved });
    harness.finish();
    expect(harness.view.rows.map(({ replicas }) => replicas)).toEqual(before);
    const { phase, replicasMoved } = harness.view.change;
    expect({ phase, replicasMoved }).toEqual({ phase: ChangePhase.Done, replicasMoved: 2 * moved });
    expect(harness.logs()).toHaveLength(4);
    // Neither time nor a restart plans it again; an operator does.
    const again = harness.restart();
    again.pass(5000);
    expect(again.view.rows.some(({ target }) => target.includes(5))).toBe(false);
    again.operator.steer({ paused: true });
    again.operator.steer({ paused: false });
    for (const server of [1, 2, 3, 4]) again.register(server, { incarnation: 1 });
    again.pass(500);
    expect(again.view.rows.some(({ target }) => target.includes(5))).toBe(true);
  });

  test('cancelled before anything moved, it is over at once', () => {
    const harness = planned();
    start(harness);
    harness.operator.steer({ cancel: true });
    harness.pass(500);
    expect(harness.view.change).toMatchObject({ phase: ChangePhase.Done, cancelled: true });
    expect(harness.view.rows.every((row) => learnersOf(row).length === 0)).toBe(true);
  });

  test('a cancelled drain keeps the server', () => {
    const harness = founded(4);
    harness.operator.drain('id 2', false);
    harness.pass(500);
    harness.operator.steer({ cancel: true });
    harness.pass(500);
    expect(harness.view.members.get(2)?.drained).toBe(false);
    expect(harness.view.rows.every((row) => learnersOf(row).length === 0)).toBe(true);
  });

  test('cancelled, it keeps the replicas that it added', () => {
    const harness = founded(1);
    harness.register(2);
    harness.register(3);
    harness.pass(1000);
    harness.admitAll();
    harness.operator.steer({ cancel: true });
    harness.finish();
    expect(harness.view.rows.every(({ replicas }) => replicas.length === 3)).toBe(true);
  });

  test('cancelling before there are buckets does not keep the cluster from being founded', () => {
    const harness = founded(0);
    harness.register(1);
    harness.operator.steer({ cancel: true });
    harness.pass(1000);
    expect(harness.view.rows).toHaveLength(32);
  });
});

describe('setting the membership in one step', () => {
  test('gives the data to these servers and takes it from the others', () => {
    const harness = founded(5);
    expect(harness.operator.change(['id 1', 'id 2', 'id 4'])).toMatchObject({ ok: true });
    harness.finish();
    const holders = new Set(harness.view.rows.flatMap(({ replicas }) => replicas));
    expect([...holders].toSorted()).toEqual([1, 2, 4]);
    expect(harness.operator.change(['id 3', 'id 4', 'id 5'])).toMatchObject({ ok: true });
    harness.finish();
    const then = new Set(harness.view.rows.flatMap(({ replicas }) => replicas));
    expect([...then].toSorted()).toEqual([3, 4, 5]);
  });

  test('is refused with the reason', () => {
    const harness = founded(3);
    expect(harness.operator.change(['id 1', 'id 9'])).toMatchObject({ code: 'UNKNOWN_SERVER' });
    expect(harness.operator.change(['id 1'])).toMatchObject({ code: 'TOO_FEW_SERVERS' });
    harness.alive.delete(3);
    harness.pass(5000);
    harness.operator.remove('id 3', false);
    const gone = harness.operator.change(['id 1', 'id 2', 'id 3']);
    expect(gone).toMatchObject({ code: 'SERVER_IS_GIVEN_UP' });
  });
});

describe('the status of a move', () => {
  test('is not idle until the servers have dropped their former copies', () => {
    const harness = planned();
    start(harness);
    while (harness.leader.status(harness.now).viewChange.phase === 'moving') {
      harness.admitAll();
      // The heartbeats that arrive meanwhile were sent before the last hand-over.
      for (const server of [1, 2, 3, 4]) harness.behind.add(server);
      harness.stall(300);
      harness.leader.flush(harness.now, harness.now, harness);
    }
    expect(harness.leader.status(harness.now).viewChange.phase).toBe('dropping');
    start(harness);
    harness.finish();
    expect(harness.leader.status(harness.now).viewChange.phase).toBe('idle');
  });

  test('is not idle while a server reports a copy that it kept for its successors', () => {
    const harness = founded(4);
    harness.finish();
    const { log } = harness.view.rows.find(({ target }) => !target.includes(4))!;
    harness.copies.set(4, [{ log, ballot: 1, last: 1, commitPoint: 1, records: 1, exact: true }]);
    harness.pass(500);
    expect(harness.leader.status(harness.now).viewChange.phase).toBe('dropping');
    harness.copies.clear();
    harness.pass(500);
    expect(harness.leader.status(harness.now).viewChange.phase).toBe('idle');
  });

  test('shows the check before a release on the server that has the most records left', () => {
    const harness = founded(3);
    harness.checks.set(1, { recordsChecked: 900, recordsToCheck: 1000 });
    harness.checks.set(2, { recordsChecked: 200, recordsToCheck: 800 });
    harness.pass(500);
    expect(harness.leader.status(harness.now).viewChange).toMatchObject(harness.checks.get(2)!);
  });

  test('is idle while a copy stays for lost keys, and warns; a drain waits for it (M1, M2)', () => {
    const harness = founded(4);
    const status = () => harness.leader.status(harness.now);
    harness.finish();
    const { log } = harness.view.rows.find(({ target }) => !target.includes(4))!;
    harness.copies.set(4, [{ log, ballot: 1, last: 1, commitPoint: 1, records: 1, exact: true }]);
    harness.keptForDamage = (server) => (server === 4 ? [log] : []);
    harness.pass(500);
    expect(status().viewChange.phase).toBe('idle');
    expect(status().problems).toContainEqual({ kind: 'copy-kept', server: 4 });
    harness.operator.drain('id 4', false);
    harness.pass(2000);
    harness.finish();
    const [kept] = harness.view.logs.keys();
    harness.unreleased = harness.keptForDamage = (server) => (server === 4 ? [kept!] : []);
    harness.pass(500);
    expect(status().viewChange.phase).toBe('dropping');
    expect(status().viewChange.waitsFor).toEqual({ kind: 'copy-kept', server: 4 });
  });

  test('is not idle during a reshard that only drops copies', () => {
    const harness = founded(4, { policy: 'shards', shardCount: 1 });
    const phase = (): string => harness.leader.status(harness.now).viewChange.phase;
    harness.finish();
    harness.inDoubt = () => true;
    expect(harness.leader.shards.reshard(2)).toMatchObject({ ok: true });
    harness.pass(2000);
    expect(phase()).toBe('dropping');
    harness.inDoubt = () => false;
    harness.finish();
    expect(phase()).toBe('idle');
  });

  test('counts a bucket once, even if two servers have reported it as theirs', () => {
    const harness = planned();
    const all = harness.view.rows.map((_, bucket) => ({ bucket, records: 10, bytes: 100 }));
    for (const server of [1, 5]) harness.census.set(server, all);
    start(harness);
    expect(harness.leader.status(harness.now).records).toBe(10 * all.length);
  });
});
