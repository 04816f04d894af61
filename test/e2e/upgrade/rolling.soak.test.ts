// Upgrades of real processes, from the former release, which is built from the history (C1).
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';

import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';

import type { connect, KvsClient, Namespace } from '../../../src/client/index.js';
import { BUILD } from '../../../src/core/common/build.js';
import { environment } from '../../../src/embedded/daemon.js';
import type { open } from '../../../src/embedded/index.js';
import { EtcdCluster } from '../../../src/tools/harness/etcd-cluster.js';
import type { LocalCluster } from '../../../src/tools/harness/local-cluster.js';
import { type Daemon, waitFor } from '../../../src/tools/harness/local-cluster.js';
import { output } from '../../../src/tools/harness/spawned.js';
import { opened, ownerOf } from '../embedded/support.js';
import { bytes, EtcdClient } from '../etcd/support.js';
import {
  afterTest,
  clientOf,
  OwnCluster,
  readyz,
  temporaryDirectory,
  THROUGH_FAULTS_MS,
} from '../support.js';
import { describeWith } from '../view-stores/shared.js';
import { NewSteps } from './steps.js';

jest.setTimeout(480_000);

const WAIT_MS = 60_000;
const [FORMER, OWN, FAR] = ['0.1.0', BUILD.name, '0.3.0-test'];
const FORMER_COMMIT = 'e6106958';
const BUILD_MS = 1_200_000;
const here = (path: string): string => fileURLToPath(new URL(path, import.meta.url));
let builds: string;
let formerLibrary: { connect: typeof connect };
let formerServer: { open: typeof open };

beforeAll(async () => {
  builds = mkdtempSync(join(tmpdir(), 'kvs-builds-'));
  symlinkSync(here('../../..'), join(builds, OWN));
  const former = (await output(here('build-commit.sh'), [FORMER_COMMIT])).trim();
  symlinkSync(former, join(builds, FORMER));
  formerLibrary = await import(join(former, 'dist/client/index.js'));
  formerServer = await import(join(former, 'dist/embedded/index.js'));
  await output(process.execPath, [here('test-build.js'), join(builds, FAR), FAR, '2', '3']);
}, BUILD_MS);
afterAll(() => rmSync(builds, { recursive: true, force: true }));

/** Returns a client of the former release's library. */
async function formerClientOf({ leaderAddress: addresses }: LocalCluster): Promise<KvsClient> {
  const client = await formerLibrary.connect({ addresses, timeoutMs: THROUGH_FAULTS_MS });
  afterTest(() => client.close({ timeoutMs: 0 }));
  return client;
}

/** A cluster whose processes start with the build that is installed. */
class Installation {
  readonly directory = temporaryDirectory();
  readonly cluster: LocalCluster;
  private readonly link = join(this.directory, 'installed');

  constructor(build: string, leaderOptions: readonly string[] = [], leaders = 1) {
    this.install(build);
    this.cluster = new OwnCluster({
      directory: this.directory,
      bin: join(this.link, 'bin'),
      leaders,
      leaderOptions,
    });
    afterTest(() => this.cluster.killAll());
  }

  install(build: string): void {
    rmSync(this.link, { force: true });
    symlinkSync(join(builds, build), this.link);
  }

  /** One step of docs/upgrading.md. */
  async restart(daemon: Daemon, build: string): Promise<void> {
    if (daemon.alive) expect(await daemon.stop()).toBe(0);
    this.install(build);
    daemon.spawn(['--listen', daemon.lastPorts!.listen]);
    await daemon.ready(WAIT_MS);
    const isReady = async (): Promise<boolean> =>
      (await readyz(daemon.ports?.http)).startsWith('200');
    await waitFor(`${daemon.name} to be ready`, WAIT_MS, isReady);
  }

  /** Starts a daemon that must exit by itself. Returns its last line. */
  async refusal(daemon: Daemon, build: string): Promise<string> {
    await daemon.stop();
    this.install(build);
    daemon.spawn();
    await waitFor(`${daemon.name} to exit`, WAIT_MS, () => !daemon.alive);
    expect(await daemon.stop()).toBe(1);
    return logOf(daemon).trimEnd().split('\n').at(-1)!;
  }

