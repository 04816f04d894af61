// Node.js warns of a leak at the eleventh listener of a signal, so calls must share one.
import { getEventListeners } from 'node:events';

import { expect, test } from '@jest/globals';

import { answerAt } from '../../src/core/common/ordered.js';
import { type AskHashed, hashedWith, offline, orderedWith } from './offline.js';
import { grouped } from './scanning.js';

const MANY = 12;

const never = (): Promise<never> => new Promise(() => undefined);
const turn = (): Promise<void> => new Promise((resolve) => setTimeout(resolve, 50));
const listenersOf = (signal: AbortSignal): number => getEventListeners(signal, 'abort').length;

test('one watch of keys that are in many logs', async () => {
  const view = grouped(1, ...Array.from({ length: MANY }, (_, bucket) => [bucket]));
  const signals = new Set<AbortSignal>();
  const ask: AskHashed = (_kind, _key, _value, { bucket = 0, ordered, signal }) => {
    signals.add(signal!);
    if (ordered?.type === 'follow' && ordered.waitMs > 0) return never();
    return Promise.resolve({ epoch: 1, ordered: answerAt(1, { buckets: [bucket, bucket + 1] }) });
  };
  const watch = await hashedWith(ask, offline(view)).watch();
  const next = watch.next();
  await turn();
  expect(Array.from(signals, listenersOf)).toEqual([1]);
  await watch.close();
  expect(await next).toMatchObject({ done: true });
});

test('many watches and calls that one signal ends', async () => {
  const client = offline();
  const space = orderedWith(never, client);
  const end = new AbortController();
  const { signal } = end;
  const all = Array.from({ length: MANY }, async () => {
    const read = client.kvs.get('a', { signal }).catch(() => null);
    await (await space.watch({}, { after: 1, signal })).next();
    await read;
  });
  await turn();
  expect(listenersOf(signal)).toBe(1);
  end.abort();
  await Promise.all(all);
  expect(listenersOf(signal)).toBe(0);
});
