// Ordered namespaces on real servers: transactions, history, leases and locks.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import process from 'node:process';

import { expect, jest, test } from '@jest/globals';

import { type Condition, type Lock, type Namespace } from '../../../src/client/index.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { sharedCluster, unique } from '../../support/shared-cluster.js';
import { CLIENT, codeOf, detailed, keysOf, orderedIn } from './support.js';

jest.setTimeout(180_000);

test('transactions are numbered, conditional, as large as allowed, and stay in the history', async () => {
  const { config } = await orderedIn(await sharedCluster());
  expect(await config.revision()).toBe(1);
  const future = await config.watch({ key: 'a' }, { after: 2 });
  expect(await config.set('a', '1')).toMatchObject({ version: 2 });
  const both = await config.transact({
    if: [
      { key: 'a', version: 2 },
      { key: 'b', exists: false },
    ],
    do: [{ set: 'b', value: '2' }, { delete: 'a' }, { get: 'b' }],
  });
  expect(both).toMatchObject({ succeeded: true, version: 3 });
  expect(both.results[2]?.[0]?.value.toString()).toBe('2');
  expect((await future.next()).value?.changes).toMatchObject([{ deleted: true, version: 3 }]);
  await future.return?.();
  const conditions: [Condition, boolean][] = [
    [{ prefix: '', exists: true }, true],
    [{ prefix: 'a', exists: true }, false],
    [{ start: 'a', end: 'b', exists: false }, true],
    [{ prefix: '', version: { greater: 2, less: 4 } }, true],
    [{ prefix: '', version: { greater: 2, less: 3 } }, false],
    [{ key: 'b', value: { greater: '10' }, lease: 0 }, true],
    [{ key: 'b', lease: { not: 0 } }, false],
  ];
  for (const [condition, holds] of conditions) {
    const { succeeded } = await config.transact({ if: [condition], do: [] });
    expect([condition, succeeded]).toEqual([condition, holds]);
  }
  const unmet = { if: [{ key: 'a', exists: true }], do: [{ delete: 'b' }], else: [{ get: 'b' }] };
  expect(await config.transact(unmet)).toMatchObject({ succeeded: false, version: 3 });
  expect(await keysOf(config.scan({}, { at: 2 }))).toEqual(['a']);
  expect(await keysOf(config.scan())).toEqual(['b']);

  // The rows of these are longer, and more, than the keys of other namespaces.
  const many = Array.from({ length: 256 }, (_, at) => ({ set: `many/${at}`, value: 'v' }));
  await config.transact({ do: many });
  await config.set(Buffer.alloc(4096), 'v');
  await config.set('big', Buffer.alloc(2 ** 20));
  expect(await config.count({ prefix: 'many/' })).toBe(256);
  const { results } = await config.transact({
    do: [
      { read: {}, sortBy: 'created', reverse: true, limit: 1 },
      { deleteAll: { prefix: 'many/' }, previous: false },
    ],
  });
  expect(results.map((entries) => entries.map(({ key }) => String(key)))).toEqual([['big'], []]);
  expect(await config.count()).toBe(3);

  // The removal of all these versions does not hold up the log.
  const { version: revision } = await config.set('c', '3');
  await config.compact(revision);
  await config.compact(revision);
  expect(await codeOf(config.compact(revision + 1))).toBe('FUTURE_REVISION');
  const compacted = { code: 'COMPACTED', oldestRevision: revision };
  await expect(config.get('a', { at: 1 })).rejects.toMatchObject(compacted);
  await expect((await config.watch({}, { after: 1 })).next()).rejects.toMatchObject(compacted);
  expect((await config.get('c', { at: revision }))?.value.toString()).toBe('3');
  await new Promise((resolve) => setTimeout(resolve, 3000));
  const oldest = await config.watch({}, { after: revision - 1 });
  expect((await oldest.next()).value?.changes).toMatchObject([{ version: revision }]);
  await oldest.return?.();
  expect(await config.set('c', '4')).toMatchObject({ version: revision + 1 });
});

