// The driver between the event loop and the machine of a server.
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import { DEFAULT_SERVER_SETTINGS } from '../../src/core/protocol/server-context.js';
import { Operation, Result } from '../../src/core/common/operation.js';
import { OperationKind } from '../../src/core/common/operation-kinds.js';
import { PrepareAck } from '../../src/core/protocol/messages.js';
import { LogReplay } from '../../src/core/server/log-replay.js';
import { Code } from '../../src/core/common/codes.js';
import { causalStores } from '../../src/core/protocol/causal-record.js';
import { keyIn, Mode } from '../../src/core/view/namespace.js';
import { makeLogger } from '../../src/runtime/make-logger.js';
import { Driver } from '../../src/server/driver.js';
import { RequestCounts } from '../../src/server/metrics/request-counts.js';
import { ChainedLevel } from '../../src/storage/engine/chained-level.js';
import { DEFAULT_STORAGE_SETTINGS, openStorage } from '../../src/storage/storage.js';
import { rowOf, viewOf } from '../core/views.js';

const COUNT = 500;

async function driven() {
  const directory = mkdtempSync(join(tmpdir(), 'kvs-driver-'));
  const fail = (error: Error): never => {
    throw error;
  };
  const storage = await openStorage(directory, DEFAULT_STORAGE_SETTINGS, { onFatal: fail });
  const network = { send: jest.fn(), toLeader: jest.fn(), flush: jest.fn(), forward: jest.fn() };
  const driver = new Driver(
    { ordinal: 1, incarnation: 1, secret: [1, 1] },
    DEFAULT_SERVER_SETTINGS,
    new LogReplay(storage.metas, storage.view, storage.store, 1).finish(),
    storage,
    network,
    {
      fatal: fail,
      alarm: jest.fn(),
      deleted: jest.fn(),
      counts: new RequestCounts(() => null),
      log: makeLogger('silent', 'json', ''),
    },
  );
  const end = async (): Promise<void> => {
    await driver.stop();
    await storage.close();
    rmSync(directory, { recursive: true });
  };
  return { driver, network, store: storage.store, end };
}

test('an idle server wakes up once for each heartbeat, and sooner after an operation', async () => {
  const { driver, network, end } = await driven();
  const timers = jest.spyOn(driver.monitor, 'expectTick');
  const untilTick = (): Promise<void> => new Promise((resolve) => (driver.onTick = resolve));
  driver.start();
  driver.registered(viewOf(1, rowOf(1, [1]), [1]));
  while (!driver.machine.ticks.isResting) await untilTick();
  // The beacons and the heartbeats may need some ticks to fall together.
  let alone = 0;
  for (let together = 0; together < 3; together += 1) {
    network.toLeader.mockClear();
    await untilTick();
    if (network.toLeader.mock.calls.length === 0) [alone, together] = [alone + 1, -1];
    expect(alone).toBeLessThan(20);
  }
  timers.mockClear();
  const restingUntilMs = driver.machine.ticks.dueMs;
  const get = Operation.of({ kind: OperationKind.Get, key: 'a', timeoutMs: 1000 });
  driver.submit([get], [1], { answer: jest.fn() });
  const { dueMs } = driver.machine.ticks;
  await untilTick();
  // The timer was set again for that time, and once more after the tick.
  expect(timers).toHaveBeenCalledTimes(2);
  expect(dueMs).toBeLessThan(restingUntilMs);
  await end();
});

test('operations that take long let everything else have its turn, and keep their order', async () => {
  const { driver, end } = await driven();
  const served: string[] = [];
  // Each reads from a slow disk.
  jest.spyOn(driver.machine, 'submit').mockImplementation((request, { key }) => {
    const endMs = performance.now() + 1;
    while (performance.now() < endMs);
    served.push(key);
    driver.answer(request, Result.of({ code: Code.Ok }));
  });
  const keys = Array.from({ length: COUNT }, (_, index) => String(index));
  const { Get } = OperationKind;
  const gets = keys.map((key) => Operation.of({ kind: Get, key, timeoutMs: 60_000 }));
  const ids = keys.map(Number);
  const answered: number[] = [];
  let before = COUNT;
  await new Promise<void>((resolve) => {
    const answer = (id: number): void => {
      answered.push(id);
      if (answered.length === COUNT) resolve();
    };
    driver.submit(gets.slice(0, 300), ids.slice(0, 300), { answer });
    driver.submit(gets.slice(300), ids.slice(300), { answer });
    // What arrived on another connection.
    setImmediate(() => (before = answered.length));
  });
  expect(before).toBeLessThan(COUNT / 2);
  expect(served).toEqual(keys);
  expect(answered).toEqual(ids);
  await end();
});

test('pages that take long let everything else have its turn, and keep their order (R1)', async () => {
  const { driver, store, end } = await driven();
  jest.spyOn(store, 'scan').mockResolvedValue({ records: [], more: false });
  const tokens = Array.from({ length: 32 }, (_, token) => token);
  const passed: number[] = [];
  let before = tokens.length;
  await new Promise<void>((resolve) => {
    jest.spyOn(driver.machine, 'complete').mockImplementation((completion) => {
      if (completion.type !== 'scanned') return;
      const endMs = performance.now() + 2;
      while (performance.now() < endMs);
      if (passed.push(completion.token) === tokens.length) resolve();
    });
    const page = { buckets: [0], start: '', end: '', records: 1, bytes: 1 };
    for (const token of tokens) driver.scan(token, page);
    // What arrived on a connection.
    setImmediate(() => (before = passed.length));
  });
  expect(before).toBeLessThan(tokens.length / 2);
  expect(passed).toEqual(tokens);
  await end();
});

