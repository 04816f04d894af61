// D6, V2: after a planned stop, only a copy that ends with the seal resumes a log.
import { describe, expect, test } from '@jest/globals';

import { standInAdvice } from '../../../src/core/reports/problem-texts.js';
import { ABSENT_MS } from '../../../src/core/view/replica-set-changes.js';
import { SETTLE_MS } from '../../../src/core/view/seals.js';
import { founded, type LeaderHarness } from '../leader-harness.js';

const END = { last: 10, ballot: 7 };
const EMPTIES = [4, 5].map((previousBallot) => ({ previousBallot, version: 0, atMs: 0 }));

/** Lets servers say that they stop, until the view leader has reacted. */
function leave(harness: LeaderHarness, ...servers: number[]): void {
  for (const server of servers) harness.alive.delete(server);
  for (let round = 0; round < 4; round += 1) {
    for (const server of servers) harness.beat(server, 1, true);
    harness.pass(50);
  }
}

/** Stops three servers in these groups. The primary of the last group seals every log. */
function stopped(harness: LeaderHarness, groups: number[][]): LeaderHarness {
  for (const group of groups) leave(harness, ...group);
  for (const { log, replicas } of harness.logs()) {
    const seal = { log, ...END, empties: EMPTIES, mates: [2], resumed: false };
    harness.seals.set(replicas[0]!, [...(harness.seals.get(replicas[0]!) ?? []), seal]);
  }
  leave(harness, ...groups.at(-1)!);
  return harness.restart();
}

function start(harness: LeaderHarness, server: number, end = END): void {
  const logs = harness.logs().map(({ log }) => log);
  const copy = { ...end, commitPoint: end.last, records: 1, exact: true };
  harness.copies.set(
    server,
    logs.map((log) => ({ log, ...copy })),
  );
  harness.unverified.set(server, logs);
  harness.register(server, { incarnation: 2 });
  harness.pass(200);
}

function setsOf(harness: LeaderHarness): string[] {
  return Array.from(new Set(harness.logs().map(({ replicas }) => replicas.toSorted().join())));
}

describe('after servers were stopped one by one', () => {
  const inTurn = (): LeaderHarness => stopped(founded(3), [[1], [2], [3]]);

  test.each([
    ['with the same end', END, '2'],
    ['that lacks only the empty last entry', { last: 9, ballot: 5 }, '2'],
    ['that lacks both empty entries', { last: 8, ballot: 4 }, '2'],
    ['with another entry before the empty ones', { last: 8, ballot: 5 }, '3'],
    ['that lacks a write', { last: 7, ballot: 4 }, '3'],
    ['with another entry', { last: 10, ballot: 5 }, '3'],
    ['with a further entry', { last: 11, ballot: 7 }, '3'],
  ])('a new view leader that gets a copy %s (%j) leaves the log to server %s', (_, end, set) => {
    const harness = inTurn();
    start(harness, 2, end);
    expect(setsOf(harness)).toEqual([set]);
    expect(harness.logs().map(({ founded: epoch }) => epoch)).toEqual(harness.logs().map(() => 0));
  });

  test('no copy resumes a log whose last replica has registered again', () => {
    const harness = inTurn();
    start(harness, 3);
    harness.kill(3);
    start(harness, 2);
    harness.pass(2 * ABSENT_MS);
    expect(setsOf(harness)).toEqual(['3']);
  });

  test('the last replica keeps the seal as proof of its log until it has compared that', () => {
    const harness = inTurn();
    const seals = (): unknown[] => harness.logs().map(({ seal }) => seal?.resumed);
    start(harness, 3);
    expect(new Set(seals())).toEqual(new Set([true]));
    harness.unverified.set(3, []);
    harness.pass(200);
    expect(new Set(seals())).toEqual(new Set([undefined]));
  });

  test('a seal is used once, because the server that resumed the log may serve', () => {
    const harness = inTurn();
    start(harness, 2);
    harness.kill(2);
    start(harness, 1);
    harness.pass(2 * ABSENT_MS);
    expect(setsOf(harness)).toEqual(['2']);
  });

  test('status and the refusal of a removal name the server that would do', () => {
    const harness = inTurn();
    start(harness, 1, { last: 8, ballot: 5 });
    const standIns = { sealedBuckets: 32, standIns: [2] };
    expect(harness.problem('buckets-dead')).toMatchObject(standIns);
    expect(harness.operator.remove('id 3', false)).toMatchObject({
      code: 'DATA_LOSS',
      message: expect.stringContaining(standInAdvice(standIns)),
    });
    start(harness, 2, { last: 8, ballot: 5 });
    expect(harness.problems).not.toContainEqual(expect.objectContaining(standIns));
  });
});

test('a log whose floor has fallen gets no seal, and its last server is needed', () => {
  const before = founded(3, {}, { degradeAfterMs: 30_000 });
  leave(before, 1);
  leave(before, 2);
  before.pass(31_000);
  const harness = stopped(before, [[3]]);
  start(harness, 2);
  expect(setsOf(harness)).toEqual(['3']);
  expect(harness.operator.remove('id 3', false)).toMatchObject({
    code: 'DATA_LOSS',
    message: expect.stringMatching(/nothing was changed; start it again; or/),
  });
});

test('of two replicas that stopped together, one resumes the log, but no learner does', () => {
  const harness = stopped(founded(3), [[1], [2, 3]]);
  start(harness, 1);
  harness.pass(2 * ABSENT_MS);
  expect(setsOf(harness)).toEqual(['2,3']);
  start(harness, 3);
  expect(setsOf(harness)).toEqual(['3']);
});

test('a replica that stops stays in a set at its floor while that settles, but not for long', () => {
  const harness = founded(3);
  leave(harness, 1);
  const logs = harness.logs().map(({ log }) => log);
  for (const server of [2, 3]) harness.settling.set(server, logs);
  leave(harness, 2);
  expect(setsOf(harness)).toEqual(['2,3']);
  harness.pass(SETTLE_MS);
  expect(setsOf(harness)).toEqual(['3']);
});
