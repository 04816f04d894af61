import { randomUUID } from 'node:crypto';
import { closeSync, existsSync, fsyncSync, openSync, renameSync, writeFileSync } from 'node:fs';
import { access, constants, cp, mkdir, mkdtemp, readFile, readdir } from 'node:fs/promises';
import { join } from 'node:path';
import process from 'node:process';
import { crc32 } from 'node:zlib';

import {
  BUILD,
  checkNotNewer,
  checkProtocol,
  FIRST_PROTOCOL,
  IncompatibleBuild,
} from '../core/common/build.js';
import {
  checkFormat,
  FORMATS,
  FORMER_DIRECTORY_FORMAT,
  UnknownFormat,
} from '../core/common/formats.js';
import { MAX_INCARNATION } from '../core/common/ids.js';
import { checkReadable } from './engine/table-check.js';
import { checkPlatform } from './log/files.js';
import { type DirectoryLock, takeLock } from './lock.js';
import { RESERVE } from './reserve.js';
import {
  damaged,
  isDamage,
  remedyFor,
  StorageError,
  systemCode,
  toError,
} from './storage-error.js';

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

/** The versions of a data directory (C1). */
interface Versions {
  /** The newest protocol version that the stored data may use. */
  readonly protocol: number;
  /** The newest build under which the view leader may know the server, and its newest version. */
  readonly build: string;
  readonly newestProtocol: number;
}

/**
 * Whether each key is stored in the bucket of its hash tag.
 * - unknown: a former build has opened the directory last, perhaps one without hash tags
 * - checked: yes, and former builds may still open the directory
 * - migrating: a migration has begun, and no build may serve the directory
 * - final: yes, and former builds refuse the directory
 */
export type Placement = 'unknown' | 'checked' | 'migrating' | 'final';

type Stored = readonly [DirectoryIdentity, Versions, Placement];

/** Each start writes it. If it were named *.json, nodemon would restart the application. */
const IDENTITY = 'identity';
const LOCK = 'lock';
/** Directory of a server's state engine. */
export const ENGINE = 'engine';
/** Directory of a server's log. */
export const LOG = 'log';
/** The identity is first, so that no start takes a part of these for the former server. */
const DATA: readonly string[] = [IDENTITY, LOG, ENGINE, `${ENGINE}.mark`];
/** Beginning of the names of directories with files that were set aside. */
const ASIDE = 'damaged-';
/** Files that an interrupted first start or a file system may leave in a new directory. */
const MAY_BE_THERE = new Set([LOCK, RESERVE, `${IDENTITY}.new`, 'lost+found']);

/** A data directory, open for this process only. */
export class DataDirectory {
  private constructor(
    readonly path: string,
    private readonly lock: DirectoryLock,
    private current: DirectoryIdentity,
    private versions: Versions,
    private placed: Placement,
  ) {}