test.each([
  ['ScanLog', 'Strong'],
  ['Clear', 'Strong'],
  ['Count', 'Strong'],
  ['Count', 'Causal'],
] as const)(
  '%s of %s keys lets others pass while the newest writes are sorted',
  async (kind, mode) => {
    const { driver, store, end } = await driven();
    const { machine } = driver;
    const buckets = [0, 1];
    const view = {
      ...machine.view,
      rows: [{ buckets }],
      namespaces: new Map([[1, { mode: Mode[mode] }]]),
    };
    const replaced = jest.replaceProperty(machine, 'view', view as never);
    jest.spyOn(machine, 'running', 'get').mockReturnValue(view as never);
    jest.spyOn(machine, 'flush').mockReturnValue();
    const read = mode === 'Causal' ? causalStores(buckets) : buckets;
    for (let at = 0; at < 5000; at += 1) {
      store.put(read[at % 2]!, { key: keyIn(1, `${at}`), value: new Uint8Array(1), version: 1 });
    }
    const served: [OperationKind, isSorted: boolean][] = [];
    jest.spyOn(machine, 'submit').mockImplementation((request, operation) => {
      served.push([operation.kind, store.sortForScan(read) === null]);
      driver.answer(request, Result.of({ code: Code.Ok }));
    });
    const ask = (one: OperationKind): Promise<unknown> =>
      new Promise((answer) => {
        driver.submit([Operation.of({ kind: one, key: keyIn(1, ''), bucket: 0 })], [1], { answer });
      });
    await Promise.all([ask(OperationKind[kind]), ask(OperationKind.Get)]);
    expect(served).toEqual([
      [OperationKind.Get, false],
      [OperationKind[kind], true],
    ]);
    replaced.restore();
    await end();
  },
);

test('acknowledgements are dropped while the storage engine is far behind (R1)', async () => {
  const { driver, network, store, end } = await driven();
  const untilTick = (): Promise<void> => new Promise((resolve) => (driver.onTick = resolve));
  const overlay = jest.spyOn(store, 'overlayBytes', 'get').mockReturnValue(2 ** 29);
  const acks = [1, 2].map((upTo) => new PrepareAck(0, 1, upTo, 0));
  driver.start();
  driver.registered(viewOf(1, rowOf(1, [1]), [1]));
  driver.sendAfter(2, acks[0]!);
  network.toLeader.mockClear();
  // Heartbeats continue.
  while (network.toLeader.mock.calls.length < 3) await untilTick();
  expect(network.send).not.toHaveBeenCalled();
  overlay.mockRestore();
  driver.sendAfter(2, acks[1]!);
  while (network.send.mock.calls.length === 0) await untilTick();
  expect(network.send.mock.calls).toEqual([[2, acks[1]]]);
  await end();
});

test('answers to writes wait while compactions are behind, and those to reads do not', async () => {
  const { driver, store, end } = await driven();
  const tables = jest.spyOn(ChainedLevel.prototype, 'getProperty').mockReturnValue('12');
  store.put(0, { key: 'a', value: Buffer.of(1), version: 1 });
  await store.settled();
  jest.spyOn(driver.machine, 'submit').mockImplementation((request) => {
    driver.answer(request, Result.of({ code: Code.Ok }));
  });
  // So much that the delay is the longest.
  const set = Operation.of({ kind: OperationKind.Set, key: 'a', value: Buffer.alloc(2 ** 23) });
  const get = Operation.of({ kind: OperationKind.Get, key: 'b' });
  const order = (): Promise<number[]> =>
    new Promise((resolve) => {
      const ids: number[] = [];
      const answer = (id: number): void => {
        if (ids.push(id) === 2) resolve(ids);
      };
      driver.submit([set, get], [1, 2], { answer });
    });
  const whileBehind = await order();
  tables.mockRestore();
  expect(await order()).toEqual([1, 2]);
  expect(whileBehind).toEqual([2, 1]);
  await end();
});

test('an operation whose timeout ends in the queue is refused, and costs no work (R3)', async () => {
  const { driver, end } = await driven();
  const submit = jest.spyOn(driver.machine, 'submit').mockImplementation((request) => {
    if (request === 1) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 550);
    driver.answer(request, Result.of({ code: Code.Ok }));
  });
  // The first slice has 16 operations.
  const timeouts = [...Array.from({ length: 16 }, () => 60_000), 100, 60_000];
  const gets = timeouts.map((timeoutMs) =>
    Operation.of({ kind: OperationKind.Get, key: 'a', timeoutMs }),
  );
  const codes: Code[] = [];
  await new Promise<void>((resolve) => {
    const answer = (_: number, { code }: Result): void => {
      if (codes.push(code) === gets.length) resolve();
    };
    driver.submit(gets, Array.from(gets.keys()), { answer });
  });
  expect(codes.slice(-2)).toEqual([Code.Overloaded, Code.Ok]);
  expect(submit).toHaveBeenCalledTimes(gets.length - 1);
  await end();
});
