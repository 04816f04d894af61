import { mkdirSync, readFileSync } from 'node:fs';
import { get as getPlain } from 'node:http';
import { get as getSecure } from 'node:https';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';

import { waitFor } from './local-cluster.js';
import { freePorts, output, type Spawned, spawnLogged } from './spawned.js';

const START_MS = 60_000;
const ASK_MS = 2000;

export interface EtcdOptions {
  /** Receives the data and the log of each member. */
  readonly directory: string;
  /** Default: one for each of `hosts`, or 3. */
  readonly members?: number;
  /** Address of each member. Default: 127.0.0.1. */
  readonly hosts?: readonly string[];
  /** Returns the words before a member's command, such as `ip netns exec NAME`. */
  readonly prefix?: (index: number) => readonly string[];
  /** Directory from `makeCertificates`. Clients then need TLS and a certificate. */
  readonly certsDir?: string;
  /** The other members reach the last one at `address`, which forwards to `behind`. */
  readonly relay?: { readonly address: string; readonly behind: string } | undefined;
  /** Further flags of every member. */
  readonly flags?: readonly string[];
  /** Returns the command of a member at each of its starts, given the usual one. */
  readonly edit?: (command: readonly string[], index: number) => readonly string[];
}

/** One process of the `etcd` on PATH. It keeps its ports and its data across restarts. */
export class EtcdMember {
  private process: Spawned | null = null;

  constructor(
    /** `HOST:PORT` for clients. */
    readonly address: string,
    private readonly command: () => readonly string[],
    readonly logFile: string,
    private readonly certsDir: string | undefined,
  ) {}

  get pid(): number {
    return this.process?.pid ?? 0;
  }

  get isRunning(): boolean {
    return this.process?.alive ?? false;
  }

  /** Starts the process unless it runs. `EtcdCluster.leader` waits until it has joined. */
  start(): void {
    if (!this.isRunning) this.process = spawnLogged(this.command(), this.logFile);
  }

  signal(signal: NodeJS.Signals): void {
    this.process?.signal(signal);
  }

  async kill(): Promise<void> {
    await this.process?.stop('SIGKILL');
  }

  /** Stops gracefully: a leader first hands over its role. */
  async stop(): Promise<void> {
    await this.process?.stop();
  }

  /** Resolves to null if the member does not answer or has no leader. */
  async role(): Promise<'leader' | 'follower' | null> {
    const metrics = await this.metrics().catch(() => '');
    if (/^etcd_server_is_leader 1/m.test(metrics)) return 'leader';
    return /^etcd_server_has_leader 1/m.test(metrics) ? 'follower' : null;
  }

  private metrics(): Promise<string> {
    const { address, certsDir } = this;
    return new Promise((resolve, reject) => {
      const options = { agent: false, signal: AbortSignal.timeout(ASK_MS) };
      const file = (name: string): Buffer => readFileSync(join(certsDir!, name));
      const request =
        certsDir === undefined
          ? getPlain(`http://${address}/metrics`, options)
          : getSecure(`https://${address}/metrics`, {
              ...options,
              ca: file('ca.crt'),
              cert: file('node.crt'),
              key: file('node.key'),
            });
      request.on('response', (response) => resolve(text(response))).on('error', reject);
    });
  }
}

/** A real etcd cluster, with default settings unless `flags` changes them. */
export class EtcdCluster {
  private constructor(
    readonly members: readonly EtcdMember[],
    private readonly certsDir: string | undefined,
  ) {}

  /** Resolves when every member has a leader. */
  static async start(options: EtcdOptions): Promise<EtcdCluster> {
    const { directory, hosts, certsDir, relay } = options;
    const count = options.members ?? hosts?.length ?? 3;
    mkdirSync(directory, { recursive: true });
    const addresses = (await freePorts(2 * count)).map(
      (port, index) => `${hosts?.[index % count] ?? '127.0.0.1'}:${port}`,
    );
    const peers = addresses.slice(count).map((address) => `http://${address}`);
    const listens = relay ? peers.with(count - 1, `http://${relay.behind}`) : peers;
    if (relay) peers[count - 1] = `http://${relay.address}`;
    const members = peers.map((peer, index) => {
      const [name, address] = [`etcd-${index}`, addresses[index]!];
      const client = `${certsDir === undefined ? 'http' : 'https'}://${address}`;
      const command = [
        ...(options.prefix?.(index) ?? []),
        'etcd',
        `--name=${name}`,
        `--data-dir=${join(directory, name)}`,
        `--listen-client-urls=${client}`,
        `--advertise-client-urls=${client}`,
        `--listen-peer-urls=${listens[index]}`,
        `--initial-advertise-peer-urls=${peer}`,
        `--initial-cluster=${peers.map((url, other) => `etcd-${other}=${url}`).join(',')}`,
        '--logger=zap',
        '--log-level=error',
        ...(certsDir === undefined ? [] : tlsFlags(certsDir)),
        ...(options.flags ?? []),
      ];
      const edited = (): readonly string[] => options.edit?.(command, index) ?? command;
      return new EtcdMember(address, edited, join(directory, `${name}.log`), certsDir);
    });
    const cluster = new EtcdCluster(members, certsDir);
    try {
      for (const member of members) member.start();
      await cluster.leader();
    } catch (error) {
      await cluster.stop();
      throw error;
    }
    return cluster;
  }

  get pids(): number[] {
    return this.members.map(({ pid }) => pid);
  }

  /** Returns the value of `--view-store`. */
  url(name = 'kvs'): string {
    return `etcd://${this.members.map(({ address }) => address).join(',')}/${name}`;
  }

  /** Waits until all of `among` have a leader, which is one of them, and returns it. */
  async leader(among = this.members.filter(({ isRunning }) => isRunning)): Promise<EtcdMember> {
    let leaders: EtcdMember[] = [];
    await waitFor('etcd to have a leader', START_MS, async () => {
      const ended = among.find(({ isRunning }) => !isRunning);
      if (ended) throw new Error(`etcd has exited: ${readFileSync(ended.logFile, 'utf8')}`);
      const roles = await Promise.all(among.map((member) => member.role()));
      leaders = among.filter((_, index) => roles[index] === 'leader');
      return leaders.length === 1 && !roles.includes(null);
    });
    return leaders[0]!;
  }

  /** Runs `etcdctl`, with TLS as the user `root`. Returns its output. */
  control(...args: string[]): Promise<string> {
    const { certsDir } = this;
    const running = this.members.filter(({ isRunning }) => isRunning);
    return output('etcdctl', ['--dial-timeout=30s', '--command-timeout=30s', ...args], {
      ETCDCTL_ENDPOINTS: running.map(({ address }) => address).join(','),
      ...(certsDir !== undefined && {
        ETCDCTL_CACERT: join(certsDir, 'ca.crt'),
        ETCDCTL_CERT: join(certsDir, 'client.root.crt'),
        ETCDCTL_KEY: join(certsDir, 'client.root.key'),
      }),
    });
  }

  /** Kills all members. */
  async stop(): Promise<void> {
    await Promise.all(this.members.map((member) => member.kill()));
  }
}

function tlsFlags(certsDir: string): string[] {
  return [
    `--cert-file=${join(certsDir, 'node.crt')}`,
    `--key-file=${join(certsDir, 'node.key')}`,
    `--trusted-ca-file=${join(certsDir, 'ca.crt')}`,
    '--client-cert-auth',
  ];
}