  /**
   * Opens or creates the directory and counts the opening durably, so that a restarted process
   * outranks its former instance. Throws StorageError, UnknownFormat or IncompatibleBuild.
   */
  static async open(path: string, ownsProcess = false): Promise<DataDirectory> {
    try {
      checkPlatform(process.platform);
      await mkdir(path, { recursive: true });
      await checkContents(path);
      await access(path, constants.R_OK | constants.W_OK | constants.X_OK);
      const lock = await takeLock(join(path, LOCK), path, ownsProcess);
      try {
        await checkReadable(join(path, ENGINE));
        const directory = new DataDirectory(path, lock, ...(await read(path)));
        directory.countOpening();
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

  /** The newest protocol version whose forms the directory may have. */
  get protocol(): number {
    return this.versions.protocol;
  }

  get placement(): Placement {
    return this.placed;
  }

  /** Stores the placement durably. */
  setPlacement(placement: Placement): void {
    this.store(this.current, this.versions, placement);
  }

  /** True if the view leader may believe that the server has a newer protocol version. */
  get hasGoneBack(): boolean {
    return this.versions.newestProtocol > BUILD.newestProtocol;
  }

  /** Stores durably which cluster has accepted the registration of this build. */
  async join(clusterId: string, ordinal: number): Promise<void> {
    const { current, versions } = this;
    if (current.clusterId === clusterId && current.ordinal === ordinal && !this.hasGoneBack) return;
    this.store({ ...current, clusterId, ordinal }, ownVersions(versions.protocol));
  }

  /**
   * Call before anything of this protocol version is stored. From then on, builds that lack it
   * refuse the directory. Throws IncompatibleBuild if this one does.
   */
  useProtocol(protocol: number): void {
    if (protocol <= this.versions.protocol) return;
    checkNotNewer('the cluster', protocol);
    const placement = this.placed === 'checked' ? 'final' : this.placed;
    this.store(this.current, { ...this.versions, protocol }, placement);
  }

  /** Releases the lock, so that other processes can open the directory. */
  async close(): Promise<void> {
    await this.lock.close();
  }

  private countOpening(): void {
    const incarnation = this.current.incarnation + 1;
    if (incarnation > MAX_INCARNATION) {
      const message =
        `${this.path} has reached the limit of ${MAX_INCARNATION} server starts. Its data is ` +
        'kept. If other servers have its data, start a new server with another --data-dir.';
      throw new StorageError('EXHAUSTED', message);
    }
    const versions = this.hasGoneBack ? this.versions : ownVersions(this.versions.protocol);
    this.store({ ...this.current, incarnation }, versions);
  }

  /** Blocks the process, because a new protocol version must be durable before the log has it. */
  private store(identity: DirectoryIdentity, versions: Versions, placement = this.placed): void {
    const { id, clusterId, ordinal, incarnation } = identity;
    const { protocol, build, newestProtocol } = versions;
    const isFormer = placement === 'unknown' || placement === 'checked';
    const format = isFormer ? FORMER_DIRECTORY_FORMAT : FORMATS['data directory'];
    // A former build drops `hash_tags` when it opens the directory, so the check is repeated.
    const hashTags = placement === 'checked' || placement === 'final';
    const head = { format, hash_tags: hashTags, protocol, build };
    const fields = { ...head, newest_protocol: newestProtocol, id, cluster_id: clusterId };
    const all = { ...fields, ordinal, incarnation };
    const text = JSON.stringify({ ...all, checksum: crc32(JSON.stringify(all)) }, null, 2);
    const file = join(this.path, IDENTITY);
    flushed(`${file}.new`, 'w', (descriptor) => writeFileSync(descriptor, `${text}\n`));
    renameSync(`${file}.new`, file);
    flushed(this.path, 'r');
    this.current = identity;
    this.versions = versions;
    this.placed = placement;
  }
}

/**
 * Moves the data of a server into a new directory within `path`, and returns that. The next start
 * is that of a new server. If it is interrupted, that start is refused as DAMAGED.
 */
export function setAside(path: string): Promise<string> {
  return withData(path, async (names) => {
    const aside = await mkdtemp(join(path, ASIDE));
    for (const name of names) {
      renameSync(join(path, name), join(aside, name));
      for (const directory of [aside, path]) flushed(directory, 'r');
    }
    return aside;
  });
}

/** Copies the data of a server that does not run into the directory `target`. */
export function copyData(path: string, target: string): Promise<void> {
  const options = { recursive: true, dereference: true, mode: constants.COPYFILE_FICLONE };
  return withData(path, async (names) => {
    for (const name of names) await cp(join(path, name), join(target, name), options);
  });
}

/** Locks the directory, and calls `work` with the names of its data. */
async function withData<T>(path: string, work: (names: string[]) => Promise<T>): Promise<T> {
  try {
    const lock = await takeLock(join(path, LOCK), path);
    const names = DATA.filter((one) => existsSync(join(path, one)));
    return await work(names).finally(() => lock.close());
  } catch (error) {
    throw explained(path, error);
  }
}

/** Opens a file or a directory, lets `write` change it, and flushes it. */
function flushed(path: string, flags: string, write?: (descriptor: number) => void): void {
  const descriptor = openSync(path, flags);
  try {
    write?.(descriptor);
    fsyncSync(descriptor);
  } finally {
    closeSync(descriptor);
  }
}

function ownVersions(protocol: number): Versions {
  return { protocol, build: BUILD.name, newestProtocol: BUILD.newestProtocol };
}

/** Throws if the directory contains other data, so that kvs never writes to it. */
async function checkContents(path: string): Promise<void> {
  const names = await readdir(path);
  if (names.includes(IDENTITY)) return;
  const foreign = names.filter((name) => !MAY_BE_THERE.has(name) && !name.startsWith(ASIDE));
  if (foreign.length === 0) return;
  // An operator may have put other files beside the data that was set aside.
  const wasSetAside = names.includes(LOCK) && names.some((name) => name.startsWith(ASIDE));
  if (wasSetAside && !foreign.some((name) => DATA.includes(name))) return;
  if (names.includes(LOCK) && foreign.every((name) => DATA.includes(name))) {
    throw damagedIdentity(path, 'it is missing');
  }
  const message =
    `${path} contains other files (${foreign.slice(0, 3).join(', ')}) and no file ` +
    `"${IDENTITY}", so it is not a data directory. Nothing was changed. Name an empty or a ` +
    'new directory.';
  throw new StorageError('NOT_A_DATA_DIRECTORY', message);
}

/** Reads the identity without changing anything. A directory without one gets a new id. */
export async function readIdentity(path: string): Promise<DirectoryIdentity> {
  return (await read(path))[0];
}

async function read(path: string): Promise<Stored> {
  let text: string;
  try {
    text = await readFile(join(path, IDENTITY), 'utf8');
  } catch (error) {
    if (systemCode(error) !== 'ENOENT') throw error;
    const identity = { id: randomUUID(), clusterId: '', ordinal: 0, incarnation: 0 };
    return [identity, ownVersions(BUILD.oldestProtocol), 'checked'];
  }
  return parseIdentity(path, text);
}

function parseIdentity(path: string, text: string): Stored {
  const { checksum, ...fields } = parseObject(path, text);
  // A changed digit would make this another server. Earlier builds wrote no checksum.
  if (checksum !== undefined && checksum !== crc32(JSON.stringify(fields))) {
    throw damagedIdentity(path, 'it does not match its checksum');
  }
  const { format, id, cluster_id: clusterId, ordinal, incarnation } = fields;
  if (typeof format !== 'number') throw damagedIdentity(path, 'its field "format" is missing');
  // A directory has no data before its server has joined a cluster.
  const versions = clusterId === '' ? ownVersions(BUILD.oldestProtocol) : versionsIn(path, fields);
  checkProtocol(path, versions.build, versions.protocol);
  checkFormat('data directory', path, format);
  if (typeof id !== 'string' || id === '')
    throw damagedIdentity(path, 'its field "id" is not a string');
  if (typeof clusterId !== 'string')
    throw damagedIdentity(path, 'its field "cluster_id" is not a string');
  if (!isCount(ordinal)) throw damagedIdentity(path, 'its field "ordinal" is not a number');
  if (!isCount(incarnation)) throw damagedIdentity(path, 'its field "incarnation" is not a number');
  return [{ id, clusterId, ordinal, incarnation }, versions, placementIn(fields)];
}

function placementIn({ format, hash_tags: hashTags }: Record<string, unknown>): Placement {
  if (format === FORMER_DIRECTORY_FORMAT) return hashTags === true ? 'checked' : 'unknown';
  return hashTags === true ? 'final' : 'migrating';
}

function versionsIn(path: string, fields: Record<string, unknown>): Versions {
  const { protocol = FIRST_PROTOCOL, build = BUILD.name } = fields;
  const { newest_protocol: newestProtocol = protocol } = fields;
  if (isCount(protocol) && isCount(newestProtocol) && typeof build === 'string') {
    return { protocol, build, newestProtocol };
  }
  throw damagedIdentity(path, 'its versions are malformed');
}

function parseObject(path: string, text: string): Record<string, unknown> {
  let value: unknown;
  try {
    value = JSON.parse(text);
  } catch (error) {
    throw damagedIdentity(path, toError(error).message);
  }
  if (typeof value === 'object' && value !== null) return { ...value };
  throw damagedIdentity(path, 'it is not a JSON object');
}

function isCount(value: unknown): value is number {
  return typeof value === 'number' && Number.isSafeInteger(value) && value >= 0;
}

function damagedIdentity(path: string, what: string): StorageError {
  return damaged(`${path}/${IDENTITY} is damaged: ${what}. Nothing was changed.`);
}

function explained(path: string, error: unknown): Error {
  if (error instanceof StorageError || error instanceof UnknownFormat) return error;
  if (error instanceof IncompatibleBuild) return error;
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
  if (code === 'EIO' || (code.startsWith('LEVEL_') && isDamage(cause)))
    return damaged(`${path} cannot be used: ${cause.message}. Check the disk.`);
  const message = `${path} cannot be opened: ${cause.message}. ${remedyFor(cause)}`;
  return new StorageError('FAILED', message, { cause });
}
