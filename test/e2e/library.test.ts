// The public interface of the library on one server: what is the same in every kind of namespace.
import { tracingChannel } from 'node:diagnostics_channel';
import { getEventListeners } from 'node:events';
import { mkdtempSync, readFileSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { afterAll, beforeAll, describe, expect, jest, test } from '@jest/globals';

import {
  connect,
  DELETE,
  type KvsClient,
  KvsError,
  type Namespace,
} from '../../src/client/index.js';
import { deferred } from '../../src/runtime/deferred.js';
import { LocalCluster, waitFor } from '../../src/tools/harness/local-cluster.js';
import { afterTest, clientOf, PATIENT } from './support.js';

jest.setTimeout(120_000);

const HOUR_MS = 3_600_000;
const directory = mkdtempSync(join(tmpdir(), 'kvs-library-'));
const cluster = new LocalCluster({ directory, leaderOptions: PATIENT });
let kvs: KvsClient;

beforeAll(async () => {
  await cluster.start(1);
  await cluster.settled(1);
  kvs = await connect(`kvs://${cluster.leaderAddress}`, { timeoutMs: 30_000 });
  for (const kind of ['hashed', 'ordered', 'causal'] as const) {
    await kvs.admin.namespaces.create(kind, { kind });
  }
});

afterAll(async () => {
  await kvs.close({ timeoutMs: 0 });
  await cluster.killAll();
  rmSync(directory, { recursive: true, force: true });
});

function failureOf(call: Promise<unknown>): Promise<KvsError> {
  return call.then(
    () => Promise.reject(new Error('the call succeeded')),
    (error: KvsError) => error,
  );
}

describe.each(['default', 'hashed', 'ordered'])('in %s', (name) => {
  let space: Namespace;
  beforeAll(() => void (space = kvs.namespace(name)));

  test('results have the same fields, and real versions', async () => {
    const keys = space.text('shape/');
    await using lock = await keys.lock('a');
    const { version } = await keys.set('a', '1', { ifAbsent: true, ttlMs: HOUR_MS, under: lock });
    const origin = {
      epoch: expect.any(Number),
      bucket: expect.any(Number),
      server: cluster.servers[0]!.listen,
    };
    const entry = { key: 'a', value: '1', version, origin };
    expect(await keys.get('a', { confirm: true })).toStrictEqual(entry);
    expect(await keys.getr(['a', 'b', 'a'])).toStrictEqual([entry, null, entry]);
    expect(await keys.scan().toArray()).toStrictEqual([entry]);
    expect(await keys.scan({}, { keysOnly: true }).toArray()).toStrictEqual([
      { key: 'a', version, origin },
    ]);
    expect([await keys.getr([]), await keys.setr([])]).toEqual([[], { version: 0 }]);
    const written = await keys.setr([{ key: 'b', value: '2', ttlMs: HOUR_MS }]);
    expect(written).toStrictEqual({ version: (await keys.get('b'))!.version });
    for (const options of [{}, { under: lock }]) {
      const sum = await keys.add('b', 1, options);
      expect(Object.keys(sum)).toEqual(['value', 'version', 'ttlMs']);
      expect(Math.round(sum.ttlMs / HOUR_MS)).toBe(1);
      expect(await keys.expire('none', 1, options)).toBe(false);
    }
    expect([await keys.expire('b', null), await keys.ttl('b')]).toEqual([true, 0]);
    expect(await keys.delete('b', { under: lock })).toStrictEqual({
      deleted: true,
      version: expect.any(Number),
    });
    expect(await failureOf(keys.set('a', '2', { ifAbsent: true, ttlMs: 1 }))).toMatchObject({
      code: 'CONDITION_NOT_MET',
    });
    expect(await keys.clear({ all: true }, { under: lock })).toEqual({ deleted: 1 });
  });

  test('prefixes nest, bound ranges, and are removed from keys', async () => {
    const users = space.text('app/').json<{ n: number }>('user/');
    const watch = await users.watch();
    await space.setr(['app/user', 'app/user0'].map((key) => ({ key, value: 'outside' })));
    const binary = Buffer.from([0xff, 0]);
    for (const [n, key] of ['7', 'é', binary].entries()) await users.set(key, { n });
    expect(String((await space.get('app/user/7'))?.value)).toBe('{"n":0}');
    expect((await users.scan().toArray()).map(({ key }) => key)).toEqual(['7', 'é', binary]);
    expect([await users.count({ start: '8' }), await users.count({ end: '8' })]).toEqual([2, 1]);
    expect((await watch.next()).value.changes).toEqual([
      { key: '7', value: { n: 0 }, version: expect.any(Number) },
    ]);
    await watch.close();
    expect(await failureOf(users.clear({ prefix: '' }))).toMatchObject({ code: 'INVALID' });
    expect(await users.clear({ all: true })).toEqual({ deleted: 3 });
    const error = await failureOf(space.json('app/').get('user0'));
    expect(error).toMatchObject({
      code: 'UNDECODABLE',
      message: expect.stringContaining('app/user0'),
    });
    expect(await failureOf(space.json().set('a', undefined))).toMatchObject({ code: 'INVALID' });
  });

  test('update loses no change, keeps the time to live, declines and deletes', async () => {
    const counters = space.json<number>('update/');
    const other = (await clientOf(cluster)).namespace(name).json<number>('update/');
    await counters.update('n', (n = 0) => n, { ttlMs: HOUR_MS });
    const handles = Array.from({ length: 20 }, (_, at) => (at % 2 === 0 ? counters : other));
    await Promise.all(handles.map((one) => one.update('n', (n = 0) => Promise.resolve(n + 1))));
    const kept = await counters.update('n', () => undefined);
    expect(kept).toEqual({ ...(await counters.get('n')), value: 20 });
    expect(await counters.ttl('n')).toBeGreaterThan(0);
    await expect(counters.update('n', () => Promise.reject(new Error('mine')))).rejects.toThrow(
      'mine',
    );
    expect([await counters.update('n', () => DELETE), await counters.get('n')]).toEqual([
      null,
      null,
    ]);
  });

  test('an election shows its value, and withLock releases the lock after an error', async () => {
    const jobs = space.json<{ id: number }>(`${name}/`);
    const work = async (): Promise<void> => {
      for await (const holder of jobs.observe('job'))
        throw new Error(`held by ${holder?.value.id}`);
    };
    await expect(jobs.withLock('job', work, { value: { id: 7 } })).rejects.toThrow('held by 7');
    await using lock = await space.lock(`${name}/job`, { waitMs: 0 });
    expect(await failureOf(jobs.lock('job', { waitMs: 0 }))).toMatchObject({
      code: 'LOCK_TIMEOUT',
    });
    expect(lock.held).toBe(true);
  });

  test('close waits for calls, releases locks, and ends watches and waits', async () => {
    const client = await clientOf(cluster);
    const keys = client.namespace(name).text('close/');
    const lock = await keys.lock('a', { ttlMs: HOUR_MS });
    const next = (await keys.watch({ key: 'quiet' })).next();
    const waiter = failureOf(keys.lock('a', { ttlMs: HOUR_MS }));
    const calls = [keys.set('a', '1', { under: lock }), keys.update('b', () => '2')];
    const closing = client.close();
    expect(await failureOf(keys.get('a'))).toMatchObject({ code: 'CLOSED' });
    await Promise.all([closing, ...calls]);
    expect([(await next).done, (await waiter).code, lock.held]).toEqual([true, 'CLOSED', false]);
    await lock.release();
    await (await space.lock('close/a', { waitMs: 0 })).release();
  });

  test('an abort reports whether a write may have taken effect, and leaves no listener', async () => {
    const end = new AbortController();
    const { signal } = end;
    await space.set('abort', '1', { signal });
    await space.scan({ prefix: 'abort' }, { signal }).toArray();
    await (await space.watch({}, { signal })).close();
    expect(getEventListeners(signal, 'abort')).toEqual([]);
    const sent = [space.set('abort', '2', { signal }), space.get('other', { signal })].map(
      failureOf,
    );
    end.abort();
    const errors = await Promise.all([...sent, failureOf(space.set('abort', '3', { signal }))]);
    expect(errors.map(({ outcome }) => outcome)).toEqual(['unknown', 'not-done', 'not-done']);
    expect(errors[0]).toMatchObject({ name: 'AbortError', code: 'ABORTED', cause: signal.reason });
  });

  test('the stack of an error has the function that awaits the call', async () => {
    await space.set('stack', 'text');
    const calls = [
      () => space.set('stack', '', { ifAbsent: true }),
      () => space.add('stack'),
      () => space.json().get('stack'),
      () => space.json().scan({ key: 'stack' }).toArray(),
      () => kvs.namespace('absent').get('a'),
      () => kvs.admin.namespaces.delete('absent'),
    ];
    async function theCaller(call: () => Promise<unknown>): Promise<void> {
      await call();
    }
    for (const call of calls)
      expect((await failureOf(theCaller(call))).stack).toContain('theCaller');
  });
});

test('what a kind lacks is refused with a hint, and so is a wrong kind', async () => {
  const asOrdered = kvs.namespace('hashed') as never as ReturnType<typeof ordered>;
  const ordered = () => kvs.namespace('hashed', { kind: 'ordered' });
  const calls = [
    ordered().get('a'),
    asOrdered.revision(),
    asOrdered.get('a', { at: 1 }),
    asOrdered.set('a', '', { lease: 1 }),
    kvs.namespace('causal').add('a'),
    kvs.namespace('causal').lock('a'),
  ];
  const refusal = { code: 'INVALID', hint: expect.stringMatching(/ordered/) };
  for (const error of await Promise.all(calls.map(failureOf))) expect(error).toMatchObject(refusal);
  expect('close' in asOrdered).toBe(false);
});

test('a transaction and a session use the prefix and the values of their handle', async () => {
  const config = kvs.namespace('ordered', { kind: 'ordered' }).json('tx/');
  await config.text().set('bad', '{');
  await config.set('a', { not: 1 });
  const { succeeded, results } = await config.transact({
    if: [{ key: 'a', value: { not: 1 } }],
    do: [{ set: 'a', value: [2] }, { delete: 'bad' }, { read: {} }],
  });
  expect([succeeded, results[2]]).toMatchObject([true, [{ key: 'a', value: [2], writes: 2 }]]);
  expect(() => results[1]![0]!.value).toThrow('is not JSON');
  const carts = kvs.namespace('causal', { kind: 'causal' });
  const session = carts.session();
  await session.json('cart/').set('ann', ['apples']);
  expect((await carts.json('cart/').session(session.token).get('ann'))?.value).toEqual(['apples']);
});

test('the URL or the environment names the cluster and the namespace', async () => {
  await kvs.namespace('hashed').set('url', 'here');
  process.env['KVS_URL'] = `kvs://${cluster.leaderAddress}/hashed`;
  afterTest(() => void delete process.env['KVS_URL']);
  await using client = await connect();
  expect(await client.get('url')).not.toBeNull();
  for (const url of ['redis://a', 'kvs://ann:secret@a', 'kvs://a/b/c']) {
    expect(await failureOf(connect(url))).toMatchObject({
      code: 'INVALID',
      message: expect.not.stringContaining('secret'),
    });
  }
});

test('calls are traced', async () => {
  const seen: object[] = [];
  const channel = tracingChannel('kvs:call').asyncEnd;
  const onEnd = (call: unknown): void => void seen.push(call as object);
  channel.subscribe(onEnd);
  await kvs.text('traced/').get('a');
  await failureOf(kvs.admin.namespaces.delete('absent'));
  channel.unsubscribe(onEnd);
  expect(seen).toMatchObject([
    { method: 'get', namespace: 'default', key: 'traced/a', result: null },
    { method: 'admin.namespaces.delete', error: { code: 'NOT_FOUND' } },
  ]);
});

test('errors of another copy of the library are instances of KvsError', async () => {
  await jest.isolateModulesAsync(async () => {
    const copy = await import('../../src/client/index.js');
    expect(copy.KvsError).not.toBe(KvsError);
    expect(await failureOf(copy.connect('no://'))).toBeInstanceOf(KvsError);
  });
  expect(new Error('other')).not.toBeInstanceOf(KvsError);
});

test('the type of codes has every refusal of an operator command', () => {
  const source = (path: string): URL => new URL(`../../src/${path}`, import.meta.url);
  const declared = readFileSync(source('runtime/error-code.ts'), 'utf8');
  const codes = readdirSync(source('core/view-leader')).flatMap((file) => {
    const text = readFileSync(source(`core/view-leader/${file}`), 'utf8');
    return Array.from(
      text.matchAll(/\b(?:cannot|unchanged)\(\s*('[A-Z_]+')/g),
      ([, code]) => code!,
    );
  });
  expect(codes.filter((code) => !declared.includes(code))).toEqual([]);
});

test('a lazy client starts while the cluster is down, and reports its connection', async () => {
  const addresses = cluster.leaderAddress;
  const events: string[] = [];
  const lost = deferred<KvsError>();
  kvs.on('disconnect', lost.resolve).on('connect', () => events.push('again'));
  const { leader, servers } = cluster;
  await cluster.killAll();
  expect(await lost.promise).toMatchObject({ code: 'UNAVAILABLE' });

  await using lazy = await connect({ addresses, lazy: true, timeoutMs: 60_000 });
  lazy.on('connect', () => events.push('first'));
  const early = await failureOf(lazy.set('lazy', '0', { timeoutMs: 300 }));
  expect(early).toMatchObject({ code: 'UNAVAILABLE', outcome: 'not-done' });
  const calls = Promise.all([lazy.set('lazy', '1'), lazy.text().get('lazy')]);
  await cluster.restartLeader(leader);
  servers[0]!.spawn();
  expect((await calls)[1]?.value).toBe('1');
  await waitFor('both events', 30_000, () => events.includes('again') && events.includes('first'));
});
