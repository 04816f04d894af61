// Writes test/fixtures/NAME: what a build stores, and its .proto files. Later builds are tested
// against them, so an existing folder is never replaced. Needs a build.
//
//   node scripts/fixtures.ts [--name NAME] [--servers N] [--build CHECKOUT] [--later CHECKOUT]
//
// --build: the built checkout that writes the data; default: this one.
// --later: one that continues with the data after a crash.
import { Buffer } from 'node:buffer';
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { cpSync, existsSync, mkdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import process from 'node:process';
import { parseArgs } from 'node:util';

import type * as Library from '../dist/client/index.js';
import { BUILD } from '../dist/core/common/build.js';
import type { Daemon, LocalCluster } from '../dist/tools/harness/local-cluster.js';
import { withClusters } from '../dist/tools/harness/temporary-clusters.js';

type Client = Library.KvsClient;

/** What the tests expect of a namespace: the hashes of its values, and their versions, by key. */
interface Written {
  readonly settings: object;
  readonly values: Record<string, string>;
  readonly versions: Record<string, unknown>;
}

const ROOT = resolve(import.meta.dirname, '..');
const { values: given } = parseArgs({
  options: {
    name: { type: 'string', default: BUILD.name },
    servers: { type: 'string', default: '1' },
    build: { type: 'string', default: ROOT },
    later: { type: 'string' },
  },
});
const target = join(ROOT, 'test/fixtures', given.name);
if (existsSync(target)) {
  console.error(`${target} exists, and the fixtures of a release never change; raise the version`);
  process.exit(1);
}
/** Nothing in the fixtures may expire. */
const LONG_MS = 10 * 365 * 24 * 3_600_000;
const SETTLE_MS = 180_000;
const SETTINGS = {
  default: { kind: 'hashed' },
  hashed: { kind: 'hashed', ttlMs: LONG_MS, previous: true, maxBytes: 2 ** 30 },
  ordered: { kind: 'ordered', history: { ms: LONG_MS, bytes: 2 ** 24 } },
  causal: { kind: 'causal' },
} as const;
const sha256 = (value: string | Buffer): string => createHash('sha256').update(value).digest('hex');
const namespaces: Record<string, Written> = Object.fromEntries(
  Object.entries(SETTINGS).map(([name, settings]) => [
    name,
    { settings, values: {}, versions: {} },
  ]),
);

async function set(
  client: Client,
  name: string,
  key: string,
  value: string | Buffer,
  options = {},
) {
  namespaces[name]!.values[key] = sha256(value);
  const result = await client.namespace(name).set(key, value, options);
  if (name !== 'causal') namespaces[name]!.versions[key] = result.version;
  return result;
}

/** Writes small, empty and large values into each namespace, and deletes some. */
async function fill(client: Client, round: string): Promise<void> {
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
    for (const { key, value } of writes) namespaces[name]!.values[key] = sha256(value);
  }
}

