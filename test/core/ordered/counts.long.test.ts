// Counts that every replica keeps, and transactions that validate what they have read.
import { afterEach, expect, jest, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { type KeyRange, only, PLAIN_READ, type Step } from '../../../src/core/common/ordered.js';
import type { Cluster } from '../cluster.js';
import { ALL, answerOf, asked, loseRows, ordered, put, settled, transaction } from './namespace.js';

const KEYS = 6000;
const RANGE = { start: 'k', end: 'l' };

afterEach(() => {
  jest.restoreAllMocks();
});

const nameOf = (at: number): string => `k${10_000 + at}`;

const setting = (key: string) => asked(transaction([put(key, '')]));

function filled(keys = KEYS): Cluster {
  const cluster = ordered();
  for (let first = 0; first < keys; first += 250) {
    const steps = Array.from({ length: 250 }, (_, at) => put(nameOf(first + at), ''));
    settled(cluster, asked(transaction(steps)));
  }
  cluster.pass(1500);
  return cluster;
}

/** Returns the count of a page, and the number of rows that the server has scanned for it. */
function paged(cluster: Cluster, at: number, range: KeyRange, revision = 0): [number, number] {
  const scans = jest.spyOn(cluster.node(at).store, 'scan');
  const options = { ...PLAIN_READ, revision, limit: 1, isReverse: revision === 0, withTotal: true };
  const { results } = answerOf(cluster, at, asked({ type: 'read', range, options }))!.ordered!;
  const rows = scans.mock.results.flatMap(({ value }) => (value as { records: [] }).records).length;
  scans.mockRestore();
  return [results[0]!.count, rows];
}

test('a new primary counts at once, also the keys that changed while it was a secondary', () => {
  const cluster = filled();
  const range = { start: nameOf(1000), end: nameOf(3000) };
  settled(cluster, asked(transaction([{ type: 'delete', range, countOnly: true }])));
  settled(cluster, asked(transaction([put(nameOf(1500), ''), put('z', '')])));
  const [count, rows] = paged(loseRows(cluster, []), 2, ALL);
  expect([count, rows < 100]).toEqual([KEYS - 2000 + 2, true]);
});

test('a server that has restarted loads the counts without a request', () => {
  const cluster = filled();
  cluster.restart(1, 2);
  cluster.register();
  cluster.pass(4000);
  const [count, rows] = paged(cluster, 1, RANGE);
  expect([count, rows < 1000]).toEqual([KEYS, true]);
});

test('the pages of a listing at a former revision count its keys once', () => {
  const cluster = filled(2000);
  const removal: Step = { type: 'delete', range: RANGE, countOnly: true };
  const { revision } = settled(cluster, asked(transaction([removal])))!.ordered!;
  cluster.pass(500);
  expect(paged(cluster, 1, RANGE, revision - 1)[0]).toBe(2000);
  const [count, rows] = paged(cluster, 1, { ...RANGE, start: `${nameOf(0)}\0` }, revision - 1);
  expect([count, rows < 200]).toEqual([1999, true]);
});

/** Submits a transaction that reads `RANGE` from the store, and holds its pages back. */
function heldReading() {
  const cluster = ordered();
  // A range with a large value is never in memory.
  settled(cluster, asked(transaction([put('k1', 'x'.repeat(2000))])));
  cluster.pass(1500);
  const node = cluster.node(1);
  const scan = node.scan.bind(node);
  const pages: (() => void)[] = [];
  node.scan = (...parts) => void pages.push(() => scan(...parts));
  const operation = asked(transaction([put('k0', ''), { type: 'read', range: RANGE }]));
  const request = cluster.submit(1, operation);
  const next = (): void => {
    for (const page of pages.splice(0)) page();
    cluster.pass(50);
  };
  const answer = () => cluster.results.get(request)?.ordered;
  return { cluster, operation, next, answer };
}

test('writes do not wait for a transaction that reads other keys, and it follows them', () => {
  const { cluster, operation, next, answer } = heldReading();
  expect(settled(cluster, setting('other'))?.version).toBe(3);
  next();
  const versions = [{ key: 'k0', created: 4, modified: 4 }, { modified: 2 }];
  expect(answer()).toMatchObject({ revision: 4, results: [{}, { versions }] });
  const retry = cluster.submit(1, operation);
  for (let page = 0; page < 3; page += 1) next();
  expect(cluster.results.get(retry)?.ordered).toEqual(answer());
});

test('after a conflict a transaction reads again, and only writes of its range wait', () => {
  const { cluster, next, answer } = heldReading();
  expect(settled(cluster, setting('k2'))?.code).toBe(Code.Ok);
  next();
  expect(answer()).toBeUndefined();
  const inside = cluster.submit(1, setting('k3'));
  expect(settled(cluster, setting('other'))?.code).toBe(Code.Ok);
  expect(cluster.results.has(inside)).toBe(false);
  next();
  expect(answer()?.results[1]?.versions.map(({ key }) => key)).toEqual(['k0', 'k1', 'k2']);
  expect(cluster.results.get(inside)?.version).toBe(answer()!.revision + 1);
});

test('a filter that names the next revision waits for the entries before the transaction', () => {
  const cluster = filled(250);
  cluster.submit(1, setting('other'));
  const filter = { minCreated: 0, maxCreated: 3, minModified: 0, maxModified: 0 };
  const steps: Step[] = [
    { type: 'read', range: RANGE, options: { ...PLAIN_READ, countOnly: true } },
    put('x', ''),
    { type: 'read', range: only('x'), options: { ...PLAIN_READ, filter } },
  ];
  cluster.lost = ({ message }) => message.type === 'prepare';
  const request = cluster.submit(1, asked(transaction(steps)));
  cluster.pass(100);
  cluster.lost = () => false;
  cluster.pass(1000);
  expect(cluster.results.get(request)?.ordered).toMatchObject({
    revision: 4,
    results: [{ count: 250 }, {}, { versions: [] }],
  });
});

test('leases end between the reservations of a queue of transactions', () => {
  const cluster = ordered();
  for (const lease of [7, 8]) settled(cluster, asked({ type: 'grant', lease, ttlMs: 60_000 }));
  const keys = [put('k1', 'x'.repeat(2000)), put('k2', '', 7), put('k3', '', 7), put('k4', '', 8)];
  settled(cluster, asked(transaction(keys)));
  const reading = transaction([{ type: 'read', range: RANGE }, put('k0', '')]);
  const queue = Array.from({ length: 30 }, () => cluster.submit(1, asked(reading)));
  const done = (requests: number[]) => requests.filter((one) => cluster.results.has(one)).length;
  while (done(queue) < 3) cluster.step();
  const ends = [7, 8].map((lease) => cluster.submit(1, asked({ type: 'revoke', lease })));
  while (done(ends) < 2 && done(queue) < 30) cluster.step();
  expect(done(queue)).toBeLessThan(10);
});
