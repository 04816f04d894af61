// Named key spaces of both kinds: their rules, their times to live, and their end.
import { describe, expect, jest, test } from '@jest/globals';

import { DEFAULT_BUCKETS } from '../../src/core/common/limits.js';
import { count } from '../../src/runtime/units.js';
import { waitFor } from '../../src/tools/harness/local-cluster.js';
import { internals } from '../../src/client/internal.js';
import { clientOf, startCluster, THROUGH_FAULTS_MS } from './support.js';

jest.setTimeout(120_000);

const KINDS = ['hashed', 'causal'] as const;

describe.each(KINDS)('a %s namespace', (kind) => {
  test('keeps its keys to itself, is counted and exported, and goes with its records', async () => {
    const cluster = await startCluster(3);
    const run = async (...args: string[]): Promise<{ code: number | null; out: string }> => {
      const { code, stdout, stderr } = await cluster.client(args);
      return { code, out: stdout.toString().trim() + stderr.trim() };
    };
    const place = ['--namespace', 'flags'];
    const settings = ['--kind', kind, '--ttl', '1h', '-o', 'json'];
    const created = await run('namespace', 'create', 'flags', ...settings);
    expect(JSON.parse(created.out)).toMatchObject({ ttl: 3600 });
    expect(await run('set', 'dark', 'outside')).toMatchObject({ code: 0 });
    const client = (await clientOf(cluster)).namespace('flags');
    for (let key = 0; key < 12; key += 1) await client.set(`key ${key}`, `${key}`);
    expect(await run(...place, 'del', 'key 1')).toEqual({ code: 0, out: 'key 1 deleted' });
    expect(await run(...place, 'get', 'dark')).toMatchObject({ code: 3 });
    expect(await run('get', 'dark')).toEqual({ code: 0, out: 'outside' });
    const listed = await run('namespace', 'list', '-o', 'json');
    const [usual, own] = listed.out.split('\n').map((line) => JSON.parse(line));
    expect(usual).toMatchObject({ name: 'default', records: 1 });
    expect(own).toEqual({
      name: 'flags',
      kind,
      ttl: 3600,
      ttl_ms: 3_600_000,
      replicas: 3,
      records: 11,
      bytes: expect.any(Number),
      max_bytes: 0,
    });
    const selections = [
      { prefix: 'key 1' },
      { prefix: 'key 10' },
      { prefix: 'x' },
      { end: 'key 2' },
    ];
    expect(await Promise.all(selections.map((one) => client.count(one)))).toEqual([2, 1, 0, 3]);
    const exported = (await run(...place, 'export', 'key 1')).out.split('\n');
    const keys = exported.map((line) => String(JSON.parse(line).key));
    expect(keys.toSorted()).toEqual(['key 10', 'key 11']);
    expect(JSON.parse((await run('export')).out)).toMatchObject({ key: 'dark', value: 'outside' });
    expect(await run('namespace', 'delete', 'flags')).toEqual({ code: 0, out: 'flags deleted' });
    expect(await run(...place, 'get', 'key 2')).toMatchObject({ code: 2 });
    expect(await run('namespace', 'delete', 'flags')).toMatchObject({ code: 1 });
    // A new one of that name begins empty.
    expect(await run('namespace', 'create', 'flags', '--kind', kind)).toMatchObject({ code: 0 });
    expect(await run(...place, 'get', 'key 2')).toMatchObject({ code: 3 });
  });

  test('drops what has expired on every replica', async () => {
    const cluster = await startCluster(3);
    const client = await clientOf(cluster);
    await client.admin.namespaces.create('brief', {
      kind,
      ttlMs: 500,
    });
    const brief = client.namespace('brief');
    await brief.set('a', 'not yet over', { ttlMs: 600_000 });
    await brief.set('b', 'much later', { ttlMs: 600_000 });
    // Outside of a session, another replica of a causal namespace may answer, and lag behind.
    const holds = async (what: string, check: () => Promise<boolean>): Promise<void> => {
      if (kind === 'causal') await waitFor(what, 30_000, check);
      else expect([what, await check()]).toEqual([what, true]);
    };
    await holds('the first value', async () => (await brief.get('a')) !== null);
    await holds('both values', async () => (await brief.count()) === 2);
    await brief.set('a', 'soon over');
    await waitFor('the value to expire', 30_000, async () => (await brief.get('a')) === null);
    await holds('one value', async () => (await brief.count()) === 1);
    expect(await brief.get('b')).not.toBeNull();
    // It is gone, not hidden: also where nobody asks for it.
    await brief.set('c', 'asked by nobody');
    await waitFor('the records to be removed', 30_000, async () => {
      const { members } = await internals(client).status();
      return members.every(({ records }) => records <= 1);
    });
  });
});

test('a namespace has as many replicas as it asks for, and moves with its servers', async () => {
  const cluster = await startCluster(4);
  const client = await clientOf(cluster, THROUGH_FAULTS_MS);
  const run = async (...args: string[]): Promise<string> => {
    const { stdout, stderr } = await cluster.client(args);
    return stdout.toString().trim() + stderr.trim();
  };
  const made = ['namespace', 'create'];
  expect(await run(...made, 'all', '--replicas', '4')).toBe('all: hashed, 4 replicas');
  expect(await run(...made, 'two', '--kind', 'causal', '--replicas', '2')).toBe(
    'two: causal, 2 replicas',
  );
  expect(await run(...made, 'no', '--kind', 'causal', '--replicas', '17')).toContain('1 to 16');
  const [all, two] = [client.namespace('all'), client.namespace('two')];
  for (let key = 0; key < 40; key += 1) {
    await all.set(`key ${key}`, `all ${key}`);
    await two.set(`key ${key}`, `two ${key}`);
  }
  const holders = async (): Promise<number[][]> => {
    const names = Array.from({ length: 40 }, (_, key) => `key ${key}`);
    const found = await Promise.all(
      ['all', 'two'].map((namespace) =>
        Promise.all(names.map((name) => client.admin.locate(name, { namespace }))),
      ),
    );
    return found.map((list) => list.map(({ replicas }) => new Set(replicas).size));
  };
  const each = (size: number): number[] => Array.from({ length: 40 }, () => size);
  await waitFor('four and two copies', 60_000, async () => {
    return String(await holders()) === String([each(4), each(2)]);
  });
  expect(await run('status')).toMatch(`${count(DEFAULT_BUCKETS)} of namespaces, 4 replicas each`);
  expect(await run('namespace', 'list')).toMatch(/two +causal +- +2 +- +40/);
  const gone = (await internals(client).view()).members.get(2)!;
  await client.admin.servers.drain(gone.id);
  await waitFor('server 2 to be empty', 60_000, async () => {
    const { members } = await internals(client).status();
    return members.every(({ member, buckets }) => member?.ordinal !== 2 || buckets === 0);
  });
  await waitFor('the client to hear of it', 30_000, async () => {
    return (await holders()).flat().every((size, at) => size === (at < 40 ? 3 : 2));
  });
  for (let key = 0; key < 40; key += 1) {
    expect((await all.get(`key ${key}`))?.value.toString()).toBe(`all ${key}`);
    expect((await two.get(`key ${key}`))?.value.toString()).toBe(`two ${key}`);
  }
  expect([await all.count(), await two.count()]).toEqual([40, 40]);
});
