// Times to live and clears in an ordered namespace, with the requests of the client library.
import { expect, test } from '@jest/globals';

import { clearOrdered } from '../../../src/client/store/clear.js';
import { expireStep, stepOf } from '../../../src/client/ordered/ordered-store.js';
import { Code } from '../../../src/core/common/codes.js';
import { LIMITS } from '../../../src/core/common/limits.js';
import { NO_CONTEXT } from '../../../src/core/common/session-context.js';
import { only, type OrderedRequest } from '../../../src/core/common/ordered.js';
import { toBytes } from '../../../src/tools/checkers/history.js';
import { type Cluster, text } from '../cluster.js';
import { as } from '../users.js';
import {
  ALL,
  answerOf,
  asked,
  keysOf,
  ordered,
  PREFIX,
  put,
  read,
  transaction,
} from './namespace.js';

function run(cluster: Cluster, request: OrderedRequest) {
  return cluster.run(1, asked(request));
}

function get(cluster: Cluster, key: string) {
  const context = { ...NO_CONTEXT, epoch: 2 };
  return cluster.run(1, as('', cluster.get(PREFIX + key), { context }));
}

function leases(cluster: Cluster): number | undefined {
  return run(cluster, { type: 'leases', after: 0 })?.ordered?.leases.length;
}

test('a key has one private lease at most, which ends when the key leaves it', () => {
  const cluster = ordered();
  const set = () =>
    run(cluster, transaction([stepOf({ key: 'k', value: toBytes('v'), ttlMs: 60_000 })]));
  for (let left = 3; left > 0; left -= 1) set();
  expect([leases(cluster), get(cluster, 'k')?.ttlMs]).toEqual([1, 60_000]);
  for (const next of [put('k', 'w'), { type: 'delete', range: only('k') } as const]) {
    set();
    run(cluster, transaction([next]));
    expect(leases(cluster)).toBe(0);
  }
});

test('replaced private leases do not count for the share of their user (R2)', () => {
  const cluster = ordered();
  Object.assign(cluster.bounds, { leases: 2 });
  for (const server of [1, 2, 3]) cluster.restart(server, 2);
  cluster.register();
  cluster.pass(2000);
  for (let left = 5; left > 0; left -= 1) {
    expect(
      run(cluster, transaction([stepOf({ key: 'k', value: toBytes('v'), ttlMs: 60_000 })]))?.code,
    ).toBe(Code.Ok);
  }
});

test('an expire keeps the value without showing it, and never creates a key', () => {
  const cluster = ordered();
  const large = 'v'.repeat(2000);
  const expire = (ttlMs: number) =>
    run(cluster, transaction([expireStep('k', ttlMs)]))?.ordered?.results[0];
  expect([expire(100)?.count, leases(cluster)]).toEqual([0, 0]);
  run(cluster, transaction([stepOf({ key: 'k', value: toBytes(large), ttlMs: 100 })]));
  expect(expire(0)).toMatchObject({ count: 1, versions: [{ value: new Uint8Array(0) }] });
  cluster.pass(300);
  expect([text(get(cluster, 'k')), leases(cluster)]).toEqual([large, 0]);
  expire(100);
  cluster.pass(300);
  expect([expire(0)?.count, text(get(cluster, 'k'))]).toEqual([0, null]);
});

test('a clear has an exact count although each step is sent twice (D4)', async () => {
  const cluster = ordered();
  const keys = 2 * LIMITS.clearedKeys + 3;
  for (let at = 0; at < keys; at += 1) cluster.submit(1, asked(transaction([put(`k${at}`, 'v')])));
  run(cluster, transaction([put('j', 'v'), put('l', 'v')]));
  let deleted = 0;
  await clearOrdered(
    { start: 'k', end: 'l' },
    async (request) => {
      const operation = asked(request);
      answerOf(cluster, 1, operation);
      return answerOf(cluster, 1, operation)!.ordered!;
    },
    (count) => (deleted += count),
  );
  expect(deleted).toBe(keys);
  expect(keysOf(answerOf(cluster, 1, asked(read())))).toEqual(['j', 'l']);
});

test('a clear is refused under a lost lock, and beside other steps', () => {
  const cluster = ordered();
  run(cluster, transaction([put('k', 'v')]));
  const step = { type: 'clear', range: ALL } as const;
  const under = { key: 'lock', created: 1 };
  const locked = { type: 'transact', conditions: [], success: [step], failure: [], under } as const;
  expect(run(cluster, locked)?.code).toBe(Code.LockLost);
  expect(run(cluster, transaction([step, put('a', 'b')]))?.code).toBe(Code.Invalid);
  expect(text(get(cluster, 'k'))).toBe('v');
});

test('a request that waits for the comparison of a wrong clock does not keep its time', () => {
  const cluster = ordered();
  run(cluster, transaction([stepOf({ key: 'k', value: toBytes('v'), ttlMs: 60_000 })]));
  cluster.wallErrorsMs.set(1, 24 * 3_600_000);
  cluster.suspend(0);
  const request = cluster.submit(1, asked(read(only('k'))));
  cluster.pass(1000);
  expect(keysOf(cluster.results.get(request))).toEqual(['k']);
});
