import { readdir, rm } from 'node:fs/promises';
import { join } from 'node:path';

import { lowerCompactionPriority } from './compaction-thread.js';
import { ClassicLevel } from './leveldb.js';
import { isDamage, StorageError, systemCode, toError } from './storage-error.js';

/** Held until it is closed, or until the process exits in any way. */
export interface DirectoryLock {
  close(): Promise<void>;
}

/**
 * Takes a lock that one process has at a time. Node.js has no file locks, but LevelDB has, so an
 * empty database in `directory` serves as one. The system releases it when the process exits, so a
 * stale lock never blocks anything. `what`: the path that it protects. Throws StorageError IN_USE.
 * `ownsProcess`: see `StorageSettings`.
 */
export async function takeLock(
  directory: string,
  what: string,
  ownsProcess = false,
): Promise<DirectoryLock> {
  const lock = new ClassicLevel(directory);
  try {
    await lock.open().catch(async (error: unknown) => {
      if (!isDamage(toError(toError(error).cause))) throw error;
      // LevelDB has got the lock, so no process uses the other files, and they hold nothing.
      for (const name of await readdir(directory)) {
        if (name !== 'LOCK') await rm(join(directory, name), { recursive: true, force: true });
      }
      await lock.open();
    });
    if (ownsProcess) await lowerCompactionPriority(lock);
    return lock;
  } catch (error) {
    const { cause } = toError(error);
    if (systemCode(cause) !== 'LEVEL_LOCKED') throw cause ?? error;
    const message =
      `${what} is in use by another process. Nothing was changed. ` +
      'Stop that process first, or name another path.';
    throw new StorageError('IN_USE', message, { cause: error });
  }
}
