// What the owner of a directory and its users agree on: docs/decisions/0025.
import { lstatSync, readFileSync, statSync } from 'node:fs';
import { basename, join } from 'node:path';
import process from 'node:process';

import type { ErrorCode } from '../runtime/error-code.js';
import type { LogLevel } from '../runtime/logger.js';

/** The file in the data directory in which each owner stores its `Owner`. It outlasts the owner. */
export const OWNER_FILE = 'owner.json';
/** The socket to which each user stays connected, in the directory `Owner.sockets`. */
export const USERS_SOCKET = 'users';
/** A store's process has its `StoreOrder` in this variable, as JSON. */
export const ORDER_VARIABLE = 'KVS_STORE_ORDER';

export interface Owner {
  readonly pid: number;
  /** The directory of its Unix sockets. */
  readonly sockets: string;
}

export interface StoreOrder {
  readonly dataDir: string;
  readonly memoryBytes: number;
  readonly logLevel: LogLevel;
}

/**
 * A line of JSON from the owner to a user. The user sends one byte when it closes the store, and
 * gets `released`, or the end of the connection once the directory is free.
 */
export type OwnerReport =
  | { readonly type: 'attached' | 'released' }
  | { readonly type: 'serving'; readonly address: string }
  | {
      readonly type: 'failed';
      readonly code: ErrorCode;
      readonly message: string;
      readonly hint: string;
    };

/** Returns how the names of the directories with a data directory's sockets begin. */
export function socketsPrefix(dataDir: string): string {
  const { dev, ino } = statSync(dataDir, { bigint: true });
  return `kvs-${dev.toString(36)}-${ino.toString(36)}-`;
}

/**
 * Returns the last owner of the directory, which may have ended. Returns null if there was none, or
 * if the file was copied from another directory. Without `hasSockets`, their directory is missing,
 * and one that appears later may belong to any user. Never throws.
 */
export function readOwner(dataDir: string): (Owner & { readonly hasSockets: boolean }) | null {
  try {
    const file = join(dataDir, OWNER_FILE);
    const owner = JSON.parse(readFileSync(file, 'utf8')) as Owner;
    if (!basename(owner.sockets).startsWith(socketsPrefix(dataDir))) return null;
    // Any user of the machine can take the name of a temporary directory that was removed.
    const found = lstatSync(owner.sockets, { throwIfNoEntry: false });
    if (found === undefined) return { ...owner, hasSockets: false };
    const isTrusted = found.uid === process.geteuid?.() || found.uid === statSync(file).uid;
    const isPrivate = found.isDirectory() && (found.mode & 0o077) === 0;
    return isTrusted && isPrivate ? { ...owner, hasSockets: true } : null;
  } catch {
    return null;
  }
}
