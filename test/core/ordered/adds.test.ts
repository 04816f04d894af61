// Counters of ordered namespaces.
import { expect, test } from '@jest/globals';

import { toText } from '../../../src/tools/checkers/history.js';
import { Code } from '../../../src/core/common/codes.js';
import type { Operation } from '../../../src/core/common/operation.js';
import type { Cluster } from '../cluster.js';
import { rowOf, viewOf } from '../views.js';
import { answerOf, asked, ordered, put, read, transaction } from './namespace.js';

function add(lease: number, key = 'n'): Operation {
  return asked(transaction([{ type: 'add', key, amount: 2, ifNew: { lease, ttlMs: 3000 } }]));
}

/** Returns the value and the lease of the counter. */
function counter(cluster: Cluster, at = 1): unknown[] {
  const [found] = answerOf(cluster, at, asked(read()))!.ordered!.results[0]!.versions;
  return found === undefined ? [] : [toText(found.value), found.lease];
}

test('the first of concurrent adds sets the expiry, and later ones do not move it', () => {
  const cluster = ordered();
  for (const lease of [1, 2, 3]) cluster.submit(1, add(lease));
  cluster.pass(2500);
  cluster.run(1, add(4));
  expect(counter(cluster)).toEqual(['8', 1]);
  const listed = answerOf(cluster, 1, asked({ type: 'leases', after: 0 }));
  expect(listed?.ordered?.leases).toMatchObject([{ lease: 1, keys: 1 }]);
  cluster.pass(600);
  expect(counter(cluster)).toEqual([]);
  cluster.run(1, add(5));
  expect(counter(cluster)).toEqual(['2', 5]);
});

test('an add whose sum must not be negative leaves neither a key nor a lease', () => {
  const cluster = ordered();
  const ifNew = { lease: 1, ttlMs: 3000 };
  const step = { type: 'add', key: 'n', amount: -1, ifNew, ifNotNegative: true } as const;
  cluster.run(1, asked(transaction([step])));
  expect(counter(cluster)).toEqual([]);
  expect(answerOf(cluster, 1, asked({ type: 'leases', after: 0 }))?.ordered?.leases).toEqual([]);
});

test('after a fail-over, retries get their first answers and the counter still expires', () => {
  const cluster = ordered();
  const adds = [add(1), add(2)];
  const answers = adds.map((one) => answerOf(cluster, 1, one)?.ordered);
  const { namespaces } = cluster.node(1).machine.view;
  cluster.adopt({ ...viewOf(3, rowOf(3, [2, 3, 1]), [1, 2, 3]), namespaces });
  cluster.pass(1000);
  const again = adds.map((one) => answerOf(cluster, 2, one)?.ordered);
  expect(again).toMatchObject(answers.map((one) => ({ ...one, leases: [{ lease: 1 }] })));
  const [first, later] = [answers, again].map(([one]) => one?.leases[0]?.remainingMs);
  expect([first, Math.floor(later! / 1000)]).toEqual([3000, 1]);
  expect(counter(cluster, 2)).toEqual(['4', 1]);
  cluster.pass(3500);
  expect(counter(cluster, 2)).toEqual([]);
});

test('an add does not give its key a lease that is being ended', () => {
  const cluster = ordered();
  cluster.run(1, asked({ type: 'grant', lease: 1, ttlMs: 60_000 }));
  cluster.submit(1, asked({ type: 'revoke', lease: 1 }));
  answerOf(cluster, 1, add(1));
  expect(counter(cluster)).toEqual(['2', 1]);
  cluster.pass(3500);
  expect(counter(cluster)).toEqual([]);
});

test.each(['text', String(2 ** 53 - 1)])(
  'an add to %s and its late copy change nothing',
  (value) => {
    const cluster = ordered();
    cluster.run(1, asked(transaction([put('n', value)])));
    const late = add(1);
    cluster.run(1, late);
    expect(counter(cluster)).toEqual([value, 0]);
    cluster.run(1, asked(transaction([put('n', '1')])));
    answerOf(cluster, 1, late);
    expect(counter(cluster)).toEqual(['1', 0]);
  },
);

test('an impossible add refuses its whole transaction, and so does each copy of it', () => {
  const cluster = ordered();
  cluster.run(1, asked(transaction([put('n', '10.5')])));
  const transfer = asked(transaction([put('payer', '90'), { type: 'add', key: 'n', amount: 10 }]));
  // The second copy arrives before the refusal is committed.
  cluster.submit(1, transfer);
  expect(answerOf(cluster, 1, transfer)?.code).toBe(Code.CannotAdd);
  cluster.run(1, asked(transaction([put('n', '1')])));
  expect(answerOf(cluster, 1, transfer)?.code).toBe(Code.CannotAdd);
  const { namespaces } = cluster.node(1).machine.view;
  cluster.adopt({ ...viewOf(3, rowOf(3, [2, 3, 1]), [1, 2, 3]), namespaces });
  cluster.pass(1000);
  expect(answerOf(cluster, 2, transfer)?.code).toBe(Code.CannotAdd);
  const { versions } = answerOf(cluster, 2, asked(read()))!.ordered!.results[0]!;
  expect(versions.map(({ key, value }) => [key, toText(value)])).toEqual([['n', '1']]);
});

test('a key that begins with ff ff has the limits of any other key', () => {
  const cluster = ordered();
  const keys = [4, 4096, 4097].map((length) => '\xff'.repeat(length));
  const codes = keys.map((key) => cluster.run(1, add(1, key))?.code);
  expect(codes).toEqual([Code.Ok, Code.Ok, Code.TooLarge]);
});
