// A write that takes seconds to upload: the link is slow, not dead.
import { connect, createServer, type AddressInfo } from 'node:net';

import { expect, test } from '@jest/globals';

import { Operation, OperationKind, Result } from '../../../src/core/common/operation.js';
import { ask, clientOf, exchange, get, listen, resultOf, undo } from '../support.js';

/** Forwards to `port`; requests at `rate` bytes per second. */
async function slowTo(address: string, rate: number): Promise<string> {
  const [host = '', port = ''] = address.split(':');
  const proxy = createServer((from) => {
    const to = connect(Number(port), host);
    for (const one of [from, to]) one.on('error', () => undefined);
    to.pipe(from);
    from.on('close', () => to.destroy());
    from.on('data', (chunk: Buffer) => {
      from.pause();
      to.write(chunk);
      setTimeout(() => from.resume(), (1000 * chunk.length) / rate);
    });
  });
  await new Promise<void>((done) => proxy.listen(0, '127.0.0.1', done));
  undo.push(() => proxy.close());
  return `127.0.0.1:${(proxy.address() as AddressInfo).port}`;
}

test('transactions of 3 MiB arrive over a link of 10 Mbit/s', async () => {
  const address = await listen(exchange((_, answer) => answer(resultOf(1))));
  const client = clientOf(await slowTo(address, 1_250_000));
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
