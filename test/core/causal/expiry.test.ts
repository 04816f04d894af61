import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { Operation, stamped } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { VIEW_LEADER } from '../../../src/core/protocol/server-clocks.js';
import { LogReplay } from '../../../src/core/server/log-replay.js';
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

describe.each(['get', 'scan', 'count'] as const)('a value that a %s found expired', (how) => {
  function isFound(carts: Carts, server: number, key: string): boolean {
    const get = new Session(carts, 'reader').read(key);
    const kind = { get: get.kind, scan: OperationKind.ScanLog, count: OperationKind.Count }[how];
    const range = how === 'get' ? {} : { key: get.key.slice(0, -key.length), limit: 9 };
    const result = carts.cluster.run(server, Operation.of({ ...get, ...range, kind }));
    expect(result?.code).toBe(Code.Ok);
    return { get: result!.found, scan: result!.records.length > 0, count: result!.count > 0 }[how];
  }

  function expired(servers: readonly number[]): Carts {
    const carts = new Carts(servers);
    carts.cluster.suspend(2 * DAY_MS);
    carts.cluster.pass(1100);
    new Session(carts, 'anna').set(1, 'k', 'A', 1000);
    expect(isFound(carts, 1, 'k')).toBe(true);
    carts.cluster.pass(1100);
    expect(isFound(carts, 1, 'k')).toBe(false);
    return carts;
  }

  test.each([
    { servers: [1], behind: [VIEW_LEADER] },
    { servers: [1], behind: [1] },
    { servers: [1], behind: [VIEW_LEADER, 1] },
    { servers: [1, 2, 3], behind: [VIEW_LEADER, 1, 2, 3] },
  ])('stays gone, and new ones end on time: %j', ({ servers, behind }) => {
    for (const restarts of [false, true]) {
      const carts = expired(servers);
      const { cluster } = carts;
      for (const process of behind) cluster.wallErrorsMs.set(process, -DAY_MS);
      if (restarts) for (const server of servers) cluster.restart(server, 2);
      else cluster.suspend(0);
      cluster.register();
      cluster.pass(6000);
      for (const server of servers) expect(isFound(carts, server, 'k')).toBe(false);
      const ben = new Session(carts, 'ben');
      expect(ben.send(1, stamped(ben.write('new', 'B', 1000), null))?.code).toBe(Code.Ok);
      cluster.pass(500);
      for (const server of servers) expect(isFound(carts, server, 'new')).toBe(true);
      cluster.pass(600);
      // Of two clocks that disagree, the later one may be right.
      expect(isFound(carts, 1, 'new')).toBe(behind.length === 1);
    }
  });
});

describe('when clocks are set back', () => {
  function written(): Carts {
    const carts = new Carts([1]);
    carts.cluster.suspend(2 * DAY_MS);
    carts.cluster.pass(1100);
    new Session(carts, 'anna').set(1, 'k', 'A', 3000);
    carts.cluster.pass(100);
    return carts;
  }

  test('a value that was written before ends on time', () => {
    const carts = written();
    carts.cluster.wallErrorsMs.set(1, -DAY_MS);
    carts.cluster.suspend(0);
    carts.cluster.pass(2700);
    expect(carts.held('k')).toEqual(['A']);
    carts.cluster.pass(400);
    expect(carts.held('k')).toEqual([null]);
  });

  test('no expiry was reported before it was durable, and a checkpoint keeps it', () => {
    const carts = written();
    const { cluster } = carts;
    cluster.pass(3000);
    cluster.node(1).stuck = true;
    const request = cluster.submit(1, new Session(carts, 'ben').read('k'));
    cluster.settle();
    expect(cluster.results.has(request)).toBe(false);
    cluster.node(1).stuck = false;
    cluster.settle();
    expect(cluster.results.get(request)?.found).toBe(false);
    const { machine, store } = cluster.node(1);
    const metas = new Map(Array.from(machine.takeDirty(), ([id, meta]) => [id, meta!] as const));
    const { cutoffs } = new LogReplay(metas, machine.view, store, 1).finish().causal;
    expect(cutoffs.map(({ time }) => time / 1024)).toEqual([cluster.wallOf(1)]);
  });

  test('a session does not get back at a lone server what it has seen expire', () => {
    const carts = new Carts([1, 2]);
    const { cluster } = carts;
    cluster.suspend(2 * DAY_MS);
    cluster.pass(1100);
    const anna = new Session(carts, 'anna');
    anna.set(1, 'k', 'A', 4000);
    cluster.pass(300);
    carts.cut(2);
    cluster.pass(4000);
    expect(anna.get(1, 'k')).toBeNull();
    cluster.isLeaderDown = true;
    restart(carts, 2, 2, -DAY_MS);
    expect(anna.ask(2, 'k')?.found).toBe(false);
  });

  test('a session waits at a replica that was down meanwhile, until that has the cutoffs', () => {
    const carts = new Carts([1, 2]);
    const { cluster } = carts;
    cluster.suspend(2 * DAY_MS);
    cluster.pass(1100);
    const anna = new Session(carts, 'anna');
    anna.set(1, 'k', 'A', 4000);
    anna.set(1, 'long', 'A', DAY_MS);
    cluster.pass(300);
    carts.cut(2);
    cluster.pass(4000);
    expect(anna.get(1, 'k')).toBeNull();
    cluster.wallErrorsMs.set(VIEW_LEADER, -60_000);
    restart(carts, 2, 2, -60_000);
    const request = cluster.submit(2, anna.read('k'));
    expect(anna.ask(2, 'long')?.found).toBe(true);
    cluster.pass(100);
    expect(cluster.results.has(request)).toBe(false);
    carts.heal();
    expect(cluster.results.get(request)).toMatchObject({ code: Code.Ok, found: false });
  });
});

describe('a server that has just started', () => {
  test('serves no value by a clock alone that is behind its stored writes', () => {
    const carts = new Carts([1, 2, 3]);
    new Session(carts, 'anna').set(1, 'k', 'A', 1000);
    carts.cluster.pass(300);
    carts.cut(1);
    carts.cluster.isLeaderDown = true;
    restart(carts, 1, 2, -DAY_MS);
    const request = carts.cluster.submit(1, new Session(carts, 'ben').read('k'));
    carts.cluster.pass(100);
    expect(carts.cluster.results.has(request)).toBe(false);
    carts.heal();
    expect(carts.cluster.results.get(request)).toMatchObject({ code: Code.Ok, found: false });
  });

  test('assigns no time to live by its own clock alone, but takes other writes', () => {
    const carts = new Carts([1, 2, 3]);
    const { cluster } = carts;
    cluster.suspend(2 * DAY_MS);
    carts.cut(1);
    cluster.isLeaderDown = true;
    restart(carts, 1, 2, -DAY_MS);
    const anna = new Session(carts, 'anna');
    expect(anna.set(1, 'plain', 'A')?.code).toBe(Code.Ok);
    const request = cluster.submit(1, anna.write('k', 'A', 60_000));
    cluster.pass(100);
    expect(cluster.results.has(request)).toBe(false);
    cluster.isLeaderDown = false;
    carts.heal();
    expect(cluster.results.get(request)?.code).toBe(Code.Ok);
    expect(carts.held('k')).toEqual(['A', 'A', 'A']);
  });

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
