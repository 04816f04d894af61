import { randomBytes } from 'node:crypto';
import { lstatSync, readdirSync, rmSync, symlinkSync, unlinkSync } from 'node:fs';
import { join } from 'node:path';

import { KvsError } from '../runtime/kvs-error.js';

/** Folders of the data directory. The first two are data directories of the daemons. */
export const [LEADER, SERVER, LOCK] = ['leader', 'server', 'lock'] as const;
const DAEMONS = [LEADER, SERVER] as const;
/** What an owner has in the lock's folder. */
const OWN = [...DAEMONS, 'sockets'] as const;
type Own = (typeof OWN)[number];
type Daemon = (typeof DAEMONS)[number];

/**
 * The symbolic links through which an owner reaches the directories of its daemons (D2). Their
 * names have a fencing token. They are removed with the lock's folder, or by the next holder of the
 * lock. The system then refuses all paths of the former owner, also those in LevelDB's threads, so
 * it cannot create or delete a file in another store.
 */
export class OwnerFence {
  private readonly token = randomBytes(4).toString('hex');

  constructor(private readonly directory: string) {}

  /** Replaces the links of former owners. Call it with the lock, before any daemon starts. */
  claim(): void {
    const folder = join(this.directory, LOCK);
    try {
      for (const name of readdirSync(folder)) {
        if (OWN.some((one) => name.startsWith(`${one}-`))) remove(join(folder, name));
      }
      for (const daemon of DAEMONS) symlinkSync(join('..', daemon), this.pathOf(daemon));
    } catch (error) {
      const what = `the store cannot create its symbolic links: ${(error as Error).message}`;
      const hint = 'use a file system that has free space, and supports symbolic links';
      throw KvsError.ofProcess('FAILED', what, hint, error);
    }
  }

  /** Returns the data directory of a daemon. */
  pathOf(daemon: Daemon): string {
    return join(this.directory, this.nameOf(daemon));
  }

  /** Throws if a link is gone. A daemon that starts creates a directory in its place. */
  check(): void {
    const found = DAEMONS.map((one) => lstatSync(this.pathOf(one), { throwIfNoEntry: false }));
    if (found.every((one) => one?.isSymbolicLink())) return;
    throw KvsError.ofProcess(
      'FAILED',
      'files in the data directory were removed while the store started',
      'try again',
    );
  }

  /** Replaces the links in the message of an error by their targets, which outlast the owner. */
  explain<T extends Error>(error: T): T {
    let { message: value } = error;
    for (const one of DAEMONS) value = value.replaceAll(this.nameOf(one), one);
    // A DOMException refuses an assignment.
    return Object.defineProperty(error, 'message', { value, writable: true, configurable: true });
  }

  release(): void {
    try {
      for (const one of OWN) remove(join(this.directory, this.nameOf(one)));
    } catch {
      // The disk has failed. The next owner removes them.
    }
  }

  /** Returns a path within the data directory. */
  nameOf(own: Own): string {
    return join(LOCK, `${own}-${this.token}`);
  }
}

/** Follows no link. A copy of the store may have a directory instead of one. */
function remove(path: string): void {
  const found = lstatSync(path, { throwIfNoEntry: false });
  if (found?.isDirectory()) rmSync(path, { recursive: true });
  else if (found !== undefined) unlinkSync(path);
}
