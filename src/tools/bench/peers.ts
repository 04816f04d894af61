import { once } from 'node:events';
import { mkdirSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';

import { RequestKind } from '../../cli/workload/mix.js';
import { EtcdCluster } from '../harness/etcd-cluster.js';
import { waitFor } from '../harness/local-cluster.js';
import { freePorts, output, programPath, Spawned } from '../harness/spawned.js';
import type { Report } from './figures.js';
import { unary } from './h2load.js';
import { etcdVersion, ROOT, versionOf } from './machine.js';
import type { Load, Surroundings, System, Turn } from './scenario.js';

const START_MS = 20_000;
const REDIS_REPLICAS = 2;
const PEER_LOAD = join(ROOT, '.cache/peer-load');
/** Debian's directory for the sources of Go packages, among them etcd's client. */
const GOPATH = '/usr/share/gocode';
/** The `-work` of peer-load.go for each kind of operation on etcd. */
const ETCD_WORK = new Map<RequestKind | null, string>([
  [RequestKind.Read, 'get'],
  [RequestKind.Update, 'put'],
  [RequestKind.Transaction, 'txn'],
]);
/** Bounds of a transaction that fills etcd, within its default limits. */
const FILL = { puts: 64, bytes: 2 ** 20 } as const;

/** Starts three members with default settings. */
export async function startEtcd({ directory, defer }: Surroundings): Promise<System> {
  const versions = [`etcd ${etcdVersion()}`, await buildPeerLoad()];
  const etcd = await EtcdCluster.start({ directory });
  defer(() => etcd.stop());
  return {
    versions,
    serves: (load) => ETCD_WORK.has(kindOf(load)),
    async fill({ valueBytes }, keys) {
      const { address: endpoints } = await etcd.leader();
      const batch = Math.min(FILL.puts, Math.ceil(FILL.bytes / valueBytes / 2));
      await peerLoad({ work: 'load', endpoints, keys, batch, 'value-bytes': valueBytes });
    },
    async load(turn) {
      const [{ address }, servers] = [await etcd.leader(), etcd.pids];
      if (turn.isUnary !== true)
        return loadPeer(ETCD_WORK.get(kindOf(turn))!, address, servers, turn);
      return [await unary({ system: 'etcd', address, servers, directory }, turn)];
    },
  };
}

/** Starts a master and two replicas of Redis, or else of Valkey, that flush each write. */
export async function startRedis({ directory, defer }: Surroundings): Promise<System> {
  const isValkey = programPath('redis-server') === null && programPath('valkey-server') !== null;
  const program = isValkey ? 'valkey-server' : 'redis-server';
  const versions = [
    `${isValkey ? 'Valkey' : 'Redis'} ${versionOf(program)}`,
    await buildPeerLoad(),
  ];
  const ports = await freePorts(1 + REDIS_REPLICAS);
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
    return answer.match(/state=online/g)?.length === REDIS_REPLICAS;
  });
  return {
    versions,
    // Its reads are not linearizable, and it needs no records for writes.
    serves: (load) => kindOf(load) === RequestKind.Update && load.isUnary !== true,
    fill: () => Promise.resolve(),
    load: (turn) => loadPeer('setwait', `127.0.0.1:${master}`, pids, turn),
  };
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

function peerLoad(flags: Readonly<Record<string, string | number>>): Promise<string> {
  return output(
    PEER_LOAD,
    Object.entries(flags).map(([name, value]) => `-${name}=${value}`),
  );
}

/** Returns the first part of the answer; empty if there is none. */
async function askRedis(port: number, command: string): Promise<string> {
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
