// What the owner of a directory and its users agree on: docs/decisions/0025.
import {
  closeSync,
  constants,
  existsSync,
  lstatSync,
  lutimesSync,
  openSync,
  readFileSync,
  statSync,
} from 'node:fs';
import { basename, join } from 'node:path';
import process from 'node:process';

import type { ErrorCode } from '../runtime/error-code.js';
import { KvsError } from '../runtime/kvs-error.js';
import type { LogLevel } from '../runtime/logger.js';
import { type SocketRoute, socketRoutes } from '../transport/address.js';

/** The file in the data directory in which each owner stores its `Owner`. It outlasts the owner. */
export const OWNER_FILE = 'owner';
/** The socket to which each user stays connected. */
export const USERS_SOCKET = 'users';
/** A store's process has its `StoreOrder` in this variable, as JSON. */
export const ORDER_VARIABLE = 'KVS_STORE_ORDER';
/** Longest path of a folder with sockets. macOS allows 103 bytes for that of a socket. */
export const MOST_FOLDER_BYTES = 96;

export interface Owner {
  readonly pid: number;
  /** The folder in the store's addresses: see `SocketRoute`. It is the same for all owners. */
  readonly name: string;
  /** The temporary directory with its Unix sockets; '' if it has none. */
  readonly sockets: string;
  /** The folder for users that do not see that one, relative to the data directory. */
  readonly innerSockets: string;
}

export interface StoreOrder {
  readonly dataDir: string;
  readonly memoryBytes: number;
  readonly logLevel: LogLevel;
  /** See `StandaloneOptions.upgrades`. Default: false. */
  readonly upgrades?: boolean;
}

/**
 * A line of JSON from the owner to a user. The user sends one byte when it closes the store, and
 * gets `released`, or the end of the connection once the directory is free.
 */
export type OwnerReport =
  | { readonly type: 'released' }
  /** The owner compiles the storage engine until its next report, for at most `ms`. */
  | { readonly type: 'compiling'; readonly ms: number }
  | { readonly type: 'busy'; readonly step: string }
  | { readonly type: 'serving'; readonly owner: Owner }
  | {
      readonly type: 'failed';
      readonly code: ErrorCode;
      readonly message: string;
      readonly hint: string;
    };

/** Returns how the names of a data directory's store, and of its temporary directories, begin. */
export function socketsPrefix(dataDir: string): string {
  const { dev, ino } = statSync(dataDir, { bigint: true });
  return `kvs-${dev.toString(36)}-${ino.toString(36)}-`;
}

/**
 * Returns the last owner of the directory, which may have exited. Returns null if there was none,
 * or if the file was copied from another directory. Without `hasSockets`, its temporary directory
 * is missing here, or may belong to any user. Never throws.
 */
export function readOwner(dataDir: string): (Owner & { readonly hasSockets: boolean }) | null {
  try {
    const file = join(dataDir, OWNER_FILE);
    const owner = JSON.parse(readFileSync(file, 'utf8')) as Owner;
    if (!owner.name.startsWith(`/${socketsPrefix(dataDir)}`)) return null;
    const isOwn = basename(owner.sockets).startsWith(socketsPrefix(dataDir));
    return { ...owner, hasSockets: isOwn && isPrivate(owner.sockets, statSync(file).uid) };
  } catch {
    return null;
  }
}

/** Any user of the machine can take the name of a temporary directory that was removed. */
function isPrivate(folder: string, ownerUid: number): boolean {
  try {
    const found = lstatSync(folder);
    const isTrusted = found.uid === process.geteuid?.() || found.uid === ownerUid;
    return isTrusted && found.isDirectory() && (found.mode & 0o077) === 0;
  } catch {
    return false;
  }
}

/**
 * Makes the owner listen in `Owner.innerSockets`, too. The request is the time 0 of its file, so it
 * needs no free space, disappears with this owner, and leaves no file of root in another user's
 * store.
 */
export function requestInnerSockets(dataDir: string): void {
  try {
    lutimesSync(join(dataDir, OWNER_FILE), 0, 0);
  } catch {
    // The holder of the lock has not written the file yet, or is no owner.
  }
}

/**
 * Returns a path of the folder that is short enough for its sockets, and is valid until `close`.
 * Throws if there is none.
 */
export function shortPath(folder: string): { readonly path: string; close(): void } {
  if (Buffer.byteLength(folder) <= MOST_FOLDER_BYTES)
    return { path: folder, close: () => undefined };
  if (!existsSync('/proc/self/fd'))
    throw new Error(`the path ${folder} is too long for a Unix socket`);
  const descriptor = openSync(folder, constants.O_DIRECTORY);
  return { path: `/proc/self/fd/${descriptor}`, close: () => closeSync(descriptor) };
}

/** Lets the clients of this thread connect to a store, until the returned function is called. */
export function addRoute({ name, folder }: SocketRoute): () => void {
  try {
    const { path, close } = shortPath(folder);
    const route = { name, folder: path };
    socketRoutes().add(route);
    return () => {
      socketRoutes().delete(route);
      close();
    };
  } catch (error) {
    const what = `cannot connect to the store's Unix sockets: ${(error as Error).message}`;
    throw KvsError.ofProcess(
      'FAILED',
      what,
      'set TMPDIR to a writable directory with a short path',
    );
  }
}