test('the step add returns the former entry, and an impossible one refuses all steps', async () => {
  const { config } = await orderedIn(await sharedCluster());
  const counters = config.json<number>('counters/');
  const first = await counters.transact({ do: [{ add: 'new' }, { get: 'new' }] });
  const entry = { key: 'new', value: 1, version: 2, created: 2, writes: 1, lease: 0 };
  expect(first).toMatchObject({ succeeded: true, version: 2, results: [[], [entry]] });

  const unmet = { if: [{ key: 'new', exists: false }], do: [{ add: 'other' }] };
  const second = await counters.transact({ ...unmet, else: [{ add: 'new', amount: -5 }] });
  expect(second).toMatchObject({ succeeded: false, version: 3, results: [[entry]] });
  expect(await config.text().scan().toArray()).toMatchObject([
    { key: 'counters/new', value: '-4' },
  ]);

  const text = config.text();
  for (const value of ['ten', '1.5', String(Number.MAX_SAFE_INTEGER)]) {
    const { version } = await text.set('kept', value);
    const kept = { value, version };
    const refused = text.transact({ do: [{ set: 'beside', value }, { add: 'kept' }] });
    await expect(refused).rejects.toMatchObject({ code: 'CANNOT_ADD', outcome: 'not-done' });
    expect(await text.getr(['kept', 'beside'])).toMatchObject([kept, null]);
  }
  expect(await codeOf(text.transact({ do: [{ add: 'half', amount: 0.5 }] }))).toBe('INVALID');
});

