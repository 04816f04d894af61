import { once } from 'node:events';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { access, constants, mkdir, readdir, realpath } from 'node:fs/promises';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import process from 'node:process';
import { pipeline, type Readable, type Writable } from 'node:stream';

import { KvsError } from '../runtime/kvs-error.js';
import { type DirectoryLock, takeLock } from '../storage/lock.js';
import { releaseReserve } from '../storage/reserve.js';
import { systemCode } from '../storage/storage-error.js';
import { endpointOf, formatAddress, parseAddress } from '../transport/address.js';
import { OwnerFence, LEADER, LOCK, SERVER } from './fence.js';
import {
  type Owner,
  OWNER_FILE,
  type OwnerReport,
  readOwner,
  socketsPrefix,
  USERS_SOCKET,
} from './owner.js';

const NEW_OWNER_FILE = `${OWNER_FILE}.new`;
const OWN_NAMES = new Set([LEADER, SERVER, LOCK, OWNER_FILE, NEW_OWNER_FILE, 'lost+found']);
const SOCKETS = [USERS_SOCKET, LEADER, SERVER];
const OWNER_ONLY = { recursive: true, mode: 0o700 } as const;
/** Longest path of the temporary directory. macOS allows 103 bytes for that of a socket. */
const MOST_TMPDIR_BYTES = 56;

/**
 * Makes this process the only owner of a directory, and keeps the list of the directory's users.
 * The system drops a lock when its process closes any descriptor of the file, so no code of an
 * application may run in this process.
 */
export class Ownership {
  /** Called when the last user has closed the store, or has ended without that. */
  onUnused: ((hasClosed: boolean) => void) | null = null;
  private lock: DirectoryLock | null = null;
  private fence: OwnerFence | null = null;
  private sockets = '';
  private readonly servers: Server[] = [];
  private readonly users = new Set<Writable>();
  /** What a new user receives. */
  private state: OwnerReport = { type: 'attached' };

  /** `name`: the directory in messages. */
  async take(directory: string, minFreeBytes: number, name = directory): Promise<OwnerFence> {
    // The lock and the view leader write before the server does.
    await releaseReserve(join(directory, SERVER), minFreeBytes);
    this.lock = await takeLock(join(directory, LOCK), name).catch((error: unknown) => {
      const pid = systemCode(error) === 'IN_USE' ? readOwner(directory)?.pid : undefined;
      if (pid === undefined) throw error;
      throw KvsError.ofProcess(
        'IN_USE',
        `${name} is in use by process ${pid}; nothing was changed`,
        'stop the applications that have it open, and start them after this process',
      );
    });
    const fence = new OwnerFence(directory);
    this.fence = fence;
    process.once('exit', () => this.removeFiles());
    fence.claim();
    return fence;
  }

  /** Lets other processes attach. The address stays that of the former owner, for its users. */
  async listen(directory: string): Promise<void> {
    // The name of the sockets has the inode, which no other directory gets while this one is open.
    openSync(directory, 'r');
    this.sockets = makeSockets(directory);
    await this.accept(USERS_SOCKET, (socket) => this.add(socket, socket));
    const owner: Owner = { pid: process.pid, sockets: this.sockets };
    writeFileSync(join(directory, NEW_OWNER_FILE), `${JSON.stringify(owner)}\n`);
    renameSync(join(directory, NEW_OWNER_FILE), join(directory, OWNER_FILE));
  }

  /** False if another program has removed a socket, or has emptied the directory. */
  isIntact(directory: string): boolean {
    const { sockets } = this;
    const hasAll = SOCKETS.every((name) => existsSync(join(sockets, name)));
    return hasAll && readOwner(directory)?.sockets === sockets;
  }

  /** Returns the address of the Unix socket for a daemon. */
  addressOf(daemon: typeof LEADER | typeof SERVER): string {
    return formatAddress(join(this.sockets, daemon), 0);
  }

  /** Lets the users connect to the view leader, which listens on the address `leader`. */
  async serve(leader: string): Promise<void> {
    const address = this.addressOf(LEADER);
    if (leader !== address) {
      const endpoint = { ...endpointOf(...parseAddress(leader, null)), noDelay: true };
      await this.accept(LEADER, (near) => pipeline(near, connect(endpoint), near, ignore));
    }
    this.report({ type: 'serving', address });
  }

