// The writes of a restore yield to those of applications (B1).
import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import {
  ConditionKind,
  NO_TTL,
  type Operation,
  stamped,
} from '../../../src/core/common/operation.js';
import { STEPS } from '../../../src/core/common/session-context.js';
import { Carts, Session } from './carts.js';

/** Begins a restore. The result makes its write of a key. */
function begin(carts: Carts): (key: string) => Operation {
  const since = { condition: ConditionKind.IfMissing, ifVersion: carts.cluster.now * STEPS };
  carts.cluster.pass(100);
  return (key) => Object.assign(new Session(carts, 'restore').write(key, 'saved'), since);
}

test.each([1, 2])('a value that server %i took keeps its time to live', (server) => {
  const carts = new Carts([1, 2]);
  const write = begin(carts);
  carts.cut(2);
  new Session(carts, 'anna').set(server, 'k', 'own', 60_000);
  carts.cluster.pass(100);
  for (const key of ['k', 'other']) expect(carts.cluster.run(1, write(key))?.code).toBe(Code.Ok);
  carts.heal();
  expect(carts.held('k')).toEqual(['own', 'own']);
  expect(new Session(carts, 'reader').ask(1, 'k')?.ttlMs).toBeGreaterThan(0);
  expect(carts.held('other')).toEqual(['saved', 'saved']);
});

test('a value from before the restore stays', () => {
  const carts = new Carts([1, 2]);
  new Session(carts, 'anna').set(1, 'k', 'own');
  carts.cluster.pass(1000);
  carts.cluster.run(2, begin(carts)('k'));
  carts.heal();
  expect(carts.held('k')).toEqual(['own', 'own']);
});

test.each([0, 60_000])('a key deleted %i ms ago is written, but not by a late copy', (ms) => {
  const carts = new Carts([1, 2]);
  const write = begin(carts);
  const anna = new Session(carts, 'anna');
  anna.delete(1, 'k');
  carts.cluster.pass(ms + 100);
  const first = write('k');
  carts.cluster.run(1, first);
  carts.heal();
  expect(carts.held('k')).toEqual(['saved', 'saved']);
  anna.delete(1, 'k');
  carts.cluster.pass(ms + 100);
  carts.cluster.run(2, first);
  carts.heal();
  expect(carts.held('k')).toEqual([null, null]);
});

test('a retry does not write a value again that has expired', () => {
  const carts = new Carts([1, 2]);
  const first = Object.assign(begin(carts)('k'), { ttlMs: 1000 });
  carts.cluster.run(1, first);
  carts.cluster.pass(1100);
  const retry = stamped(first, { ...first.stamp!, isFirm: true });
  expect(carts.cluster.run(1, retry)?.code).toBe(Code.Ok);
  expect(new Session(carts, 'reader').ask(1, 'k')?.found).toBe(false);
});

test('no value omits the time to live of its namespace', () => {
  const carts = new Carts([1, 2]);
  expect(new Session(carts, 'anna').set(1, 'k', 'v', NO_TTL)?.detail).toMatch('cannot opt out');
});
