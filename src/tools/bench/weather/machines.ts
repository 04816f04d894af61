import { join } from 'node:path';
import process from 'node:process';
import { setTimeout as pause } from 'node:timers/promises';

import { Client } from '@grpc/grpc-js';

import { Islands } from '../../chaos/islands.js';
import { connect } from '../../../client/index.js';
import type { View } from '../../../core/view/view.js';
import { EtcdCluster, type EtcdMember } from '../../harness/etcd-cluster.js';
import { KubeApiServer } from '../../harness/kube-api-server.js';
import { Daemon, waitFor } from '../../harness/local-cluster.js';
import { insecure, channelOptions } from '../../harness/grpc-js.js';
import { viewFromWire } from '../../../wire/convert-view.js';
import { KeyValueServiceService } from '../../../wire/gen/kvs/v1/kv.js';
import { LeaderServiceService } from '../../../wire/gen/kvs/v1/leader.js';
import type { SteadyLoad } from '../steady-load.js';
import { callEtcd } from './etcd-client.js';
import { need, noteEpochs, type Trial, warmLoad } from './trial.js';
import { isWhole, primaryAddress, START_MS } from './trios.js';

/** Each machine has a network namespace of its own, so these ports are always free. */
const PORT = { leader: 7400, server: 7410 } as const;
const NUMBERS = [1, 2, 3];
const CALL_MS = 1000;
const POLL_MS = 200;
/** Exceeds the longest probation of a server that was slow repeatedly. */
const WHOLE_MS = 400_000;

/** One network namespace with its processes. */
export interface Machine {
  readonly number: number;
  readonly host: string;
  readonly leader: Daemon;
  readonly server: Daemon;
  readonly etcd: EtcdMember | undefined;
}

/** The machines that have each role. There is no `etcd` if the store runs outside of them. */
export interface Roles {
  readonly primary: Machine;
  readonly active: Machine;
  readonly etcd: Machine | undefined;
}

/** `etcd`: a member on each machine. `kubernetes`: one API server outside of them. */
export type StoreKind = 'etcd' | 'kubernetes';

interface Store {
  readonly url: string;
  /** Variables for a view leader, as `NAME=VALUE`. */
  readonly variables: readonly string[];
  /** Null if the store runs outside of the machines. */
  readonly etcd: EtcdCluster | null;
}

/** Three machines, each with a server, a view leader and perhaps a member of the view's etcd. */
export class Machines {
  readonly all: readonly Machine[];
  private readonly daemons: Daemon[] = [];
  /** Value of `--leader`. */
  private readonly leaderList: string;

  private constructor(
    private readonly trial: Trial,
    readonly islands: Islands,
    readonly store: Store,
  ) {
    this.leaderList = NUMBERS.map((number) => `${islands.address(number)}:${PORT.leader}`).join();
    this.all = NUMBERS.map((number, index) => {
      const host = islands.address(number);
      const options = ['--listen', `${host}:${PORT.leader}`, '--view-store', store.url];
      const leader = this.daemon(`leader-${number}`, 'kvs-viewleader', number, options);
      const server = this.server(`server-${number}`, number, PORT.server);
      return { number, host, leader, server, etcd: store.etcd?.members[index] };
    });
    // First, because the removal of the directory is an exit listener, too.
    process.prependOnceListener('exit', this.killAll);
    trial.defer(async () => {
      process.off('exit', this.killAll);
      await Promise.all(this.daemons.map((daemon) => daemon.kill()));
    });
  }

  /** Returns a whole cluster and its load, which is not started yet. */
  static async start(trial: Trial, kind: StoreKind): Promise<[Machines, SteadyLoad]> {
    need('ip', 'etcd', ...(kind === 'kubernetes' ? ['kube-apiserver'] : []));
    const obstacle = Islands.obstacle();
    if (obstacle !== null) throw new Error(obstacle);
    const islands = new Islands(3);
    trial.defer(islands.remove);
    const machines = new Machines(trial, islands, await startStore(trial, islands, kind));
    const booted = machines.all.map((machine) => machines.boot(machine));
    noteEpochs(trial, machines.leaders);
    await Promise.all(booted);
    await machines.whole();
    const client = await connect({ addresses: machines.leaderList });
    trial.defer(() => client.close({ timeoutMs: 0 }));
    return [machines, await warmLoad(trial, client)];
  }

  get leaders(): Daemon[] {
    return this.all.map(({ leader }) => leader);
  }

  /** Returns a server that is not started yet. */
  server(name: string, machine: number, port: number): Daemon {
    const listen = ['--listen', `${this.islands.address(machine)}:${port}`];
    return this.daemon(name, 'kvs-server', machine, [...listen, '--leader', this.leaderList]);
  }

