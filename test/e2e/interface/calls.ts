// What holds for every call: its order, its end, its errors, and what it shows.
import { tracingChannel } from 'node:diagnostics_channel';
import { getEventListeners } from 'node:events';
import { inspect } from 'node:util';

import { describe, expect, test } from '@jest/globals';

import { type CallOptions, KvsError, type Namespace } from '../../../src/client/index.js';
import { ALL, codeOf, failureOf, HOUR_MS, type Stage, STRONG, TIMEOUT_MS } from './stage.js';

type Call = (keys: Namespace<string>, options: CallOptions) => Promise<unknown>;
type Calls = Record<Exclude<keyof Namespace, 'json' | 'text' | 'bytes'>, Call>;

/** One call of each method. */
const CALLS: Calls = {
  set: (keys, options) => keys.set('a', '1', options),
  get: (keys, options) => keys.get('a', options),
  ttl: (keys, options) => keys.ttl('a', options),
  scan: (keys, options) => keys.scan({}, options).toArray(),
  count: (keys, options) => keys.count({}, options),
  delete: (keys, options) => keys.delete('a', options),
  getr: (keys, options) => keys.getr(['a'], options),
  setr: (keys, options) => keys.setr([{ key: 'a', value: '1' }], options),
  update: (keys, options) => keys.update('a', () => '1', options),
  add: (keys, options) => keys.add('a', 1, options),
  expire: (keys, options) => keys.expire('a', HOUR_MS, options),
  clear: (keys, options) => keys.clear({ all: true }, options),
  watch: async (keys, options) => (await keys.watch({}, options)).close(),
  lock: async (keys, options) => (await keys.lock('a', options)).release(options),
  withLock: (keys, options) => keys.withLock('a', () => undefined, options),
  observe: async (keys, options) => {
    for await (const holder of keys.observe('a', options)) return holder;
    return undefined;
  },
};
const OF_CAUSAL = ['set', 'get', 'ttl', 'scan', 'count', 'delete'];

function callsOf(name: string): [string, Call][] {
  return Object.entries(CALLS).filter(
    ([method]) => name !== 'causal' || OF_CAUSAL.includes(method),
  );
}

async function theCaller(call: () => Promise<unknown>): Promise<void> {
  await call();
}

