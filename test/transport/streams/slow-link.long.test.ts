// A write that takes seconds to upload: the link is slow, not dead.
import { expect, test } from '@jest/globals';

import { Operation, Result } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { Relay } from '../../../src/tools/harness/relay.js';
import { ask, clientOf, exchange, get, listen, resultOf, undo } from '../support.js';

test('transactions of 3 MiB arrive over a link of 10 Mbit/s', async () => {
  const address = await listen(exchange((_, answer) => answer(resultOf(1))));
  const relay = await Relay.to(address);
  undo.push(() => relay.close());
  relay.bytesPerSecond.up = 1_250_000;
  const client = clientOf(relay.address);
  expect(await ask(client, get('first'))).toBeInstanceOf(Result);
  const value = Buffer.alloc(1024 * 1024 - 1024, 7);
  const writes = ['a', 'b', 'c'].map((key) => ({ key, value, condition: 0, ifVersion: 0 }));
  const { SetR } = OperationKind;
  const make = (): Operation =>
    Operation.of({ kind: SetR, key: 'a', writes: writes as never, timeoutMs: 20_000 });
  const results = await Promise.all([ask(client, make()), ask(client, make())]);
  expect(results.map((one) => (one instanceof Result ? 'done' : one.why))).toEqual([
    'done',
    'done',
  ]);
});
