// Requests to ordered namespaces that wait, and how that ends.
import { expect, test } from '@jest/globals';

import { Code, CODES } from '../../../src/core/common/codes.js';
import { PLAIN_READ } from '../../../src/core/common/ordered.js';
import { ALL, asked, keysOf, ordered, put, read, transaction } from './namespace.js';
import { rowOf, viewOf } from '../views.js';

test('a revocation that had no effect by its answer deletes no keys', () => {
  const cluster = ordered();
  cluster.run(1, asked({ type: 'grant', lease: 7, ttlMs: 3_600_000 }));
  cluster.run(1, asked(transaction([put('a', '1', 7)])));
  cluster.lost = ({ message }) => message.type === 'prepare';
  const revoked = cluster.submit(1, asked({ type: 'revoke', lease: 7 }));
  cluster.pass(6000);
  cluster.lost = () => false;
  cluster.pass(5000);
  const result = cluster.results.get(revoked)!;
  const isKept = keysOf(cluster.run(1, asked(read()))).length === 1;
  expect({ code: CODES[result.code].name, isKept }).toEqual({
    code: CODES[result.code].name,
    isKept: CODES[result.code].noEffect,
  });
});

test('a transaction that counts from memory waits for the end of its lease', () => {
  const cluster = ordered();
  cluster.run(1, asked({ type: 'grant', lease: 7, ttlMs: 3_600_000 }));
  const revision = cluster.run(1, asked(transaction([put('a', '1')])))!.ordered!.revision;
  cluster.run(1, asked(transaction([put('b', '1')])));
  const options = { ...PLAIN_READ, revision, countOnly: true };
  const count = { type: 'read', range: ALL, options } as const;
  cluster.lost = ({ message }) => message.type === 'prepare';
  cluster.submit(1, asked({ type: 'revoke', lease: 7 }));
  cluster.pass(50);
  const requests = ['c', 'd'].map((key) => {
    return cluster.submit(1, asked(transaction([count, put(key, '1', 7)])));
  });
  cluster.pass(100);
  cluster.lost = () => false;
  cluster.pass(1000);
  const codes = requests.map((request) => cluster.results.get(request)?.code);
  expect(codes).toEqual([Code.LeaseEnded, Code.LeaseEnded]);
});

test('a renewal that came in time keeps the lease', () => {
  const cluster = ordered();
  const renewal = () => asked({ type: 'renew', leases: [7] });
  cluster.run(1, asked({ type: 'grant', lease: 7, ttlMs: 3000 }));
  // A replica stands still, and the view leader does not replace it.
  cluster.lost = ({ to, from }) => to === 3 || from === 3;
  cluster.pass(1000);
  const renewed = cluster.submit(1, renewal());
  cluster.pass(2200);
  cluster.lost = () => false;
  cluster.pass(500);
  expect(cluster.results.get(renewed)?.ordered?.leases).toEqual([{ lease: 7, ttlMs: 3000 }]);
});

test('all requests that wait for more replicas are answered', () => {
  const cluster = ordered();
  for (const lease of [1, 2, 3]) cluster.run(1, asked({ type: 'grant', lease, ttlMs: 60_000 }));
  const { namespaces } = cluster.node(1).machine.view;
  cluster.adopt({ ...viewOf(3, rowOf(3, [1], [1], 2), [1, 2, 3]), namespaces });
  cluster.pass(1000);
  const requests = [
    cluster.submit(1, cluster.set('x', '1')),
    cluster.submit(1, cluster.set('y', '1')),
  ];
  for (const lease of [1, 2, 3]) requests.push(cluster.submit(1, asked({ type: 'revoke', lease })));
  // Each operation waits for 5 s.
  cluster.pass(6000);
  expect(requests.filter((request) => !cluster.results.has(request))).toEqual([]);
});

test.each([
  ['the end of a lease', { type: 'revoke', lease: 1 } as const],
  ['a range that is not in memory', transaction([{ type: 'delete', range: ALL }])],
])('writes do not wait behind %s for as long as leases are granted', (_, reserving) => {
  const cluster = ordered();
  cluster.run(1, asked({ type: 'grant', lease: 1, ttlMs: 60_000 }));
  // A range with a large value is never in memory.
  const large = put('c', 'x'.repeat(2000), 1);
  cluster.run(1, asked(transaction([put('a', '1', 1), put('b', '1', 1), large])));
  const requests: number[] = [];
  // An entry of the namespace is uncommitted at all times.
  for (let lease = 2; lease < 50; lease += 1) {
    cluster.submit(1, asked({ type: 'grant', lease, ttlMs: 60_000 }));
    if (lease === 5) requests.push(cluster.submit(1, asked(reserving)));
    if (lease === 6) requests.push(cluster.submit(1, asked(transaction([put('d', '1')]))));
    cluster.step();
  }
  expect(requests.map((request) => cluster.results.get(request)?.code)).toEqual([Code.Ok, Code.Ok]);
});

test('writes of single keys do not wait for a whole queue of transactions with ranges', () => {
  const cluster = ordered();
  // A range with a large value is never in memory.
  cluster.run(1, asked(transaction([put('a', '1'), put('b', 'x'.repeat(2000))])));
  const reading = transaction([{ type: 'read', range: ALL }, put('a', '2')]);
  const queue = Array.from({ length: 20 }, () => cluster.submit(1, asked(reading)));
  const writes = [cluster.set('c', '1'), asked(transaction([put('d', '1')]))].map((write) =>
    cluster.submit(1, write),
  );
  while (!writes.every((request) => cluster.results.has(request))) cluster.step();
  expect(queue.filter((request) => cluster.results.has(request)).length).toBeLessThan(3);
  cluster.pass(1000);
  const codes = [...queue, ...writes].map((request) => cluster.results.get(request)?.code);
  expect(new Set(codes)).toEqual(new Set([Code.Ok]));
});

test('requests that were answered leave no trace', () => {
  const cluster = ordered();
  for (let lease = 1; lease <= 20; lease += 1)
    cluster.run(1, asked({ type: 'grant', lease, ttlMs: 60_000 }));
  const { namespaces } = cluster.node(1).machine.view;
  cluster.adopt({ ...viewOf(3, rowOf(3, [1], [1], 2), [1, 2, 3]), namespaces });
  cluster.pass(1000);
  for (let lease = 1; lease <= 20; lease += 1) cluster.submit(1, asked({ type: 'revoke', lease }));
  cluster.pass(6000);
  expect(cluster.node(1).machine.parking.takeAll()).toEqual([]);
});

test('nothing is read for a client that does not wait any more', () => {
  const cluster = ordered();
  for (let round = 0; round < 40; round += 1) {
    const steps = Array.from({ length: 250 }, (_, at) => put(`${round}-${at}`, 'v'));
    cluster.run(1, asked(transaction(steps)));
  }
  cluster.pass(1500);
  const node = cluster.node(1);
  const scan = node.scan.bind(node);
  // A large namespace: each page comes after 1 s.
  const pages: (() => void)[] = [];
  node.scan = (...parts) => void pages.push(() => scan(...parts));
  const options = { ...PLAIN_READ, revision: 2, countOnly: true };
  cluster.submit(1, asked({ type: 'read', range: ALL, options }));
  for (let second = 0; second < 6; second += 1) {
    pages.shift()?.();
    cluster.pass(1000);
  }
  expect(pages).toHaveLength(0);
});
