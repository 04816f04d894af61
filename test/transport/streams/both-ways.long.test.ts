// Large writes and large answers on one stream at the same time: neither end may wait for the other.
import { expect, test } from '@jest/globals';

import { Operation, Result } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { ask, clientOf, exchange, get, listen, resultOf } from '../support.js';

const BIG = Buffer.alloc(1024 * 1024 - 1024, 7);

function setr(): Operation {
  const writes = ['a', 'b', 'c'].map((key) => ({ key, value: BIG, condition: 0, ifVersion: 0 }));
  const { SetR } = OperationKind;
  return Operation.of({ kind: SetR, key: 'a', writes: writes as never, timeoutMs: 5000 });
}

test('large writes do not stop the answers to large reads', async () => {
  const address = await listen(
    exchange(({ kind }, answer) => answer(resultOf(1, kind === OperationKind.Get ? BIG : null))),
  );
  const client = clientOf(address);
  expect(await ask(client, get('first'))).toBeInstanceOf(Result);

  const all = [];
  for (let count = 0; count < 10; count += 1) {
    for (let reads = 0; reads < 4; reads += 1) all.push(ask(client, get('big')));
    all.push(ask(client, setr()));
  }
  const results = await Promise.all(all);

  expect(results.filter((one) => !(one instanceof Result))).toEqual([]);
});