test('a lock fences all hashed keys and its own ordered namespace', async () => {
  const { kvs, config, namespace } = await orderedIn(await sharedCluster());
  const hashed = unique('reports');
  await kvs.admin.namespaces.create(hashed);
  // No other test uses these keys of `default`.
  const spaces = [kvs, kvs.namespace(hashed), kvs.namespace(namespace)];
  const lock = await config.lock('nightly');
  for (const keys of spaces) {
    expect(await detailed(keys).set('last', '1', { under: lock })).toMatchObject({ previous: 0 });
    const written = await keys.set('last', '2', { under: lock });
    const { value, version } = (await keys.get('last'))!;
    expect([value.toString(), written.version]).toEqual(['2', version]);
    const old = { ifVersion: version - 1, under: lock };
    expect(await codeOf(keys.set('last', '3', old))).toBe('CONDITION_NOT_MET');
    const writes = [
      { key: 'a', value: '1' },
      { key: 'b', value: '1' },
    ];
    const committed = await keys.setr(writes, { under: lock });
    expect(await keys.get('b')).toMatchObject({ version: committed.version });
    expect(await codeOf(keys.setr([...writes, { key: 'a', delete: true }]))).toBe('INVALID');
    // As many keys as without a lock.
    const many = Array.from({ length: 256 }, (_, at) => ({ key: `many/${at}`, value: '1' }));
    await keys.setr(many, { under: lock });
    const deleted = await keys.delete('last', { under: lock });
    expect(deleted).toMatchObject({ deleted: true });
    expect(deleted.version).toBeGreaterThan(version);
    expect(await keys.delete('last', { under: lock })).toMatchObject({ deleted: false });
  }
  for (const keys of spaces) {
    expect(await keys.add('sum', 2, { under: lock })).toMatchObject({ value: 2 });
    expect(await keys.add('sum', 3, { under: lock })).toMatchObject({ value: 5 });
    expect(await codeOf(keys.add('many/0', 2 ** 53 - 1, { under: lock }))).toBe('CANNOT_ADD');
  }
  // A value keeps its end when something is added, also under a lock.
  const [, reports, ordered] = spaces as [Namespace, Namespace, Namespace];
  await reports.set('brief', '1', { ttlMs: 600_000, under: lock });
  await reports.add('brief', 1, { ttlIfNewMs: 1_200_000, under: lock });
  await reports.add('long', 1, { ttlIfNewMs: 1_200_000, under: lock });
  await reports.setr([{ key: 'part', value: '1', ttlMs: 600_000 }]);
  const ends = await Promise.all(['brief', 'part', 'long', 'sum'].map((key) => reports.ttl(key)));
  const minutes = ends.map((ms) => Math.ceil((ms ?? 0) / 60_000));
  expect(minutes).toEqual([10, 10, 20, 0]);
  await ordered.set('brief', '2', { ttlMs: 600_000, under: lock });
  expect(await ordered.ttl('brief')).toBeGreaterThan(0);
  const { version: revision } = await config.set('b', '2', { under: lock });
  expect(await detailed(config).get('b')).toMatchObject({ version: revision, writes: 2 });
  expect(await detailed(config).delete('b', { under: lock })).toMatchObject({
    version: revision + 1,
    previous: revision,
  });
  const lease = await config.lease(60_000);
  const leased = { under: lock, lease: lease.id };
  await config.set('b', '3', leased);
  expect(await detailed(config).get('b')).toMatchObject({ lease: lease.id });
  await lease.revoke();
  expect(await config.get('b')).toBeNull();
  expect(await codeOf(config.set('b', '4', leased))).toBe('LEASE_ENDED');
  expect(await config.inspectLease(lease.id)).toBeNull();
  for (const [key, options] of Object.entries({ free: {}, locked: { under: lock } })) {
    const add = () => config.add(key, -1, { ...options, ttlIfNewMs: 60_000 });
    const sums = await Promise.all([add(), add(), add()]);
    expect(new Set(sums.map(({ value }) => value))).toEqual(new Set([-1, -2, -3]));
    const { lease: id } = (await detailed(config).get(key))!;
    expect(await config.inspectLease(id)).toMatchObject({ id, ttlMs: 60_000, keys: 1 });
  }
  expect(await codeOf(config.add('a', 2 ** 53 - 1))).toBe('CANNOT_ADD');
  const either = { if: [{ key: 'a', exists: false }], do: [], else: [{ delete: 'free' }] };
  expect(await config.transact(either, { under: lock })).toMatchObject({ succeeded: false });
  // A lock of the namespace `locks` fences hashed keys, and no other ordered namespace.
  const foreign = { under: await kvs.lock('nightly') };
  await reports.set('other', '1', foreign);
  const before = await config.revision();
  const refusals = await Promise.all([
    codeOf(config.set('a', '2', foreign)),
    codeOf(ordered.set('a', '2', foreign)),
    codeOf(ordered.delete('a', foreign)),
    codeOf(ordered.add('a', 1, foreign)),
    codeOf(ordered.setr([{ key: 'a', delete: true }], foreign)),
  ]);
  expect(new Set(refusals)).toEqual(new Set(['WRONG_NAMESPACE']));
  expect(await config.revision()).toBe(before);
  await lock.release();
  expect(await codeOf(config.transact(either, { under: lock }))).toBe('LOCK_LOST');
  expect(await codeOf(config.set('b', 'late', { under: lock }))).toBe('LOCK_LOST');
  expect(await config.get('b')).toBeNull();
  for (const keys of spaces) {
    expect(await codeOf(keys.set('last', 'late', { under: lock }))).toBe('LOCK_LOST');
    expect(await codeOf(keys.add('sum', 1, { under: lock }))).toBe('LOCK_LOST');
    expect(await codeOf(keys.delete('a', { under: lock }))).toBe('LOCK_LOST');
    expect(await codeOf(keys.setr([{ key: 'a', delete: true }], { under: lock }))).toBe(
      'LOCK_LOST',
    );
    expect(await keys.get('last')).toBeNull();
    expect((await keys.get('a'))?.value.toString()).toBe('1');
  }
});

