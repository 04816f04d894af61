import { describe, expect, test } from '@jest/globals';

import { bucketOf } from '../../../src/core/view/key-location.js';
import { keyIn } from '../../../src/core/view/namespace.js';
import { Code } from '../../../src/core/common/codes.js';
import { keyedHash } from '../../../src/core/common/keyed-hash.js';
import { stamped } from '../../../src/core/common/operation.js';
import { type Context, STEPS } from '../../../src/core/common/session-context.js';
import { including } from '../../../src/core/common/version-vector.js';
import { rowOf, viewOf, withBuckets } from '../views.js';
import { Carts, Session, viewOfCarts } from './carts.js';

const FORGERIES: Record<string, (real: Context) => Partial<Context>> = {
  'a huge number': ({ seen }) => ({ seen: including(seen, 2, 2 ** 50) }),
  'the next number': ({ seen }) => ({ seen: including(seen, 2, seen.get(2)! + 1) }),
  'a number of the server itself': ({ seen }) => ({ seen: including(seen, 1, 2 ** 50) }),
  'an epoch': ({ proof }) => ({ epoch: 99, proof: { ...proof!, epoch: 99 } }),
  'a clock': ({ clock }) => ({ clock: clock + 3_600_000 * STEPS }),
  'an expiry time': ({ clock }) => ({ ended: clock + 4000 * STEPS }),
};

describe.each([false, true])('a forged context, on a replica that is cut off: %s (S2)', (isCut) => {
  test.each(Object.entries(FORGERIES))('is not stored, and not signed: %s', (_, forge) => {
    const carts = new Carts([1, 2]);
    const eve = new Session(carts, 'eve');
    eve.set(2, 'k', 'real');
    carts.cluster.pass(100);
    if (isCut) carts.cut(1);
    eve.context = { ...eve.context, ...forge(eve.context) };
    new Session(carts, 'ben').set(1, 'later', 'x');
    for (const key of ['k', 'later']) {
      eve.ask(1, key);
      expect(eve.set(1, 'k', 'forged')?.code).toBe(Code.Unavailable);
      expect(eve.send(1, stamped(eve.write('k', 'forged'), null))?.code).toBe(Code.Unavailable);
    }
    const anna = new Session(carts, 'anna');
    expect([anna.get(1, 'k'), anna.ask(1, 'other')?.code]).toEqual(['real', Code.Ok]);
  });
});

test('an epoch that a client has raised is not stored', () => {
  const carts = new Carts([1, 2]);
  const eve = new Session(carts, 'eve');
  for (const key of ['unsigned', 'signed']) {
    eve.context = { ...eve.context, epoch: 99 };
    expect(eve.set(1, key, 'x')?.code).toBe(Code.Ok);
    expect(new Session(carts, 'anna').ask(1, key)?.context?.epoch).toBe(1);
  }
});

test('a replica that is cut off accepts the write of a session that has seen more (D5)', () => {
  const carts = new Carts([1, 2]);
  carts.cut(1);
  const anna = new Session(carts, 'anna');
  anna.set(2, 'cause', 'A');
  expect(anna.set(1, 'effect', 'B')?.code).toBe(Code.Ok);
  const ben = new Session(carts, 'ben');
  expect([ben.get(1, 'effect'), ben.ask(1, 'cause')]).toEqual(['B', undefined]);
  carts.heal();
  expect(ben.get(1, 'cause')).toBe('A');
});

test('a signed context is accepted although a wrong wall clock has put it two days ahead', () => {
  const carts = new Carts([1, 2]);
  const { cluster } = carts;
  carts.cut(2);
  cluster.wallErrorsMs.set(2, 48 * 3_600_000);
  cluster.restart(2, 2);
  cluster.pass(1100);
  const anna = new Session(carts, 'anna');
  expect(anna.send(2, stamped(anna.write('cause', 'A'), null))?.code).toBe(Code.Ok);
  // Server 1 receives the signing key but not the write, like a server that holds other buckets.
  cluster.lost = ({ from, to, message }) => from !== to && message.type !== 'causalMark';
  carts.heal();
  expect(anna.set(1, 'effect', 'B')?.code).toBe(Code.Ok);
});

describe('servers without a common bucket', () => {
  const rows = [rowOf(1, [1, 2]), withBuckets(rowOf(1, [3, 4]), [1])];
  const view = { ...viewOf(1, rows, [1, 2, 3, 4]), namespaces: viewOfCarts(1, [1]).namespaces };
  const keyOf = (bucket: number): string =>
    [...'abcdefgh'].find((key) => bucketOf(keyIn(1, key), view) === bucket)!;
  const isBetween = ({ from, to }: { from: number; to: number }) => from <= 2 !== to <= 2;

  /** Returns a session that has written on server 1, and whose context has no signature. */
  function unsigned(carts: Carts): Session {
    const anna = new Session(carts, 'anna');
    expect(anna.set(1, keyOf(0), 'cause')?.code).toBe(Code.Ok);
    const { proof: _, ...context } = anna.context;
    anna.context = context;
    return anna;
  }

  test('repeat a lost mark until it is acknowledged, and then exchange none', () => {
    const carts = new Carts([1, 2, 3, 4], [], view);
    const { cluster } = carts;
    cluster.pass(2000);
    let [isLost, marks] = [true, 0];
    cluster.lost = (packet) => {
      return isBetween(packet) && packet.message.type === 'causalMark' && ++marks > 0 && isLost;
    };
    const anna = unsigned(carts);
    cluster.pass(2000);
    expect(anna.set(3, keyOf(1), 'effect')?.code).toBe(Code.Unavailable);
    isLost = false;
    cluster.pass(1000);
    expect(anna.set(3, keyOf(1), 'effect')?.code).toBe(Code.Ok);
    cluster.pass(2000);
    marks = 0;
    cluster.pass(3000);
    expect(marks).toBe(0);
  });

  test('exchange their numbers and keys again after a restart (D5)', () => {
    const carts = new Carts([1, 2, 3, 4], [], view);
    const { cluster } = carts;
    const anna = unsigned(carts);
    cluster.pass(3000);
    cluster.lost = isBetween;
    cluster.restart(3, 2);
    cluster.pass(1000);
    cluster.lost = () => false;
    cluster.pass(3000);
    cluster.lost = isBetween;
    expect(anna.set(3, keyOf(1), 'by evidence')?.code).toBe(Code.Ok);
    expect(anna.set(1, keyOf(0), 'by the new key')?.code).toBe(Code.Ok);
    expect(anna.set(3, keyOf(1), 'by the former key')?.code).toBe(Code.Ok);
  });
});

test('a client cannot pull the clock of writes ahead, at once or in steps', () => {
  const carts = new Carts([1, 2]);
  const eve = new Session(carts, 'eve');
  const start = carts.cluster.now;
  const accepted = Array.from({ length: 200 }, (_, at) => 1900 + at).filter((aheadMs) => {
    const write = eve.write('k', 'x', 0, (start + aheadMs) * STEPS);
    return eve.send(1, write, true)?.code === Code.Ok;
  });
  expect(accepted.at(-1)).toBe(2000);
});

test('the keyed hash agrees with the test vectors of HalfSipHash', () => {
  const key = [0x03020100, 0x07060504] as const;
  const messages = [[], [0x03020100], [0x03020100, 0x07060504]];
  expect(messages.map((words) => keyedHash(key, words))).toEqual([
    0xcb8b9591f8d21, 0xee55b178ae7d5, 0x5e4bc20e8feed,
  ]);
});
