import { ClassicLevel } from 'classic-level';

import { StorageError, systemCode, toError } from './storage-error.js';

/** Held until it is closed, or until the process ends in any way. */
export interface DirectoryLock {
  close(): Promise<void>;
}

/**
 * Takes a lock that one process has at a time. Node.js has no file locks, but LevelDB has, so an
 * empty database in `directory` serves as one. The system releases it when the process ends, so a
 * stale lock never blocks anything. `what`: the path that it protects. Throws StorageError IN_USE.
 */
export async function takeLock(directory: string, what: string): Promise<DirectoryLock> {
  const lock = new ClassicLevel(directory);
  try {
    await lock.open();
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
