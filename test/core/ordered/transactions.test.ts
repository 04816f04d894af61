import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { Row } from '../../../src/core/ordered/rows.js';
import { UncommittedAnswers } from '../../../src/core/ordered/uncommitted-answers.js';
import { rowOf, viewOf } from '../views.js';
import {
  absent,
  ALL,
  answerOf,
  asked,
  keysOf,
  ordered,
  PREFIX,
  put,
  read,
  stateOf,
  transaction,
} from './namespace.js';

test('a late copy of a transaction whose conditions did not hold changes nothing (D4)', () => {
  const cluster = ordered();
  cluster.run(1, asked(transaction([put('a', '1')])));
  const late = asked(transaction([put('a', '2')], [absent('a')]));
  const answer = { revision: 2, succeeded: false };
  expect(cluster.run(1, late)?.ordered).toMatchObject(answer);
  answerOf(cluster, 1, asked(transaction([{ type: 'delete', range: ALL }])));
  expect(cluster.run(1, late)?.ordered).toMatchObject(answer);
  expect(keysOf(cluster.run(1, asked(read())))).toEqual([]);
});

test('a retry after a fail-over gets the first answer', () => {
  const cluster = ordered();
  cluster.run(1, asked(transaction([put('a', '1')])));
  const twice = asked(transaction([{ type: 'read', range: ALL }, put('b', '2')]));
  const first = answerOf(cluster, 1, twice)?.ordered;
  expect(first).toMatchObject({ revision: 3, results: [{ count: 1 }, { count: 0 }] });
  const { namespaces } = cluster.node(1).machine.view;
  cluster.adopt({ ...viewOf(3, rowOf(3, [2, 3, 1]), [1, 2, 3]), namespaces });
  cluster.pass(1000);
  expect(answerOf(cluster, 2, twice)?.ordered).toEqual(first);
  expect(cluster.run(2, asked(transaction([put('c', '3')])))?.ordered?.revision).toBe(4);
});

test('a key is not written under a lease that does not exist, also if it is deleted at once', () => {
  const cluster = ordered();
  const steps = [put('a', '1', 7), { type: 'delete', range: ALL } as const, put('b', '2')];
  expect(answerOf(cluster, 1, asked(transaction(steps)))?.code).toBe(Code.LeaseEnded);
  cluster.run(1, asked({ type: 'grant', lease: 7, ttlMs: 1000 }));
  expect(answerOf(cluster, 1, asked(transaction(steps)))?.code).toBe(Code.Ok);
});

test('ranges and watches are answered while there are too few replicas for a write', () => {
  const cluster = ordered();
  cluster.run(1, asked(transaction([put('a', '1'), put('b', '2')])));
  const { namespaces } = cluster.node(1).machine.view;
  cluster.adopt({ ...viewOf(3, rowOf(3, [1], [1], 2), [1, 2, 3]), namespaces });
  cluster.pass(1000);
  expect(cluster.run(1, asked(read()))).toMatchObject({ code: Code.Ok });
  const watch = { type: 'changes', range: ALL, after: 2, waitMs: 100, previous: false } as const;
  const request = cluster.submit(1, asked(watch));
  cluster.pass(200);
  expect(cluster.results.get(request)?.ordered).toMatchObject({ revision: 2, changes: [] });
});

test('the history has no bytes left when all former versions are removed', () => {
  const cluster = ordered({ ms: 20_000, bytes: 1e9 });
  const stored = () => stateOf(cluster);
  for (let round = 0; round < 100; round += 1) {
    const steps = [put('a', 'x'.repeat(round)), put(`b${round % 7}`, String(round))];
    const deletes = round % 5 === 0 ? [{ type: 'delete', range: ALL } as const] : [];
    answerOf(cluster, 1, asked(transaction([...deletes, ...steps])));
  }
  expect(stored()).toMatchObject({ revision: 101, compacted: 0 });
  expect(stored().historyBytes).toBeGreaterThan(0);
  cluster.pass(30_000);
  expect(stored()).toMatchObject({ revision: 101, compacted: 101, historyBytes: 0 });
  expect(cluster.run(1, asked(read(ALL, 100)))?.code).toBe(Code.Compacted);
  const { records } = cluster.node(1).store.page(0, PREFIX, 1000);
  const names = records.map(({ key }) => key.slice(PREFIX.length));
  const count = (kind: string) => names.filter((name) => name.startsWith(kind)).length;
  expect(count(Row.block)).toBe(1);
  // The state, the kept block and the present keys are left.
  expect(names).toHaveLength(2 + keysOf(cluster.run(1, asked(read()))).length);
});