export function callCases(stage: Stage): void {
  describe.each(ALL)('%s', (name) => {
    test('every call takes a signal and a timeout, and leaves no listener (rule 5)', async () => {
      const keys = stage.text(name);
      const { signal } = new AbortController();
      for (const [, call] of callsOf(name)) await call(keys, { signal, timeoutMs: TIMEOUT_MS });
      expect(getEventListeners(signal, 'abort')).toEqual([]);
    });

    test('an aborted signal ends every call, and the stack has the caller (rule 7)', async () => {
      const keys = stage.text(name);
      const signal = AbortSignal.abort('enough');
      const empty: [string, Call] = [
        'empty',
        (one, options) => one.count({ start: 'b', end: 'a' }, options),
      ];
      const unsent: [string, Call] = [
        'unsent',
        (one, options) => one.scan({}, { ...options, limit: 0 }).next(),
      ];
      for (const [method, call] of [...callsOf(name), empty, unsent]) {
        const error = await failureOf(theCaller(() => call(keys, { signal })));
        expect(error).toBeInstanceOf(KvsError);
        const { code, outcome, cause, stack } = error;
        expect([method, error.name, code, outcome, cause]).toEqual([
          method,
          'AbortError',
          'ABORTED',
          'not-done',
          'enough',
        ]);
        expect(`${method} ${stack}`).toContain('theCaller');
      }
      expect(await keys.count()).toBe(0);
    });

    test('the outcome of an aborted write is unknown once it was sent', async () => {
      const keys = stage.text(name);
      const end = new AbortController();
      const { signal } = end;
      const sent = [keys.set('a', '1', { signal }), keys.get('b', { signal })].map(failureOf);
      end.abort();
      expect(await Promise.all(sent)).toMatchObject([
        { code: 'ABORTED', outcome: 'unknown' },
        { code: 'ABORTED', outcome: 'not-done' },
      ]);
    });

    test('calls on a key take effect in their order, also the first ones (rule 6)', async () => {
      const client = await stage.connect();
      const calls = ['1', '2', '3'].flatMap((value) => [
        stage.text(name, client).set('a', value),
        stage.text(name, client).get('a'),
        stage.text(name, client).delete('a'),
        stage.text(name, client).get('a'),
      ]);
      const wanted = ['1', '2', '3'].flatMap((value) => [{}, { value }, { deleted: true }, null]);
      expect(await Promise.all(calls)).toMatchObject(wanted);
    });

    test('close waits for writes, and then every call fails (rule 4)', async () => {
      const client = await stage.connect();
      const keys = stage.text(name, client);
      let closes = 0;
      client.on('close', () => (closes += 1));
      const written = keys.set('b', '1');
      const closing = client.close();
      for (const [method, call] of callsOf(name)) {
        expect([method, await codeOf(call(keys, {}))]).toEqual([method, 'CLOSED']);
      }
      await Promise.all([written, closing, client.close()]);
      expect(closes).toBe(1);
    });

    test('each call is traced once (rule 9)', async () => {
      const keys = stage.text(name);
      const seen: object[] = [];
      const channel = tracingChannel('kvs:call').asyncEnd;
      const onEnd = (call: unknown): void => void seen.push(call as object);
      channel.subscribe(onEnd);
      try {
        for (const [, call] of callsOf(name)) await call(keys, {});
        await failureOf(stage.kvs.admin.namespaces.delete('absent'));
      } finally {
        channel.unsubscribe(onEnd);
      }
      expect(seen).toMatchObject([
        ...callsOf(name).map(([method]) => ({ method, namespace: name })),
        { method: 'admin.namespaces.delete', error: { code: 'NOT_FOUND' } },
      ]);
      expect(seen[0]).toMatchObject({
        key: `${stage.prefix}a`,
        result: { version: expect.any(Number) },
      });
    });
  });

  describe.each(STRONG)('%s', (name) => {
    test('calls of several steps keep their place in the order (rule 6)', async () => {
      const keys = stage.text(name);
      const calls = [
        keys.setr([{ key: 'a', value: '1' }]),
        keys.update('a', (old) => `${old}0`),
        keys.add('a'),
        keys.expire('a', HOUR_MS),
        keys.getr(['a']),
        keys.clear({ all: true }),
        keys.count(),
        keys.get('a'),
      ];
      const wanted = [
        {},
        { value: '10' },
        { value: 11 },
        true,
        [{ value: '11' }],
        { deleted: 1 },
        0,
        null,
      ];
      expect(await Promise.all(calls)).toMatchObject(wanted);
    });

    test('close finishes calls, releases locks, and ends watches and waits (rule 4)', async () => {
      const client = await stage.connect();
      const keys = stage.text(name, client);
      const lock = await keys.lock('a', { ttlMs: HOUR_MS });
      const holders = keys.observe('a');
      await holders.next();
      const ends = [(await keys.watch({ key: 'quiet' })).next(), holders.next()];
      const waiter = codeOf(keys.lock('a', { ttlMs: HOUR_MS }));
      const calls = [
        keys.set('a', '1', { under: lock }),
        keys.update('a', (old) => `${old}2`),
        keys.scan().toArray(),
        keys.clear({ key: 'a' }),
      ];
      await client.close();
      expect(await Promise.all(calls)).toMatchObject([{}, { value: '12' }, [{}], { deleted: 1 }]);
      expect(await Promise.all(ends)).toMatchObject([{ done: true }, { done: true }]);
      expect([await waiter, lock.held]).toEqual(['CLOSED', false]);
      await lock.release();
      await (await stage.text(name).lock('a')).release();
    });

    test('a close without time reports the outcomes of the calls under way', async () => {
      const client = await stage.connect();
      const keys = stage.text(name, client);
      const calls = [keys.set('a', '1'), keys.get('b'), keys.update('a', () => '2')].map(failureOf);
      await client.close({ timeoutMs: 0 });
      const outcomes = (await Promise.all(calls)).map(({ outcome }) => outcome);
      expect(outcomes).toEqual(['unknown', 'not-done', 'not-done']);
    });

    test('an abort ends an update whose function waits, and frees the key', async () => {
      const keys = stage.text(name);
      const end = new AbortController();
      const change = (): Promise<string> => new Promise(() => end.abort());
      const error = await failureOf(keys.update('a', change, { signal: end.signal }));
      expect([error, await keys.get('a')]).toMatchObject([
        { code: 'ABORTED', outcome: 'not-done' },
        null,
      ]);
    });

    test('refusals of servers have a hint, and the stack has the caller (rule 7)', async () => {
      const keys = stage.text(name);
      await keys.set('a', 'text');
      await using _ = await keys.lock('a');
      const calls = [
        () => keys.set('a', '', { ifAbsent: true }),
        () => keys.setr([{ key: 'a', value: '', ifAbsent: true }]),
        () => keys.add('a'),
        () => keys.json().get('a'),
        () => keys.json().update('a', () => 1),
        () => keys.json().scan().toArray(),
        () => keys.json().scan().next(),
        async () => (await keys.json().watch({}, { snapshot: true })).next(),
        () => keys.withLock('a', () => undefined, { waitMs: 0 }),
      ];
      for (const call of calls) {
        const { stack, hint } = await failureOf(theCaller(call));
        expect([`${String(call)} ${stack}`, hint]).toEqual([
          expect.stringContaining('theCaller'),
          expect.stringMatching(/\w/),
        ]);
      }
    });

    test('a logger sees nothing internal, such as credentials (rules 3 and 10)', async () => {
      const keys = stage.text(name);
      await using lock = await keys.lock('a');
      await using watch = await keys.watch();
      await using lease = await stage.kvs.namespace('ordered', { kind: 'ordered' }).lease(HOUR_MS);
      const all = [stage.kvs, keys, keys.scan(), lease, lock, watch];
      expect(all.flatMap((one) => Object.keys(one))).toEqual(['token', 'token']);
      expect(inspect(all, { depth: Infinity })).not.toContain('connection');
      expect(['close' in keys, 'admin' in keys]).toEqual([false, false]);
    });
  });

  test('a causal namespace refuses the other methods with a hint (rule 1)', async () => {
    const keys = stage.text('causal');
    for (const [method, call] of Object.entries(CALLS)) {
      if (OF_CAUSAL.includes(method)) continue;
      const { code, hint, stack } = await failureOf(theCaller(() => call(keys, {})));
      expect(`${method} ${stack}`).toContain('theCaller');
      expect([method, code, hint]).toEqual([method, 'INVALID', expect.stringContaining('hashed')]);
    }
    await using under = await stage.text('default').lock('a');
    const refused = [
      keys.set('a', '', { under }),
      keys.set('a', '', { ifAbsent: true }),
      keys.get('a', { confirm: true }),
    ];
    expect(await Promise.all(refused.map(codeOf))).toEqual(['INVALID', 'INVALID', 'INVALID']);
  });
}
