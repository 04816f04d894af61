import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { access, constants, mkdir, readdir, realpath, rmdir } from 'node:fs/promises';
import { connect, createServer, type NetConnectOpts, type Server, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import process from 'node:process';
import { pipeline, type Readable, type Writable } from 'node:stream';

import { KvsError } from '../runtime/kvs-error.js';
import { freeBytesAt } from '../storage/disk-space.js';
import { type DirectoryLock, takeLock } from '../storage/lock.js';
import { releaseReserve } from '../storage/reserve.js';
import { systemCode } from '../storage/storage-error.js';
import { endpointOf, formatAddress, parseAddress, socketRoutes } from '../transport/address.js';
import { OwnerFence, LEADER, LOCK, SERVER } from './fence.js';
import {
  MOST_FOLDER_BYTES,
  type Owner,
  OWNER_FILE,
  type OwnerReport,
  readOwner,
  shortPath,
  socketsPrefix,
  USERS_SOCKET,
} from './owner.js';

const NEW_OWNER_FILE = `${OWNER_FILE}.new`;
const OWN_NAMES = new Set([LEADER, SERVER, LOCK, OWNER_FILE, NEW_OWNER_FILE, 'lost+found']);
const SOCKETS = [USERS_SOCKET, LEADER, SERVER];
const OWNER_ONLY = { recursive: true, mode: 0o700 } as const;
/** Interval at which the owner checks for `requestInnerSockets`, ms. */
const REQUEST_MS = 1000;
export const FIRST_STEP = 'is still waiting for the file system';

/**
 * Makes this process the only owner of a directory, and keeps the list of the directory's users.
 * The system drops a lock when its process closes any descriptor of the file, so no code of an
 * application may run in this process.
 */
export class Ownership {
  /** Called when the last user has closed the store, or has exited without that. */
  onUnused: ((hasClosed: boolean) => void) | null = null;
  private lock: DirectoryLock | null = null;
  private fence: OwnerFence | null = null;
  private owner: Owner | null = null;
  /** The folder in which the daemons listen. */
  private sockets = '';
  private requests: NodeJS.Timeout | undefined;
  private readonly servers: Server[] = [];
  private readonly users = new Set<Writable>();
  /** What a new user receives. */
  private state: OwnerReport = { type: 'busy', step: FIRST_STEP };

  /** `name`: the directory in messages. */
  async take(directory: string, minFreeBytes: number, name = directory): Promise<OwnerFence> {
    // The lock and the view leader write before the server does.
    await releaseReserve(join(directory, SERVER), minFreeBytes);
    this.lock = await takeLock(join(directory, LOCK), name).catch(async (error: unknown) => {
      if (systemCode(error) === 'LEVEL_IO_ERROR' && (await freeBytesAt(directory)) === 0) {
        throw KvsError.ofProcess(
          'DISK_FULL',
          `the disk of ${name} is full`,
          'free up space',
          error,
        );
      }
      const pid = systemCode(error) === 'IN_USE' ? readOwner(directory)?.pid : undefined;
      if (pid === undefined) throw error;
      throw KvsError.ofProcess(
        'IN_USE',
        `${name} is in use by process ${pid}; nothing was changed`,
        'stop the applications that have the directory open, start this program, then restart them',
      );
    });
    const fence = new OwnerFence(directory);
    this.fence = fence;
    process.once('exit', () => this.removeFiles());
    fence.claim();
    this.report({ type: 'busy', step: 'is still reading the files of the store' });
    return fence;
  }

  /** Lets other processes attach. The address stays that of the former owner, for its users. */
  async listen(directory: string): Promise<void> {
    // The name of the sockets has the inode, which no other directory gets while this one is open.
    openSync(directory, 'r');
    const former = readOwner(directory);
    const name = former?.name ?? `/${socketsPrefix(directory)}${randomBytes(4).toString('hex')}`;
    const innerSockets = this.fence!.nameOf('sockets');
    const inner = join(directory, innerSockets);
    const sockets = await this.listenInTemporary(
      directory,
      former?.hasSockets ? former.sockets : '',
    );
    const owner: Owner = { pid: process.pid, name, sockets, innerSockets };
    this.owner = owner;
    this.sockets = sockets || (await this.listenInside(inner));
    socketRoutes().add({ name, folder: this.sockets });
    writeFileSync(join(directory, NEW_OWNER_FILE), `${JSON.stringify(owner)}\n`);
    renameSync(join(directory, NEW_OWNER_FILE), join(directory, OWNER_FILE));
    if (sockets === '') return;
    const look = (): void => void this.relayIfRequested(directory, owner).catch(ignore);
    this.requests = setInterval(look, REQUEST_MS).unref();
  }

  /**
   * Resolves to a directory that only this user can enter, or to ''. It is preferred to the data
   * directory, whose file system may have no sockets, and which `fs.cp` could not copy with them.
   */
  private async listenInTemporary(directory: string, former: string): Promise<string> {
    const prefix = socketsPrefix(directory);
    for (const parent of [...(former === '' ? [] : [null]), tmpdir(), '/tmp']) {
      let folder = '';
      try {
        folder = parent === null ? former : mkdtempSync(resolve('/', parent, prefix));
        if (Buffer.byteLength(folder) > MOST_FOLDER_BYTES)
          throw new Error('the path of the temporary directory is too long for a Unix socket');
        for (const name of SOCKETS) rmSync(join(folder, name), { force: true });
        await this.acceptUsers(folder);
        return folder;
      } catch {
        if (folder !== '') await rmdir(folder).catch(ignore);
      }
    }
    return '';
  }

  /** Resolves to a short path of the folder. `relayed`: sockets that lead to the temporary ones. */
  private async listenInside(folder: string, relayed: readonly string[] = []): Promise<string> {
    try {
      mkdirSync(folder, 0o700);
      const { path } = shortPath(folder);
      for (const name of relayed)
        await this.relay(join(path, name), { path: join(this.sockets, name) });
      await this.acceptUsers(path);
      return path;
    } catch (error) {
      const what = `the store cannot create its sockets: ${(error as Error).message}`;
      throw KvsError.ofProcess('FAILED', what, 'set TMPDIR to a directory that can be written');
    }
  }

  private async relayIfRequested(directory: string, { innerSockets }: Owner): Promise<void> {
    const inner = join(directory, innerSockets);
    if (statSync(join(directory, OWNER_FILE)).mtimeMs !== 0 || existsSync(inner)) return;
    if (this.isNamedIn(directory)) await this.listenInside(inner, [LEADER, SERVER]);
  }

  private isNamedIn(directory: string): boolean {
    return readOwner(directory)?.innerSockets === this.owner!.innerSockets;
  }

  /** False if another program has removed a socket, or has emptied the directory. */
  isIntact(directory: string): boolean {
    const { sockets } = this;
    const hasAll = SOCKETS.every((name) => existsSync(join(sockets, name)));
    return hasAll && this.isNamedIn(directory);
  }

  /** Returns the address of the Unix socket for a daemon. */
  addressOf(daemon: typeof LEADER | typeof SERVER): string {
    return formatAddress(join(this.owner!.name, daemon), 0);
  }

  /** Lets the users connect to the view leader, which listens on the address `leader`. */
  async serve(leader: string): Promise<void> {
    if (leader !== this.addressOf(LEADER)) {
      const endpoint = { ...endpointOf(...parseAddress(leader, null)), noDelay: true };
      await this.relay(join(this.sockets, LEADER), endpoint);
    }
    this.report({ type: 'serving', owner: this.owner! });
  }

  /** Counts a user until it sends a byte, or its connection closes. */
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
    clearInterval(this.requests);
    for (const server of this.servers) server.close();
    this.removeFiles();
    await this.lock?.close();
  }

  /** Only the holder of the lock may do this, because the next owner uses the same directory. */
  private removeFiles(): void {
    this.fence?.release();
    // The users still connect to it, so no other user of the machine may get its name.
    const isHandedOver = this.users.size > 0 && this.state.type !== 'failed';
    const { sockets = '' } = this.owner ?? {};
    if (sockets !== '' && !isHandedOver) rmSync(sockets, { recursive: true, force: true });
    this.owner = null;
  }

  private acceptUsers(folder: string): Promise<void> {
    return this.accept(join(folder, USERS_SOCKET), (socket) => this.add(socket, socket));
  }

  private relay(path: string, target: NetConnectOpts): Promise<void> {
    return this.accept(path, (near) => pipeline(near, connect(target), near, ignore));
  }

  private async accept(path: string, onSocket: (socket: Socket) => void): Promise<void> {
    const server = createServer((socket) => onSocket(socket.unref())).unref();
    this.servers.push(server);
    await once(server.listen(path), 'listening');
    server.on('error', ignore);
  }
}

