// How the library connects, and its errors. The cases of its methods are in interface/.
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';

import { connect, type KvsClient, KvsError } from '../../src/client/index.js';
import { LocalCluster, waitFor } from '../../src/tools/harness/local-cluster.js';
import { afterTest } from './support.js';

jest.setTimeout(120_000);

const directory = mkdtempSync(join(tmpdir(), 'kvs-library-'));
const cluster = new LocalCluster({ directory });
let kvs: KvsClient;

beforeAll(async () => {
  await cluster.start(1);
  await cluster.settled(1);
  kvs = await connect(`kvs://${cluster.leaderAddress}`, { timeoutMs: 30_000 });
  await kvs.admin.namespaces.create('hashed');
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

test('the URL or the environment names the cluster and the namespace', async () => {
  await kvs.namespace('hashed').set('url', 'here');
  process.env['KVS_URL'] = `kvs://${cluster.leaderAddress}/hashed`;
  afterTest(() => void delete process.env['KVS_URL']);
  await using client = await connect();
  expect(await client.get('url')).not.toBeNull();
  for (const url of [
    'redis://a',
    'kvs://a/b/c',
    'kvs://ann:secret@a',
    'kvs://ann:secret/1@a',
    'kvs://a?token=secret',
    'ann:secret@a:7400',
    'secret@a',
    'kvs:/a?token=secret',
  ]) {
    expect(await failureOf(connect(url))).toMatchObject({
      code: 'INVALID',
      message: expect.not.stringContaining('secret'),
    });
  }
});

test('errors of another copy of the library are instances of KvsError', async () => {
  await jest.isolateModulesAsync(async () => {
    const copy = await import('../../src/client/index.js');
    expect(copy.KvsError).not.toBe(KvsError);
    expect(await failureOf(copy.connect('no://'))).toBeInstanceOf(KvsError);
  });
  expect(new Error('other')).not.toBeInstanceOf(KvsError);
});

test('a lazy client starts while the cluster is down, and reports its connection', async () => {
  const addresses = cluster.leaderAddress;
  const events: string[] = [];
  const lost = Promise.withResolvers<KvsError>();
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
