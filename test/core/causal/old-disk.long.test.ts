import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { stamped } from '../../../src/core/common/operation.js';
import { Carts, Session, viewOfCarts } from './carts.js';

const ALL = [1, 2, 3];

/** Server 3 writes before and after its disk is copied. `restore` restarts it from the copy. */
function withCopy(): { carts: Carts; anna: Session; restore: () => void } {
  const carts = new Carts(ALL);
  const { cluster } = carts;
  const anna = new Session(carts, 'anna');
  for (const key of ['kept', 'deleted', 'deleted there']) anna.set(3, key, 'old');
  cluster.pass(100);
  const copy = [...cluster.node(3).log];
  for (let at = 0; at < 10; at += 1) anna.set(3, `lost ${at}`, 'lost');
  anna.delete(3, 'deleted');
  cluster.pass(100);
  anna.delete(1, 'deleted there');
  anna.set(1, 'there', 'lost');
  // The tombstones are removed.
  cluster.pass(5000);
  const restore = (): void => {
    cluster.node(3).log = [...copy];
    cluster.restart(3, 2);
  };
  return { carts, anna, restore };
}

function expectEverywhere(carts: Carts, values: Record<string, string | null>): void {
  const before = {
    kept: 'old',
    deleted: null,
    'deleted there': null,
    'lost 0': 'lost',
    there: 'lost',
  };
  for (const [key, value] of Object.entries({ ...before, ...values })) {
    expect([key, ...carts.held(key)]).toEqual([key, value, value, value]);
  }
}

function write(carts: Carts, key: string): void {
  const ben = new Session(carts, 'ben');
  expect(ben.send(3, stamped(ben.write(key, 'new'), null))?.code).toBe(Code.Ok);
}

describe('a causal replica that returns with an old copy of its disk (D5)', () => {
  test.each([true, false])('loses no write; the view leader is up: %s', (isUp) => {
    const { carts, restore } = withCopy();
    restore();
    if (isUp) carts.cluster.register();
    carts.cluster.pass(100);
    write(carts, 'after');
    carts.cluster.pass(3000);
    expectEverywhere(carts, { after: 'new' });
  });

  test('accepts writes alone, and starts from the same copy again', () => {
    const { carts, restore } = withCopy();
    // The writes of the first start reach only server 1, those of the second only server 2.
    for (const [reached, other] of [
      [1, 2],
      [2, 1],
    ] as const) {
      carts.cut(3, other);
      restore();
      carts.cluster.pass(1100);
      write(carts, `alone ${reached}`);
      carts.reconnect(3, reached);
      carts.cluster.pass(3000);
      expect(new Session(carts, 'reader').get(reached, `alone ${reached}`)).toBe('new');
    }
    carts.heal();
    carts.cluster.pass(3000);
    expectEverywhere(carts, { 'alone 1': 'new', 'alone 2': 'new' });
    // Tombstones are removed again.
    new Session(carts, 'ben').delete(3, 'alone 1');
    carts.cluster.pass(5000);
    expect(ALL.map((at) => new Session(carts, 'reader').ask(at, 'alone 1')?.version)).toEqual([
      0, 0, 0,
    ]);
  });

  test('spreads a lost write that only one replica has, and that one returns late', () => {
    const { carts, anna, restore } = withCopy();
    carts.cut(1);
    anna.set(3, 'rare', 'lost');
    carts.cluster.pass(100);
    carts.reconnect(1);
    carts.cut(2);
    restore();
    carts.cluster.pass(1100);
    write(carts, 'after');
    carts.cluster.pass(3000);
    carts.heal();
    carts.cluster.pass(3000);
    expectEverywhere(carts, { rare: 'lost', after: 'new' });
  });

  test('answers a session only when it has what the session has seen', () => {
    const { carts, anna, restore } = withCopy();
    const ben = new Session(carts, 'ben');
    expect(ben.get(1, 'lost 9')).toBe('lost');
    carts.cut(3);
    restore();
    carts.cluster.pass(1100);
    write(carts, 'after');
    expect([anna.ask(3, 'there'), ben.ask(3, 'lost 9')]).toEqual([undefined, undefined]);
    expect(ben.set(3, 'effect', 'x')?.code).toBe(Code.Unavailable);
    // Marks arrive before any record does.
    carts.cluster.lost = ({ to, message }) => to === 3 && message.type !== 'causalMark';
    carts.cluster.pass(1100);
    expect(anna.ask(3, 'there')).toBeUndefined();
    carts.cluster.lost = () => false;
    carts.heal();
    expect([anna.get(3, 'there'), ben.get(3, 'lost 9')]).toEqual(['lost', 'lost']);
  });

  test('lets a session continue that has seen a write which no server has any more', () => {
    const { carts, anna, restore } = withCopy();
    carts.cut(3);
    anna.set(3, 'gone', 'lost');
    carts.cluster.pass(100);
    restore();
    carts.heal();
    expect(ALL.map((at) => anna.get(at, 'kept'))).toEqual(['old', 'old', 'old']);
    expect(anna.set(1, 'next', 'x')?.code).toBe(Code.Ok);
  });

  test('loses no write although it is alone and its clock went back', () => {
    const { carts, restore } = withCopy();
    carts.cut(3);
    carts.cluster.wallErrorsMs.set(3, -9000);
    restore();
    carts.cluster.pass(1100);
    write(carts, 'after');
    carts.heal();
    carts.cluster.pass(3000);
    expectEverywhere(carts, { after: 'new' });
  });

  test('hands its writes on when the bucket leaves it before it has confirmed them', () => {
    const { carts, restore } = withCopy();
    carts.cut(3);
    restore();
    carts.cluster.pass(1100);
    write(carts, 'after');
    carts.cluster.adopt(viewOfCarts(2, [1, 2], [1, 2], ALL));
    carts.heal();
    carts.cluster.pass(3000);
    expectEverywhere(carts, { after: 'new' });
    expect(carts.cluster.node(3).machine.causal.known(0).size).toBe(0);
  });
});

test('a version vector has at most two entries for a server, however often that starts', () => {
  const carts = new Carts(ALL);
  carts.cut(2);
  for (let start = 2; start < 12; start += 1) {
    carts.cluster.restart(3, start);
    carts.cluster.pass(1100);
    write(carts, `start ${start}`);
  }
  carts.heal();
  expect(carts.held('start 2')).toEqual(['new', 'new', 'new']);
  expect(ALL.map((at) => carts.cluster.node(at).machine.causal.known(0).size)).toEqual([2, 2, 2]);
});
