import { Buffer } from 'node:buffer';
import { access } from 'node:fs/promises';
import { join } from 'node:path';
import { crc32 } from 'node:zlib';

import { UnknownFormat } from '../core/common/formats.js';
import { KvsError } from '../runtime/kvs-error.js';
import { ClassicLevel, loadEngine } from '../storage/leveldb.js';
import { checkReadable, TableCheck } from '../storage/engine/table-check.js';
import { systemCode } from '../storage/storage-error.js';
import { sized } from '../storage/test-sizes.js';
import { EpochMark } from './epoch-mark.js';
import type { StoredValue, ViewStore } from './port.js';

/** Key of the only row. Its value is a checksum, the version, and the bytes. */
const ROW = 'record';
const CHECKSUM_BYTES = 4;
const HEAD_BYTES = CHECKSUM_BYTES + 8;
/** Name of the mark's file in the store's directory. The store ignores unknown files. */
const MARK = 'EPOCH';
const RECOVER =
  'start the view leader with --recover: it sets these files aside, and rebuilds the ' +
  'configuration from the servers';

export class ViewStoreError extends Error {
  readonly exitCode = 1;
  readonly hint: string;

  constructor(
    readonly code: 'IN_USE' | 'DAMAGED' | 'NO_ACCESS' | 'DISK_FULL' | 'FAILED',
    message: string,
    hint: string,
    cause?: unknown,
  ) {
    super(message, { cause });
    this.hint = hint;
  }
}

/**
 * The view store in a directory, for one process. Each write is atomic and flushed, so a crash
 * leaves the old value or the new one. A checksum protects it (D7).
 */
export class LocalViewStore implements ViewStore {
  private value: StoredValue | null = null;
  /** Resolves when the last write has finished. Each write waits for the one before it. */
  private writing: Promise<unknown> = Promise.resolve();
  private wasFull = false;

  private constructor(
    readonly name: string,
    private readonly database: ClassicLevel<string, Buffer>,
    private readonly mark: EpochMark,
  ) {}

  /** `warn` gets lines for the log. Throws ViewStoreError, StorageError or UnknownFormat. */
  static async open(
    path: string,
    name = path,
    warn: (line: string) => void = () => undefined,
  ): Promise<LocalViewStore> {
    await loadEngine(warn);
    await checkFiles(path).catch((error: unknown) => {
      throw openError(path, { cause: error });
    });
    const writeBufferSize = sized('writeBuffer', 4 * 1024 * 1024);
    const options = { keyEncoding: 'utf8', valueEncoding: 'buffer' } as const;
    const database = new ClassicLevel<string, Buffer>(path, { ...options, writeBufferSize });
    try {
      await database.open();
    } catch (error) {
      throw openError(path, error);
    }
    const mark = await EpochMark.open(join(path, MARK)).catch(async (error: unknown) => {
      await database.close();
      throw openError(path, { cause: error });
    });
    const store = new LocalViewStore(name, database, mark);
    await store.load().catch(async (error: unknown) => {
      await store.close();
      const isTyped = error instanceof ViewStoreError || error instanceof UnknownFormat;
      throw isTyped ? error : openError(path, { cause: error });
    });
    return store;
  }

  async read(): Promise<StoredValue | null> {
    await this.writing;
    return this.value;
  }

  /** Rejects with a KvsError if the disk is full. The write may then be repeated. */
  write(expected: string | null, bytes: Uint8Array): Promise<string | null> {
    const written = this.writing.then(() => this.replace(expected, bytes));
    this.writing = written.catch(() => undefined);
    return written;
  }

  async close(): Promise<void> {
    await this.writing;
    await this.mark.close();
    await this.database.close();
  }

  private async load(): Promise<void> {
    let version = 0;
    for await (const [key, row] of this.database.iterator()) {
      if (key !== ROW) throw new UnknownFormat('view store', this.name, null);
      if (row.length < HEAD_BYTES || row.readUInt32LE(0) !== crc32(row.subarray(CHECKSUM_BYTES))) {
        throw this.damaged('it fails its checksum');
      }
      version = row.readDoubleLE(CHECKSUM_BYTES);
      this.value = { version: String(version), bytes: row.subarray(HEAD_BYTES) };
    }
    if (version >= this.mark.version) return;
    throw this.damaged(
      `its latest writes are lost: it has version ${version}, but had reached ${this.mark.version}`,
    );
  }

