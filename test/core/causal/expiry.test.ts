import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { stamped } from '../../../src/core/common/operation.js';
import { VIEW_LEADER } from '../../../src/core/protocol/server-clocks.js';
import { Carts, Session } from './carts.js';

const DAY_MS = 24 * 3_600_000;

/** Start the server again, with its wall clock wrong by that much. */
function restart(carts: Carts, server: number, incarnation: number, wallErrorMs: number): void {
  carts.cluster.wallErrorsMs.set(server, wallErrorMs);
  carts.cluster.restart(server, incarnation);
  carts.cluster.pass(2000);
}

describe('causal values with a time to live, when a clock is wrong', () => {
  test.each([DAY_MS, -DAY_MS])('end by the clocks of most servers: %d ms', (errorMs) => {
    const carts = new Carts([1, 2, 3]);
    restart(carts, 3, 2, errorMs);
    for (const server of [1, 3]) {
      const anna = new Session(carts, 'anna');
      expect(anna.set(server, `short ${server}`, 'A', 1000)?.code).toBe(Code.Ok);
      expect(anna.set(server, `long ${server}`, 'A', DAY_MS / 2)?.code).toBe(Code.Ok);
      carts.cluster.pass(500);
      expect(carts.held(`short ${server}`)).toEqual(['A', 'A', 'A']);
      carts.cluster.pass(600);
      expect(carts.held(`short ${server}`)).toEqual([null, null, null]);
      carts.cluster.pass(10_000);
      expect(carts.held(`long ${server}`)).toEqual(['A', 'A', 'A']);
    }
  });

  test('end in time once the clock is right again, also where there is one server', () => {
    const carts = new Carts([1]);
    carts.cluster.wallErrorsMs.set(VIEW_LEADER, DAY_MS);
    restart(carts, 1, 2, DAY_MS);
    const anna = new Session(carts, 'anna');
    expect(anna.set(1, 'ahead', 'A')?.code).toBe(Code.Ok);
    // The writes of that day have late clocks; what comes after them has later ones.
    const late = anna.write('k', 'A', 0, DAY_MS * 1024 + carts.cluster.now * 1024);
    expect(anna.send(1, late)?.code).toBe(Code.Ok);
    carts.cluster.wallErrorsMs.delete(VIEW_LEADER);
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
    // The clock that is behind counts where there are two, so server 1 must not receive it.
    carts.cut(1, 2);
    carts.cluster.node(2).machine.readWall(carts.cluster.now - 4000, carts.cluster.now);
    carts.cluster.pass(2000);
    expect(carts.held('k')).toEqual([null, 'A']);
    expect(anna.get(1, 'k')).toBeNull();
    expect(anna.get(2, 'k')).toBeNull();
    expect(anna.send(2, stamped(anna.write('depends', 'B'), null))?.code).toBe(Code.Ok);
    const ben = new Session(carts, 'ben');
    expect([ben.get(2, 'depends'), ben.get(2, 'k')]).toEqual(['B', null]);
  });
});

describe('a server that has just started', () => {
  test('waits for the clock of another one, but not for long when it is alone', () => {
    const carts = new Carts([1, 2]);
    carts.cut(1, 2);
    carts.cluster.restart(1, 2);
    const anna = new Session(carts, 'anna');
    expect(anna.set(1, 'k', 'A')).toBeUndefined();
    carts.cluster.pass(1100);
    expect(anna.get(1, 'k')).toBe('A');
  });
});
