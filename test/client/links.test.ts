import { expect, test } from '@jest/globals';

import { PLAIN } from '../../src/transport/security/credentials.js';
import { Links } from '../../src/client/links.js';
import { Result } from '../../src/core/common/operation.js';
import { ask, exchange, get, listen, resultOf } from '../transport/support.js';

test('clients of a process share a stream, which the last of them closes', async () => {
  let streams = 0;
  const serve = exchange(
    (_, answer) => answer(resultOf(1)),
    () => (streams += 1),
  );
  const address = await listen(serve);
  const clients = [new Links(PLAIN), new Links(PLAIN)] as const;
  const [first, second] = clients;
  for (const links of clients)
    expect(await ask(links.to(address), get('k'))).toBeInstanceOf(Result);
  expect(first.to(address)).toBe(second.to(address));
  expect(streams).toBe(1);

  const link = second.to(address);
  first.close();
  first.close();
  expect(await ask(link, get('k'))).toBeInstanceOf(Result);
  expect(streams).toBe(1);

  const unanswered = ask(link, get('k'));
  second.close();
  expect(await unanswered).toEqual({ sent: false, why: 'the connection to the server was closed' });
  expect(await ask(first.to(address), get('k'))).toBeInstanceOf(Result);
  expect(streams).toBe(2);
  first.close();
});

test('a renewal takes another stream than the calls that wait, also of another client', async () => {
  const address = await listen(exchange(() => undefined));
  const [busy, other] = [new Links(PLAIN), new Links(PLAIN)] as const;
  expect(other.to(address, '', true)).toBe(busy.to(address));
  for (let left = 100; left > 0; left -= 1) void ask(busy.to(address), get('k'));
  expect(other.to(address, '', true).isIdle).toBe(true);
  busy.close();
  other.close();
});
