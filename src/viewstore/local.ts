import { Buffer } from 'node:buffer';
import { existsSync } from 'node:fs';
import { access, constants, readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { crc32 } from 'node:zlib';

import { ClassicLevel } from 'classic-level';

import type { Epoch } from '../core/common/ids.js';
import type { View } from '../core/view/view.js';
import { WireError } from '../wire/binary.js';
import { decodeView, encodeView } from '../wire/convert-view.js';
import { EpochMark } from './epoch-mark.js';
import { formerView } from './former.js';
import type { AppendOnlyStore } from './port.js';

/** Key of the whole view, encoded as in messages. */
const VIEW = 'view';
/** Name of the mark's file in the store's directory. The store ignores unknown files. */
const MARK = 'EPOCH';
/** While the disk is full, a write is retried at this interval, ms. */
const ROOM_AGAIN_MS = 1000;

export class ViewStoreError extends Error {
  readonly exitCode = 1;
  readonly hint: string;

  constructor(
    readonly code: 'IN_USE' | 'DAMAGED' | 'NO_ACCESS' | 'DISK_FULL',
    message: string,
    hint: string,
    cause?: unknown,
  ) {
    super(message, { cause });
    this.hint = hint;
  }
}

/**
 * The view in an embedded store. A new epoch replaces it in one atomic, flushed write, so a crash
 * leaves the old epoch or the new one. A checksum protects it (D7).
 */
export class LocalViewStore implements AppendOnlyStore {
  waitsForRoom = false;
  private isClosed = false;

  private constructor(
    private readonly path: string,
    private readonly database: ClassicLevel<string, Buffer>,
    private readonly mark: EpochMark,
    /** Called when the disk is full, so that an epoch has to wait, and when it has room again. */
    private readonly onRoom: (isFull: boolean) => void,
  ) {}

  static async open(
    path: string,
    onRoom: (isFull: boolean) => void = () => undefined,
  ): Promise<LocalViewStore> {
    await checkFiles(path).catch((error: unknown) => {
      throw openError(path, { cause: error });
    });
    const options = { keyEncoding: 'utf8', valueEncoding: 'buffer' } as const;
    const database = new ClassicLevel<string, Buffer>(path, options);
    try {
      await database.open();
    } catch (error) {
      throw openError(path, error);
    }
    try {
      const mark = await EpochMark.open(join(path, MARK));
      return new LocalViewStore(path, database, mark, onRoom);
    } catch (error) {
      await database.close();
      throw openError(path, { cause: error });
    }
  }

  async load(): Promise<View | null> {
    const rows = new Map<string, Buffer>();
    for await (const [key, value] of this.database.iterator()) {
      rows.set(key, this.checked(key, value));
    }
    const view = this.decoded(rows);
    const epoch = view?.epoch ?? 0;
    if (epoch >= this.mark.epoch) return view;
    throw this.damaged(`it ends at epoch ${epoch}, but ${this.mark.epoch} was in use`);
  }

  private decoded(rows: ReadonlyMap<string, Buffer>): View | null {
    const whole = rows.get(VIEW);
    try {
      return whole === undefined ? formerView(rows) : decodeView(whole);
    } catch (error) {
      if (error instanceof WireError) throw this.damaged(error.message);
      throw error;
    }
  }

  async append(view: View): Promise<void> {
    const { epoch } = view;
    const value = sealed(encodeView(view));
    while (!(await this.write(value, epoch))) {
      if (!this.waitsForRoom) this.onRoom(true);
      this.waitsForRoom = true;
      await new Promise((resolve) => setTimeout(resolve, ROOM_AGAIN_MS));
      if (this.isClosed) throw new Error('the view store was closed while it waited for room');
    }
    if (this.waitsForRoom) this.onRoom(false);
    this.waitsForRoom = false;
  }

  /** Returns false if the disk is full. The same write may then be repeated. */
  private async write(value: Buffer, epoch: Epoch): Promise<boolean> {
    const { database } = this;
    try {
      // After a failed write the database accepts no others until it is opened again.
      if (this.waitsForRoom) {
        await database.close();
        await database.open();
      }
      await database.put(VIEW, value, { sync: true });
      await this.mark.raise(epoch);
      return true;
    } catch (error) {
      if (isForRoom(error)) return false;
      throw error;
    }
  }

  async close(): Promise<void> {
    this.isClosed = true;
    await this.mark.close();
    await this.database.close();
  }

  private checked(key: string, value: Buffer): Buffer {
    const body = value.subarray(4);
    if (value.length < 4 || value.readUInt32LE(0) !== crc32(body)) {
      throw this.damaged(`row ${key} fails its checksum`);
    }
    return body;
  }

  private damaged(what: string): ViewStoreError {
    return new ViewStoreError(
      'DAMAGED',
      `the view in ${this.path} is damaged: ${what}; nothing was changed`,
      'restore the directory from a copy; an empty one would found another cluster',
    );
  }
}

/** Throws if a write-ahead file cannot be read. LevelDB would skip it, and then delete it. */
async function checkFiles(path: string): Promise<void> {
  for (const name of existsSync(path) ? await readdir(path) : []) {
    if (name.endsWith('.log')) await access(join(path, name), constants.R_OK);
  }
}

/** True if an error was caused by a full disk. The engine reports that only in its text. */
function isForRoom(error: unknown): boolean {
  const { code, message, cause } = error as { code?: string; message?: string; cause?: unknown };
  if (code === 'ENOSPC' || code === 'EDQUOT') return true;
  if (/No space left|quota exceeded/i.test(message ?? '')) return true;
  return cause !== undefined && cause !== null && isForRoom(cause);
}

function sealed(body: Uint8Array): Buffer {
  const value = Buffer.allocUnsafe(4 + body.length);
  value.writeUInt32LE(crc32(body), 0);
  value.set(body, 4);
  return value;
}

function openError(path: string, error: unknown): ViewStoreError {
  // Checked by its fields, because native code creates errors of another class.
  const { cause } = error as { cause?: { code?: string; message?: string } };
  const code = cause?.code ?? '';
  if (code === 'LEVEL_LOCKED') {
    const hint = 'stop it, or name another --data-dir';
    return new ViewStoreError('IN_USE', `${path} is in use by another process`, hint, error);
  }
  const why = cause?.message ?? String(error);
  if (isForRoom(error)) {
    const hint = 'make room on the disk, then start the view leader again';
    return new ViewStoreError('DISK_FULL', `cannot open ${path}: ${why}`, hint, error);
  }
  if (/ermission|permitted|not a directory|No such|exists|read-only/i.test(why)) {
    const hint = 'name a directory that this user may write with --data-dir';
    return new ViewStoreError('NO_ACCESS', `cannot open ${path}: ${why}`, hint, error);
  }
  if (!/^Corruption|Input\/output error|EIO/.test(why)) {
    const hint = 'the view may be intact: remove this cause, then start the view leader again';
    return new ViewStoreError('NO_ACCESS', `cannot open ${path}: ${why}`, hint, error);
  }
  const hint = 'restore the directory from a copy; an empty one would found another cluster';
  return new ViewStoreError('DAMAGED', `cannot open ${path}: ${why}`, hint, error);
}
