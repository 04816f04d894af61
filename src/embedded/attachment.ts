import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { existsSync, lstatSync, statSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { isAbsolute, join } from 'node:path';
import process from 'node:process';

import { Code } from '../core/common/codes.js';
import { clock, keepingAlive, runFakeTicks, sleep } from '../runtime/clock.js';
import { KvsError } from '../runtime/kvs-error.js';
import { formatAddress, type SocketRoute } from '../transport/address.js';
import { LEADER } from './fence.js';
import {
  addRoute,
  ORDER_VARIABLE,
  type Owner,
  type OwnerReport,
  readOwner,
  requestInnerSockets,
  shortPath,
  type StoreOrder,
  USERS_SOCKET,
} from './owner.js';
import { STORE_PROGRAM } from './programs.js';
import { storeVariables } from './surroundings.js';

export const USUAL_MEMORY_BYTES = 2 ** 27;
/** Time for which the holder of the lock may be unreachable, because it starts or exits, ms. */
const IN_USE_MS = 5000;
/** Pause before the next attempt, as a share of the time that was spent. */
const PAUSE_SHARE = 1 / 4;
/** Least time that the owner has to answer a new user, and to stop, ms. */
export const ANSWER_MS = { attach: 5000, release: 60_000 } as const;
/** A user gives up after this number of crashes in a row. */
const MOST_CRASHES = 5;
/** A crash after this time begins a new count, ms. */
const HEALTHY_MS = 60_000;
/** Characters of a crashed store's standard error that are reported. */
const CRASH_TEXT = 2000;
const IF_IN_USE =
  'stop the process that uses the directory; processes can share a store only on one machine, ' +
  'and on a file system that supports Unix sockets';
const IF_SILENT = 'continue that process with SIGCONT if it is stopped, or kill it with SIGKILL';
const IF_SLOW =
  'check the disk and the load of the machine; for a large store, raise the option `openTimeoutMs`';

/** The owners that this thread is starting, by directory. Hot reloads can leave many users. */
const starting = new Map<string, Promise<unknown>>();
/**
 * The time until which an owner of this thread compiles the storage engine, or has done so. It does
 * not count for timeouts, because each attempt would otherwise abort the compilation.
 */
let compilesUntilMs = -Infinity;

/** One connection to an owner. It does not keep the process alive. */
class OwnerLink {
  /** Resolves to the owner when it serves, or to null if the link closes before. */
  readonly serving = Promise.withResolvers<Owner | null>();
  /** Resolves to the failure that the owner has reported, if any. */
  readonly ended = Promise.withResolvers<KvsError | null>();
  failure: KvsError | null = null;
  /** What the owner does instead of serving. */
  step = 'has not answered';
  /** The owner, if this user has started it. */
  child: ChildProcessWithoutNullStreams | null = null;
  hasAnswered = false;
  hasServed = false;
  private isCompiling = false;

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
    this.noteCompiling(0);
    for (const socket of this.all) socket.destroy();
    this.serving.resolve(null);
    this.ended.resolve(this.failure);
  }

  /** Closes the link with an error unless `isDone` after `ms`. */
  expect(ms: number, isDone: () => boolean, what: string): void {
    after(ms, this.ended.promise, () => {
      if (isDone()) return;
      this.failure ??= KvsError.ofCode(Code.Unavailable, `${what} in ${ms} ms`, IF_SILENT);
      this.end();
    });
  }

  release(dataDir: string, ms: number = ANSWER_MS.release): Promise<KvsError | null> {
    runFakeTicks();
    this.output.write('\n');
    this.expect(ms, () => false, `${nameOfOwner(dataDir)} has not answered \`close()\``);
    return this.ended.promise;
  }

  /** `ms`: the longest rest of the owner's compilation. */
  private noteCompiling(ms: number): void {
    if (this.isCompiling || ms > 0) compilesUntilMs = clock.now() + ms;
    this.isCompiling = ms > 0;
  }

  private onReport(report: OwnerReport | null): void {
    this.hasAnswered = true;
    if (report !== null) this.noteCompiling(report.type === 'compiling' ? report.ms : 0);
    if (report?.type === 'released') this.end();
    else if (report?.type === 'busy') this.step = report.step;
    else if (report?.type === 'failed') {
      this.failure = KvsError.ofProcess(report.code, report.message, report.hint);
    } else if (report?.type === 'serving') {
      this.hasServed = true;
      this.serving.resolve(report.owner);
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
  /** Where the present or last owner has its sockets. The path may be too long to connect to. */
  route: SocketRoute = { name: '', folder: '' };
  /** Called once if the store has failed, or no owner can be started. */
  onFailure: (failure: KvsError) => void = () => undefined;
  private link: OwnerLink | null = null;
  /** The link to an owner that does not serve yet. */
  private awaited: OwnerLink | null = null;
  /** The last `IN_USE` of a store that this user has started. */
  private refusal: { readonly error: KvsError; readonly atMs: number } | null = null;
  private hasGivenUp = false;
  private takeover: Promise<void> = Promise.resolve();
  private releasing: Promise<void> | null = null;
  /** Crashes in a row of the stores that this user has started, before and after they served. */
  private readonly crashes = { starting: 0, serving: 0 };

  /** `timeoutMs`: time for which a silent owner is awaited. */
  constructor(
    private readonly order: StoreOrder,
    private readonly timeoutMs: number,
  ) {}

  /** Resolves when the store serves. Throws typed errors, at the latest after `ms`. */
  attach(ms: number): Promise<void> {
    return keepingAlive(this.within(ms, this.find()));
  }

  /** If this is the last user, resolves when the directory is free. Throws if the stop fails. */
  release(ms: number = ANSWER_MS.release): Promise<void> {
    const release = async (): Promise<void> => {
      await this.within(ms, this.takeover);
      const failure = await this.link?.release(this.order.dataDir, ms);
      if (failure) throw failure;
    };
    // A second call does not repeat the error.
    if (this.releasing !== null) return this.releasing.catch(() => undefined);
    return (this.releasing = keepingAlive(release()));
  }

  /** Aborts the search for an owner after `ms`, and throws what it has waited for. */
  private within(ms: number, search: Promise<void>): Promise<void> {
    return new Promise((resolve, reject) => {
      const done = search.then(resolve, reject);
      const onLate = (): void => {
        const leftMs = compilesUntilMs + ms - clock.now();
        if (leftMs > 0) return after(Math.min(leftMs, ms), done, onLate);
        reject(this.causeOfDelay(ms));
        this.hasGivenUp = true;
        // A process that waits for its disk would keep the lock. Other users start the next one.
        this.awaited?.child?.kill('SIGKILL');
        this.awaited?.end();
      };
      after(ms, done, onLate);
    });
  }

  private causeOfDelay(ms: number): KvsError {
    const { awaited, refusal } = this;
    const isConnected = awaited?.child === null;
    if (!isConnected && refusal !== null && clock.now() - refusal.atMs < IN_USE_MS)
      return refusal.error;
    const owner = nameOfOwner(this.order.dataDir, awaited?.child?.pid);
    const what = `${owner} ${awaited?.step ?? 'is still starting'} after ${ms} ms`;
    return KvsError.ofCode(
      Code.Unavailable,
      what,
      isConnected && !awaited.hasAnswered ? IF_SILENT : IF_SLOW,
    );
  }

  private async find(): Promise<void> {
    const { dataDir } = this.order;
    const beganMs = clock.now();
    let refusedMs = Infinity;
    for (;;) {
      if ((await this.join()) || this.hasGivenUp) return;
      if (starting.has(dataDir)) {
        await starting.get(dataDir);
        continue;
      }
      try {
        if (await this.use(this.start())) return;
      } catch (error) {
        const { code, message } = error as KvsError;
        if (code !== 'IN_USE') throw error;
        // The last attempt may have taken long, and the owner may be there by now.
        if (await this.join()) return;
        requestInnerSockets(dataDir);
        this.refusal = { error: KvsError.ofProcess(code, message, IF_IN_USE), atMs: clock.now() };
        refusedMs = Math.min(refusedMs, clock.now());
        if (clock.now() - refusedMs > IN_USE_MS) throw this.refusal.error;
      }
      await sleep(Math.min(IN_USE_MS, clock.now() - beganMs) * PAUSE_SHARE, { ref: false });
    }
  }

  /** Resolves to true if an owner runs already, and serves this user. */
  private async join(): Promise<boolean> {
    const { dataDir } = this.order;
    const owner = readOwner(dataDir);
    // A takeover must not create an empty store.
    if (owner === null && this.address !== '') throw this.replaced();
    if (owner === null) return false;
    for (const folder of [
      ...(owner.hasSockets ? [owner.sockets] : []),
      join(dataDir, owner.innerSockets),
    ]) {
      if (this.hasGivenUp || !existsSync(folder)) continue;
      if (await this.use(this.connect(folder), folder)) return true;
    }
    return false;
  }

  /**
   * Resolves to true if the owner serves, and to false if it has exited without a failure.
   * `reached`: the folder of the link's socket.
   */
  private async use(link: OwnerLink | null, reached = ''): Promise<boolean> {
    if (link === null) return false;
    this.awaited = link;
    const owner = await link.serving.promise;
    this.awaited = null;
    if (owner === null) {
      if (link.failure !== null) throw link.failure;
      return false;
    }
    const { dataDir } = this.order;
    try {
      const address = formatAddress(join(owner.name, LEADER), 0);
      if (address !== (this.address ||= address)) throw this.replaced();
      const folder = reached || owner.sockets || join(dataDir, owner.innerSockets);
      this.route = { name: owner.name, folder };
      void link.ended.promise.then(addRoute(this.route));
    } catch (error) {
      await link.release(dataDir);
      throw error;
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

  private connect(folder: string): OwnerLink | null {
    const { dataDir } = this.order;
    let socket: Socket;
    try {
      const { path, close } = shortPath(folder);
      socket = connect(join(path, USERS_SOCKET)).once('close', close);
    } catch {
      return null;
    }
    const link = new OwnerLink(socket, socket, [socket]);
    socket.on('close', () => link.end());
    const ms = Math.max(this.timeoutMs, ANSWER_MS.attach);
    link.expect(ms, () => link.hasAnswered, `${nameOfOwner(dataDir)} has not answered`);
    return link;
  }

  private start(): OwnerLink {
    const { dataDir, logLevel } = this.order;
    // After a takeover, users of the former version may still depend on the store.
    const isTakeover = this.address !== '';
    const child = spawnStore(isTakeover ? { ...this.order, upgrades: false } : this.order);
    const pipes = [child.stdout, child.stdin, child.stderr] as unknown as [Socket, Socket, Socket];
    const link = new OwnerLink(pipes[0], pipes[1], pipes);
    link.child = child;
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
        link.failure = failed(
          what,
          'acknowledged writes are kept; fix the cause, then call `open()`',
        );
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

/** Calls `late` after `ms`, unless `done` has resolved. */
function after(ms: number, done: Promise<unknown>, late: () => void): void {
  let isDone = false;
  // The answer may have arrived while the application blocked its event loop.
  const timer = clock.setTimeout(() => clock.setImmediate(() => isDone || late()), ms).unref();
  void done.finally(() => {
    isDone = true;
    clock.clear(timer);
  });
}

/** Starts a process that shares no terminal, process group, option or hook with this one. */
function spawnStore(order: StoreOrder): ChildProcessWithoutNullStreams {
  assertInstalled(STORE_PROGRAM);
  if (process.env[ORDER_VARIABLE] !== undefined) {
    // This application was started in place of the store, and would start itself forever.
    const what =
      `${process.execPath} cannot run the store's background process, because it starts this ` +
      'application instead of the given script';
    throw failed(what, 'run the application with `node`');
  }
  const env = { ...storeVariables(), [ORDER_VARIABLE]: JSON.stringify(order) };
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
  if (isAbsolute(program) && existsSync(program)) return;
  const hint = 'leave @kvsdb/server external in your bundler, and deploy the whole package';
  throw failed(`${isAbsolute(program) ? program : 'a script of @kvsdb/server'} is missing`, hint);
}

function reportOf(line: string): OwnerReport | null {
  try {
    return JSON.parse(line) as OwnerReport;
  } catch {
    // Node.js prints some diagnostics to standard output.
    return null;
  }
}

function nameOfOwner(dataDir: string, pid = readOwner(dataDir)?.pid): string {
  return `the background process of the store in ${dataDir}, process ${pid ?? '?'},`;
}

function failed(what: string, hint: string): KvsError {
  return KvsError.ofProcess('FAILED', what, hint);
}
