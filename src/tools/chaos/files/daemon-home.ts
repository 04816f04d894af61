import { appendFileSync, mkdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';

import { pino } from 'pino';

import { failureLine, failureOf } from '../../../cli/exit-code.js';
import { LEADER_OPTIONS } from '../../../embedded/standalone.js';
import { startViewLeader, type ViewLeaderOptions } from '../../../leader/leader-process.js';
import type { ServerOptions } from '../../../server/server-process.js';
import { startServer } from '../../../server/start.js';
import { Daemon } from '../../harness/local-cluster.js';

const SERVER_OPTIONS = { weight: 1, scrubIntervalMs: 10_000, memoryBytes: 2 ** 26 };

/**
 * A daemon of the fault matrix. It runs in this process unless its system calls must fail, because
 * the start of a process takes more CPU time than the rest of a placement.
 */
export class DaemonHome {
  readonly directory: string;
  readonly address: string;
  private readonly leader: string;
  private running: { stop(): Promise<void> } | null = null;
  private process: Daemon | null = null;
  private failure: string | null = null;

  /** `root`: directory of the cluster. The view leader is named `leader`. */
  constructor(
    root: string,
    readonly name: string,
  ) {
    this.directory = join(root, name);
    this.address = `unix:${join(this.directory, 'socket')}`;
    this.leader = `unix:${join(root, 'leader', 'socket')}`;
    mkdirSync(this.directory, { recursive: true });
  }

  get program(): Daemon['program'] {
    return this.name === 'leader' ? 'kvs-viewleader' : 'kvs-server';
  }

  /** The error with which the daemon has ended, as its program prints it; otherwise null. */
  get lastLine(): string | null {
    if (this.process === null) return this.failure;
    if (this.process.alive || this.process.exitCode === 0) return null;
    return readFileSync(join(this.directory, 'log'), 'utf8').trimEnd().split('\n').at(-1)!;
  }

  /** Resolves when the daemon serves, or has a `lastLine`. */
  async start(options: Partial<ServerOptions & ViewLeaderOptions> = {}): Promise<void> {
    this.reset();
    const [data, logFile] = [join(this.directory, 'data'), join(this.directory, 'log')];
    const log = pino({}, { write: (line) => appendFileSync(logFile, line) });
    const common = { listen: this.address, http: '', zone: '', machine: '', insecure: false, log };
    const fail = (error: unknown): void => {
      this.failure = failureLine(this.program, failureOf(error)).trimEnd();
    };
    // Without a launch, the view leader would take the server for an embedded store.
    const launch = { dataDir: data, options: [] };
    const ofServer = { ...SERVER_OPTIONS, leader: this.leader, minFreeBytes: 2 ** 28, launch };
    try {
      const running = await (this.program === 'kvs-server'
        ? startServer({ ...ofServer, ...common, dataDir: data, ...options })
        : startViewLeader({ ...LEADER_OPTIONS, ...common, viewStore: data, ...options }));
      this.running = running;
      void running.failed.then(fail);
    } catch (error) {
      fail(error);
    }
  }

  /** Like `start`, but as a process that the command `prefix` runs. */
  async spawn(prefix: readonly string[]): Promise<void> {
    this.reset();
    const { name, program, directory } = this;
    const options = ['--listen', this.address, '--http', '127.0.0.1:0'];
    if (program === 'kvs-server') options.push('--leader', this.leader);
    const process = new Daemon(name, program, directory, options, false, [], prefix);
    this.process = process;
    process.spawn();
    await process.ready().catch((error: unknown) => {
      if (process.alive) throw error;
    });
  }

  async stop(): Promise<void> {
    const { running, process } = this;
    this.running = null;
    await (running ?? process)?.stop();
  }

  private reset(): void {
    this.process = null;
    this.failure = null;
    rmSync(join(this.directory, 'socket'), { force: true });
  }
}
