import { spawn } from 'node:child_process';
import { closeSync, existsSync, mkdirSync, openSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';

import { clock, sleep } from '../runtime/clock.js';
import { Child } from './child.js';
import { BIN } from './programs.js';

/** Polling interval. It grows with the waiting time, so that long waits cost little. */
const POLL_MS = { least: 50, most: 500 } as const;
const POLL_SHARE = 0.02;
const READY_POLL_MS = 5;
/** Long, because test machines are often overloaded. */
const START_MS = 60_000;
const LOG_TAIL_LINES = 15;

/** Content of the file that a daemon writes with `--ports-file`. */
export interface Ports {
  readonly listen: string;
  readonly http: string;
  readonly id: string;
  readonly pid: number;
}

/** One kvs daemon, in a directory of its own: `data`, `ports.json` and `log`. */
export class Daemon extends Child {
  ports: Ports | null = null;
  /** Like `ports`, but kept while the daemon restarts. */
  lastPorts: Ports | null = null;
  /** Called when a process has started or exited. */
  onChange: () => void = () => undefined;
  /** If set, the process gets these variables instead of ours, and its own working directory. */
  isolatedWith: NodeJS.ProcessEnv | null = null;
  private spawnError = '';
  protected readonly stopMs = 15_000;

  constructor(
    readonly name: string,
    readonly program: 'kvs-viewleader' | 'kvs-server',
    readonly directory: string,
    /** Further arguments for the program. */
    readonly options: readonly string[],
    private readonly detached: boolean,
    private readonly nodeOptions: readonly string[],
    private readonly prefix: readonly string[],
    private readonly bin = BIN,
  ) {
    super();
    mkdirSync(directory, { recursive: true });
  }

  /** Listen address. Throws if the daemon is not ready. */
  get listen(): string {
    if (this.ports === null) throw new Error(`${this.name} is not ready`);
    return this.ports.listen;
  }

  /** Starts or restarts the process; `ready` waits for it. `more` overrides former options. */
  spawn(more: readonly string[] = []): void {
    this.ports = null;
    const portsFile = join(this.directory, 'ports.json');
    rmSync(portsFile, { force: true });
    const log = openSync(join(this.directory, 'log'), 'a');
    const fixed = ['--data-dir', join(this.directory, 'data'), '--ports-file', portsFile];
    const program = [process.execPath, ...this.nodeOptions, join(this.bin, `${this.program}.js`)];
    const [command = '', ...args] = [
      ...this.prefix,
      ...program,
      ...fixed,
      ...this.options,
      ...more,
    ];
    const { detached, directory, isolatedWith } = this;
    this.child = spawn(command, args, {
      stdio: ['ignore', log, log],
      detached,
      // A killed `--dev` leaves its sockets there.
      env: { ...(isolatedWith ?? environment({})), TMPDIR: directory },
      ...(isolatedWith !== null && { cwd: directory }),
    });
    this.child.on('error', ({ message }) => (this.spawnError = `: ${message}`));
    this.onChange();
    this.child.once('exit', () => this.onChange());
    closeSync(log);
  }

  async ready(deadlineMs = START_MS): Promise<void> {
    const portsFile = join(this.directory, 'ports.json');
    const isReady = (): boolean => {
      if (!this.alive)
        throw new Error(`${this.name} exited during startup${this.spawnError}\n${this.logTail()}`);
      return existsSync(portsFile);
    };
    await waitFor(`${this.name} to be ready`, deadlineMs, isReady, READY_POLL_MS);
    this.ports = JSON.parse(readFileSync(portsFile, 'utf8')) as Ports;
    this.lastPorts = this.ports;
  }

  logTail(): string {
    const path = join(this.directory, 'log');
    const text = existsSync(path) ? readFileSync(path, 'utf8').trimEnd() : '';
    const lines = text.split('\n').slice(-LOG_TAIL_LINES);
    return [`--- ${this.name} (${path})`, ...lines].join('\n');
  }
}

/** Polls until `condition` holds. Throws after the deadline. `leastMs`: shortest interval. */
export async function waitFor(
  what: string,
  deadlineMs: number,
  condition: () => boolean | Promise<boolean>,
  leastMs: number = POLL_MS.least,
): Promise<void> {
  const start = clock.now();
  while (!(await condition())) {
    const waitedMs = clock.now() - start;
    if (waitedMs > deadlineMs) {
      throw new Error(`timed out after ${deadlineMs / 1000} s waiting for ${what}`);
    }
    await sleep(Math.min(POLL_MS.most, Math.max(leastMs, waitedMs * POLL_SHARE)));
  }
}

/** Returns the environment without `KVS_…` settings for the caller's own cluster. */
export function environment(more: Record<string, string>): NodeJS.ProcessEnv {
  const kept = Object.entries(process.env).filter(([name]) => !/^KVS_(?!TEST_SIZES$)/.test(name));
  return { ...Object.fromEntries(kept), ...more };
}