function ignore(): void {}

function send(user: Writable, report: OwnerReport): void {
  user.write(`${JSON.stringify(report)}\n`);
}

/** Resolves to the real path. Throws if the directory holds anything but a store. */
export async function makeDirectory(path: string): Promise<string> {
  try {
    await mkdir(path, OWNER_ONLY);
    const foreign = (await readdir(path)).filter((name) => !OWN_NAMES.has(name));
    if (foreign.length > 0 && !existsSync(join(path, SERVER, 'identity'))) {
      throw KvsError.ofProcess(
        'NOT_A_DATA_DIRECTORY',
        `${path} contains other files (${foreign.slice(0, 3).join(', ')}); nothing was changed`,
        'name an empty or a new directory, or one that `open` or --dev has made',
      );
    }
    for (const name of [LEADER, SERVER]) await mkdir(join(path, name), OWNER_ONLY);
    await access(join(path, SERVER), constants.W_OK);
    return await realpath(path);
  } catch (error) {
    if (error instanceof KvsError) throw error;
    const { code, message } = error as NodeJS.ErrnoException;
    if (code === 'ENOSPC') throw KvsError.ofProcess('DISK_FULL', message, 'free up space', error);
    const name = code === 'EEXIST' || code === 'ENOTDIR' ? 'NOT_A_DATA_DIRECTORY' : 'NO_ACCESS';
    const hint = 'name a directory that this user may write';
    throw KvsError.ofProcess(name, `cannot use ${path}: ${message}`, hint, error);
  }
}
