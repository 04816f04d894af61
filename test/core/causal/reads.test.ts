import { expect, jest, test } from '@jest/globals';

import { CausalReads } from '../../../src/core/causal/reads.js';
import { Code } from '../../../src/core/common/codes.js';
import { Operation } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { bucketOf } from '../../../src/core/view/key-location.js';
import { keyIn } from '../../../src/core/view/namespace.js';
import { text } from '../cluster.js';
import { rowOf, viewOf, withBuckets } from '../views.js';
import { Carts, Session, viewOfCarts } from './carts.js';

test('a scan of a log names the log, and a count has the number of records', () => {
  const carts = new Carts([1, 2]);
  const anna = new Session(carts, 'anna');
  for (const key of ['a', 'b']) anna.set(1, key, 'A');
  const { cluster } = carts;
  const parts = { key: keyIn(1, ''), context: anna.context, timeoutMs: 5000 };
  const { log } = cluster.node(1).machine.view.rows[0]!;
  // The client repeats a scan whose answer names another log than its view does.
  const page = cluster.run(1, Operation.of({ kind: OperationKind.ScanLog, limit: 9, ...parts }));
  expect(page).toMatchObject({ code: Code.Ok, log, version: 0 });
  expect(page?.records).toHaveLength(2);
  const counted = cluster.run(1, Operation.of({ kind: OperationKind.Count, ...parts }));
  expect(counted).toMatchObject({ code: Code.Ok, count: 2, version: 0 });
});

test('a read waits for the writes of a server that leaves its bucket in a new view (D5)', () => {
  const { namespaces } = viewOfCarts(1, [1, 2]);
  const viewWith = (epoch: number, replicas: number[]) => {
    return { ...viewOf(epoch, withBuckets(rowOf(epoch, replicas), [0, 1]), [1, 2, 3]), namespaces };
  };
  const view = viewWith(1, [2, 3, 1]);
  const carts = new Carts([1, 2, 3], [], view);
  const { cluster } = carts;
  const name = ['a', 'b', 'c', 'd', 'e', 'f'].find((one) => bucketOf(keyIn(1, one), view) === 1)!;
  const anna = new Session(carts, 'anna');
  carts.cut(1);
  anna.set(1, name, 'new');
  const parts = { key: keyIn(1, name), context: anna.context, timeoutMs: 60_000 };
  const request = cluster.submit(2, Operation.of({ kind: OperationKind.Get, ...parts }));
  cluster.settle();
  // The change of bucket 0 wakes the reads of all buckets, as it does if it completes a mark.
  const wake = jest.spyOn(CausalReads.prototype, 'onKnown');
  wake.mockImplementation(function (this: CausalReads) {
    this.retryAll();
  });
  cluster.adopt(viewWith(2, [2, 3]));
  wake.mockRestore();
  carts.heal();
  expect(text(cluster.results.get(request))).toBe('new');
});

test('no session waits for a server that has stopped cleanly (C1)', () => {
  const carts = new Carts([1, 2, 3]);
  const { machine } = carts.cluster.node(1);
  const anna = new Session(carts, 'anna');
  carts.cut(1);
  anna.set(1, 'early', 'A');
  machine.prepareToStop();
  expect(machine.causal.isNeeded).toBe(true);
  carts.heal();
  expect(machine.causal.isNeeded).toBe(false);
  // It would be too late to gossip this write.
  carts.cluster.lost = ({ from }) => from === 1;
  expect(anna.set(1, 'late', 'B')).toMatchObject({ code: Code.Ok });
  carts.cluster.pass(100);
  expect(['early', 'late'].map((key) => anna.get(2, key))).toEqual(['A', 'B']);
});
