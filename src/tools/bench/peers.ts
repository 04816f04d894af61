import { once } from 'node:events';
import { mkdirSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';

import { RequestKind } from '../../cli/workload/mix.js';
import { ClientProcess } from '../harness/client-process.js';
import { EtcdCluster } from '../harness/etcd-cluster.js';
import { waitFor } from '../harness/local-cluster.js';
import { freePorts, output, programPath, Spawned } from '../harness/spawned.js';
import type { Report } from './figures.js';
import { unary } from './h2load.js';
import { LOAD_PROCESS } from './kvs.js';
import type { Task } from './load-process.js';
import { etcdContests } from './locks.js';
import { etcdVersion, ROOT, versionOf } from './machine.js';
import type { DiskSystem, Load, Surroundings, System, Turn } from './system.js';
import { untilIdle } from './usage.js';
import { installValkeyClient, REPLICAS } from './valkey-client/store.js';

const START_MS = 20_000;
const PEER_LOAD = join(ROOT, '.cache/peer-load');
/** Debian's directory for the sources of Go packages, among them etcd's client. */
const GOPATH = '/usr/share/gocode';
/** The `-work` of peer-load.go for each kind of operation on etcd. */
const ETCD_WORK = new Map<RequestKind | null, string>([
  [RequestKind.Read, 'get'],
  [RequestKind.Update, 'put'],
  [RequestKind.Transaction, 'txn'],
  [RequestKind.Scan, 'scan'],
]);
/** Bounds of a transaction that fills etcd, within its default limits. */
const FILL = { puts: 128, bytes: 2 ** 20, inFlight: 8 } as const;

/** Starts three members with default settings. */
export async function startEtcd({ directory, defer }: Surroundings): Promise<DiskSystem> {
  const versions = [`etcd ${etcdVersion()}`, await buildPeerLoad()];
  const etcd = await EtcdCluster.start({ directory });
  defer(() => etcd.stop());
  const write = async (flags: Flags): Promise<void> => {
    await peerLoad({ ...flags, endpoints: (await etcd.leader()).address });
  };
  return {
    versions,
    pids: () => etcd.pids,
    servers: () => etcd.pids,
    directories: etcd.members.map((_, index) => join(directory, `etcd-${index}`)),
    serves: (load) => ETCD_WORK.has(kindOf(load)),
    fill({ valueBytes }, keys) {
      const batch = Math.min(FILL.puts, Math.ceil(FILL.bytes / valueBytes / 2));
      const concurrency = FILL.inFlight;
      return write({ work: 'load', keys, batch, concurrency, 'value-bytes': valueBytes });
    },
    overwrite({ mix: { valueBytes }, records: keys, inFlight: concurrency }) {
      const flags = { keys, concurrency, connections: 2, 'value-bytes': valueBytes };
      return write({ work: 'overwrite', ...flags });
    },
    clear: () => write({ work: 'clear' }),
    // After many writes, the reads of etcd cost more until it is restarted.
    async rest() {
      await untilIdle({ pids: () => etcd.pids });
      await etcd.stop();
      for (const member of etcd.members) member.start();
      await etcd.leader();
      await untilIdle({ pids: () => etcd.pids });
    },
    async load(turn) {
      const [{ address }, servers] = [await etcd.leader(), etcd.pids];
      if (turn.lock !== undefined) {
        const addresses = etcd.members.map((member) => member.address);
        return [await etcdContests(addresses, servers, turn)];
      }
      if (turn.buysWith !== undefined) return loadPeer('checkout', address, servers, turn);
      if (turn.isUnary !== true)
        return loadPeer(ETCD_WORK.get(kindOf(turn))!, address, servers, turn);
      return [await unary({ system: 'etcd', address, servers, directory }, turn)];
    },
  };
}

/** Starts Redis, or else Valkey, for the client in Go. */
export async function startRedis(surroundings: Surroundings): Promise<System> {
  const isValkey = programPath('redis-server') === null && programPath('valkey-server') !== null;
  const program = isValkey ? 'valkey-server' : 'redis-server';
  const versions = [
    `${isValkey ? 'Valkey' : 'Redis'} ${versionOf(program)}`,
    await buildPeerLoad(),
  ];
  const { master, pids } = await startReplicated(program, surroundings);
  return {
    versions,
    servers: () => pids,
    // Its reads are not linearizable, and it needs no records for writes.
    serves: (load) => kindOf(load) === RequestKind.Update && load.isUnary !== true,
    fill: () => Promise.resolve(),
    load: (turn) => loadPeer('setwait', `127.0.0.1:${master}`, pids, turn),
  };
}

/** Starts Valkey, for its client in Node.js. It serves mixes of reads and updates. */
export async function startValkey(surroundings: Surroundings): Promise<System> {
  const versions = [`Valkey ${versionOf('valkey-server')}`, await installValkeyClient()];
  const { master, pids } = await startReplicated('valkey-server', surroundings);
  const target = { valkeyPort: master, servers: pids };
  const client = new ClientProcess<Task>(LOAD_PROCESS);
  surroundings.defer(() => client.kill());
  return {
    versions,
    servers: () => pids,
    serves: () => true,
    fill: (mix, records) => client.ask({ type: 'fill', target, mix, records }),
    load: async (turn) => [await client.ask<Report>({ type: 'load', target, turn, index: 0 })],
  };
}

/** Starts a master and two replicas that flush each write. `master`: its port. */
export async function startReplicated(
  program: string,
  { directory, defer }: Surroundings,
): Promise<{ master: number; pids: number[] }> {
  const ports = await freePorts(1 + REPLICAS);
  const master = ports[0]!;
  const pids = ports.map((port) => {
    const dir = join(directory, String(port));
    mkdirSync(dir);
    const settings = {
      port,
      bind: '127.0.0.1',
      dir,
      save: '',
      appendonly: 'yes',
      appendfsync: 'always',
      // A rewrite of the file would run on during the turn of the next system.
      'auto-aof-rewrite-percentage': 0,
      'repl-diskless-sync-delay': 0,
      ...(port !== master && { replicaof: `127.0.0.1 ${master}` }),
    };
    const args = Object.entries(settings).flatMap(([name, value]) => [`--${name}`, `${value}`]);
    const server = new Spawned(program, args);
    defer(() => server.stop('SIGKILL'));
    return server.pid;
  });
  await waitFor('the replicas of Redis', START_MS, async () => {
    const answer = await askRedis(master, 'INFO replication');
    return answer.match(/state=online/g)?.length === REPLICAS;
  });
  return { master, pids };
}

/** Returns null if the mix has several kinds, or a skew, which peer-load.go does not offer. */
function kindOf({ mix: { shares, skew } }: Load): RequestKind | null {
  return shares.length === 1 && skew.by === 'zipf' && skew.exponent === 0 ? shares[0]![0] : null;
}

/** Compiles peer-load.go, unless Go has it in its cache. Returns the version of Go. */
async function buildPeerLoad(): Promise<string> {
  const version = versionOf('go', 'version');
  const args = ['build', '-o', PEER_LOAD, join(ROOT, 'src/tools/bench/peer-load.go')];
  await output('go', args, { GO111MODULE: 'off', GOPATH, GOFLAGS: '' });
  return `Go ${version}`;
}

function loadPeer(
  work: string,
  endpoints: string,
  servers: readonly number[],
  { mix, records, inFlight, processes = 1, seconds, leadSeconds }: Turn,
): Promise<Report[]> {
  const flags = {
    work,
    endpoints,
    servers: servers.join(','),
    keys: records,
    'value-bytes': mix.valueBytes,
    batch: mix.transactionKeys ?? 2,
    concurrency: Math.ceil(inFlight / processes),
    // The numbers with which etcd was fastest.
    connections: processes === 1 ? 2 : 1,
    warm: leadSeconds,
    seconds,
  };
  const report = async (): Promise<Report> => JSON.parse(await peerLoad(flags)) as Report;
  return Promise.all(Array.from({ length: processes }, report));
}

type Flags = Readonly<Record<string, string | number>>;

function peerLoad(flags: Flags): Promise<string> {
  return output(
    PEER_LOAD,
    Object.entries(flags).map(([name, value]) => `-${name}=${value}`),
  );
}

/** Returns the first part of the answer; empty if there is none. */
export async function askRedis(port: number, command: string): Promise<string> {
  const socket = connect(port, '127.0.0.1');
  try {
    socket.end(`${command}\r\n`);
    const [answer] = (await once(socket, 'data')) as [Buffer];
    return answer.toString();
  } catch {
    return '';
  } finally {
    socket.destroy();
  }
}
