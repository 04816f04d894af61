// The shipped alerts and dashboard with a real Prometheus, whose thresholds need real time.
import { readFileSync } from 'node:fs';
import { get } from 'node:https';
import { join } from 'node:path';
import { text as textOf } from 'node:stream/consumers';
import { setTimeout as pause } from 'node:timers/promises';

import { expect, jest, test } from '@jest/globals';

import { createCa, createClient, createNode } from '../../../src/cli/files/certs-directory.js';
import { connect, type KvsClient } from '../../../src/client/index.js';
import { internals } from '../../../src/client/internal.js';
import { type Daemon, LocalCluster } from '../../../src/tools/harness/local-cluster.js';
import { Spawned } from '../../../src/tools/harness/spawned.js';
import { SmallDisk } from '../../support/small-disk.js';
import { afterTest, temporaryDirectory } from '../support.js';
import { describeWith } from '../view-stores/shared.js';
import { Prometheus, restart, scraperOf, shipped } from './prometheus.js';
import { promtool } from './promtool.js';

jest.setTimeout(600_000);

const MIB = 1024 * 1024;
const DAY_MS = 86_400_000;
/** The thresholds of lag are 30 s, and the lag of a watch has a resolution of 1 s. */
const LAG_MS = 35_000;
/** The cluster has a disk of its own, so that the state of this machine's disk fires no alert. */
const testWithDisk = SmallDisk.isPossible() || process.env['CI'] ? test : test.skip;

async function start(): Promise<{ cluster: LocalCluster; client: KvsClient; disk: SmallDisk }> {
  const certsDir = temporaryDirectory();
  await createCa(certsDir);
  await createNode(['127.0.0.1'], certsDir);
  await createClient('root', certsDir);
  // Apart from the others, because the cluster's own calls use the only client certificate.
  await createClient('monitor', scraperOf(certsDir), { caDir: certsDir });
  const disk = new SmallDisk(800 * MIB);
  afterTest(() => disk.remove());
  const cluster = new LocalCluster({
    directory: disk.path,
    certsDir,
    // The alerts about slow disks and stalls need their servers to stay in the write path.
    leaderOptions: [
      '--slow-after',
      'off',
      '--down-after',
      '20s',
      '--degrade-after',
      '1h',
      '--replace-after',
      '1h',
    ],
    serverOptions: ['--min-free', '100MiB'],
  });
  afterTest(() => cluster.killAll());
  await cluster.start(3);
  await cluster.settled(3);
  const client = await connect({ ...cluster.clientOptions, timeoutMs: 60_000 });
  afterTest(() => client.close({ timeoutMs: 0 }));
  await client.admin.namespaces.create('carts', { kind: 'causal' });
  await client.admin.namespaces.create('config', { kind: 'ordered' });
  await client.admin.namespaces.create('files', { maxBytes: MIB });
  return { cluster, client, disk };
}

/** Repeats a step until the test ends, or until the returned function is called. */
function repeat(pauseMs: number, step: () => Promise<unknown>): () => void {
  let isOn = true;
  const stop = (): void => void (isOn = false);
  const next = async (): Promise<void> => {
    await step().catch(() => undefined);
    await pause(pauseMs, null, { ref: false });
    if (isOn) void next();
  };
  afterTest(stop);
  void next();
  return stop;
}

function pageOf({ ports }: Daemon, certsDir: string): Promise<string> {
  const files = ['ca.crt', 'client.monitor.crt', 'client.monitor.key'];
  const [ca, cert, key] = files.map((file) => readFileSync(join(scraperOf(certsDir), file)));
  return new Promise((resolve, reject) => {
    const options = { ca, cert, key, agent: false };
    const request = get(`https://${ports?.http}/metrics`, options, (one) => resolve(textOf(one)));
    request.on('error', reject);
  });
}

function instanceOf({ lastPorts }: Daemon): { instance: string } {
  return { instance: lastPorts!.http };
}

