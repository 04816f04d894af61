import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { Operation, OperationKind } from '../../../src/core/common/operation.js';
import { keyIn } from '../../../src/core/view/namespace.js';
import { Carts, Session } from './carts.js';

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