test('a full disk takes deletes, and no values', () => {
  const cluster = ordered();
  cluster.run(1, asked(transaction([put('a', '1')])));
  cluster.node(1).machine.diskSpace.note(1, true);
  expect(cluster.run(1, asked(transaction([put('b', '1')])))?.code).toBe(Code.DiskFull);
  const grant = asked({ type: 'grant', lease: 7, ttlMs: 5000 });
  expect(cluster.run(1, grant)?.code).toBe(Code.DiskFull);
  const deleted = answerOf(cluster, 1, asked(transaction([{ type: 'delete', range: ALL }])));
  expect(deleted?.code).toBe(Code.Ok);
});

test.each([1, 3])('the full disk of server %d takes values within its reserve', (server) => {
  const cluster = ordered();
  cluster.node(server).machine.diskSpace.note(server, true, true, 40);
  cluster.pass(1000);
  const codes = [60, 61].map((reservePercent) => {
    const request = { ...transaction([put('a', '1')]), reservePercent };
    return answerOf(cluster, 1, asked(request))?.code;
  });
  expect(codes).toEqual([Code.DiskFull, Code.Ok]);
});

test('under a lost lock neither branch runs, and the refusal waits until the loss is committed', () => {
  const cluster = ordered();
  cluster.run(1, asked(transaction([put('lock', '')])));
  const request = {
    type: 'transact',
    conditions: [absent('a')],
    success: [put('a', '1')],
    failure: [put('b', '1')],
    under: { key: 'lock', created: 2 },
  } as const;
  const early = asked(request);
  expect(cluster.run(1, early)?.ordered?.succeeded).toBe(true);
  cluster.lost = ({ message }) => message.type === 'prepare';
  cluster.submit(
    1,
    asked(transaction([{ type: 'delete', range: { start: 'lock', end: 'lock\0' } }])),
  );
  const late = cluster.submit(1, asked(request));
  cluster.pass(200);
  expect(cluster.results.get(late)).toBeUndefined();
  cluster.lost = () => false;
  cluster.pass(3000);
  expect(cluster.results.get(late)?.code).toBe(Code.LockLost);
  expect(answerOf(cluster, 1, early)?.ordered?.succeeded).toBe(true);
  cluster.run(1, asked(transaction([put('lock', 'of another holder')])));
  expect(cluster.run(1, asked(request))?.code).toBe(Code.LockLost);
  expect(keysOf(cluster.run(1, asked(read())))).toEqual(['a', 'lock']);
});

test('transactions wait while uncommitted ones have 64 MiB of answers, and then succeed', () => {
  const cluster = ordered();
  answerOf(cluster, 1, asked(transaction([put('large', 'x'.repeat(2 ** 20))])));
  const [primary] = cluster.node(1).machine.primaries;
  const steps = [
    { type: 'read', range: { start: 'large', end: 'large\0' } } as const,
    put('a', ''),
  ];
  for (let round = 0; round < 2; round += 1) {
    cluster.lost = ({ to }) => to === 3;
    const requests = Array.from({ length: 100 }, () =>
      cluster.submit(1, asked(transaction(steps))),
    );
    cluster.pass(200);
    expect(primary!.state.last - primary!.state.commitPoint).toBe(64);
    cluster.lost = () => false;
    cluster.pass(2000);
    for (const request of requests) expect(cluster.results.get(request)?.code).toBe(Code.Ok);
  }
});

test('the uncommitted answers of one namespace do not stop another one (R2)', () => {
  const answers = new UncommittedAnswers();
  answers.add('large', 100 * 2 ** 20);
  answers.add('small', 1000);
  expect(['large', 'small'].map((prefix) => answers.isFull({ prefix }))).toEqual([true, false]);
});
