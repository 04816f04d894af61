import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { existsSync, lstatSync, statSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { join } from 'node:path';
import process from 'node:process';

import { Code } from '../core/common/codes.js';
import { clock, keepingAlive, runFakeTicks, sleep } from '../runtime/clock.js';
import { deferred } from '../runtime/deferred.js';
import { KvsError } from '../runtime/kvs-error.js';
import {
  ORDER_VARIABLE,
  type OwnerReport,
  readOwner,
  type StoreOrder,
  USERS_SOCKET,
} from './owner.js';
import { STORE_PROGRAM } from './programs.js';

export const USUAL_MEMORY_BYTES = 2 ** 27;
/** Time for which the holder of the lock may be unreachable, because it starts or ends, ms. */
const IN_USE_MS = 5000;
/** Pause before the next attempt, as a share of the time that was spent. */
const PAUSE_SHARE = 1 / 4;
/** Least time that the owner has to answer a new user, and to stop, ms. */
const ANSWER_MS = { attach: 5000, release: 60_000 } as const;
/** A user gives up after this number of crashes in a row. */
const MOST_CRASHES = 5;
/** A crash after this time begins a new count, ms. */
const HEALTHY_MS = 60_000;
/** Characters of a crashed store's standard error that are reported. */
const CRASH_TEXT = 2000;
/** The variables that a store inherits. All others are meant for the application. */
const INHERITED = ['TMPDIR', 'TMP', 'TEMP', 'LD_LIBRARY_PATH', 'DYLD_LIBRARY_PATH'];
/** For the programs of this package. Node.js would add the application's NODE_V8_COVERAGE. */
export const NODE_VARIABLES = { NODE_V8_COVERAGE: '', ELECTRON_RUN_AS_NODE: '1' };
const IF_IN_USE =
  'stop the process that serves it; containers can share a store if their TMPDIR is the same ' +
  'path on a shared volume';

/** The owners that this thread is starting, by directory. Hot reloads can leave many users. */
const starting = new Map<string, Promise<unknown>>();

/** One connection to an owner. It does not keep the process alive. */
class OwnerLink {
  /** Resolves to the address of the view leader, or to null if the link ends before. */
  readonly serving = deferred<string | null>();
  /** Resolves to the failure that the owner has reported, if any. */
  readonly ended = deferred<KvsError | null>();
  failure: KvsError | null = null;
  hasAnswered = false;
  hasServed = false;

  constructor(
    input: Socket,
    private readonly output: Socket,
    private readonly all: readonly Socket[],
  ) {
    runFakeTicks();
    // With Bun, the input of a child is no socket.
    for (const socket of all) socket.on('error', () => undefined).unref?.();
    let rest = '';
    input.setEncoding('utf8').on('data', (text: string) => {
      const lines = (rest + text).split('\n');
      rest = lines.pop()!;
      for (const line of lines) this.onReport(reportOf(line));
    });
  }

  end(): void {
    for (const socket of this.all) socket.destroy();
    this.serving.resolve(null);
    this.ended.resolve(this.failure);
  }

  /** Ends the link with an error unless `isDone` after `ms`. */
  expect(ms: number, isDone: () => boolean, what: string): void {
    const check = (): void => {
      if (isDone()) return;
      const hint = 'continue that process with SIGCONT if it is stopped, or end it with SIGKILL';
      this.failure ??= KvsError.ofCode(Code.Unavailable, `${what} in ${ms} ms`, hint);
      this.end();
    };
    // The answer may have arrived while the application blocked its event loop.
    const timer = clock.setTimeout(() => clock.setImmediate(check), ms).unref();
    void this.ended.promise.then(() => clock.clear(timer));
  }

  release(dataDir: string): Promise<KvsError | null> {
    runFakeTicks();
    this.output.write('\n');
    this.expect(ANSWER_MS.release, () => false, `${nameOfOwner(dataDir)} has not released it`);
    return this.ended.promise;
  }

  private onReport(report: OwnerReport | null): void {
    this.hasAnswered = true;
    if (report?.type === 'released') this.end();
    else if (report?.type === 'failed') {
      this.failure = KvsError.ofProcess(report.code, report.message, report.hint);
    } else if (report?.type === 'serving') {
      this.hasServed = true;
      this.serving.resolve(report.address);
    }
  }
}

/**
 * Keeps the store of a directory running until `release`: attaches to its owner, and starts one
 * whenever there is none. Of several that start at once, the lock of the directory chooses one.
 */
export class Attachment {
  /** The address of the view leader. It is the same for all owners. */
  address = '';
  /** Called once if the store has failed, or no owner can be started. */
  onFailure: (failure: KvsError) => void = () => undefined;
  private link: OwnerLink | null = null;
  private takeover: Promise<void> = Promise.resolve();
  private releasing: Promise<void> | null = null;
  /** Crashes in a row of the stores that this user has started, before and after they served. */
  private readonly crashes = { starting: 0, serving: 0 };

  /** `timeoutMs`: time for which a silent owner is awaited. */
  constructor(
    private readonly order: StoreOrder,
    private readonly timeoutMs: number,
  ) {}

  /** Resolves when the store serves. Throws typed errors. */
  attach(): Promise<void> {
    return keepingAlive(this.find());
  }

  /** If this is the last user, resolves when the directory is free. Throws if the stop fails. */
  release(): Promise<void> {
    const release = async (): Promise<void> => {
      await this.takeover;
      const failure = await this.link?.release(this.order.dataDir);
      if (failure) throw failure;
    };
    // A second call does not repeat the error.
    if (this.releasing !== null) return this.releasing.catch(() => undefined);
    return (this.releasing = keepingAlive(release()));
  }

  private async find(): Promise<void> {
    const beganMs = clock.now();
    let refusedMs = Infinity;
    for (;;) {
      if (await this.use(this.connect())) return;
      if (starting.has(this.order.dataDir)) {
        await starting.get(this.order.dataDir);
        continue;
      }
      try {
        if (await this.use(this.start())) return;
      } catch (error) {
        if ((error as KvsError).code !== 'IN_USE') throw error;
        // The last attempt may have taken long, and the owner may be there by now.
        if (await this.use(this.connect())) return;
        refusedMs = Math.min(refusedMs, clock.now());
        if (clock.now() - refusedMs > IN_USE_MS) {
          throw KvsError.ofProcess('IN_USE', (error as KvsError).message, IF_IN_USE);
        }
      }
      await sleep(Math.min(IN_USE_MS, clock.now() - beganMs) * PAUSE_SHARE, { ref: false });
    }
  }

  /** Resolves to true if the owner serves, and to false if it has ended without a failure. */
  private async use(link: OwnerLink | null): Promise<boolean> {
    if (link === null) return false;
    const address = await link.serving.promise;
    if (address === null) {
      if (link.failure !== null) throw link.failure;
      return false;
    }
    this.address ||= address;
    if (address !== this.address) {
      await link.release(this.order.dataDir);
      throw this.replaced();
    }
    // The store can start, also if another user has started it.
    this.crashes.starting = 0;
    this.link = link;
    void link.ended.promise.then((failure) => this.onEnded(failure));
    return true;
  }

  private onEnded(failure: KvsError | null): void {
    this.link = null;
    if (this.releasing !== null) return;
    if (failure !== null) this.onFailure(failure);
    else this.takeover = this.takeOver();
  }

  private takeOver(): Promise<void> {
    return this.find().catch((error: KvsError) => {
      if (this.releasing !== null) return undefined;
      // A new owner that is silent may continue.
      return error.retryable ? this.takeOver() : this.onFailure(error);
    });
  }

  private connect(): OwnerLink | null {
    const { dataDir } = this.order;
    const owner = readOwner(dataDir);
    // A takeover must not create an empty store.
    if (owner === null && this.address !== '') throw this.replaced();
    if (!owner?.hasSockets) return null;
    const socket = connect(join(owner.sockets, USERS_SOCKET));
    const link = new OwnerLink(socket, socket, [socket]);
    socket.on('close', () => link.end());
    const ms = Math.max(this.timeoutMs, ANSWER_MS.attach);
    link.expect(ms, () => link.hasAnswered, `${nameOfOwner(dataDir)} has not answered`);
    return link;
  }

  private start(): OwnerLink {
    const { dataDir, logLevel } = this.order;
    const child = spawnStore(this.order);
    const pipes = [child.stdout, child.stdin, child.stderr] as unknown as [Socket, Socket, Socket];
    const link = new OwnerLink(pipes[0], pipes[1], pipes);
    const startedMs = clock.now();
    let text = '';
    child.stderr.setEncoding('utf8').on('data', (part: string) => {
      text = (text + part).slice(-CRASH_TEXT);
      if (logLevel !== 'silent') process.stderr.write(part);
    });
    child.on('error', ({ message }) => (text = message));
    child.on('close', (code, signal) => {
      const wasEnded = signal === 'SIGKILL' || code === 0;
      const phase = link.hasServed ? 'serving' : 'starting';
      const wasHealthy = link.hasServed && (wasEnded || clock.now() - startedMs > HEALTHY_MS);
      if (wasHealthy) this.crashes.serving = 0;
      else if (link.failure === null && ++this.crashes[phase] >= MOST_CRASHES) {
        const how = `${MOST_CRASHES} times, last with ${signal ?? `code ${code}`}`;
        const what = `the store in ${dataDir} has crashed ${how}: ${text.trim()}`;
        link.failure = failed(what, 'acknowledged writes are kept; remove the cause');
      }
      link.end();
    });
    child.unref();
    const started = link.serving.promise.then(() => starting.delete(dataDir));
    starting.set(dataDir, started);
    return link;
  }

  private replaced(): KvsError {
    const what = `${this.order.dataDir} was moved, removed or replaced while it was open`;
    return failed(what, 'close the store, and open it again');
  }
}

/** Starts a process that shares no terminal, process group, option or hook with this one. */
function spawnStore(order: StoreOrder): ChildProcessWithoutNullStreams {
  assertInstalled(STORE_PROGRAM);
  if (process.env[ORDER_VARIABLE] !== undefined) {
    // This application was started in place of the store, and would start itself without end.
    throw failed(`${process.execPath} cannot run the store`, 'run the application with `node`');
  }
  const env = {
    ...Object.fromEntries(INHERITED.map((name) => [name, process.env[name]])),
    ...NODE_VARIABLES,
    [ORDER_VARIABLE]: JSON.stringify(order),
  };
  try {
    const options = { env, cwd: '/', detached: true, ...userOf(order.dataDir) };
    const child = spawn(process.execPath, [STORE_PROGRAM], options);
    // Node.js reports a lack of descriptors later, and creates no pipes.
    if (child.on('error', () => undefined).stdin) return child;
    throw new Error('too many files are open');
  } catch (error) {
    const what = `the store in ${order.dataDir} cannot start: ${(error as Error).message}`;
    throw failed(what, 'allow the application to start a process');
  }
}

/**
 * Files that root would create in the directory of another user would lock that user out, and that
 * user's symbolic links could make root overwrite any file.
 */
function userOf(dataDir: string): { uid?: number; gid?: number } {
  if (process.geteuid?.() !== 0 || !existsSync(`${dataDir}/`)) return {};
  const server = lstatSync(join(dataDir, 'server'), { throwIfNoEntry: false });
  const { uid, gid } = server !== undefined && server.uid !== 0 ? server : statSync(dataDir);
  return uid === 0 ? {} : { uid, gid };
}

/** Throws unless Node.js can run a program of this package, as after bundling. */
export function assertInstalled(program: string): void {
  if (process.versions['pnp'] !== undefined) {
    // Its hooks replace the file handles of Node.js with incomplete ones.
    const hint = 'set `nodeLinker: node-modules` in .yarnrc.yml';
    throw failed("the store cannot run with Yarn's Plug'n'Play", hint);
  }
  if (existsSync(program)) return;
  const hint = 'leave @kvsdb/server external in your bundler, and deploy the whole package';
  throw failed(`${program} is missing`, hint);
}

function reportOf(line: string): OwnerReport | null {
  try {
    return JSON.parse(line) as OwnerReport;
  } catch {
    // Node.js prints some diagnostics to standard output.
    return null;
  }
}

function nameOfOwner(dataDir: string): string {
  return `the owner of ${dataDir}, process ${readOwner(dataDir)?.pid ?? '?'},`;
}

function failed(what: string, hint: string): KvsError {
  return KvsError.ofProcess('FAILED', what, hint);
}