/** Creates the namespaces, a former revision, a lease and a user. Returns what tests check. */
async function prepare(client: Client): Promise<object> {
  const { admin } = client;
  for (const name of ['hashed', 'ordered', 'causal'] as const) {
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

/** Writes keys with braces. One of the engine is deleted in the log. */
async function fillTagged(client: Client, round: string): Promise<void> {
  for (const name of Object.keys(SETTINGS)) {
    const space = client.namespace(name);
    for (const tag of ['a', 'b', 'c', 'user:1', 'user:2', 'user:3']) {
      await set(client, name, `${round}/{${tag}}`, `${name} ${round} ${tag}`);
      await set(client, name, `{${tag}}/overwritten`, round);
    }
    await set(client, name, `{large}${round}`, Buffer.alloc(5000, `${name} ${round} `));
    await set(client, name, `{expires}${round}`, 'value', { ttlMs: LONG_MS });
    for (const key of [`{"json":"${round}"}`, `{}{${round}}`, `{${round}`, `}${round}{`]) {
      await set(client, name, key, key);
    }
    await set(client, name, `{deleted}${round}`, 'value');
    if (round === 'engine') await set(client, name, '{deleted}later on', 'value');
    for (const key of [`{deleted}${round}`, ...(round === 'log' ? ['{deleted}later on'] : [])]) {
      await space.delete(key);
      delete namespaces[name]!.values[key];
      delete namespaces[name]!.versions[key];
    }
    if (name === 'causal') continue;
    const writes = ['a', 'b', 'c'].map((tag) => ({ key: `{${tag}}${round}/setr`, value: tag }));
    await space.setr(writes);
    for (const { key, value } of writes) namespaces[name]!.values[key] = sha256(value);
  }
}

async function startAll(cluster: LocalCluster, daemons: readonly Daemon[]): Promise<void> {
  for (const daemon of daemons) daemon.spawn(['--listen', daemon.lastPorts!.listen]);
  await Promise.all(daemons.map((daemon) => daemon.ready()));
  await cluster.settled(cluster.servers.length, SETTLE_MS);
}

await withClusters(async (create, directory) => {
  const [installed, folder] = [join(directory, 'installed'), join(directory, 'fixture')];
  const servers = Number(given.servers);
  const alone = servers === 1 ? ['--replicas', '1', '--min-in-sync', '1'] : [];
  const cluster = create({
    bin: join(installed, 'bin'),
    // A busy machine must not cause failovers. The option is not stored.
    leaderOptions: ['--machine', 'fixture', '--down-after', '5s', ...alone],
    serverOptions: ['--machine', 'fixture'],
  });
  const install = (checkout: string): Promise<typeof Library> => {
    rmSync(installed, { force: true });
    symlinkSync(resolve(checkout), installed);
    return import(resolve(checkout, 'dist/client/index.js'));
  };
  const connectWith = ({ connect }: typeof Library): Promise<Client> =>
    connect({ ...cluster.clientOptions, timeoutMs: 30_000 });
  mkdirSync(folder);
  const library = await install(given.build);
  await cluster.start(servers);
  await cluster.settled(servers, SETTLE_MS);
  let client = await connectWith(library);
  const written = await prepare(client);
  // A clean stop moves the first round into the engine. The second one stays in the log.
  await fill(client, 'engine');
  await fillTagged(client, 'engine');
  await Promise.all(cluster.servers.map((server) => server.stop()));
  await startAll(cluster, cluster.servers);
  await fill(client, 'log');
  // The replicas of the first server lack the last writes.
  if (servers > 1) await cluster.servers[0]!.kill();
  await fillTagged(client, 'log');
  await client.close();
  if (given.later === undefined) {
    const backup = ['--leader', cluster.leaderAddress, 'backup', join(folder, 'backup.kvs')];
    execFileSync(process.execPath, [join(installed, 'bin/kvs-client.js'), ...backup]);
  } else {
    await cluster.killAll();
    const later = await install(given.later);
    await startAll(cluster, cluster.daemons);
    client = await connectWith(later);
    await fillTagged(client, 'later');
    await client.close();
  }
  await cluster.killAll();
  const folders = cluster.daemons.map(({ name }) => `${name}/data`);
  const options = ['--owner=0', '--group=0', '--numeric-owner', '--sparse', '--hole-detection=raw'];
  // The reserve does not compress, and a start makes it again.
  options.push('--exclude=reserve', '-C', join(cluster.leader.directory, '..'));
  execFileSync('tar', ['-czf', join(folder, 'directories.tar.gz'), ...options, ...folders]);
  const text = JSON.stringify({ servers, ...written, namespaces }, null, 2);
  writeFileSync(join(folder, 'written.json'), `${text}\n`);
  if (given.build === ROOT) {
    const image = ['--exclude-source-info', '-o', join(folder, 'proto.binpb.gz')];
    execFileSync(join(ROOT, 'node_modules/.bin/buf'), ['build', ...image], { cwd: ROOT });
  }
  cpSync(folder, target, { recursive: true });
});