  /** Runs the `kvs-client` of this build, which must succeed. */
  async run(...args: string[]): Promise<string> {
    const { code, stdout, stderr } = await this.cluster.client([
      '--timeout',
      `${THROUGH_FAULTS_MS}ms`,
      ...args,
    ]);
    if (code !== 0) throw new Error(`${args.join(' ')} exited with ${code}: ${stderr}`);
    return stdout.toString();
  }

  /** Runs the `kvs-client` of any build. Returns its exit code and what it has printed. */
  runAs(build: string, ...args: string[]): string {
    // The command must outlast a restart.
    const env = environment({ KVS_LEADER: this.cluster.leaderAddress, KVS_TIMEOUT: '30s' });
    const program = join(builds, build, 'bin/kvs-client.js');
    const { status, stdout, stderr } = spawnSync(process.execPath, [program, ...args], { env });
    return `${status} ${stdout}${stderr}`;
  }
}

function logOf(daemon: Daemon): string {
  return readFileSync(join(daemon.directory, 'log'), 'utf8');
}

/** Returns the name, size and time of the files of a server, except for those of its lock. */
function filesOf({ directory }: Daemon): string[] {
  const names = readdirSync(join(directory, 'data'), { recursive: true, encoding: 'utf8' });
  return names
    .filter((name) => !name.startsWith('lock'))
    .map((name) => {
      const { size, mtimeMs } = statSync(join(directory, 'data', name));
      return `${name} ${size} ${mtimeMs}`;
    });
}

/** Counts upwards in keys of every kind of namespace, and watches them. It repeats no call. */
class Load {
  private readonly failures: unknown[] = [];
  /** The last number that each writer or watch has reached. */
  private readonly counts = new Map<string, number>();
  private readonly writers: Promise<void>[] = [];
  private isStopped = false;

  async start(client: KvsClient) {
    await client.admin.namespaces.create('ordered', { kind: 'ordered' });
    await client.admin.namespaces.create('causal', { kind: 'causal' });
    const [hashed, ordered] = [client.text(), client.namespace('ordered').text()];
    const causal = client.namespace('causal', { kind: 'causal' }).session().text();
    const lock = await ordered.lock('held');
    await this.watch(hashed, 'hashed/');
    await this.watch(ordered, 'ordered/');
    for (const [name, space] of Object.entries({ hashed, ordered, causal })) {
      for (const key of [`${name}/1`, `${name}/{2}`]) {
        this.count(key, async (value) => {
          await space.set(key, value);
          expect((await space.get(key))?.value).toBe(value);
        });
      }
    }
    this.count('hashed/a', async (value) => {
      const writes = ['hashed/a', 'hashed/b'].map((key) => ({ key, value }));
      await hashed.setr(writes, { under: lock });
    });
    return lock;
  }

  /** Waits until every writer and watch has advanced. Throws the first failure. */
  async continues(): Promise<void> {
    const before = Array.from(this.counts);
    await waitFor('the load', WAIT_MS, () => {
      if (this.failures.length > 0) throw this.failures[0];
      return before.every(([name, count]) => this.counts.get(name)! > count + 1);
    });
  }

  /** Stops the writers, and waits until the watches have delivered their last writes. */
  async stop(): Promise<void> {
    this.isStopped = true;
    await Promise.all(this.writers);
    const watched = ['hashed/1', 'hashed/{2}', 'hashed/a', 'ordered/1', 'ordered/{2}'];
    await waitFor('the watches', WAIT_MS, () => {
      if (this.failures.length > 0) throw this.failures[0];
      return watched.every((key) => this.counts.get(`watch ${key}`) === this.counts.get(key));
    });
  }

  private count(key: string, write: (value: string) => Promise<void>): void {
    this.counts.set(key, 0);
    const run = async (): Promise<void> => {
      for (let count = 1; !this.isStopped; count += 1) {
        await write(String(count));
        this.counts.set(key, count);
        await sleep(50);
      }
    };
    this.writers.push(run().catch((error: unknown) => void this.failures.push(error)));
  }

