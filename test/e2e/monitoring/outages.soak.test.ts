// Outages of three machines, each with a server, a view leader and a member of etcd (U5). The
// daemons have TLS and their default settings. Prometheus has the shipped rules.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import { createCa, createClient, createNode } from '../../../src/cli/files/certs-directory.js';
import { connect, type ConnectOptions } from '../../../src/client/index.js';
import { EtcdCluster } from '../../../src/tools/harness/etcd-cluster.js';
import { type Daemon, LocalCluster, waitFor } from '../../../src/tools/harness/local-cluster.js';
import { SmallDisk } from '../../support/small-disk.js';
import { Visitor, WAIT_MS } from '../console/support.js';
import { afterTest, temporaryDirectory } from '../support.js';
import { describeWith } from '../view-stores/shared.js';
import { Prometheus, restart, scraperOf } from './prometheus.js';

jest.setTimeout(600_000);

const MIB = 1024 * 1024;
/** The durations of the rules are divided by this. */
const SPEED = 10;
const testWithDisk = SmallDisk.isPossible() || process.env['CI'] ? test : test.skip;

type Process = Pick<Daemon, 'signal'>;
type Site = Awaited<ReturnType<typeof start>>;

interface Outage {
  readonly name: string;
  readonly cause: (site: Site) => unknown;
  readonly alert: string;
  /** What the console of the survivor shows; absent if there is none. */
  readonly shows?: 'current' | 'last known';
  /** The console's verdict; default `critical`. */
  readonly level?: string;
  /** Index of a machine whose view leader survives; default 2. */
  readonly survivor?: number;
  readonly leaderOptions?: readonly string[];
  readonly speed?: number;
}

const OUTAGES: readonly Outage[] = [
  {
    name: 'all machines are lost',
    cause: ({ machines }) => kill(machines.flat()),
    alert: 'KvsClusterDown',
  },
  {
    name: 'all machines hang',
    cause: ({ machines }) => hang(machines.flat()),
    alert: 'KvsClusterDown',
  },
  {
    name: 'all servers are lost',
    cause: ({ servers }) => kill(servers),
    alert: 'KvsClusterDown',
    shows: 'current',
  },
  {
    name: 'only a standby is left',
    cause: ({ store, servers, leaders }) => kill([...store, ...servers, ...leaders.slice(0, 2)]),
    alert: 'KvsClusterDown',
    shows: 'last known',
  },
  {
    name: 'two machines are lost',
    cause: ({ machines }) => kill(machines.slice(0, 2).flat()),
    alert: 'KvsBucketsUnavailable',
    shows: 'last known',
  },
  {
    name: 'the machines of both standbys hang',
    cause: ({ machines }) => hang(machines.slice(1).flat()),
    survivor: 0,
    alert: 'KvsBucketsUnavailable',
    shows: 'last known',
  },
  {
    name: 'the view store and a server are lost',
    cause: ({ store, servers }) => kill([...store, servers[0]!]),
    alert: 'KvsBucketsUnavailable',
    shows: 'last known',
  },
  {
    name: 'the view leaders and a server are lost',
    cause: ({ leaders, servers }) => kill([...leaders, servers[0]!]),
    alert: 'KvsBucketsUnavailable',
  },
  {
    name: 'the view leaders are lost, so no client can start',
    cause: ({ leaders }) => kill(leaders),
    alert: 'KvsNoViewLeader',
  },
  {
    name: 'too few replicas are in sync',
    cause: ({ servers }) => kill(servers.slice(0, 2)),
    alert: 'KvsTooFewReplicas',
    // By default, writes continue with one copy after 30 s.
    leaderOptions: ['--degrade-after', '1h', '--replace-after', '1h'],
    shows: 'current',
  },
  {
    name: 'the disks are full',
    cause: ({ disk }) => disk.fill(20 * MIB),
    alert: 'KvsDiskFull',
    // The console names the disks, but tries no write.
    level: 'warning',
    shows: 'current',
  },
  {
    name: 'the certificate of the nodes expires',
    cause: ({ certsDir }) => createNode(['127.0.0.1'], certsDir, { validMs: 15_000, force: true }),
    alert: 'KvsCertificateExpired',
  },
  {
    name: 'the certificate of one running client expires, while another one is busy',
    cause: writeBeyondExpiry,
    alert: 'KvsClientsRefused',
  },
  {
    name: 'no client reaches the cluster, because their certificate has expired at their start',
    cause: lockClientsOut,
    alert: 'KvsRequestsStopped',
    // The rule needs an hour of requests.
    speed: 30,
  },
];

function kill(processes: readonly Process[]): void {
  for (const one of processes) one.signal('SIGKILL');
}

function hang(processes: readonly Process[]): void {
  for (const one of processes) one.signal('SIGSTOP');
}

async function writeBeyondExpiry({ certsDir, cluster }: Site): Promise<void> {
  const valid = temporaryDirectory();
  await createClient('root', valid, { caDir: certsDir });
  await keepWriting({ ...cluster.clientOptions, tls: { directory: valid } }, 10);
  await createClient('root', certsDir, { validMs: 15_000, force: true });
  await keepWriting(cluster.clientOptions, 500);
}

async function keepWriting(options: ConnectOptions, everyMs: number): Promise<void> {
  const client = await connect(options);
  afterTest(() => client.close({ timeoutMs: 0 }));
  const timer = setInterval(() => void client.set('key', 'value').catch(() => null), everyMs);
  afterTest(() => clearInterval(timer));
}

