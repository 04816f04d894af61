import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';

import { connect } from '../../client/index.js';
import type { ConnectOptions } from '../../client/index.js';
import { ViewSource } from '../../client/view-source.js';
import { internals } from '../../client/internal.js';
import { MemberState } from '../../core/view/view.js';
import { Daemon, environment, waitFor } from '../../embedded/daemon.js';
import { BIN } from '../../embedded/programs.js';
import { credentialsOf } from '../../transport/security/credentials.js';
import type { GetStatusResponse } from '../../wire/gen/kvs/v1/leader.js';

export { Daemon, waitFor };

/** A wait that lasts this long ends the probations of slow servers. */
const PROBATION_MS = 10_000;
const STATUS_MS = 2000;
const SETTLE_MS = 60_000;

export interface LocalClusterOptions {
  /** Contains one directory for each process. Created if it does not exist. */
  readonly directory: string;
  readonly leaderOptions?: readonly string[];
  /** Number of view leaders; default 1. Several need a `--view-store` in `leaderOptions`. */
  readonly leaders?: number;
  readonly serverOptions?: readonly string[];
  /** Options of Node.js for the servers. */
  readonly serverNodeOptions?: readonly string[];
  /** `KVS_…` variables for the clients that the cluster runs. */
  readonly clientEnvironment?: Readonly<Record<string, string>>;
  /** Directory with the certificates of the daemons and of one client. */
  readonly certsDir?: string;
  /** Directory with the daemons' programs, to run another build. Default: that of this one. */
  readonly bin?: string;
  /** True if processes outlive this one and do not receive its Ctrl-C. */
  readonly detached?: boolean;
  /** Returns where a process runs. Default: the loopback interface. */
  readonly place?: (name: string) => Place;
}

export interface Place {
  /** The command that runs the process there, with its first arguments. */
  readonly prefix: readonly string[];
  /** Address on which the process listens. */
  readonly host: string;
}

const HERE: Place = { prefix: [], host: '127.0.0.1' };

/** Output and exit code of a program. */
export interface Ran {
  readonly code: number | null;
  readonly stdout: Buffer;
  readonly stderr: string;
}

/** A cluster of real processes on this machine, on free ports, for the demo and the tests. */
export class LocalCluster {
  /** The first of `leaders`. */
  readonly leader: Daemon;
  readonly leaders: readonly Daemon[];
  readonly servers: Daemon[] = [];

  constructor(private readonly options: LocalClusterOptions) {
    this.leaders = Array.from({ length: options.leaders ?? 1 }, (_, at) => {
      const name = at === 0 ? 'leader' : `leader-${at + 1}`;
      return this.daemon(name, 'kvs-viewleader', options.leaderOptions ?? []);
    });
    this.leader = this.leaders[0]!;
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
    if (this.leaders.length === 1) return this.leader.listen;
    return this.leaders.map(({ lastPorts }) => lastPorts?.listen).join(',');
  }

  /** Waits until a view leader that runs is active, and returns it. */
  async activeLeader(deadlineMs = SETTLE_MS): Promise<Daemon> {
    let found: Daemon | undefined;
    await this.waitForStatus('an active view leader', deadlineMs, ({ leaders }) => {
      const address = leaders.find(({ role }) => role === 'active')?.address;
      found = this.leaders.find(({ alive, ports }) => alive && ports?.listen === address);
      return found !== undefined;
    });
    return found!;
  }

  /** Starts a view leader that has ended again, at its former address. */
  async restartLeader(leader: Daemon): Promise<void> {
    leader.spawn(['--listen', leader.lastPorts!.listen]);
    await leader.ready();
  }

  /** Directory of the certificates; undefined without TLS. */
  get certsDir(): string | undefined {
    return this.options.certsDir;
  }

  /** Options for the client library. */
  get clientOptions(): ConnectOptions {
    const { certsDir: directory } = this;
    return {
      addresses: this.leaderAddress,
      ...(directory !== undefined && { tls: { directory } }),
    };
  }

  /** All processes, the view leaders first. */
  get daemons(): readonly Daemon[] {
    return [...this.leaders, ...this.servers];
  }

  /** Returns the view leader's status. */
  async status(): Promise<GetStatusResponse> {
    const source = new ViewSource(
      this.leaderAddress,
      '',
      STATUS_MS * this.leaders.length,
      credentialsOf(this.certsDir === undefined ? {} : { certsDir: this.certsDir }),
    );
    try {
      return await source.status();
    } finally {
      source.close();
    }
  }

