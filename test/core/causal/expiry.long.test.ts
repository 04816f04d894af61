import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { Operation, stamped } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { Carts, Session } from './carts.js';

const DAY_MS = 24 * 3_600_000;

/** Start the server again, with its wall clock wrong by that much. */
function restart(carts: Carts, server: number, incarnation: number, wallErrorMs: number): void {
  carts.cluster.wallErrorsMs.set(server, wallErrorMs);
  carts.cluster.restart(server, incarnation);
  carts.cluster.pass(2000);
}

describe('causal values with a time to live, when a clock is wrong', () => {
  test('end in time once the clock is right again, also where there is one server', () => {
    const carts = new Carts([1]);
    restart(carts, 1, 2, DAY_MS);
    const anna = new Session(carts, 'anna');
    expect(anna.set(1, 'ahead', 'A')?.code).toBe(Code.Ok);
    // The writes of that day have late clocks; what comes after them has later ones.
    const late = anna.write('k', 'A', 0, DAY_MS * 1024 + carts.cluster.now * 1024);
    expect(anna.send(1, late)?.code).toBe(Code.Ok);
    restart(carts, 1, 3, 0);
    expect(anna.set(1, 'k', 'B', 1000)?.code).toBe(Code.Ok);
    expect(anna.get(1, 'k')).toBe('B');
    carts.cluster.pass(1100);
    expect(anna.get(1, 'k')).toBeNull();
  });

  test('stay gone for a session that has seen them end, on a server that is a little behind', () => {
    const carts = new Carts([1, 2]);
    const anna = new Session(carts, 'anna');
    expect(anna.set(1, 'k', 'A', 1000)?.code).toBe(Code.Ok);
    carts.cluster.pass(300);
    carts.cut(1, 2);
    carts.cluster.node(2).machine.readWall(carts.cluster.now - 1800, carts.cluster.now);
    carts.cluster.pass(2000);
    expect(carts.held('k')).toEqual([null, 'A']);
    expect(anna.get(1, 'k')).toBeNull();
    expect(anna.get(2, 'k')).toBeNull();
    expect(anna.send(2, stamped(anna.write('depends', 'B'), null))?.code).toBe(Code.Ok);
    const ben = new Session(carts, 'ben');
    expect([ben.get(2, 'depends'), ben.get(2, 'k')]).toEqual(['B', null]);
  });
});

test.each(['get', 'scan', 'count'] as const)('a %s judges by the clock of its replica', (how) => {
  function isFound(carts: Carts, server: number, key: string): boolean {
    const get = new Session(carts, 'reader').read(key);
    const kind = { get: get.kind, scan: OperationKind.ScanLog, count: OperationKind.Count }[how];
    const range = how === 'get' ? {} : { key: get.key.slice(0, -key.length), limit: 9 };
    const result = carts.cluster.run(server, Operation.of({ ...get, ...range, kind }));
    expect(result?.code).toBe(Code.Ok);
    return { get: result!.found, scan: result!.records.length > 0, count: result!.count > 0 }[how];
  }

  const carts = new Carts([1, 2]);
  new Session(carts, 'anna').set(1, 'k', 'A', DAY_MS);
  carts.cluster.pass(300);
  carts.cluster.wallErrorsMs.set(2, DAY_MS);
  carts.cluster.suspend(0);
  expect([isFound(carts, 1, 'k'), isFound(carts, 2, 'k')]).toEqual([true, false]);
});

test('a server that has started alone takes a value with a time to live', () => {
  const carts = new Carts([1, 2]);
  carts.cut(1, 2);
  restart(carts, 1, 2, 0);
  expect(new Session(carts, 'anna').set(1, 'k', 'A', 1000)?.code).toBe(Code.Ok);
});
