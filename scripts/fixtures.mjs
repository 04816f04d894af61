// Writes test/fixtures/VERSION: what this build stores, and its .proto files. Later builds are
// tested against them, so they are written for a release and not changed after it. Needs a build.
import { Buffer } from 'node:buffer';
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';

import { connect } from '../dist/client/index.js';
import { BUILD } from '../dist/core/common/build.js';
import { withClusters } from '../dist/tools/harness/temporary-clusters.js';

const ROOT = resolve(import.meta.dirname, '..');
const target = join(ROOT, 'test/fixtures', BUILD.name);
/** Nothing in the fixtures may expire. */
const LONG_MS = 10 * 365 * 24 * 3_600_000;
const SETTINGS = {
  default: { kind: 'hashed' },
  hashed: { kind: 'hashed', ttlMs: LONG_MS, previous: true, maxBytes: 2 ** 30 },
  ordered: { kind: 'ordered', history: { ms: LONG_MS, bytes: 2 ** 24 } },
  causal: { kind: 'causal' },
};
const sha256 = (value) => createHash('sha256').update(value).digest('hex');
const namespaces = Object.fromEntries(
  Object.entries(SETTINGS).map(([name, settings]) => [name, { settings, values: {} }]),
);

async function set(client, name, key, value, options) {
  namespaces[name].values[key] = sha256(value);
  return client.namespace(name).set(key, value, options);
}

/** Writes small, empty and large values into each namespace, and deletes some. */
async function fill(client, round) {
  for (const name of Object.keys(SETTINGS)) {
    await set(client, name, `${round}/small`, `${name} ${round}`);
    await set(client, name, `${round}/empty`, '');
    await set(client, name, `${round}/large`, Buffer.alloc(5000, `${name} ${round} `));
    await set(client, name, 'overwritten', round);
    await client.namespace(name).set(`${round}/deleted`, 'value');
    await client.namespace(name).delete(`${round}/deleted`);
    if (name === 'causal') continue;
    const writes = ['a', 'b', 'c'].map((key) => ({ key: `${round}/${key}`, value: key }));
    await client.namespace(name).setr(writes);
    for (const { key, value } of writes) namespaces[name].values[key] = sha256(value);
  }
}

/** Creates the namespaces, a former revision, a lease and a user. Returns what tests check. */
async function prepare(client) {
  const { admin } = client;
  for (const name of ['hashed', 'ordered', 'causal']) {
    await admin.namespaces.create(name, SETTINGS[name]);
  }
  const { version: revision } = await set(client, 'ordered', 'overwritten', 'former');
  const lease = await client.namespace('ordered', { kind: 'ordered' }).lease(10 * LONG_MS);
  await set(client, 'ordered', 'leased', 'value', { lease: lease.id });
  lease.abandon();
  const grant = { namespace: 'ordered', prefix: 'app/', read: true, write: true };
  await admin.users.grant('app', grant);
  await admin.users.bind('app', 'ordered');
  const token = await admin.tokens.create('app');
  return {
    former: { key: 'overwritten', revision, value: 'former' },
    lease: { id: lease.id, key: 'leased' },
    user: { name: 'app', admin: false, bound: 'ordered', grants: [grant] },
    tokenId: sha256(token).slice(0, 12),
  };
}

rmSync(target, { recursive: true, force: true });
mkdirSync(target, { recursive: true });
await withClusters(async (create) => {
  const cluster = create({
    leaderOptions: ['--machine', 'fixture', '--replicas', '1', '--min-in-sync', '1'],
    serverOptions: ['--machine', 'fixture'],
  });
  await cluster.start(1);
  const [server] = cluster.servers;
  const client = await connect({ ...cluster.clientOptions, timeoutMs: 30_000 });
  const written = await prepare(client);
  // A clean stop moves the first round into the engine. The second one stays in the log.
  await fill(client, 'engine');
  await server.stop();
  server.spawn();
  await server.ready();
  await fill(client, 'log');
  await client.close();
  const { code, stderr } = await cluster.client(['backup', join(target, 'backup.kvs')]);
  if (code !== 0) throw new Error(stderr);
  await cluster.killAll();
  const folders = cluster.daemons.map(({ name }) => `${name}/data`);
  const options = ['--owner=0', '--group=0', '--numeric-owner', '-C', join(server.directory, '..')];
  // The reserve does not compress, and a start makes it again.
  options.push('--exclude=reserve');
  execFileSync('tar', ['-czf', join(target, 'directories.tar.gz'), ...options, ...folders]);
  const text = JSON.stringify({ ...written, namespaces }, null, 2);
  writeFileSync(join(target, 'written.json'), `${text}\n`);
});
const image = ['--exclude-source-info', '-o', join(target, 'proto.binpb.gz')];
execFileSync(join(ROOT, 'node_modules/.bin/buf'), ['build', ...image], { cwd: ROOT });