  /** Waits until the status meets a condition. `what` describes it in the error. */
  async waitForStatus(
    what: string,
    deadlineMs: number,
    wanted: (status: GetStatusResponse) => boolean | Promise<boolean>,
  ): Promise<GetStatusResponse> {
    const seen: { status: GetStatusResponse | null; trouble: string } = {
      status: null,
      trouble: '',
    };
    const startMs = performance.now();
    try {
      await waitFor(what, deadlineMs, async () => {
        try {
          seen.status = await this.status();
        } catch (error) {
          // Ignored, because some tests wait for a view leader that is down.
          seen.trouble = String(error);
          return false;
        }
        if (await wanted(seen.status)) return true;
        const isLong = performance.now() - startMs > PROBATION_MS;
        if (isLong && hasSlowServer(seen.status)) await this.endProbations();
        return false;
      });
    } catch (error) {
      const last = seen.status === null ? seen.trouble : JSON.stringify(seen.status);
      throw new Error(`${(error as Error).message}; the last status: ${last}`, { cause: error });
    }
    if (seen.status === null) throw new Error(`there is no status: ${seen.trouble}`);
    return seen.status;
  }

  /** Waits until `servers` servers are up, each has buckets, and nothing is left to move. */
  settled(servers: number, deadlineMs = SETTLE_MS): Promise<GetStatusResponse> {
    return this.waitForStatus(`${servers} settled servers`, deadlineMs, (status) => {
      const up = status.members.filter(({ member }) => member?.state === MemberState.Up);
      const idle = status.viewChange?.phase === 'idle';
      return up.length === servers && idle && up.every(({ buckets }) => buckets > 0);
    });
  }

  /** Runs the real `kvs-client` against this cluster. */
  async client(args: readonly string[], input: string | Uint8Array = ''): Promise<Ran> {
    const { clientEnvironment, certsDir } = this.options;
    const identity = certsDir === undefined ? {} : { KVS_CERTS_DIR: certsDir };
    const env = environment({
      KVS_URL: '',
      KVS_LEADER: this.leaderAddress,
      ...identity,
      ...clientEnvironment,
    });
    const child = spawn(process.execPath, [join(BIN, 'kvs-client.js'), ...args], { env });
    const stdout: Buffer[] = [];
    const stderr: Buffer[] = [];
    child.stdout.on('data', (chunk: Buffer) => stdout.push(chunk));
    child.stderr.on('data', (chunk: Buffer) => stderr.push(chunk));
    // A program that does not read its input may exit before it is written.
    child.stdin.on('error', () => undefined);
    child.stdin.end(input);
    const [code] = (await once(child, 'close')) as [number | null];
    return { code, stdout: Buffer.concat(stdout), stderr: Buffer.concat(stderr).toString() };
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
    const server = this.daemon(`server-${this.servers.length + 1}`, 'kvs-server', [
      '--leader',
      this.leaderAddress,
      ...(this.options.serverOptions ?? []),
      ...options,
    ]);
    this.servers.push(server);
    server.spawn();
    return server;
  }

  /** Ends all probations, because they last for minutes after a series of injected faults. */
  private async endProbations(): Promise<void> {
    const client = await connect({ ...this.clientOptions, timeoutMs: SETTLE_MS });
    try {
      const { slowAfterMs } = (await internals(client).view()).parameters;
      await client.admin.settings.change({ slowAfterMs: 0 });
      await waitFor('the end of the probations', SETTLE_MS, () =>
        internals(client)
          .status()
          .then(
            (status) => !hasSlowServer(status),
            () => false,
          ),
      );
      await client.admin.settings.change({ slowAfterMs });
    } finally {
      await client.close();
    }
  }

  private daemon(
    name: string,
    program: 'kvs-viewleader' | 'kvs-server',
    options: readonly string[],
  ): Daemon {
    const directory = join(this.options.directory, name);
    const { detached = false, serverNodeOptions = [], place = () => HERE, certsDir } = this.options;
    const nodeOptions = program === 'kvs-server' ? serverNodeOptions : [];
    const { prefix, host } = place(name);
    const listens = program === 'kvs-viewleader' || host !== HERE.host;
    const free = listens ? ['--listen', `${host}:0`, '--http', `${host}:0`] : [];
    const security = certsDir === undefined ? ['--insecure'] : ['--certs-dir', certsDir];
    const all = [...free, ...security, ...options];
    return new Daemon(
      name,
      program,
      directory,
      all,
      detached,
      nodeOptions,
      prefix,
      this.options.bin,
    );
  }
}

function hasSlowServer({ members }: GetStatusResponse): boolean {
  return members.some(
    ({ member }) => member?.state === MemberState.Up && member.slowness?.endedAtMs === 0,
  );
}