  /** Counts a user until it sends a byte, or its connection ends. */
  add(input: Readable, output: Writable): void {
    const { users } = this;
    const remove = (hasClosed: boolean): void => {
      if (!users.delete(output)) return;
      if (users.size > 0 || this.onUnused === null) send(output, { type: 'released' });
      else this.onUnused(hasClosed);
    };
    users.add(output.on('error', ignore));
    input.on('error', ignore).on('close', () => remove(false));
    input.on('data', () => remove(true));
    send(output, this.state);
  }

  /** Sends the state to all users, also to later ones. */
  report(state: OwnerReport): void {
    this.state = state;
    for (const user of this.users) send(user, state);
  }

  /** Frees the directory. The users take over when this process has exited. */
  async release(): Promise<void> {
    for (const server of this.servers) server.close();
    this.removeFiles();
    await this.lock?.close();
  }

  /** Only the holder of the lock may do this, because the next owner uses the same directory. */
  private removeFiles(): void {
    this.fence?.release();
    // The users may have another TMPDIR, in which their next owner would get new addresses.
    const isHandedOver = this.users.size > 0 && this.state.type !== 'failed';
    if (this.sockets !== '' && !isHandedOver)
      rmSync(this.sockets, { recursive: true, force: true });
    this.sockets = '';
  }

  private async accept(name: string, onSocket: (socket: Socket) => void): Promise<void> {
    const server = createServer((socket) => onSocket(socket.unref())).unref();
    this.servers.push(server);
    await once(server.listen(join(this.sockets, name)), 'listening');
    server.on('error', ignore);
  }
}

function ignore(): void {}

function send(user: Writable, report: OwnerReport): void {
  user.write(`${JSON.stringify(report)}\n`);
}

/**
 * Returns an empty directory that only this user can enter. It is not in the data directory, whose
 * path may be too long, whose file system may have no sockets, and which `fs.cp` could not copy.
 */
function makeSockets(directory: string): string {
  const fresh = join(socketsParent(), socketsPrefix(directory));
  const { sockets: former = '', hasSockets = false } = readOwner(directory) ?? {};
  try {
    if (hasSockets) {
      for (const name of SOCKETS) rmSync(join(former, name), { force: true });
      return former;
    }
    if (dirname(former) === dirname(fresh)) {
      mkdirSync(former, 0o700);
      return former;
    }
  } catch {
    // It belongs to another user.
  }
  try {
    return mkdtempSync(fresh);
  } catch (error) {
    const what = `the store cannot create its sockets: ${(error as Error).message}`;
    throw KvsError.ofProcess('FAILED', what, 'set TMPDIR to a directory that can be written');
  }
}

function socketsParent(): string {
  const usual = tmpdir();
  const fits = Buffer.byteLength(usual) <= MOST_TMPDIR_BYTES && /^\/[\w./-]*$/.test(usual);
  return fits ? usual : '/tmp';
}

/** Resolves to the real path. Throws if the directory holds anything but a store. */
export async function makeDirectory(path: string): Promise<string> {
  try {
    await mkdir(path, OWNER_ONLY);
    const foreign = (await readdir(path)).filter((name) => !OWN_NAMES.has(name));
    if (foreign.length > 0 && !existsSync(join(path, SERVER, 'identity'))) {
      throw KvsError.ofProcess(
        'NOT_A_DATA_DIRECTORY',
        `${path} holds other things (${foreign.slice(0, 3).join(', ')}); nothing was changed`,
        'name an empty or a new directory, or one that `open` or --dev has made',
      );
    }
    for (const name of [LEADER, SERVER]) await mkdir(join(path, name), OWNER_ONLY);
    await access(join(path, SERVER), constants.W_OK);
    return await realpath(path);
  } catch (error) {
    if (error instanceof KvsError) throw error;
    const { code, message } = error as NodeJS.ErrnoException;
    const name = code === 'EEXIST' || code === 'ENOTDIR' ? 'NOT_A_DATA_DIRECTORY' : 'NO_ACCESS';
    const hint = 'name a directory that this user may write';
    throw KvsError.ofProcess(name, `cannot use ${path}: ${message}`, hint, error);
  }
}
