import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import { InvalidArgumentError } from 'commander';

import { type Credentials, credentialsOf } from '../../../transport/security/credentials.js';
import { KVService, MaintenanceService, RangeRequest } from '../../../wire/gen/etcd/rpc.js';
import { EtcdConnection } from '../../chaos/etcd/client.js';
import { MemoryCells } from '../../chaos/fuzz.js';
import { EtcdCluster } from '../../harness/etcd-cluster.js';
import { bytes } from '../../harness/etcd-requests.js';
import { type Daemon, waitFor } from '../../harness/local-cluster.js';
import { cpuMs } from '../figures.js';
import type { Surroundings } from '../system.js';

export const SYSTEMS = ['kvs', 'etcd'] as const;
export type SystemName = (typeof SYSTEMS)[number];

const MEMBERS = 3;
const SETTLE_MS = 120_000;
/** The default of Kubernetes for a request. */
export const CALL_MS = 60_000;
const STATUS_MS = 3000;

export interface StoreOptions {
  /** Directory from `makeCertificates`; undefined without TLS. */
  readonly certsDir: string | undefined;
  /** Memory limit of each server of kvs, bytes. */
  readonly memory: number;
  readonly nodeOptions: readonly string[];
}

export interface Member {
  readonly address: string;
  /** Null while its process does not run. */
  pid(): number | null;
  kill(): Promise<void>;
  /** Starts the process again at the same address. */
  start(): Promise<void>;
}

/** What differs between the systems. */
interface Processes {
  readonly members: readonly Member[];
  /** Further processes whose CPU time counts. */
  readonly otherPids: readonly number[];
  /** Resolves when all members are in sync. */
  settled(): Promise<unknown>;
  /** Resolves to the addresses of the members that were found slow since the last call. */
  takeSlow(): Promise<string[]>;
}

/** Parses a list such as `kvs,etcd`. */
export function systemsOf(list: string): readonly SystemName[] {
  const wanted = list.split(',');
  const known = SYSTEMS.filter((name) => wanted.includes(name));
  if (known.length === wanted.length) return known;
  throw new InvalidArgumentError(`The systems are ${SYSTEMS.join(' and ')}.`);
}

export function credentialsIn(certsDir: string | undefined): Credentials {
  return credentialsOf(certsDir === undefined ? {} : { certsDir });
}

/** Three members of either system. */
export class Store {
  /** The last known CPU time of each process, also of those that were killed, ms. */
  private readonly usedMs = new Map<number, number>();

  private constructor(
    readonly processes: Processes,
    readonly certsDir: string | undefined,
  ) {}

  static async start(system: SystemName, around: Surroundings, options: StoreOptions) {
    const start = system === 'kvs' ? startKvs : startEtcd;
    const store = new Store(await start(around, options), options.certsDir);
    // The first request creates the namespace of kvs.
    const first = store.connect(store.processes.members[0]!);
    await first.call(KVService.range, RangeRequest.create({ key: bytes('none') }));
    first.close();
    await store.processes.settled();
    await store.processes.takeSlow();
    return store;
  }

  connect({ address }: Member): EtcdConnection {
    return new EtcdConnection(address, credentialsIn(this.certsDir), CALL_MS);
  }

  /** Resolves to the members, with the primary or leader first. */
  async byRole(): Promise<Member[]> {
    const { members } = this.processes;
    const leads = async (member: Member): Promise<boolean> => {
      const client = this.connect(member);
      const status = await client.call(MaintenanceService.status, {}, STATUS_MS).catch(() => null);
      client.close();
      return status !== null && status.leader === status.header!.memberId;
    };
    let at = -1;
    await waitFor('a leader', SETTLE_MS, async () => {
      at = (await Promise.all(members.map(leads))).indexOf(true);
      return at >= 0;
    });
    return [members[at]!, ...members.toSpliced(at, 1)];
  }

  /** Returns the CPU time of all processes so far, ms. */
  cpuMs(): number {
    for (const pid of [...this.pids(), ...this.processes.otherPids]) {
      this.usedMs.set(pid, cpuMs([pid]));
    }
    return Array.from(this.usedMs.values()).reduce((sum, ms) => sum + ms, 0);
  }

  /** Returns the anonymous memory of the largest member, because mapped files can be dropped. */
  memoryBytes(): number {
    const sizes = this.pids().map((pid) => {
      const status = readFileSync(`/proc/${pid}/status`, 'utf8');
      return 1024 * Number(/^RssAnon:\s*(\d+)/m.exec(status)?.[1] ?? 0);
    });
    return Math.max(0, ...sizes);
  }

  private pids(): number[] {
    return this.processes.members.flatMap((member) => member.pid() ?? []);
  }
}

async function startKvs(
  { create, defer }: Surroundings,
  { certsDir, memory, nodeOptions }: StoreOptions,
): Promise<Processes> {
  const cells = new MemoryCells(memory);
  const cluster = create({
    ...(certsDir !== undefined && { certsDir }),
    ...(cells.isHere && { place: cells.place }),
    serverNodeOptions: [...(cells.isHere ? [] : [pretendedLimit(memory)]), ...nodeOptions],
  });
  defer(async () => {
    // Node.js writes a profile only at a clean exit.
    await (nodeOptions.length > 0 ? cluster.stopAll() : cluster.killAll());
    cells.remove();
  });
  await cluster.start(MEMBERS);
  let seenEpoch = 0;
  return {
    members: cluster.servers.map(memberOf),
    get otherPids() {
      return cluster.leader.alive ? [cluster.leader.pid] : [];
    },
    settled: () => cluster.settled(MEMBERS, SETTLE_MS),
    async takeSlow() {
      const { epoch, members } = await cluster.status();
      const slow = members.filter(({ member }) => (member!.slowness?.epoch ?? 0) > seenEpoch);
      seenEpoch = epoch;
      return slow.map(({ member }) => member!.address);
    },
  };
}

function memberOf(server: Daemon): Member {
  const { listen: address } = server;
  return {
    address,
    pid: () => (server.alive ? server.pid : null),
    kill: () => server.kill(),
    start: () => {
      server.spawn(['--listen', address]);
      return server.ready();
    },
  };
}

/** Returns an option of Node.js with which a server chooses its budgets as in a control group. */
function pretendedLimit(limitBytes: number): string {
  const code = `import { syncBuiltinESMExports } from 'node:module';
process.constrainedMemory = () => ${limitBytes};
syncBuiltinESMExports();`;
  return `--import=data:text/javascript;base64,${btoa(code)}`;
}

async function startEtcd(
  { directory, defer }: Surroundings,
  { certsDir }: StoreOptions,
): Promise<Processes> {
  const etcd = await EtcdCluster.start({
    directory: join(directory, 'etcd'),
    ...(certsDir !== undefined && { certsDir }),
    flags: [`--quota-backend-bytes=${2 ** 33}`],
  });
  defer(() => etcd.stop());
  return {
    members: etcd.members.map((member) => ({
      address: member.address,
      pid: () => (member.isRunning ? member.pid : null),
      kill: () => member.kill(),
      start: async () => member.start(),
    })),
    otherPids: [],
    settled: () => etcd.leader(),
    takeSlow: async () => [],
  };
}