/** Like a cut of the network, this failure is seen by no daemon. */
async function lockClientsOut({ certsDir, cluster, prometheus }: Site): Promise<void> {
  const steady = 'sum_over_time((sum(rate(kvs_requests_total[10s])) > bool 0)[140s:10s]) >= 13';
  await prometheus.until('steady requests', async () => {
    return (await writes(cluster)) && (await prometheus.query(steady)).length > 0;
  });
  await createClient('root', certsDir, { validMs: 1, force: true });
}

/** The first machine has the active view leader. */
async function start({ leaderOptions = [], speed = SPEED }: Partial<Outage> = {}) {
  const certsDir = temporaryDirectory();
  await createCa(certsDir);
  await createNode(['127.0.0.1'], certsDir);
  await createClient('root', certsDir);
  await createClient('monitor', scraperOf(certsDir), { caDir: certsDir });
  const etcd = await EtcdCluster.start({ directory: temporaryDirectory() });
  afterTest(() => etcd.stop());
  const disk = new SmallDisk(800 * MIB);
  afterTest(() => disk.remove());
  const cluster = new LocalCluster({
    directory: disk.path,
    certsDir,
    leaders: 3,
    leaderOptions: ['--view-store', etcd.url(), '--insecure-view-store', ...leaderOptions],
    // The disk is small.
    serverOptions: ['--min-free', '100MiB'],
  });
  afterTest(() => cluster.killAll());
  await cluster.start(3);
  await cluster.settled(3);
  const client = await connect({ ...cluster.clientOptions, timeoutMs: WAIT_MS });
  const token = await client.admin.tokens.create('root').finally(() => client.close());
  const prometheus = await Prometheus.start(cluster, speed);
  await prometheus.until('a write', () => writes(cluster));
  await cluster.settled(3);
  const active = await cluster.activeLeader();
  const leaders = [active, ...cluster.leaders.filter((one) => one !== active)];
  const [{ servers }, store] = [cluster, etcd.members];
  const machines = leaders.map((leader, at): Process[] => [store[at]!, leader, servers[at]!]);
  const ca = readFileSync(join(certsDir, 'ca.crt'));
  const visitors = leaders.map(({ ports }) => new Visitor(ports!.http, token, { ca }));
  return { cluster, certsDir, disk, prometheus, visitors, leaders, servers, store, machines };
}

/** Resolves to true if a new client can write. */
async function writes({ clientOptions }: LocalCluster): Promise<boolean> {
  try {
    const client = await connect({ ...clientOptions, timeoutMs: 3000 });
    await client.set('key', 'value').finally(() => client.close({ timeoutMs: 0 }));
    return true;
  } catch {
    return false;
  }
}

async function criticalOf(prometheus: Prometheus): Promise<string[]> {
  const fired = (await prometheus.fired()).filter(({ severity }) => severity === 'critical');
  return fired.map(({ alertname, job }) => `${alertname} ${job}`);
}

describeWith('prometheus', 'etcd')('with Prometheus', () => {
  testWithDisk.each([...OUTAGES])('$name: $alert', async (outage) => {
    const { cause, alert, shows, level = 'critical', survivor = 2 } = outage;
    const site = await start(outage);
    const { cluster, prometheus, visitors } = site;
    expect(await criticalOf(prometheus)).toEqual([]);
    await cause(site);
    const firing = `ALERTS{alertname="${alert}",job="kvs",severity="critical",alertstate="firing"}`;
    await prometheus.until(`a failed write and ${alert}`, async () => {
      return !(await writes(cluster)) && (await prometheus.query(firing)).length > 0;
    });
    if (shows === undefined) return;
    await waitFor(`the ${shows} state`, WAIT_MS, async () => {
      const { ageMs, health, servers } = await visitors[survivor]!.call('cluster', {});
      expect(servers).toHaveLength(3);
      expect(health.level).toBe(level);
      return (ageMs === null) === (shows === 'current');
    });
  });

  testWithDisk('one of two clusters vanishes from the discovery, and returns', async () => {
    const { cluster, certsDir, prometheus } = await start();
    const other = new LocalCluster({
      directory: temporaryDirectory(),
      certsDir,
      leaderOptions: ['--replicas', '1'],
    });
    afterTest(() => other.killAll());
    await other.start(1);
    prometheus.discover({ 'kvs-other': other.daemons });
    await cluster.killAll();
    await prometheus.until(
      'no target',
      async () => (await prometheus.query('up{job="kvs"}')).length === 0,
    );
    await prometheus.fires('KvsClusterDown', { job: 'kvs' });
    expect(await criticalOf(prometheus)).toEqual(['KvsClusterDown kvs']);
    await Promise.all(cluster.daemons.map(restart));
    prometheus.discover({ kvs: cluster.daemons, 'kvs-other': other.daemons });
    await prometheus.until(
      'the end of the alert',
      async () => (await prometheus.query('ALERTS{severity="critical"}')).length === 0,
    );
  });

  testWithDisk('a rolling restart and the loss of one machine fire nothing critical', async () => {
    const { cluster, prometheus, machines } = await start();
    for (const daemon of cluster.daemons) {
      await restart(daemon);
      await cluster.settled(3, 120_000);
    }
    kill(machines[0]!);
    await prometheus.fires('KvsServerDown');
    await prometheus.until('a write, and no pending alert', async () => {
      return (
        (await writes(cluster)) &&
        (await prometheus.query('ALERTS{severity="critical"}')).length === 0
      );
    });
    expect(await criticalOf(prometheus)).toEqual([]);
  });
});