describeWith(
  'prometheus',
  'promtool',
  'strace',
)('with Prometheus', () => {
  testWithDisk('load and a rolling restart fire nothing, and the dashboard has data', async () => {
    const { cluster, client } = await start();
    const [carts, config] = [client.namespace('carts'), client.namespace('config')];
    const watch = await config.watch();
    repeat(0, () => watch[Symbol.asyncIterator]().next());
    repeat(100, () => {
      const keys = Array.from({ length: 20 }, (_, at) => `key-${at}`);
      return Promise.allSettled([
        ...keys.flatMap((key) => [client.set(key, 'value'), client.get(key)]),
        client.set('key-0', 'value', { ifAbsent: true }),
        carts.set('cart', 'value'),
        config.set('flag', 'value', { ttlMs: 60_000 }),
      ]);
    });
    const prometheus = await Prometheus.start(cluster, 10);
    for (const daemon of cluster.daemons) {
      expect(promtool(['check', 'metrics'], await pageOf(daemon, cluster.certsDir!))).toBe('');
    }
    for (const daemon of cluster.daemons) {
      await restart(daemon);
      await cluster.settled(3, 120_000);
    }

    const { panels } = JSON.parse(shipped('dashboard.json')) as {
      panels: { targets?: { expr: string }[] }[];
    };
    const queries = panels.flatMap(({ targets = [] }) => targets.map(({ expr }) => expr));
    expect(queries.length).toBeGreaterThan(30);
    for (const query of queries) {
      const filled = query.replaceAll('$job', 'kvs').replaceAll('$__rate_interval', '1m');
      await prometheus.until(filled, async () => (await prometheus.query(filled)).length > 0);
    }
    // An alert that is not pending cannot fire later, so its time need not be waited for.
    await prometheus.until('15 s without a pending alert', async () => {
      return (await prometheus.query('max_over_time(ALERTS[15s])')).length === 0;
    });
    expect(await prometheus.fired()).toEqual([]);
  });

  testWithDisk('real faults fire their alerts', async () => {
    const { cluster, client, disk } = await start();
    const { rows, members } = await internals(client).view();
    const [primary, second, third] = rows[0]!.replicas.map((ordinal) => {
      return cluster.servers.find(({ listen }) => listen === members.get(ordinal)?.address)!;
    }) as [Daemon, Daemon, Daemon];
    repeat(200, () => client.set('key', 'value'));
    const watch = (await client.watch())[Symbol.asyncIterator]();
    await watch.next();
    const slowConsumer = pause(LAG_MS).then(() => repeat(100, () => watch.next()));
    const files = client.namespace('files');
    await files.set('large', Buffer.alloc(0.9 * MIB));
    const prometheus = await Prometheus.start(cluster, 30);

    await createNode(['127.0.0.1'], cluster.certsDir!, { validMs: 10 * DAY_MS, force: true });
    // The log is opened with O_DSYNC, so its writes are its flushes.
    const delay = [
      '-e',
      'trace=pwrite64,pwritev',
      '-e',
      'inject=pwrite64,pwritev:delay_exit=600ms',
    ];
    const slowDisk = new Spawned('strace', ['-f', '-qq', ...delay, '-p', String(second.pid)]);
    afterTest(() => slowDisk.stop());
    const endStalls = repeat(100, async () => {
      third.signal('SIGSTOP');
      await pause(600);
      third.signal('SIGCONT');
    });
    await prometheus.fires('KvsCertificateExpiring', instanceOf(cluster.leader));
    await prometheus.fires('KvsNamespaceNearQuota', { namespace: 'files' });
    await files.set('more', Buffer.alloc(0.2 * MIB));
    await prometheus.fires('KvsSlowDisk', instanceOf(second));
    await prometheus.fires('KvsEventLoopStalled', instanceOf(third));
    await prometheus.fires('KvsHighLatency');
    await prometheus.fires('KvsNamespaceFull', { namespace: 'files' });
    const fired = await prometheus.fired();
    const critical = fired.filter(({ severity }) => severity === 'critical');
    expect(critical.map(({ alertname }) => alertname)).toEqual(['KvsNamespaceFull']);
    expect(fired).not.toContainEqual(
      expect.objectContaining({ alertname: 'KvsSlowDisk', ...instanceOf(primary) }),
    );
    endStalls();
    await slowDisk.stop();

    await third.kill();
    await client.namespace('carts').set('cart', 'value');
    disk.fill(80 * MIB);
    await slowConsumer;
    await prometheus.fires('KvsServerDown', { server: third.listen });
    await prometheus.fires('KvsProcessDown', instanceOf(third));
    await prometheus.fires('KvsDiskFull', instanceOf(primary));
    await prometheus.fires('KvsDiskAlmostFull', instanceOf(primary));
    await prometheus.fires('KvsWatchLagging', instanceOf(primary));
    await prometheus.fires('KvsRequestsFailing');
    await prometheus.fires('KvsUnderReplicated');
    await prometheus.fires('KvsGossipLagging', { peer: third.listen });
    disk.empty();

    // Only the last secondary can report this.
    await cluster.leader.kill();
    await primary.kill();
    await prometheus.fires('KvsNoViewLeader');
    await prometheus.fires('KvsBucketsUnavailable');

    await restart(cluster.leader);
    await prometheus.fires('KvsTooFewReplicas');
  });
});
