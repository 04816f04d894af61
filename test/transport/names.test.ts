import dns from 'node:dns';

import { expect, jest, test } from '@jest/globals';

import { Router } from '../../src/client/router.js';
import { ViewSource } from '../../src/client/view-source.js';
import { Code } from '../../src/core/common/codes.js';
import { readdressed } from '../../src/core/common/operation.js';
import { Relay } from '../../src/tools/harness/relay.js';
import { KEY_VALUE_METHODS } from '../../src/transport/methods.js';
import { demoteRecord, resolveName } from '../../src/transport/names.js';
import { viewToWire } from '../../src/wire/convert-view.js';
import { rowOf, viewOf } from '../core/views.js';
import { exchange, get, listen, resultOf, undo } from './support.js';

type Answer = (error: Error | null, all?: dns.LookupAddress[]) => void;

/** Replaces the resolver of the system for names that end in `.test`. */
function fakeDns(records: string[] | 'fails' | 'is silent') {
  const state = { records, unanswered: [] as Answer[] };
  const real = dns.lookup;
  const fake = (host: string, options: dns.LookupAllOptions, done: Answer): void => {
    if (!host.endsWith('.test')) real(host, options, done);
    else if (state.records === 'is silent') state.unanswered.push(done);
    else if (state.records === 'fails') done(new Error('EAI_AGAIN'));
    else
      done(
        null,
        state.records.map((address) => ({ address, family: 4 })),
      );
  };
  const spy = jest.spyOn(dns, 'lookup').mockImplementation(fake as never);
  undo.push(() => spy.mockRestore());
  return state;
}

test('a name has the records of its last successful lookup', async () => {
  const system = fakeDns('fails');
  await expect(resolveName('a.test')).rejects.toThrow('EAI_AGAIN');
  for (const record of ['10.0.0.1', '10.0.0.2']) {
    system.records = [record];
    expect(await resolveName('a.test')).toEqual([record]);
  }
  for (const fault of ['fails', 'is silent', 'is silent'] as const) {
    system.records = fault;
    expect(await resolveName('a.test')).toEqual(['10.0.0.2']);
  }
  expect(system.unanswered).toHaveLength(1);
  system.unanswered[0]!(null, [{ address: '10.0.0.3', family: 4 }]);
  await new Promise((resolve) => setImmediate(resolve));
  expect(await resolveName('a.test')).toEqual(['10.0.0.3']);
});

test('the record that was silent last is tried last', async () => {
  const [a, b, c] = ['10.0.0.1', '10.0.0.2', '10.0.0.3'] as const;
  fakeDns([a, b, c]);
  await resolveName('b.test');
  for (const record of [a, b, a]) demoteRecord('b.test', record);
  expect(await resolveName('b.test')).toEqual([c, b, a]);
});

test('a client changes to a gateway that it has not used yet while DNS is silent', async () => {
  const system = fakeDns(['127.0.0.1']);
  const server = await listen((listener) => {
    const getServerView = (_: unknown, done: (error: null, answer: object) => void): void =>
      done(null, { view: viewToWire(viewOf(1, rowOf(1, [1]), [1])) });
    listener.addService(KEY_VALUE_METHODS, { getServerView });
    exchange((_, answer) => answer(resultOf(1)))(listener);
  });
  const relays = [await Relay.to(server), await Relay.to(server)];
  const names = relays.map(({ port }, at) => `gateway-${at}.test:${port}`);
  const views = new ViewSource('', names.join(), 20_000);
  const router = new Router(views, names);
  for (const one of [...relays, views, router]) undo.push(() => one.close());
  await views.current();
  system.records = 'is silent';
  relays[0]!.close();
  const read = readdressed(get('k'), 0, 20_000, 0);
  expect(await new Promise((done) => router.submit(read, { done }))).toMatchObject({
    code: Code.Ok,
  });
});