  /** Starts all processes of a machine at once. */
  async boot({ leader, server, etcd }: Machine): Promise<void> {
    etcd?.start();
    for (const daemon of [leader, server]) daemon.spawn();
    await Promise.all([leader.ready(START_MS), server.ready(START_MS)]);
  }

  async kill({ leader, server, etcd }: Machine): Promise<void> {
    await Promise.all([leader.kill(), server.kill(), etcd?.kill()]);
  }

  /** Waits until exactly one view leader among `machines` is active and has a wanted view. */
  async active(
    what: string,
    machines: readonly Machine[],
    wanted: (view: View) => boolean,
  ): Promise<{ active: Machine; view: View }> {
    let found: { active: Machine; view: View }[] = [];
    await waitFor(what, WHOLE_MS, async () => {
      const ended = machines.flatMap((one) => [one.leader, one.server]).find((one) => !one.alive);
      if (ended !== undefined) throw new Error(`${ended.name} has ended\n${ended.logTail()}`);
      const views = await Promise.all(machines.map(({ leader }) => viewAt(leader, 'leader')));
      found = views.flatMap((view, index) => (view ? [{ active: machines[index]!, view }] : []));
      if (found.length === 1 && wanted(found[0]!.view)) return true;
      return pause(POLL_MS, false);
    });
    return found[0]!;
  }

  /** Waits until every process takes part again. */
  async whole(servers = 3): Promise<Roles> {
    await waitFor('all members of etcd', WHOLE_MS, async () => {
      return !(await Promise.all(this.store.etcd?.members.map(hasCaughtUp) ?? [])).includes(false);
    });
    const etcd = await this.store.etcd?.leader();
    const { active, view } = await this.active('a whole cluster', this.all, (one) => {
      return isWhole(one, servers);
    });
    const primary = this.all.find(({ host }) => primaryAddress(view).startsWith(`${host}:`))!;
    return { primary, active, etcd: etcd && this.all.find((one) => one.etcd === etcd) };
  }

  /** Makes a view leader the active one by restarting the others, the active one last. */
  async activate(wanted: Machine, active: Machine): Promise<void> {
    if (wanted === active) return;
    const others = [this.all.find((one) => one !== wanted && one !== active)!, active];
    for (const { leader } of others) await leader.stop();
    await this.active(`${wanted.leader.name} to take over`, [wanted], () => true);
    for (const { leader } of others) leader.spawn();
    await Promise.all(others.map(({ leader }) => leader.ready(START_MS)));
  }

  private readonly killAll = (): void => {
    for (const daemon of this.daemons) daemon.signal('SIGKILL');
  };

  private daemon(
    name: string,
    program: 'kvs-viewleader' | 'kvs-server',
    machine: number,
    options: readonly string[],
  ): Daemon {
    const directory = join(this.trial.directory, name);
    const all = [...options, '--insecure', '--machine', `machine-${machine}`];
    const prefix = [...this.islands.prefix(machine), 'env', ...this.store.variables];
    const daemon = new Daemon(name, program, directory, all, false, [], prefix);
    this.daemons.push(daemon);
    return daemon;
  }
}

async function startStore(trial: Trial, islands: Islands, kind: StoreKind): Promise<Store> {
  const { directory, defer } = trial;
  const hosts = NUMBERS.map((number) => islands.address(number));
  const prefix = (index: number): readonly string[] => islands.prefix(index + 1);
  const where = kind === 'etcd' ? { hosts, prefix } : { members: 1 };
  const etcd = await EtcdCluster.start({ directory, ...where });
  defer(() => etcd.stop());
  if (kind === 'etcd') return { url: etcd.url(), variables: [], etcd };
  const api = await KubeApiServer.start({ directory, etcd, host: islands.here });
  defer(() => api.kill());
  return { url: api.url(), variables: [`KUBECONFIG=${api.kubeconfig}`], etcd: null };
}

/** True if a member of etcd answers a linearizable read. */
async function hasCaughtUp({ address }: EtcdMember): Promise<boolean> {
  return (await callEtcd(address, 'kv/range', { key: 'AA==' })) !== null;
}

/** Returns the view that a process has; null if it is a standby or does not answer. */
export function viewAt({ listen }: Daemon, kind: 'leader' | 'server'): Promise<View | null> {
  const { path, responseDeserialize: decode } =
    kind === 'leader' ? LeaderServiceService.getView : KeyValueServiceService.getServerView;
  const client = new Client(listen, insecure(), channelOptions());
  const options = { deadline: Date.now() + CALL_MS };
  return new Promise((resolve) => {
    client.makeUnaryRequest(
      path,
      () => Buffer.alloc(0),
      decode,
      null,
      options,
      (_, answer) => {
        client.close();
        resolve(answer?.view === undefined ? null : viewFromWire(answer.view));
      },
    );
  });
}