  private async replace(expected: string | null, bytes: Uint8Array): Promise<string | null> {
    const { database } = this;
    if (expected !== (this.value?.version ?? null)) return null;
    const version = Number(expected) + 1;
    try {
      // After a failed write the database accepts no others until it is opened again.
      if (this.wasFull) {
        await database.close();
        await database.open();
      }
      await database.put(ROW, sealed(version, bytes), { sync: true });
      await this.mark.raise(version);
      // Writes to removed files succeed.
      await access(join(database.location, MARK));
    } catch (error) {
      if (!isOutOfSpace(error)) {
        const message =
          `cannot write the cluster's configuration in ${this.name}: ` + String(error);
        const hint =
          systemCode(error) === 'ENOENT'
            ? "the directory's files were removed while in use; close the store or stop the " +
              'view leader before you remove them'
            : 'all confirmed changes are kept; check the disk, then start the view leader again';
        throw new ViewStoreError('FAILED', message, hint, error);
      }
      this.wasFull = true;
      throw KvsError.ofProcess('DISK_FULL', "the view leader's disk is full", 'free up space');
    }
    this.wasFull = false;
    this.value = { version: String(version), bytes };
    return this.value.version;
  }

  private damaged(what: string): ViewStoreError {
    return new ViewStoreError(
      'DAMAGED',
      `the cluster's configuration in ${this.name} is damaged: ${what}; nothing was changed`,
      RECOVER,
    );
  }
}

/** Throws for faults that LevelDB would not report. */
async function checkFiles(path: string): Promise<void> {
  await checkReadable(path);
  const table = await new TableCheck(path).all();
  if (table !== null) throw new Error(`Corruption in ${table}`);
}

/** True if an error was caused by a full disk. The engine reports that only in its text. */
function isOutOfSpace(error: unknown): boolean {
  const { code, message, cause } = error as { code?: string; message?: string; cause?: unknown };
  if (code === 'ENOSPC' || code === 'EDQUOT') return true;
  if (/No space left|quota exceeded/i.test(message ?? '')) return true;
  return cause !== undefined && cause !== null && isOutOfSpace(cause);
}

function sealed(version: number, bytes: Uint8Array): Buffer {
  const row = Buffer.allocUnsafe(HEAD_BYTES + bytes.length);
  row.writeDoubleLE(version, CHECKSUM_BYTES);
  row.set(bytes, HEAD_BYTES);
  row.writeUInt32LE(crc32(row.subarray(CHECKSUM_BYTES)), 0);
  return row;
}

function openError(path: string, error: unknown): ViewStoreError {
  // Checked by its fields, because native code creates errors of another class.
  const { cause } = error as { cause?: { code?: string; message?: string } };
  const code = cause?.code ?? '';
  if (code === 'LEVEL_LOCKED') {
    const hint = 'stop that process, or name another --data-dir';
    return new ViewStoreError('IN_USE', `${path} is in use by another process`, hint, error);
  }
  const why = cause?.message ?? String(error);
  if (isOutOfSpace(error)) {
    const hint = 'free up disk space, then start the view leader again';
    return new ViewStoreError('DISK_FULL', `cannot open ${path}: ${why}`, hint, error);
  }
  // LevelDB has made the directory and its lock, so it misses a file that it has written before.
  const isMissing = why.includes(`${path}/`) && /(?<!\/LOCK): No such file/.test(why);
  if (!isMissing && /ermission|permitted|not a directory|No such|exists|read-only/i.test(why)) {
    const hint = 'name a directory that this user may write with --data-dir';
    return new ViewStoreError('NO_ACCESS', `cannot open ${path}: ${why}`, hint, error);
  }
  if (!isMissing && !/^Corruption|Input\/output error|EIO/.test(why)) {
    const hint = 'the files may be intact: fix this error, then start the view leader again';
    return new ViewStoreError('NO_ACCESS', `cannot open ${path}: ${why}`, hint, error);
  }
  return new ViewStoreError('DAMAGED', `cannot open ${path}: ${why}`, RECOVER, error);
}