  private async watch(space: Namespace<string>, prefix: string): Promise<void> {
    const watch = await space.watch({ prefix });
    afterTest(() => watch.close());
    const run = async (): Promise<void> => {
      for await (const { changes } of watch) {
        for (const { key, value } of changes) {
          const count = (this.counts.get(`watch ${key}`) ?? 0) + 1;
          expect({ key, value }).toEqual({ key, value: String(count) });
          this.counts.set(`watch ${key}`, count);
        }
      }
    };
    run().catch((error: unknown) => this.failures.push(error));
  }
}

test('a cluster under load is upgraded, goes back, is upgraded again and finalized', async () => {
  const auditLog = join(temporaryDirectory(), 'audit');
  const site = new Installation(FORMER, ['--audit-log', auditLog]);
  const { cluster } = site;
  await cluster.start(3);
  await cluster.settled(3);
  const { leader, servers } = cluster;
  const client = await formerClientOf(cluster);
  const load = new Load();
  const lock = await load.start(client);
  const steps = await NewSteps.start(cluster, await clientOf(cluster, THROUGH_FAULTS_MS), client);
  let etcdWrites = 0;
  const roll = async (daemons: readonly Daemon[], build: string): Promise<void> => {
    for (const daemon of daemons) {
      await site.restart(daemon, build);
      await load.continues();
      if (daemon === leader) continue;
      // A client that states no build.
      const etcd = new EtcdClient(daemon.listen);
      await etcd.put(`key ${(etcdWrites += 1)}`, build);
      const { count } = await etcd.range({ key: bytes('key'), rangeEnd: bytes('kez') });
      expect(Number(count)).toBe(etcdWrites);
    }
  };
  const upgrade = async () => (await cluster.status()).upgrade;
  expect(await site.run('upgrade', 'finalize')).toContain('nothing changes');

  for (const [at, server] of servers.entries()) {
    await steps.areRefused(servers.slice(at).map(({ listen }) => listen));
    await roll([server], OWN);
  }
  expect(await site.run('members', '-o', 'wide')).toMatch(new RegExp(`BUILD\n(.* ${OWN}\n){3}`));
  expect(await site.run('status')).toContain(
    `${FORMER} and ${OWN}, protocol version 1; the processes run different kvs versions`,
  );
  expect(await cluster.client(['upgrade', 'finalize'])).toMatchObject({
    code: 1,
    stderr: expect.stringMatching(`UPGRADE_INCOMPLETE: .* view leader at \\S+ has kvs ${FORMER}`),
  });
  await roll([leader], OWN);
  expect(await site.run('status')).toContain('the upgrade is not finalized');

  await roll([...servers, leader], FORMER);
  expect(await upgrade()).toMatchObject({ state: 'current', protocol: 1, builds: [FORMER] });

  await roll([leader, ...servers], OWN);
  expect(JSON.parse(await site.run('upgrade', 'status', '-o', 'json'))).toMatchObject({
    state: 'unfinalized',
    protocol: 1,
    newest_protocol: 2,
    processes: Array.from({ length: 4 }, () => ({ build: OWN })),
  });
  await steps.areRefused([]);
  expect(await site.run('upgrade', 'finalize')).toContain('protocol version 2 is active');
  expect(await upgrade()).toMatchObject({ state: 'current', protocol: 2, builds: [OWN] });
  await steps.work();
  await load.continues();

  for (const daemon of [servers[0]!, leader]) {
    expect(await site.refusal(daemon, FORMER)).toMatch(
      new RegExp(
        `INCOMPATIBLE_BUILD: .* by kvs ${OWN}, has protocol version 2, but .*kvs ${FORMER}`,
      ),
    );
    await roll([daemon], OWN);
  }
  await load.stop();
  expect(lock.held).toBe(true);
  await lock.release();
  expect(readFileSync(auditLog, 'utf8')).toMatch(/FinalizeUpgrade.*protocol version 2 is active/);
});

