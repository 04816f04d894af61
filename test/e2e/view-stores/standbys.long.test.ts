// Three view leaders on a real etcd, with TLS and users (H1).
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import { connect, type KvsClient } from '../../../src/client/index.js';
import { internals } from '../../../src/client/internal.js';
import { makeCertificates } from '../../../src/tools/harness/certificates.js';
import { EtcdCluster } from '../../../src/tools/harness/etcd-cluster.js';
import { type Daemon, LocalCluster, waitFor } from '../../../src/tools/harness/local-cluster.js';
import { freePorts, output } from '../../../src/tools/harness/spawned.js';
import { isLive } from '../../../src/transport/discovery/liveness.js';
import { reported } from '../../support/reports.js';
import { afterTest, temporaryDirectory } from '../support.js';
import { describeWith } from './shared.js';

jest.setTimeout(240_000);

const WAIT_MS = 60_000;
const HOSTS = ['127.0.0.2', '127.0.0.3', '127.0.0.4'];
/** A stall of the test machine must start no takeover, which may leave a command without outcome. */
const SLOW_TAKEOVER = ['--down-after', '3s'];
const NAMES = `--import=${new URL('names.js', import.meta.url).href}`;

/** Writes new keys and reads them back, until `stop`. */
class Load {
  written = 0;
  readonly failures: unknown[] = [];
  private isStopped = false;
  private readonly running: Promise<void>;

  constructor(private readonly client: KvsClient) {
    this.running = this.run();
  }

  /** Waits for more writes, which spread over all servers. */
  continues(): Promise<void> {
    const wanted = this.written + 20;
    return waitFor('writes', WAIT_MS, () => this.written >= wanted || this.failures.length > 0);
  }

  stop(): Promise<void> {
    this.isStopped = true;
    return this.running;
  }

  private async run(): Promise<void> {
    try {
      while (!this.isStopped) {
        const key = `key${this.written}`;
        const { version } = await this.client.set(key, 'value');
        expect((await this.client.get(key))?.version).toBe(version);
        this.written += 1;
        await new Promise((resolve) => setTimeout(resolve, 20));
      }
    } catch (error) {
      this.failures.push(error);
    }
  }
}

