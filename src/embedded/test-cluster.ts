import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import process from 'node:process';
import { promisify } from 'node:util';

import { check, fields, optional, whole } from '../client/arguments.js';
import type { Bytes, ClusterStatus, ConnectOptions, KvsClient } from '../client/index.js';
import { connect } from '../client/index.js';
import { KvsError } from '../runtime/kvs-error.js';
import { freeBytesAt } from '../storage/disk-space.js';
import { assertInstalled } from './attachment.js';
import { Daemon, waitFor } from './daemon.js';
import { checkSpace, MIN_FREE_BYTES } from './disk.js';
import { emptyAll } from './empty.js';
import { Janitor } from './janitor.js';
import { ProcessCluster } from './process-cluster.js';
import { ENGINE_PROGRAM } from './programs.js';
import { lacksNetwork, storeVariables } from './surroundings.js';

/** The options of `testCluster`. */
export interface TestClusterOptions {
  /** Number of servers, from 1 to 16. Default: 1. Each record has a copy on up to three. */
  readonly servers?: number | undefined;
}

/**
 * A cluster of real processes on free loopback ports. Servers are numbered from 0. Methods fail
 * with `INVALID` for another number, and with `CLOSED` after `close`.
 */
export interface TestCluster extends AsyncDisposable {
  /** `kvs://127.0.0.1:PORT`, for `connect` and `KVS_URL`. */
  readonly url: string;
  /** Returns a new client. Closing the cluster closes it, too. */
  connect(options?: ConnectOptions): Promise<KvsClient>;
  /**
   * Restarts killed servers, resumes paused ones, deletes the keys of all namespaces, and revokes
   * all leases and locks. The namespaces stay, so clients and their handles continue to work.
   */
  reset(): Promise<void>;
  /** Returns the number of the server that takes the writes of a key. */
  primaryOf(key: Bytes, options?: { readonly namespace?: string | undefined }): Promise<number>;
  /** Kills a server with SIGKILL, as a crash does. */
  kill(server: number): Promise<void>;
  /** Freezes a server with SIGSTOP. Its connections stay open and silent. */
  pause(server: number): Promise<void>;
  /**
   * Resumes a paused server. Unless another one is killed or paused, waits until all copies are in
   * sync.
   */
  resume(server: number): Promise<void>;
  /** Starts a server again with its data, after killing it if it runs. Waits like `resume`. */
  restart(server: number): Promise<void>;
  /** Stops all processes and removes their data. Closing again is allowed. */
  close(): Promise<void>;
}

const OPTIONS = fields<TestClusterOptions>({ servers: optional(whole(1, 16)) });
const FREE_PORTS = ['--listen', '127.0.0.1:0', '--http', '127.0.0.1:0'];
/** Lets writes continue while one of two servers is away. */
const TWO_COPIES = ['--replicas=2', '--min-in-sync=1'];
/** Tests need neither large caches nor a reserve on the disk. */
const SERVER_OPTIONS = ['--memory', '64MiB', '--min-free', '16MiB'];
/** Limit of each wait. It is long, because test machines are often overloaded. */
const PATIENCE_MS = 60_000;
const POLL_MS = 10;
const IF_NO_START =
  'a test cluster needs child processes, ports on 127.0.0.1, and a TMPDIR that can be written';

/**
 * Starts a cluster for tests, and resolves when all its servers are in sync. It runs on real time,
 * also under fake timers. If this process dies, the processes and files are removed all the same.
 * Fails with `DISK_FULL`, `NO_ENGINE`, or with `FAILED` and the cause.
 *
 * @example
 * await using cluster = await testCluster({ servers: 3 });
 * const kvs = await cluster.connect();
 * await cluster.kill(await cluster.primaryOf('key'));
 */
export async function testCluster(options: TestClusterOptions = {}): Promise<TestCluster> {
  check('options', options, OPTIONS);
  const { servers = 1 } = options;
  let cluster: TemporaryCluster | undefined;
  try {
    if (lacksNetwork()) throw new Error('the interface of 127.0.0.1 is down');
    const space = {
      freeBytes: await freeBytesAt(tmpdir()),
      minFreeBytes: MIN_FREE_BYTES.least,
      servers,
    };
    checkSpace(tmpdir(), space, 'free up space, or set TMPDIR to a directory on another disk');
    cluster = new TemporaryCluster(servers, await variablesWithEngine());
    await cluster.start();
    return cluster;
  } catch (error) {
    await cluster?.close();
    if (error instanceof KvsError) throw error;
    const what = `the test cluster cannot start: ${(error as Error).message}`;
    throw KvsError.ofProcess('FAILED', what, IF_NO_START, error);
  }
}

/**
 * Resolves to the variables for the daemons, once they can load the storage engine. They would not
 * find a temporary cache, because each has its own TMPDIR.
 */
async function variablesWithEngine(): Promise<NodeJS.ProcessEnv> {
  assertInstalled(ENGINE_PROGRAM);
  const env = storeVariables();
  const options = { env, cwd: '/' };
  const { stdout } = await promisify(execFile)(process.execPath, [ENGINE_PROGRAM], options);
  const { variables, code, message } = JSON.parse(stdout);
  if (code === undefined) return { ...env, ...variables };
  throw KvsError.ofProcess(code, message, 'remove the cause, then start the cluster again');
}

