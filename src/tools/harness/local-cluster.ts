import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';

import type { ConnectOptions } from '../../client/index.js';
import { ViewSource } from '../../client/view-source.js';
import { isDrained, MemberState } from '../../core/view/view.js';
import { Daemon, environment, waitFor } from '../../embedded/daemon.js';
import { ProcessCluster } from '../../embedded/process-cluster.js';
import { BIN } from '../../embedded/programs.js';
import { credentialsOf } from '../../transport/security/credentials.js';
import type { EpochSummary, GetStatusResponse } from '../../wire/gen/kvs/v1/leader.js';

export { Daemon, waitFor };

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
  /** Omits `--insecure`, so daemons without certificates may listen only on loopback. */
  readonly isLocalOnly?: boolean;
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
export class LocalCluster extends ProcessCluster {
  constructor(private readonly options: LocalClusterOptions) {
    super(options.leaders ?? 1, (...args) => daemonOf(options, ...args));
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

  /** Returns the view leader's status. */
  status(): Promise<GetStatusResponse> {
    return this.ask((commands) => commands.status());
  }

  /** Returns the epochs that the active view leader remembers, the oldest first. */
  async epochs(): Promise<readonly EpochSummary[]> {
    return (await this.ask((commands) => commands.listEpochs(0))).epochs;
  }

  private async ask<T>(call: (commands: ViewSource['commands']) => Promise<T>): Promise<T> {
    const source = new ViewSource(
      this.leaderAddress,
      '',
      STATUS_MS * this.leaders.length,
      credentialsOf(this.certsDir === undefined ? {} : { certsDir: this.certsDir }),
    );
    try {
      return await call(source.commands);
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
    try {
      await waitFor(what, deadlineMs, async () => {
        try {
          seen.status = await this.status();
        } catch (error) {
          // Ignored, because some tests wait for a view leader that is down.
          seen.trouble = String(error);
          return false;
        }
        return wanted(seen.status);
      });
    } catch (error) {
      const last = seen.status === null ? seen.trouble : JSON.stringify(seen.status);
      throw new Error(`${(error as Error).message}; the last status: ${last}`, { cause: error });
    }
    if (seen.status === null) throw new Error(`there is no status: ${seen.trouble}`);
    return seen.status;
  }

  /** Waits until the drain of the server with this id has ended. */
  async drained(id: string, deadlineMs: number): Promise<void> {
    await this.waitForStatus(`server ${id} to be drained`, deadlineMs, ({ members }) => {
      return members.some(({ member }) => member?.id === id && isDrained(member));
    });
  }

  /** Waits until `servers` servers are up, have buckets and are not slow, and nothing moves. */
  settled(servers: number, deadlineMs = SETTLE_MS): Promise<GetStatusResponse> {
    return this.waitForStatus(`${servers} settled servers`, deadlineMs, (status) => {
      const up = status.members.filter(({ member }) => member?.state === MemberState.Up);
      const idle = status.viewChange?.phase === 'idle';
      return (
        up.length === servers &&
        idle &&
        up.every(({ buckets, member }) => buckets > 0 && member?.slowness?.endedAtMs !== 0)
      );
    });
  }

  /** Starts the real `kvs-client` against this cluster. */
  spawnClient(args: readonly string[]): ChildProcessWithoutNullStreams {
    const { clientEnvironment, certsDir } = this.options;
    const identity = certsDir === undefined ? {} : { KVS_CERTS_DIR: certsDir };
    const env = environment({
      KVS_URL: '',
      KVS_LEADER: this.leaderAddress,
      ...identity,
      ...clientEnvironment,
    });
    return spawn(process.execPath, [join(BIN, 'kvs-client.js'), ...args], { env });
  }

  /** Runs the real `kvs-client` against this cluster. */
  async client(args: readonly string[], input: string | Uint8Array = ''): Promise<Ran> {
    const child = this.spawnClient(args);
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
}

function daemonOf(
  options: LocalClusterOptions,
  program: Daemon['program'],
  index: number,
  more: readonly string[],
): Daemon {
  const { detached = false, place = () => HERE, certsDir, bin } = options;
  const isServer = program === 'kvs-server';
  const name = isServer ? `server-${index + 1}` : index === 0 ? 'leader' : `leader-${index + 1}`;
  const { prefix, host } = place(name);
  const free =
    isServer && host === HERE.host ? [] : ['--listen', `${host}:0`, '--http', `${host}:0`];
  const open = options.isLocalOnly === true ? [] : ['--insecure'];
  const security = certsDir === undefined ? open : ['--certs-dir', certsDir];
  const own = (isServer ? options.serverOptions : options.leaderOptions) ?? [];
  const nodeOptions = isServer ? (options.serverNodeOptions ?? []) : [];
  const all = [...free, ...security, ...own, ...more];
  const directory = join(options.directory, name);
  return new Daemon(name, program, directory, all, detached, nodeOptions, prefix, bin);
}
