// A running cluster moves between stores, and recovers from a store that went back in time.
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import { Writers } from '../writers.js';
import { connect } from '../../../src/client/index.js';
import { EtcdCluster } from '../../../src/tools/harness/etcd-cluster.js';
import { type Daemon, waitFor } from '../../../src/tools/harness/local-cluster.js';
import { inTime } from '../../viewstore/contract.js';
import { afterTest, OwnCluster, temporaryDirectory } from '../support.js';
import { describeWith, open } from './shared.js';

jest.setTimeout(280_000);

const WAIT_MS = 60_000;

describeWith('etcd')('the view of a cluster under load', () => {
  test('moves to etcd, is recovered after a restore of etcd, and moves back', async () => {
    const directory = temporaryDirectory();
    const etcd = await EtcdCluster.start({ directory: join(directory, 'etcd'), members: 1 });
    afterTest(() => etcd.stop());
    // Servers must stay up in the view while the view leader is stopped and moved.
    const leaderOptions = ['--down-after', '10s'];
    const cluster = new OwnCluster({ directory, leaders: 2, leaderOptions });
    afterTest(() => cluster.killAll());
    const [first, second] = cluster.leaders as [Daemon, Daemon];
    const start = async (leader: Daemon, ...options: string[]): Promise<void> => {
      leader.spawn(['--listen', leader.lastPorts?.listen ?? '127.0.0.1:0', ...options]);
      await leader.ready(WAIT_MS);
    };
    const create = async (name: string): Promise<void> => {
      await cluster.settled(2);
      expect(await cluster.client(['--timeout', '30s', 'namespace', 'create', name])).toMatchObject(
        { code: 0 },
      );
    };
    const shared = ['--view-store', etcd.url()];
    await Promise.all([start(first), start(second, ...shared)]);
    await second.stop();
    const servers = [cluster.spawnServer(), cluster.spawnServer()];
    await Promise.all(servers.map((server) => server.ready(WAIT_MS)));
    const { clusterId } = await cluster.settled(2);
    const client = await connect({ ...cluster.clientOptions, timeoutMs: WAIT_MS });
    afterTest(() => client.close());
    const load = new Writers(client, 20, 16);
    await load.fill();
    load.start(1);
    afterTest(() => load.stop());

    await first.stop();
    await start(second, ...shared, '--move-from', join(first.directory, 'data'));
    await expect(start(first)).rejects.toThrow(/VIEW_MOVED/);
    await start(first, ...shared);
    const store = await open(etcd.url());
    const old = (await store.read(inTime()))!;
    await create('moved');

    await waitFor('the restore', WAIT_MS, async () => {
      const { version } = (await store.read(inTime()))!;
      return (await store.write(version, old.bytes, inTime())) !== null;
    });
    await waitFor('the mark', WAIT_MS, () =>
      first.logTail().includes('has reverted to an older state'),
    );
    await first.stop();
    await start(first, ...shared, '--recover');
    await create('recovered');

    await first.stop();
    await start(first, '--move-from', etcd.url());
    await waitFor('the former view leader to exit', WAIT_MS, () => !second.alive);
    expect(second.logTail()).toContain('VIEW_MOVED');
    await create('back');
    const listed = await cluster.client(['--timeout', '30s', 'namespace', 'list']);
    for (const name of ['moved', 'recovered', 'back'])
      expect(String(listed.stdout)).toContain(name);
    expect((await cluster.settled(2)).clusterId).toBe(clusterId);
    await load.stop();
    expect(load.failures).toEqual([]);
    expect(await load.verify()).toEqual([]);
  });
});