describeWith('etcd')('standby view leaders', () => {
  test('take over from one that is killed, frozen or stopped, and all processes follow', async () => {
    const directory = temporaryDirectory();
    const etcd = await EtcdCluster.start({ directory: join(directory, 'etcd'), members: 1 });
    afterTest(() => etcd.stop());
    const certsDir = join(directory, 'certs');
    makeCertificates(certsDir, ['127.0.0.1', 'leaders.test', ...HOSTS]);
    const cluster = new LocalCluster({
      directory,
      certsDir,
      leaders: 3,
      leaderOptions: ['--view-store', etcd.url(), '--insecure-view-store', ...SLOW_TAKEOVER],
      serverNodeOptions: [NAMES],
      // Commands must outlast a takeover, and run as processes to resolve the names.
      clientEnvironment: { KVS_TIMEOUT: '30s', NODE_OPTIONS: NAMES },
    });
    afterTest(() => cluster.killAll());
    const [port] = await freePorts(1);
    const name = `leaders.test:${port}`;
    cluster.leaders.forEach((leader, at) => leader.spawn(['--listen', `${HOSTS[at]}:${port}`]));
    await Promise.all(cluster.leaders.map((leader) => leader.ready(WAIT_MS)));
    const servers = [cluster.leaderAddress, name, name, cluster.leader.listen].map((leader) => {
      return cluster.spawnServer(['--leader', leader]);
    });
    await Promise.all(servers.map((server) => server.ready(WAIT_MS)));
    await cluster.settled(4);

    const run = async (...args: string[]): Promise<string> => {
      const { code, stdout, stderr } = await cluster.client(args);
      expect({ args, code, stderr: code === 0 ? '' : stderr }).toEqual({
        args,
        code: 0,
        stderr: '',
      });
      return stdout.toString();
    };
    /** Waits until a view leader other than `former` is active, and `count` of them are live. */
    const successorOf = async (former: Daemon | null, count: number): Promise<Daemon> => {
      let active: Daemon | undefined;
      await cluster.waitForStatus('a takeover', WAIT_MS, ({ leaders }) => {
        const address = leaders.find(({ role }) => role === 'active')?.address;
        active = cluster.leaders.find(({ lastPorts }) => lastPorts?.listen === address);
        return active !== former && leaders.filter(isLive).length === count;
      });
      return active!;
    };
    const page = ({ ports }: Daemon): Promise<string> => {
      const script = `console.log(await (await fetch('https://${ports?.http}/readyz')).text())`;
      const env = { NODE_EXTRA_CA_CERTS: join(certsDir, 'ca.crt') };
      return output(process.execPath, ['--input-type=module', '-e', script], env);
    };

    let active = await successorOf(null, 3);
    const standby = cluster.leaders.find((leader) => leader !== active)!;
    expect(await page(standby)).toMatch(/^ready\nrole: (?:standby|active)/);
    const listed = await run('--leader', name, 'leader', 'list', '-o', 'json');
    expect(listed.match(/"active":\w+/g)?.toSorted()).toEqual(
      [false, false, true].map((is) => `"active":${is}`),
    );
    // The certificate has the addresses of this name, but not the name.
    const foreign = await cluster.client(['--leader', `other.test:${port}`, 'leader', 'list']);
    expect(foreign.stderr).toContain("the server's certificate is for other names");

    // The standby has not read this user from the store.
    const client = await connect({ ...cluster.clientOptions, timeoutMs: WAIT_MS });
    afterTest(() => client.close());
    const tokenFile = join(directory, 'token');
    await run('--leader', standby.listen, 'user', 'grant', 'ann', '--admin');
    writeFileSync(tokenFile, await client.admin.tokens.create('ann'));
    const asAnn = ['--token-file', tokenFile, '--leader', standby.listen];
    expect(await run(...asAnn, 'call', 'LeaderService/ListUsers')).toContain('ann');
    writeFileSync(tokenFile, 'ann.wrong');
    expect((await cluster.client([...asAnn, 'user', 'list'])).code).toBe(7);

    const load = new Load(client);
    afterTest(() => load.stop());
    await load.continues();

    // One machine dies, with a server and the active view leader.
    active = await successorOf(null, 3);
    await Promise.all([active.kill(), servers[0]!.kill()]);
    await run('--leader', name, 'namespace', 'create', 'one');
    await load.continues();
    servers[0]!.spawn();
    await cluster.restartLeader(active);
    await servers[0]!.ready(WAIT_MS);
    await cluster.settled(4);

    // One machine stands still, and returns.
    active = await successorOf(null, 3);
    for (const daemon of [active, servers[1]!]) daemon.signal('SIGSTOP');
    await load.continues();
    await successorOf(active, 2);
    await run('--server', servers[2]!.listen, 'namespace', 'create', 'two', '--kind', 'causal');
    for (const daemon of [active, servers[1]!]) daemon.signal('SIGCONT');
    await cluster.settled(4);

    // A command follows its view change across a clean stop.
    await client.admin.rebalance.steer({ paused: true });
    const drained = run('--leader', name, 'server', 'drain', servers[3]!.ports!.id);
    await waitFor('the drain to begin', WAIT_MS, async () => {
      return Array.from((await internals(client).view()).members.values()).some(
        (one) => one.drained,
      );
    });
    active = await successorOf(null, 3);
    expect(await active.stop()).toBe(0);
    await run('rebalance', 'resume');
    expect(await drained).toContain('is drained');

    await (await successorOf(active, 2)).kill();
    await cluster.waitForStatus('a warning', WAIT_MS, (status) => {
      return reported(status, 'no-standby').length > 0;
    });
    await load.continues();
    await load.stop();
    expect(load.failures).toEqual([]);
    expect(await client.count()).toBe(load.written);
    expect(await run('status')).toMatch(/view leaders [^]* active\n[^]*view store +etcd:/);
  });
});