class TemporaryCluster implements TestCluster {
  url = '';
  private readonly directory = mkdtempSync(resolve(tmpdir(), 'kvs-test-'));
  private readonly janitor = new Janitor(this.directory);
  private readonly processes: ProcessCluster;
  private readonly servers: readonly Daemon[];
  private readonly paused = new Set<Daemon>();
  private readonly clients = new Set<KvsClient>();
  private closing: Promise<void> | null = null;

  constructor(
    private readonly count: number,
    private readonly variables: NodeJS.ProcessEnv,
  ) {
    this.processes = new ProcessCluster(count === 1 ? 0 : 1, (...args) => this.create(...args));
    this.servers = this.processes.servers;
  }

  async start(): Promise<void> {
    await this.processes.start(this.count);
    this.url = `kvs://${this.processes.leaderAddress}`;
    await this.settle();
  }

  async connect(options?: ConnectOptions): Promise<KvsClient> {
    this.assertOpen();
    const client = await connect(this.url, options);
    this.clients.add(client);
    client.on('close', () => this.clients.delete(client));
    if (this.closing !== null) await client.close();
    return client;
  }

  async reset(): Promise<void> {
    this.assertOpen();
    const away = this.servers.filter((server) => this.isAway(server));
    await Promise.all(away.map((server) => this.bringBack(server)));
    if (away.length > 0) await this.settle();
    await this.withClient(emptyAll);
  }

  async primaryOf(key: Bytes, options: { namespace?: string | undefined } = {}): Promise<number> {
    this.assertOpen();
    if (this.servers.length === 1) return 0;
    const { primary } = await this.withClient(({ admin }) => admin.locate(key, options));
    return this.servers.findIndex(({ lastPorts }) => lastPorts?.listen === primary);
  }

  async kill(number: number): Promise<void> {
    const server = this.server(number);
    this.paused.delete(server);
    await server.kill();
  }

  async pause(number: number): Promise<void> {
    const server = this.server(number);
    server.signal('SIGSTOP');
    this.paused.add(server);
  }

  async resume(number: number): Promise<void> {
    const server = this.server(number);
    if (server.alive) await this.bringBack(server);
    await this.settle();
  }

  async restart(number: number): Promise<void> {
    await this.kill(number);
    await this.bringBack(this.server(number));
    await this.settle();
  }

  close(): Promise<void> {
    return (this.closing ??= this.end());
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  private assertOpen(): void {
    if (this.closing === null) return;
    throw KvsError.ofProcess('CLOSED', 'the test cluster is closed', 'start a new one');
  }

  private server(number: number): Daemon {
    this.assertOpen();
    check('server', number, whole(0, this.servers.length - 1));
    return this.servers[number]!;
  }

  private isAway(server: Daemon): boolean {
    return !server.alive || this.paused.has(server);
  }

  private create(program: Daemon['program'], index: number, options: readonly string[]): Daemon {
    const isServer = program === 'kvs-server';
    const name = isServer ? `server-${index}` : 'leader';
    const all = isServer
      ? [...options, ...SERVER_OPTIONS]
      : [...FREE_PORTS, ...(this.count === 2 ? TWO_COPIES : [])];
    const daemon = new Daemon(name, program, join(this.directory, name), all, false, [], []);
    daemon.isolatedWith = this.variables;
    daemon.onChange = () => {
      this.janitor.watch(this.processes.daemons.filter(({ alive }) => alive).map(({ pid }) => pid));
    };
    return daemon;
  }

  private async bringBack(server: Daemon): Promise<void> {
    this.paused.delete(server);
    if (server.alive) server.signal('SIGCONT');
    // The view leader keeps its port, because that is in the URL.
    else
      server.spawn(server === this.processes.leader ? ['--listen', server.lastPorts!.listen] : []);
    await server.ready(PATIENCE_MS);
  }

  /** Waits until all copies are in sync, or a server is away. */
  private async settle(): Promise<void> {
    const { servers } = this;
    const isOver = (): boolean => servers.some((server) => this.isAway(server));
    if (servers.length === 1 || isOver()) return;
    await this.withClient(({ admin }) => {
      const isSettled = async (): Promise<boolean> =>
        isOver() || isInSync(await admin.status(), servers);
      return waitFor('the servers to be in sync', PATIENCE_MS, isSettled, POLL_MS);
    });
  }

  /** Runs `work` with a new client, which has the newest view and no broken connections. */
  private async withClient<T>(work: (client: KvsClient) => Promise<T>): Promise<T> {
    const client = await this.connect({ timeoutMs: PATIENCE_MS });
    try {
      return await work(client);
    } finally {
      await client.close({ timeoutMs: 0 });
    }
  }

  private async end(): Promise<void> {
    await Promise.all(Array.from(this.clients, (client) => client.close({ timeoutMs: 0 })));
    await this.processes.killAll();
    rmSync(this.directory, { recursive: true, force: true });
    await this.janitor.close();
  }
}

function isInSync(status: ClusterStatus, servers: readonly Daemon[]): boolean {
  const { underReplicated, unavailable, rebalance } = status;
  // A restarted server is ready before it has registered its new port.
  const isUp = ({ ports }: Daemon): boolean =>
    status.servers.some(({ state, address }) => state === 'up' && address === ports?.listen);
  return servers.every(isUp) && underReplicated + unavailable === 0 && rebalance === null;
}
