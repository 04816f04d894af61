// The audit logs of a real cluster with certificates: what each process records, and what not.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, test } from '@jest/globals';

import { createCa, createClient, createNode } from '../../src/cli/files/certs-directory.js';
import { connect } from '../../src/client/index.js';
import { type AuditLine as Line, callsIn } from './audit-lines.js';
import { afterTest, OwnCluster, temporaryDirectory } from './support.js';

test('changes and refusals are recorded, without reads and values', async () => {
  const directory = temporaryDirectory();
  const certsDir = join(directory, 'certs');
  await createCa(certsDir);
  await createNode(['127.0.0.1'], certsDir);
  await createClient('root', certsDir);
  const files = ['leader', 'server-1', 'server-2'].map((name) => join(directory, `${name}.audit`));
  const [leaderOptions, ...serverOptions] = files.map((file) => ['--audit-log', file]);
  const cluster = new OwnCluster({
    directory,
    certsDir,
    leaderOptions: leaderOptions!,
  });
  afterTest(() => cluster.killAll());
  await cluster.start(0);
  for (const options of serverOptions) await cluster.addServer(options);
  await cluster.settled(2);
  await createClient('alice', certsDir);
  const run = async (...args: string[]): Promise<number | null> =>
    (await cluster.client(args)).code;
  expect(await run('set', 'k', 'hidden')).toBe(0);
  expect(await run('get', 'k')).toBe(0);
  expect(await run('set', 'k', 'hidden', '--if-absent')).toBe(4);
  expect(await run('namespace', 'create', 'sessions', '--kind', 'causal')).toBe(0);
  expect(await run('--user', 'alice', 'namespace', 'create', 'other', '--kind', 'causal')).toBe(7);
  const client = await connect({
    addresses: cluster.leaderAddress,
    tls: { directory: certsDir, user: 'alice' },
  });
  afterTest(() => client.close());
  const keys = Array.from({ length: 20 }, (_, index) => `key ${index}`);
  await expect(client.get('k')).rejects.toThrow('alice may not read the key "k"');
  await expect(client.set('k', 'hidden')).rejects.toThrow('alice may not write the key "k"');
  expect(await run('user', 'grant', 'alice', '--write', '/', '--all-keys')).toBe(0);
  expect(await run('namespace', 'create', 'config', '--kind', 'ordered')).toBe(0);
  // A primary that serves the new namespace has the earlier grant, too.
  expect(await run('get', 'absent', '--namespace', 'config')).toBe(3);
  await client.setr(keys.map((key) => ({ key, value: 'hidden' })));
  await client.delete(Buffer.of(0xfe));
  expect(await run('user', 'grant', 'alice', '--read', 'config', '--write', 'config')).toBe(0);
  const config = client.namespace('config', { kind: 'ordered' });
  const lease = await config.lease(60_000);
  await config.set('leased', 'hidden', { lease: lease.id });
  await lease.revoke();
  expect(await cluster.stopAll()).toEqual([]);

  const texts = files.map((file) => readFileSync(file, 'utf8'));
  expect(texts.join('')).not.toContain('hidden');
  const [leader = [], ...servers] = texts.map((text) => {
    return text
      .split('\n')
      .slice(0, -1)
      .map((line) => JSON.parse(line) as Line);
  });
  const time = expect.any(String);
  const [root, alice] = ['root', 'alice'].map((user) => ({ time, user, from: '127.0.0.1' }));
  const denied = { ...alice, keys: ['k'], outcome: 'NOT_ALLOWED' };
  const version = expect.any(Number);
  // Refusals are written up to a second later.
  const inOrder = (lines: readonly Line[]): Line[] =>
    lines.toSorted((a, b) => String(a['time']).localeCompare(String(b['time'])));
  const all = callsIn(inOrder(servers.flat()));
  const inConfig = { user: 'alice', namespace: 'config', outcome: 'OK' };
  expect(all.filter((line) => 'namespace' in line && 'keys' in line)).toMatchObject([
    { ...inConfig, method: 'Transact', keys: ['leased'] },
    { ...inConfig, method: 'RevokeLease', keys: ['leased'], lease: String(lease.id) },
  ]);
  const writes = all.filter((line) => !('namespace' in line));
  expect(writes).toEqual([
    { ...root, method: 'Set', keys: ['k'], outcome: 'OK', version },
    { ...root, method: 'Set', keys: ['k'], outcome: 'CONDITION_NOT_MET' },
    { ...denied, method: 'Get', reason: 'alice may not read the key "k"' },
    { ...denied, method: 'Set', reason: 'alice may not write the key "k"' },
    { ...alice, method: 'SetR', keys, outcome: 'OK', version },
    { ...alice, method: 'Delete', keys_base64: ['/g=='], outcome: 'OK', version },
  ]);
  const changes = inOrder(leader).filter(({ method }) => method !== 'Register');
  expect(changes).toMatchObject([
    { ...root, method: 'CreateNamespace', arguments: { name: 'sessions' }, outcome: 'OK' },
    { ...alice, method: 'CreateNamespace', outcome: 'NOT_ALLOWED' },
    { ...root, method: 'GrantAccess', arguments: { name: 'alice', write: true }, outcome: 'OK' },
    { method: 'CreateNamespace' },
    { method: 'GrantAccess' },
  ]);
  // A server repeats a registration whose answer is late, and each call is recorded.
  const registered = leader
    .filter(({ method, outcome }) => method === 'Register' && outcome === 'OK')
    .map((line) => (line['arguments'] as Line)['address']);
  expect(new Set(registered)).toEqual(new Set(cluster.servers.map(({ listen }) => listen)));
}, 120_000);
