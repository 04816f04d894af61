// The shortest way through a takeover, on each shared store. standbys.long.test.ts has the other faults.
import { expect, jest, test } from '@jest/globals';

import { internals } from '../../../src/client/internal.js';
import { EtcdCluster } from '../../../src/tools/harness/etcd-cluster.js';
import { KubeApiServer } from '../../../src/tools/harness/kube-api-server.js';
import { LocalCluster, waitFor } from '../../../src/tools/harness/local-cluster.js';
import { decodeRecord } from '../../../src/viewstore/record-codec.js';
import { inTime } from '../../viewstore/contract.js';
import { afterTest, clientOf, temporaryDirectory } from '../support.js';
import { describeWith, open } from './shared.js';

jest.setTimeout(240_000);

/** A stall of the test machine must start no takeover. */
const SLOW_TAKEOVER = ['--down-after', '3s'];

async function startEtcd(): Promise<EtcdCluster> {
  const etcd = await EtcdCluster.start({ directory: temporaryDirectory(), members: 1 });
  afterTest(() => etcd.stop());
  return etcd;
}

async function expectTakeover(...storeOptions: string[]): Promise<void> {
  const leaderOptions = [...SLOW_TAKEOVER, '--replicas', '1', ...storeOptions];
  const cluster = new LocalCluster({ directory: temporaryDirectory(), leaders: 2, leaderOptions });
  afterTest(() => cluster.killAll());
  await cluster.start(1);
  const { clusterId } = await cluster.settled(1);
  await (await cluster.activeLeader()).kill();
  await cluster.activeLeader();
  const client = await clientOf(cluster, 60_000);
  await client.admin.namespaces.create('after');
  await client.namespace('after').set('k', 'v');
  expect((await internals(client).view()).clusterId).toBe(clusterId);
}

describeWith('etcd')('with the view in etcd', () => {
  test('a standby takes over from a killed view leader', async () => {
    await expectTakeover('--view-store', (await startEtcd()).url());
  });

  test('a challenge counts the server that misses the active view leader', async () => {
    const url = (await startEtcd()).url();
    const leaderOptions = [...SLOW_TAKEOVER, '--replicas', '1', '--view-store', url];
    const cluster = new LocalCluster({
      directory: temporaryDirectory(),
      leaders: 2,
      leaderOptions,
    });
    afterTest(() => cluster.killAll());
    const [first, second] = [cluster.leader, cluster.leaders[1]!];
    // No process reaches this address, so the first one lives, and yields only to more servers.
    first.spawn(['--advertise', '127.0.0.1:1']);
    await first.ready();
    const store = await open(url);
    const active = async (): Promise<string | undefined> =>
      decodeRecord(await store.read(inTime()), url).record.active?.address;
    await waitFor('the first claim', 60_000, async () => (await active()) !== undefined);
    second.spawn();
    await second.ready();
    await cluster.spawnServer(['--leader', second.listen]).ready(60_000);
    expect(await active()).toBe(second.listen);
  });
});

describeWith('etcd', 'kube-apiserver')('with the view in Kubernetes', () => {
  test('a standby takes over from a killed view leader', async () => {
    const etcd = await startEtcd();
    const api = await KubeApiServer.start({ directory: temporaryDirectory(), etcd });
    afterTest(() => api.kill());
    await expectTakeover('--view-store', api.url(), '--kubeconfig', api.kubeconfig);
  });
});
