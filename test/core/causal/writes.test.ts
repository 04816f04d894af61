import { describe, expect, test } from '@jest/globals';

import { STEPS } from '../../../src/core/common/session-context.js';
import { Code } from '../../../src/core/common/codes.js';
import { causalStore } from '../../../src/core/protocol/causal-record.js';
import type { ReplicaMeta } from '../../../src/core/protocol/messages.js';
import { recover } from '../cluster.js';
import { Carts, Session } from './carts.js';

describe('a causal write that is sent again (D4)', () => {
  test('takes effect once, though another server took it, and a late copy comes', () => {
    const carts = new Carts([1, 2]);
    const anna = new Session(carts, 'anna');
    const write = anna.write('k', 'A');
    // Server 1 does not answer: the first attempt is still on its way there.
    carts.cut(1);
    expect(anna.send(2, write, true)?.code).toBe(Code.Ok);
    const ben = new Session(carts, 'ben');
    expect(ben.get(2, 'k')).toBe('A');
    expect(ben.set(2, 'k', 'B')?.code).toBe(Code.Ok);
    carts.cluster.pass(2500);
    anna.send(1, write);
    carts.heal();
    expect(carts.held('k')).toEqual(['B', 'B']);
    expect(ben.get(1, 'k')).toBe('B');
  });

  test('does not come back once it was deleted, and the tombstone is gone', () => {
    const carts = new Carts([1, 2]);
    const anna = new Session(carts, 'anna');
    const write = anna.write('k', 'A');
    expect(anna.send(1, write)?.code).toBe(Code.Ok);
    expect(anna.delete(1, 'k')?.code).toBe(Code.Ok);
    carts.cluster.pass(5000);
    const { store } = carts.cluster.node(2);
    expect(Array.from(store.buckets.values()).every((records) => records.size === 0)).toBe(true);
    for (const server of [1, 2]) {
      const late = new Session(carts, 'late').send(server, write);
      expect([late?.code, late?.version]).toEqual([Code.StaleClock, expect.any(Number)]);
    }
    carts.cluster.pass(2000);
    expect(carts.held('k')).toEqual([null, null]);
  });

  test('is known again by a server that was killed meanwhile', () => {
    const carts = new Carts([1, 2]);
    const anna = new Session(carts, 'anna');
    const write = anna.write('k', 'A');
    expect(anna.send(1, write)?.code).toBe(Code.Ok);
    carts.cluster.restart(1, 2);
    carts.cluster.pass(2000);
    const again = anna.send(1, write, true);
    expect([again?.code, again?.version]).toEqual([Code.Ok, write.stamp?.clock]);
  });
});

describe('a causal write with an early clock', () => {
  test('is refused, so that a later write does not lose against an earlier one', () => {
    const carts = new Carts([1, 2]);
    const ahead = new Session(carts, 'ahead');
    const clock = (carts.cluster.now + 1500) * STEPS;
    expect(ahead.send(1, ahead.write('k', 'early', 0, clock))?.code).toBe(Code.Ok);
    const behind = new Session(carts, 'behind');
    const refused = behind.set(1, 'k', 'late');
    expect(refused?.code).toBe(Code.StaleClock);
    expect(refused?.version).toBe(clock);
    const next = behind.write('k', 'late', 0, (refused?.version ?? 0) + 1);
    expect(behind.send(1, next)?.code).toBe(Code.Ok);
    carts.cluster.pass(1000);
    expect(carts.held('k')).toEqual(['late', 'late']);
  });

  test('counts as concurrent with the later one when it cannot change any more', () => {
    const carts = new Carts([1, 2]);
    const anna = new Session(carts, 'anna');
    const write = anna.write('k', 'A');
    carts.cluster.pass(1000);
    new Session(carts, 'ben').set(1, 'k', 'B');
    expect(anna.send(1, write, true)?.code).toBe(Code.Ok);
    expect(anna.get(2, 'k')).toBe('B');
  });
});

describe('clocks of clients', () => {
  test('are refused if they are far ahead, so that none poisons a namespace', () => {
    const carts = new Carts([1, 2]);
    const anna = new Session(carts, 'anna');
    anna.context = { ...anna.context, clock: Number.MAX_SAFE_INTEGER - 1 };
    for (const result of [anna.ask(1, 'k'), anna.set(1, 'k', 'poison')]) {
      expect(result?.code).toBe(Code.Invalid);
      expect(result?.detail).toMatch(
        /session token has a timestamp \d+ hours ahead.*begin a new session/,
      );
    }
    const ben = new Session(carts, 'ben');
    const far = ben.write('k', 'poison', 0, Number.MAX_SAFE_INTEGER);
    const refused = ben.send(1, far);
    expect(refused?.code).toBe(Code.StaleClock);
    expect(refused?.version).toBeLessThanOrEqual(carts.cluster.now * STEPS);
    expect(ben.set(1, 'k', 'B')?.code).toBe(Code.Ok);
    expect(carts.held('k')).toEqual(['B', 'B']);
  });
});

test('a write reports the version that it replaced', () => {
  const anna = new Session(new Carts([1, 2]), 'anna');
  const results = [
    anna.set(1, 'k', 'A'),
    anna.set(1, 'k', 'B'),
    anna.delete(1, 'k'),
    anna.set(1, 'k', 'C'),
  ];
  const [first, second] = results.map((result) => result?.version);
  expect(results.map((result) => result?.previous)).toEqual([0, first, second, 0]);
});

test('a context that names many servers is refused', () => {
  const carts = new Carts([1, 2]);
  const session = new Session(carts, 'session');
  const seen = new Map(Array.from({ length: 65_537 }, (_, at) => [at + 100, 1] as const));
  session.context = { ...session.context, seen };
  expect(session.set(1, 'k', 'x')?.code === Code.Invalid).toBe(true);
});

test('a replay revives no write that a removed tombstone had superseded (D5)', () => {
  const carts = new Carts([1, 2]);
  const { cluster } = carts;
  carts.cut(2);
  new Session(carts, 'anna').set(2, 'key', 'older');
  cluster.pass(100);
  new Session(carts, 'ben').delete(1, 'key');
  const { machine, store, log } = cluster.node(1);
  const checkpoint = {
    self: 1,
    metas: machine.takeDirty() as Map<number, ReplicaMeta>,
    view: machine.view,
  };
  const end = log.length;
  carts.heal();
  cluster.pass(3000);
  expect(store.counts(causalStore(0)).records).toBe(0);
  // The store has received the writes after the checkpoint, too.
  recover(log.slice(end), store, checkpoint);
  expect(store.counts(causalStore(0)).records).toBe(0);
});
