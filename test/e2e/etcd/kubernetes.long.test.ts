// Real Kubernetes control planes that keep their state in kvs.
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import { createCa, createClient, createNode } from '../../../src/cli/files/certs-directory.js';
import { connect } from '../../../src/client/index.js';
import { EtcdCluster } from '../../../src/tools/harness/etcd-cluster.js';
import { KubeApiServer, type KubeOptions } from '../../../src/tools/harness/kube-api-server.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { spawnLogged } from '../../../src/tools/harness/spawned.js';
import { afterTest, OwnCluster, temporaryDirectory } from '../support.js';
import { describeWith } from '../view-stores/shared.js';

jest.setTimeout(480_000);

const WAIT_MS = 120_000;
const MAPS = '/api/v1/namespaces/default/configmaps';

interface List {
  readonly metadata: { readonly resourceVersion: string; readonly continue?: string };
  readonly items: readonly { readonly metadata: { readonly name: string } }[];
}

async function startApi(options: Omit<KubeOptions, 'directory'>): Promise<KubeApiServer> {
  const api = await KubeApiServer.start({ directory: temporaryDirectory(), ...options });
  afterTest(() => api.kill());
  return api;
}

/** Runs a program of Kubernetes until the test ends. Returns a function that reads its output. */
function background(api: KubeApiServer, ...command: string[]): () => string {
  const log = join(temporaryDirectory(), 'log');
  const running = spawnLogged([...command, `--kubeconfig=${api.kubeconfig}`], log);
  afterTest(() => running.stop('SIGKILL'));
  return () => readFileSync(log, 'utf8');
}

async function list(api: KubeApiServer, path: string): Promise<List> {
  return JSON.parse(await api.control('get', '--raw', path)) as List;
}

async function createMaps(api: KubeApiServer, names: readonly string[]): Promise<void> {
  const items = names.map((name) => ({ apiVersion: 'v1', kind: 'ConfigMap', metadata: { name } }));
  const file = join(temporaryDirectory(), 'maps.json');
  writeFileSync(file, JSON.stringify({ apiVersion: 'v1', kind: 'List', items }));
  await api.control('create', '--validate=false', '-f', file);
}

const namesIn = ({ items }: List): string[] => items.map(({ metadata }) => metadata.name);
const mapsOf = (user: string): string[] => [1, 2, 3, 4, 5].map((n) => `${user}-${n}`);

/** Lists in pages, watches, and runs controllers. The API server has the maps of `user`. */
async function exercise(api: KubeApiServer, user: string): Promise<void> {
  const first = await list(api, `${MAPS}?limit=3`);
  const { resourceVersion, continue: token } = first.metadata;
  await createMaps(api, [`${user}-late`]);
  const second = await list(api, `${MAPS}?limit=3&continue=${token}`);
  expect([...namesIn(first), ...namesIn(second)]).toEqual(mapsOf(user));

  const path = `${MAPS}?watch=1&resourceVersion=${resourceVersion}`;
  const watched = background(api, 'kubectl', 'get', '--raw', path);
  const controllers = '--controllers=deployment,replicaset,serviceaccount';
  background(api, 'kube-controller-manager', '--secure-port=0', controllers);
  await api.control('create', 'deployment', user, '--image=none', '--replicas=2');
  const pods = async (): Promise<string[]> => namesIn(await list(api, '/api/v1/pods'));
  await waitFor('the pods', WAIT_MS, async () => (await pods()).length >= 2);
  await api.control('delete', 'configmap', `${user}-1`);
  await waitFor('the events', WAIT_MS, () => watched().includes('DELETED'));
  const events = Array.from(watched().matchAll(/"type":"(\w+)".*?"name":"([\w-]+)"/g));
  expect(events.map(([, type, name]) => `${type} ${name}`)).toEqual([
    `ADDED ${user}-late`,
    `DELETED ${user}-1`,
  ]);
  expect((await pods()).map((name) => name.split('-')[0])).toEqual([user, user]);
}

describeWith(
  'kube-apiserver',
  'kube-controller-manager',
  'kubectl',
  'etcd',
)('Kubernetes', () => {
  test('two control planes share a cluster, one of them imported from etcd', async () => {
    const certsDir = join(temporaryDirectory(), 'certs');
    await createCa(certsDir);
    await createNode(['127.0.0.1'], certsDir);
    for (const user of ['root', 'ann', 'bob']) await createClient(user, certsDir);

    const etcd = await EtcdCluster.start({ directory: temporaryDirectory(), members: 1 });
    afterTest(() => etcd.stop());
    const former = await startApi({ etcd, certsDir, flags: ['--watch-cache=false'] });
    await createMaps(former, mapsOf('ann'));
    const before = await list(former, MAPS);
    await former.kill();

    const cluster = new OwnCluster({
      directory: temporaryDirectory(),
      certsDir,
    });
    afterTest(() => cluster.killAll());
    await cluster.start(3);
    const tls = { directory: certsDir, user: 'root' };
    const kvs = await connect({ addresses: cluster.leaderAddress, tls, timeoutMs: 30_000 });
    afterTest(() => kvs.close({ timeoutMs: 0 }));
    for (const user of ['ann', 'bob']) {
      const namespace = `of-${user}`;
      await kvs.admin.namespaces.create(namespace, { kind: 'ordered' });
      await kvs.admin.users.grant(user, { namespace, read: true, write: true });
      await kvs.admin.users.bind(user, namespace);
    }
    const imported = await cluster.client([
      'import-etcd',
      etcd.members[0]!.address,
      '-n',
      'of-ann',
    ]);
    expect(imported).toMatchObject({ code: 0 });
    await etcd.stop();

    // Both use the same prefix for their keys. Without its cache, one passes on all requests.
    const members = cluster.servers.map(({ listen }) => ({ address: listen }));
    const startAs = (name: string, ...flags: string[]): Promise<KubeApiServer> =>
      startApi({ etcd: { members }, etcdUser: { certsDir, name }, certsDir, flags });
    const [ann, bob] = await Promise.all([startAs('ann'), startAs('bob', '--watch-cache=false')]);
    const after = await list(ann, MAPS);
    expect(after.items).toEqual(before.items);
    const [then, now] = [before, after].map(({ metadata }) => Number(metadata.resourceVersion));
    expect(now).toBeGreaterThanOrEqual(then!);
    expect(namesIn(await list(bob, MAPS))).toEqual([]);
    await createMaps(bob, mapsOf('bob'));
    await Promise.all([exercise(ann, 'ann'), exercise(bob, 'bob')]);
  });
});
