import { Buffer } from 'node:buffer';
import { randomUUID } from 'node:crypto';
import { accessSync, existsSync } from 'node:fs';
import { access, constants, mkdir, open, readFile, readdir, rename } from 'node:fs/promises';
import { join } from 'node:path';
import process from 'node:process';

import { checkFormat, FORMATS, UnknownFormat } from '../core/common/formats.js';
import { MAX_INCARNATION } from '../core/common/ids.js';
import { checkPlatform, realFiles } from './log/files.js';
import { type DirectoryLock, takeLock } from './lock.js';
import { remedyFor, StorageError, systemCode, toError } from './storage-error.js';

/** Identity of the owner of a data directory (V7). */
export interface DirectoryIdentity {
  /** Random UUID, created with the directory. */
  readonly id: string;
  /** '' until the process has joined a cluster. */
  readonly clusterId: string;
  /** 0 until the process has joined a cluster. */
  readonly ordinal: number;
  /** Number of times that the directory was opened. */
  readonly incarnation: number;
}

const IDENTITY = 'identity.json';
const LOCK = 'lock';
/** Directory of a server's state engine. */
export const ENGINE = 'engine';
/** Files that an interrupted first start or a file system may leave in a new directory. */
const MAY_BE_THERE = new Set([LOCK, `${IDENTITY}.new`, 'lost+found']);

/** A data directory, open for this process only. */
export class DataDirectory {
  private constructor(
    readonly path: string,
    private readonly lock: DirectoryLock,
    private current: DirectoryIdentity,
  ) {}

  /**
   * Opens or creates the directory and counts the opening durably, so that a restarted process
   * outranks its former instance. Throws StorageError or UnknownFormat.
   */
  static async open(path: string): Promise<DataDirectory> {
    try {
      checkPlatform(process.platform);
      await mkdir(path, { recursive: true });
      await checkContents(path);
      await access(path, constants.R_OK | constants.W_OK | constants.X_OK);
      const lock = await takeLock(join(path, LOCK), path);
      try {
        await checkFiles(join(path, ENGINE));
        const directory = new DataDirectory(path, lock, await readIdentity(path));
        await directory.countOpening();
        return directory;
      } catch (error) {
        await lock.close();
        throw error;
      }
    } catch (error) {
      throw explained(path, error);
    }
  }

  get identity(): DirectoryIdentity {
    return this.current;
  }

  /** Stores durably which cluster this directory belongs to. */
  async join(clusterId: string, ordinal: number): Promise<void> {
    await this.store({ ...this.current, clusterId, ordinal });
  }

  /** Releases the lock, so that other processes can open the directory. */
  async close(): Promise<void> {
    await this.lock.close();
  }

  private async countOpening(): Promise<void> {
    const incarnation = this.current.incarnation + 1;
    if (incarnation > MAX_INCARNATION) {
      const message =
        `${this.path} was opened ${MAX_INCARNATION} times, the most there can be. Its data is ` +
        'kept. Start the server with an empty directory: it copies from its replicas.';
      throw new StorageError('EXHAUSTED', message);
    }
    await this.store({ ...this.current, incarnation });
  }

  private async store(identity: DirectoryIdentity): Promise<void> {
    const { id, clusterId, ordinal, incarnation } = identity;
    const fields = { format: FORMATS['data directory'], id, cluster_id: clusterId };
    const text = JSON.stringify({ ...fields, ordinal, incarnation }, null, 2);
    const file = join(this.path, IDENTITY);
    const handle = await open(`${file}.new`, 'w');
    try {
      await handle.writeFile(Buffer.from(`${text}\n`));
      await handle.sync();
    } finally {
      await handle.close();
    }
    await rename(`${file}.new`, file);
    await realFiles.syncDirectory(this.path);
    this.current = identity;
  }
}

/** Throws if the directory contains other data, so that kvs never writes to it. */
async function checkContents(path: string): Promise<void> {
  const names = await readdir(path);
  if (names.includes(IDENTITY)) return;
  const foreign = names.filter((name) => !MAY_BE_THERE.has(name));
  if (foreign.length === 0) return;
  const message =
    `${path} holds other things (${foreign.slice(0, 3).join(', ')}) and no ${IDENTITY}, so it is ` +
    'not a data directory. Nothing was changed. Name an empty or a new directory.';
  throw new StorageError('NOT_A_DATA_DIRECTORY', message);
}

/**
 * Throws if a file of the engine cannot be read. LevelDB would skip such a write-ahead file, and
 * then delete it.
 */
async function checkFiles(path: string): Promise<void> {
  if (!existsSync(path)) return;
  for (const name of await readdir(path)) accessSync(join(path, name), constants.R_OK);
}

/** Reads the identity without changing anything. A directory without one gets a new id. */
export async function readIdentity(path: string): Promise<DirectoryIdentity> {
  let text: string;
  try {
    text = await readFile(join(path, IDENTITY), 'utf8');
  } catch (error) {
    if (systemCode(error) !== 'ENOENT') throw error;
    return { id: randomUUID(), clusterId: '', ordinal: 0, incarnation: 0 };
  }
  return parseIdentity(path, text);
}

function parseIdentity(path: string, text: string): DirectoryIdentity {
  const fields = parseObject(path, text);
  const { format, id, cluster_id: clusterId, ordinal, incarnation } = fields;
  if (typeof format !== 'number') throw damagedIdentity(path, 'format is missing');
  checkFormat('data directory', path, format);
  if (typeof id !== 'string' || id === '') throw damagedIdentity(path, 'id is not a text');
  if (typeof clusterId !== 'string') throw damagedIdentity(path, 'cluster_id is not a text');
  if (!isCount(ordinal)) throw damagedIdentity(path, 'ordinal is not a number');
  if (!isCount(incarnation)) throw damagedIdentity(path, 'incarnation is not a number');
  return { id, clusterId, ordinal, incarnation };
}

function parseObject(path: string, text: string): Record<string, unknown> {
  let value: unknown;
  try {
    value = JSON.parse(text);
  } catch (error) {
    throw damagedIdentity(path, toError(error).message);
  }
  if (typeof value === 'object' && value !== null) return { ...value };
  throw damagedIdentity(path, 'it is not an object');
}

function isCount(value: unknown): value is number {
  return typeof value === 'number' && Number.isSafeInteger(value) && value >= 0;
}

function damagedIdentity(path: string, what: string): StorageError {
  return new StorageError(
    'DAMAGED',
    `${path}/${IDENTITY} is damaged: ${what}. Nothing was changed. Restore the file, or move the ` +
      'directory away and start with an empty one: a new server copies from its replicas.',
  );
}

function explained(path: string, error: unknown): Error {
  if (error instanceof StorageError || error instanceof UnknownFormat) return error;
  const cause = toError(error);
  const code = systemCode(error);
  if (code === 'EEXIST' || code === 'ENOTDIR') {
    const message = `${path} is not a directory. Nothing was changed. Name a directory.`;
    return new StorageError('NOT_A_DATA_DIRECTORY', message, { cause });
  }
  if (code === 'EACCES' || code === 'EPERM' || code === 'EROFS') {
    const message =
      `${path} cannot be used: ${cause.message}. Nothing was changed. ` +
      'Give this user the right to read and write there.';
    return new StorageError('NO_ACCESS', message, { cause });
  }
  const message = `${path} cannot be opened: ${cause.message}. ${remedyFor(cause)}`;
  return new StorageError('FAILED', message, { cause });
}