test('records move between the builds, and the former one opens loaded tables', async () => {
  const site = new Installation(FORMER);
  const { cluster } = site;
  await cluster.start(3);
  await cluster.settled(3);
  const client = await formerClientOf(cluster);
  await client.admin.namespaces.create('named', { kind: 'hashed' });
  const spaces = [client.text(), client.namespace('named').text()];
  const wanted = Array.from({ length: 5000 }, (_, at) => {
    return { key: `key ${10_000 + at}`, value: String(at).repeat(at % 100 === 0 ? 2000 : 20) };
  });
  for (const space of spaces) {
    for (let at = 0; at < wanted.length; at += 100) await space.setr(wanted.slice(at, at + 100));
  }
  const replaceAll = async (build: string): Promise<void> => {
    site.install(build);
    for (const former of cluster.servers.filter(({ alive }) => alive)) {
      await cluster.addServer();
      await cluster.settled(4, WAIT_MS);
      const { id } = former.ports!;
      await client.admin.servers.drain(id);
      await cluster.drained(id, WAIT_MS);
      await former.stop();
      await cluster.settled(3, WAIT_MS);
    }
  };
  const expectAll = async (): Promise<void> => {
    for (const space of spaces) {
      const found: unknown[] = [];
      for await (const { key, value } of space.scan()) found.push({ key, value });
      expect(found).toEqual(wanted);
    }
    const { members } = await cluster.settled(3, WAIT_MS);
    const held = members.map(({ records }) => records).filter((records) => records > 0);
    expect(held).toEqual([10_000, 10_000, 10_000]);
  };
  await replaceAll(OWN);
  await expectAll();
  await replaceAll(FORMER);
  await expectAll();
  await replaceAll(OWN);
  // After a kill, the counts of a load are in no write-ahead file.
  const loaded = cluster.servers.filter(({ alive }) => alive);
  for (const server of loaded) {
    await server.kill();
    await site.restart(server, FORMER);
  }
  await expectAll();
});

test('builds that are too far apart refuse each other by name, and change nothing', async () => {
  const site = new Installation(FORMER);
  const { cluster } = site;
  await cluster.start(1);
  await cluster.settled(1);
  const [leader, server] = [cluster.leader, cluster.servers[0]!];
  const client = await formerClientOf(cluster);
  await client.set('key', 'kept');
  const [oldBackup, newBackup] = ['old', 'new'].map((name) => join(site.directory, name));
  await site.run('backup', oldBackup!);
  const refused = (...names: string[]): RegExp =>
    new RegExp(`INCOMPATIBLE_BUILD: .*${names.join('.*')}.*; nothing was changed; \\w`);

  expect(site.runAs(OWN, 'get', 'key')).toMatch(/^0 kept/);
  expect(site.runAs(FAR, 'set', 'key', 'lost')).toMatch(refused(FAR, FORMER));
  expect(site.runAs(FAR, '--server', server.listen, 'get', 'key')).toMatch(refused(FAR, FORMER));
  site.install(FAR);
  const joining = cluster.spawnServer();
  await joining.kill();
  expect(await site.refusal(joining, FAR)).toMatch(refused(FAR, FORMER));
  await server.stop();
  const files = filesOf(server);
  expect(await site.refusal(server, FAR)).toMatch(refused(FORMER, FAR));
  expect(filesOf(server)).toEqual(files);
  expect(await site.refusal(leader, FAR)).toMatch(refused(FORMER, FAR));

  // The server is down while the upgrade is finalized, so its directory does not show that.
  for (const daemon of [leader, server]) await site.restart(daemon, OWN);
  expect(site.runAs(FAR, 'get', 'key')).toMatch(refused(OWN, FAR));
  await server.stop();
  await site.run('call', 'LeaderService/FinalizeUpgrade', '{}');
  const starts = (): number => logOf(server).split('serving as server').length;
  const before = starts();
  expect(await site.refusal(server, FORMER)).toMatch(refused(OWN, FORMER));
  expect(starts()).toBe(before);
  await site.restart(server, OWN);

  // A former client still works, but would not see all that a backup must have.
  expect(String((await client.get('key'))?.value)).toBe('kept');
  expect(site.runAs(FORMER, 'backup', newBackup!)).toMatch(refused('version 2', FORMER));
  expect(site.runAs(OWN, 'backup', newBackup!)).toMatch(/^0 /);
  expect(site.runAs(FORMER, 'backup', 'verify', newBackup!)).toMatch(refused(OWN, FORMER));
  expect(site.runAs(OWN, 'restore', oldBackup!, '--existing', 'replace')).toMatch(/^0 /);
  const former = new Installation(FORMER);
  await former.cluster.start(1);
  expect(former.runAs(OWN, 'restore', newBackup!)).toMatch(
    refused(OWN, 'the cluster uses version 1'),
  );

  for (const daemon of [server, leader]) await site.restart(daemon, FAR);
  await expect(client.get('key')).rejects.toMatchObject({
    code: 'INCOMPATIBLE_BUILD',
    message: expect.stringMatching(`${FORMER}.*${FAR}`),
    retryable: false,
  });
  expect(site.runAs(FORMER, 'status')).toMatch(refused(FORMER, FAR));
  expect(site.runAs(FAR, 'get', 'key')).toMatch(/^0 kept/);
});

