import type { Daemon } from './daemon.js';

/** Returns a daemon that is not started yet. `index` counts the daemons of one program from 0. */
export type NewDaemon = (
  program: Daemon['program'],
  index: number,
  options: readonly string[],
) => Daemon;

/** The processes of a local cluster. Without view leaders, its server runs with `--dev`. */
export class ProcessCluster {
  readonly leaders: readonly Daemon[];
  readonly servers: Daemon[] = [];

  constructor(
    leaders: number,
    private readonly create: NewDaemon,
  ) {
    this.leaders = Array.from({ length: leaders }, (_, at) => create('kvs-viewleader', at, []));
  }

  /** The process of the first view leader. */
  get leader(): Daemon {
    return this.daemons[0]!;
  }

  /** Starts the view leaders and the servers. Resolves when all of them serve. */
  async start(servers: number): Promise<void> {
    for (const leader of this.leaders) leader.spawn();
    await Promise.all(this.leaders.map((leader) => leader.ready()));
    // Started together, so that one epoch adds them all.
    const added = Array.from({ length: servers }, () => this.spawnServer());
    await Promise.all(added.map((server) => server.ready()));
  }

  async addServer(options: readonly string[] = []): Promise<Daemon> {
    const server = this.spawnServer(options);
    await server.ready();
    return server;
  }

  /** Value of `--leader` for every client and server. */
  get leaderAddress(): string {
    if (this.leaders.length <= 1) return this.leader.listen;
    return this.leaders.map(({ lastPorts }) => lastPorts?.listen).join(',');
  }

  /** Starts a view leader that has exited again, at its former address. */
  async restartLeader(leader: Daemon): Promise<void> {
    leader.spawn(['--listen', leader.lastPorts!.listen]);
    await leader.ready();
  }

  /** All processes, the view leaders first. */
  get daemons(): readonly Daemon[] {
    return [...this.leaders, ...this.servers];
  }

  /** Stops every process, servers first. Returns the names of those with a nonzero exit code. */
  async stopAll(): Promise<string[]> {
    const alive = this.servers.filter((server) => server.alive);
    const codes = await Promise.all(alive.map((server) => server.stop()));
    const bad = alive.filter((_, index) => codes[index] !== 0);
    for (const leader of this.leaders) {
      if (leader.alive && (await leader.stop()) !== 0) bad.push(leader);
    }
    return bad.map(({ name }) => name);
  }

  /** Kills every process at once. */
  async killAll(): Promise<void> {
    await Promise.all(this.daemons.map((daemon) => daemon.kill()));
  }

  /** Starts a server without waiting for it. */
  spawnServer(options: readonly string[] = []): Daemon {
    const joins =
      this.leaders.length === 0
        ? ['--dev', '--listen', '127.0.0.1:0']
        : ['--leader', this.leaderAddress];
    const server = this.create('kvs-server', this.servers.length, [...joins, ...options]);
    this.servers.push(server);
    server.spawn();
    return server;
  }
}