test('a lock passes on when its holder is killed, in the order of arrival', async () => {
  const { cluster, config, namespace } = await orderedIn(await sharedCluster());
  const env = { ...process.env, KVS_LEADER: cluster.leaderAddress, KVS_NAMESPACE: namespace };
  const argv = [CLIENT, 'lock', 'job', '--ttl', '2s', '--', 'sleep', '3'];
  const holder = spawn(process.execPath, argv, { env, stdio: 'ignore' });
  const queue = { prefix: 'lock/job/' };
  await waitFor('the first holder', 20_000, async () => (await config.count(queue)) === 1);
  const order: string[] = [];
  const arrived = (name: string) => (lock: Lock) => {
    order.push(name);
    return lock;
  };
  const second = config.lock('job').then(arrived('second'));
  await waitFor('the second in the queue', 20_000, async () => (await config.count(queue)) === 2);
  const third = config.lock('job').then(arrived('third'));
  await waitFor('the third in the queue', 20_000, async () => (await config.count(queue)) === 3);
  expect(await codeOf(config.lock('job', { waitMs: 0 }))).toBe('LOCK_TIMEOUT');
  // A lock whose name begins with this one is another one.
  await (await config.lock('job/part', { waitMs: 0 })).release();

  holder.kill('SIGKILL');
  await once(holder, 'exit');
  const lock = await second;
  expect(order).toEqual(['second']);
  await config.set('report', '1', { under: lock });
  await lock.release();
  const next = await third;
  expect(next.token).toBeGreaterThan(lock.token);
  expect(await codeOf(config.set('report', '2', { under: lock }))).toBe('LOCK_LOST');
  await next.release();
  expect((await config.get('report'))?.value.toString()).toBe('1');
});

test('the keys of a lease disappear together when it is not renewed', async () => {
  const { cluster, config, namespace } = await orderedIn(await sharedCluster());
  const client = async (...args: string[]): Promise<string> => {
    const ran = await cluster.client(['--namespace', namespace, ...args]);
    expect(ran).toMatchObject({ code: 0, stderr: '' });
    return ran.stdout.toString().trim();
  };
  const startMs = performance.now();
  const id = await client('lease', 'grant', '3s');
  const ids = { lease: Number(id) };
  await config.transact({ do: ['a', 'b'].map((set) => ({ set, value: '', ...ids })) });
  const kept = await config.lease(1000);
  await config.set('kept', '', { lease: kept.id });
  const listed = await client('lease', 'list', '-o', 'json');
  const [first, second] = listed.split('\n').map((line) => JSON.parse(line) as { id: string });
  expect([first, second].find((one) => one?.id === id)).toMatchObject({ ttl_ms: 3000, keys: 2 });
  const { value: change } = await (
    await detailed(config).watch({ end: 'k' }, { after: 3, previous: true })
  ).next();
  expect(change?.changes[0]?.previous).toMatchObject({ lease: Number(id) });
  expect(performance.now() - startMs).toBeGreaterThan(3000);
  expect(change?.changes.map(({ key }: { key: Buffer }) => key.toString())).toEqual(['a', 'b']);
  expect(await codeOf(config.resumeLease(Number(id)))).toBe('LEASE_ENDED');
  expect(await keysOf(config.scan())).toEqual(['kept']);
  await kept.revoke();
  expect(await config.count()).toBe(0);
});

test('a transaction replaces values of any size unless it returns them', async () => {
  const { cluster, config, namespace } = await orderedIn(await sharedCluster());
  const keys = ['a', 'b', 'c'];
  const fill = () => Promise.all(keys.map((key) => config.set(key, Buffer.alloc(1_200_000))));
  for (const steps of [
    keys.map((set) => ({ set, value: 'done' })),
    keys.map((key) => ({ delete: key })),
  ]) {
    await fill();
    await expect(config.transact({ do: steps })).rejects.toThrow('`previous: false`');
    const { results } = await config.transact({
      do: steps.map((step) => ({ ...step, previous: false })),
    });
    expect(results).toEqual([[], [], []]);
  }
  await fill();
  const lines = '\nput a done\ndel b\ndel c --prefix\ndel a --prev-kv';
  const { stdout } = await cluster.client(['-n', namespace, 'txn'], lines);
  expect(String(stdout)).toBe('SUCCESS\n\nOK\n\n1\n\n1\n\n1\na\ndone\n');
});
