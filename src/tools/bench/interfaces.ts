// The CPU time of one command or call, as a user makes it, beside what a user would pick instead.
import { randomBytes } from 'node:crypto';
import { rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import process from 'node:process';
import { pathToFileURL } from 'node:url';

import { count } from '../../cli/output.js';
import { keyvStore } from '../../client/adapters/keyv.js';
import { KVService, PutRequest, TxnRequest, WatchService } from '../../wire/gen/etcd/rpc.js';
import { EtcdConnection } from '../chaos/etcd/client.js';
import { EtcdCluster } from '../harness/etcd-cluster.js';
import { bytes, createWatcher, inParallel, putOp } from '../harness/etcd-requests.js';
import { output } from '../harness/spawned.js';
import { childrenCpuMs, threadsCpuMs } from './figures.js';
import { startKvs } from './kvs.js';
import { etcdVersion, ROOT, versionOf } from './machine.js';
import { startReplicated } from './peers.js';
import { ONLY, option, type Runner, type Scenario } from './runner.js';
import type { Surroundings } from './system.js';
import { installValkeyClient, load, REPLICAS } from './valkey-client/store.js';

const RECORDS = 100_000;
const VALUE = randomBytes(75).toString('base64');
const LARGE = randomBytes(1_000_000);
const HUNDRED = Array.from({ length: 100 }, (_, at) => `many-${at}`);
const STREAMS = 300;
/** Calls before the first round, as a multiple of those in a round. */
const WARM_UPS = 5;

/** Each row's name ends with its peer. `calls`: the number in one round. */
const ROWS = {
  get: { name: '`kvs-client get`: an empty Node.js', calls: 10 },
  open: { name: '`open()`, a write, `close()`: `node:sqlite`', calls: 3 },
  testCluster: { name: '`testCluster()`, a write, `close()`', calls: 3 },
  lock: { name: '`withLock`: `SET NX` and `DEL` of Valkey', calls: 200 },
  large: { name: '`set` of 1 MB: Valkey', calls: 30 },
  many: { name: "Keyv's `getMany` of 100: `MGET` of Valkey", calls: 200 },
  watched: { name: `a put with ${STREAMS} watch streams, servers only: etcd`, calls: 50 },
} as const;
/** These build on each other, and leave no records. */
const BULK = {
  import: '`import`: `valkey-cli --pipe`',
  export: '`export`: `etcdctl get -w json`',
  scan: '`scan`: `etcdctl get`',
  backup: '`backup`: `etcdctl snapshot save`',
  clear: '`clear`: `etcdctl del`',
  restore: '`restore`',
} as const;

interface Work {
  readonly call: (index: number) => Promise<unknown>;
  /** The daemons whose CPU time counts. */
  readonly pids?: readonly number[];
  readonly withoutCaller?: boolean;
  /** Calls before and after, which do not count. */
  readonly before?: () => Promise<unknown>;
  readonly after?: () => Promise<unknown>;
}

type Side = Partial<Record<keyof typeof ROWS | keyof typeof BULK, Work>>;

export const INTERFACES: Scenario<{ before?: string; records: number }> = {
  title: 'Single commands and calls',
  options: [
    ONLY,
    option('--records <n>', 'of the bulk commands', Number, RECORDS),
    option('--before <directory>', 'also measure another built checkout', String),
  ],
  extentOf: ({ records }) => `${count(records)} records`,
  measure: (runner, { before, records }) =>
    runner.within(async (surroundings) => {
      runner.uses(`etcd ${etcdVersion()}`, `Valkey ${versionOf('valkey-server')}`);
      runner.uses(await installValkeyClient());
      const keys = Array.from({ length: records }, () => randomBytes(8).toString('hex'));
      const sides = Object.entries({
        kvs: await kvsSide(ROOT, keys, surroundings),
        peer: await peerSide(keys, surroundings),
        ...(before && { before: await kvsSide(resolve(before), keys, surroundings) }),
      });
      await measureRows(runner, sides);
    }),
};

async function measureRows(runner: Runner, sides: readonly [string, Side][]): Promise<void> {
  const add = async (row: string, [round, side]: [number, string], work?: Work, calls = 1) => {
    if (work !== undefined) runner.add({ row, side, round, figures: await timed(work, calls) });
  };
  for (const [key, { name, calls }] of Object.entries(ROWS)) {
    if (!runner.selects(name)) continue;
    const all = sides.map(([side, rows]) => ({ side, work: rows[key as keyof Side] }));
    for (const { work } of all) if (work) await timed(work, work.pids ? WARM_UPS * calls : 1);
    for (const [round, { side, work }] of runner.inTurns(all)) {
      await add(name, [round, side], work, calls);
    }
  }
  if (!Object.values(BULK).some((name) => runner.selects(name))) return;
  for (const [round, [side, rows]] of runner.inTurns(sides)) {
    for (const [key, name] of Object.entries(BULK)) {
      await add(name, [round, side], rows[key as keyof Side]);
    }
  }
}

async function timed(work: Work, calls: number): Promise<{ cpuMs: number }> {
  const usedMs = (): number => {
    const { user, system } = process.cpuUsage();
    const callerMs = work.withoutCaller ? 0 : (user + system) / 1000 + childrenCpuMs();
    return callerMs + threadsCpuMs(work.pids ?? []);
  };
  await work.before?.();
  const beganMs = usedMs();
  await inParallel(calls, 1, work.call);
  const cpuMs = (usedMs() - beganMs) / calls;
  await work.after?.();
  return { cpuMs };
}

/** Returns a call that runs a command. Its output is dropped, so that reading it costs nothing. */
function command(words: readonly string[], input = '/dev/null'): () => Promise<unknown> {
  return () => output('sh', ['-c', 'exec "$@" <"$0" >/dev/null', input, ...words]);
}

function script(text: string): Work {
  return { call: command([process.execPath, '--input-type=module', '-e', text]) };
}

async function kvsSide(checkout: string, keys: string[], around: Surroundings): Promise<Side> {
  const { cluster, client, ...system } = await startKvs({ name: 'kvs', checkout }, around);
  const pids = system.pids();
  const [table, backup, store] = ['csv', 'backup', 'store'].map((end) => {
    return join(around.directory, `${pids[0]}.${end}`);
  }) as [string, string, string];
  writeFileSync(table, `id,text\n${keys.map((key) => `${key},${VALUE}\n`).join('')}`);
  const program = [process.execPath, join(checkout, 'bin/kvs-client.js')];
  const cli = (...words: string[]) => {
    return { pids, call: command([...program, '--leader', cluster.leaderAddress, ...words]) };
  };
  const imported = (file: string): string =>
    `await import(${JSON.stringify(pathToFileURL(join(checkout, 'dist/embedded', file)))})`;
  const cache = keyvStore(client) as unknown as { getMany(keys: string[]): Promise<unknown> };
  const fillCache = () =>
    client.setr(HUNDRED.map((key) => ({ key: `keyv//${key}`, value: VALUE })));
  const clear = () => client.clear({ all: true });
  await client.set('key', VALUE);
  const addresses = cluster.servers.map(({ listen }) => listen);
  return {
    get: { call: cli('get', 'key').call },
    open: script(`const dataDir = ${JSON.stringify(store)} + process.pid;
      const kvs = await (${imported('index.js')}).open({ dataDir });
      await kvs.set('a', 'b'); await kvs.close();`),
    testCluster: script(`await using cluster = await (${imported('testing.js')}).testCluster();
      await (await cluster.connect()).set('a', 'b');`),
    lock: { pids, call: (at) => client.withLock(`lock-${at % 16}`, () => undefined) },
    large: { pids, call: (at) => client.set(`large/${at % 8}`, LARGE) },
    many: { pids, before: fillCache, call: () => cache.getMany(HUNDRED) },
    watched: watchedPut(addresses, pids, around),
    import: { ...cli('import', table, '--prefix', 'r/'), before: clear },
    export: cli('export', 'r/'),
    scan: cli('scan', 'r/'),
    backup: { ...cli('backup', backup), before: async () => rmSync(backup, { force: true }) },
    clear: cli('clear', 'r/'),
    restore: { ...cli('restore', backup, '--existing', 'keep'), after: clear },
  };
}

async function peerSide(keys: string[], around: Surroundings): Promise<Side> {
  const { directory, defer } = around;
  const etcd = await EtcdCluster.start({ directory });
  defer(() => etcd.stop());
  const { address } = await etcd.leader();
  const etcdctl = (...words: string[]): Work => {
    const options = [`--endpoints=${address}`, '--command-timeout=60s'];
    return { pids: etcd.pids, call: command(['etcdctl', ...options, ...words]) };
  };
  const connection = new EtcdConnection(address);
  defer(() => connection.close());
  const fillEtcd = () =>
    inParallel(Math.ceil(keys.length / 100), 6, (at) => {
      const some = keys.slice(100 * at, 100 * (at + 1));
      const success = some.map((key) => putOp({ key: bytes(`r/${key}`), value: bytes(VALUE) }));
      return connection.call(KVService.txn, TxnRequest.fromPartial({ success }));
    });

  const { master, pids } = await startReplicated('valkey-server', around);
  const valkey = new (load('iovalkey'))({ host: '127.0.0.1', port: master });
  defer(() => valkey.disconnect());
  const durable = (write: Promise<unknown>) => Promise.all([write, valkey.wait(REPLICAS, 0)]);
  const [commands, database] = [join(directory, 'commands'), join(directory, 'sqlite')];
  const sets = keys.map((key) => `SET r/${key} ${VALUE}\r\n`);
  writeFileSync(commands, `${sets.join('')}WAIT ${REPLICAS} 0\r\n`);
  const pipe = command(['valkey-cli', '-p', String(master), '--pipe'], commands);
  const lock = async (at: number): Promise<void> => {
    await durable(valkey.set(`lock-${at % 16}`, 'me', 'PX', 10_000, 'NX'));
    await durable(valkey.del(`lock-${at % 16}`));
  };
  const fillCache = () => valkey.mset(HUNDRED.flatMap((key) => [key, VALUE]));
  const addresses = etcd.members.map((member) => member.address);
  return {
    get: { call: command([process.execPath, '-e', '0']) },
    open: script(`import { DatabaseSync } from 'node:sqlite';
      const db = new DatabaseSync(${JSON.stringify(database)} + process.pid);
      db.exec("CREATE TABLE t (k, v); INSERT INTO t VALUES ('a', 'b')"); db.close();`),
    lock: { pids, call: lock },
    large: { pids, call: (at) => durable(valkey.set(`large/${at % 8}`, LARGE)) },
    many: { pids, before: fillCache, call: () => valkey.mget(HUNDRED) },
    watched: watchedPut(addresses, etcd.pids, around),
    import: { pids, before: () => valkey.flushall(), call: pipe },
    export: { ...etcdctl('get', '--prefix', 'r/', '-w', 'json'), before: fillEtcd },
    scan: etcdctl('get', '--prefix', 'r/'),
    backup: etcdctl('snapshot', 'save', join(directory, 'snapshot')),
    clear: etcdctl('del', '--prefix', 'r/'),
  };
}

/** Returns a put that waits until each stream has its event. Both go to the members in turn. */
function watchedPut(addresses: string[], pids: number[], { defer }: Surroundings): Work {
  const connections = addresses.map((address) => new EtcdConnection(address));
  defer(() => connections.forEach((one) => one.close()));
  const request = PutRequest.fromPartial({ key: bytes('watched'), value: bytes(VALUE) });
  const put = (at: number) => connections[at % connections.length]!.call(KVService.put, request);
  let [streams, missing, arrived] = [[] as { cancel(): void }[], 0, (): void => undefined];
  const allAnswer = (): Promise<void> =>
    new Promise((done) => ([missing, arrived] = [STREAMS, done]));
  const open = (_: unknown, at: number): { cancel(): void } => {
    const stream = connections[at % connections.length]!.stream(WatchService.watch);
    stream.on('error', () => undefined).on('data', () => --missing === 0 && arrived());
    stream.write(createWatcher({ key: request.key }));
    return stream;
  };
  return {
    pids,
    withoutCaller: true,
    async before() {
      await put(0);
      streams = Array.from({ length: STREAMS }, open);
      await allAnswer();
    },
    call: (at) => Promise.all([allAnswer(), put(at)]),
    after: async () => streams.forEach((stream) => stream.cancel()),
  };
}