test('applications of both versions share an embedded store, until this one starts it', async () => {
  const dataDir = temporaryDirectory();
  const options = { dataDir, timeoutMs: THROUGH_FAULTS_MS };
  const openFormer = async (): Promise<KvsClient> => {
    const kvs = await formerServer.open(options);
    afterTest(() => kvs.close());
    return kvs;
  };
  const [first, later] = [await openFormer(), await opened(dataDir)];
  await first.set('{tag}key', 'kept');
  // Either application takes over, and the former version can still start the store.
  process.kill(ownerOf(dataDir), 'SIGKILL');
  for (const kvs of [later, first]) await kvs.add('count');
  for (const kvs of [later, first]) await kvs.close();
  await (await openFormer()).close();

  const owner = await opened(dataDir);
  const guest = await openFormer();
  expect((await guest.text().get('{tag}key'))?.value).toBe('kept');
  for (const kvs of [guest, owner]) await kvs.close();
  await expect(openFormer()).rejects.toMatchObject({ code: 'INCOMPATIBLE_BUILD' });
  expect((await (await opened(dataDir)).text().get('count'))?.value).toBe('2');
});

describeWith('etcd')('with standbys', () => {
  test('an upgrade is finalized only when they have the version, too', async () => {
    const etcd = await EtcdCluster.start({ directory: temporaryDirectory(), members: 1 });
    afterTest(() => etcd.stop());
    const site = new Installation(FORMER, ['--view-store', etcd.url()], 2);
    const { cluster } = site;
    await cluster.start(1);
    await cluster.settled(1);
    const first = await cluster.activeLeader();
    const second = cluster.leaders.find((one) => one !== first)!;
    const hasBuilds = (state: string) =>
      cluster.waitForStatus(`the state ${state}`, WAIT_MS, ({ upgrade, leaders }) => {
        const known = leaders.filter(({ build }) => build !== undefined);
        return upgrade?.state === state && known.length === 2;
      });
    for (const daemon of [cluster.servers[0]!, second]) await site.restart(daemon, OWN);
    await first.stop();
    expect(await cluster.activeLeader()).toBe(second);
    await site.restart(first, FORMER);
    await hasBuilds('mixed');
    expect(await site.run('leader', 'list')).toMatch(new RegExp(`standby .* ${FORMER}\n`));
    const { stderr } = await cluster.client(['upgrade', 'finalize']);
    expect(stderr).toContain(`the view leader at ${first.listen} has kvs ${FORMER}`);

    await site.restart(first, OWN);
    await hasBuilds('unfinalized');
    await site.run('upgrade', 'finalize');
    expect(await site.refusal(first, FORMER)).toMatch(new RegExp(`INCOMPATIBLE_BUILD: .*${OWN}`));
  });
});
