import { createReadStream, createWriteStream, statSync } from 'node:fs';
import { type FileHandle, link, open, readdir, rename, rm } from 'node:fs/promises';
import { dirname } from 'node:path';
import type { Readable, Writable } from 'node:stream';

import { CommandError, Exit } from '../exit-code.js';
import { chunksOf, copyOf } from '../files/read-twice.js';
import { draftOf, errorOfDraft, refuseExisting } from '../files/whole-files.js';

/** Where a backup goes. A failure of any method aborts the backup. */
export interface BackupSink {
  /** For messages. */
  readonly name: string;
  /** Appends bytes. The next call comes when this one has resolved. */
  write(bytes: Uint8Array): Promise<void>;
  /** Discards all bytes. Absent if that is not possible; the next attempt is then appended. */
  rewind?(): Promise<void>;
  /** Makes the complete backup durable, and visible under its name. */
  commit(): Promise<void>;
  /** Leaves nothing under the name, as far as that is possible. Does not reject. */
  abort(): Promise<void>;
}

/** Where a backup comes from. */
export interface BackupSource {
  /** For messages. */
  readonly name: string;
  /** False if `read` can be called only once. */
  readonly isRepeatable: boolean;
  /** True if only an owner of the backup key can have written the bytes. */
  readonly isAuthenticated?: boolean;
  /** Yields all bytes, in order. */
  read(): AsyncIterable<Uint8Array>;
}

/** A directory, or a prefix of S3, with backups. */
export interface BackupFolder {
  /** Ends with `/`. With the name of a file appended, it is the target of that file. */
  readonly name: string;
  /** Returns the names of its files. */
  list(): Promise<string[]>;
  remove(file: string): Promise<void>;
  /** Removes what killed backups have left, if `isChosen` for the name that they would have got. */
  removeUnfinished(isChosen: (file: string) => boolean): Promise<void>;
}

/** Longest time that `BackupSink.abort` takes. */
export const ABORT_MS = 5000;
const CHUNK_BYTES = 1024 * 1024;
const PARTIAL = /^(.*)\.[\da-f]{8}\.partial$/;

/** Opens a new file, a named pipe or a device. Refuses a file that exists. */
export async function localSink(target: string): Promise<BackupSink> {
  if (isStream(target)) return streamSink(target, createWriteStream(target));
  refuseExisting(target);
  const partial = draftOf(target);
  const file = await open(partial, 'ax', 0o600).catch((error: NodeJS.ErrnoException) => {
    throw errorOfDraft(target, error);
  });
  return fileSink(target, partial, file);
}

export function localSource(target: string): BackupSource {
  if (isStream(target)) return streamSource(target, createReadStream(target));
  const read = (): Readable => createReadStream(target, { highWaterMark: CHUNK_BYTES });
  return { name: target, isRepeatable: true, read };
}

/** `name` ends with `/`. Throws if there is no such directory. */
export function localFolder(name: string): BackupFolder {
  statSync(name);
  const remove = (file: string): Promise<void> => rm(name + file, { force: true });
  return {
    name,
    list: () => readdir(name),
    remove,
    async removeUnfinished(isChosen) {
      for (const file of await readdir(name)) {
        if (isChosen(PARTIAL.exec(file)?.[1] ?? '')) await remove(file);
      }
    },
  };
}

export function streamSink(name: string, stream: Writable): BackupSink {
  // The callbacks get the error.
  stream.on('error', () => undefined);
  const awaited = (start: (done: (error?: Error | null) => void) => void): Promise<void> =>
    new Promise((resolve, reject) => {
      start((error) => {
        if (!error) return resolve();
        const what = `the backup in ${name} is not complete: ${error.message}`;
        reject(new CommandError('OUTPUT', what, 'discard the incomplete backup', Exit.Refused));
      });
    });
  return {
    name,
    write: (bytes) => awaited((done) => stream.write(bytes, done)),
    commit: () => awaited((done) => stream.end(done)),
    abort: () => Promise.resolve(void stream.destroy()),
  };
}

export function streamSource(name: string, stream: Readable): BackupSource {
  // The iterator gets the error.
  stream.on('error', () => undefined);
  return { name, isRepeatable: false, read: () => stream };
}

/** Copies a stream into a temporary file, because a restore checks all of it before it writes. */
export async function withCopy(
  source: BackupSource,
  use: (copy: BackupSource) => Promise<void>,
): Promise<void> {
  await using file = await copyOf(source.read());
  await use({ name: source.name, isRepeatable: true, read: () => chunksOf(file, CHUNK_BYTES) });
}

/** Writes into `partial`, so that a file with the name of the backup is always complete. */
function fileSink(name: string, partial: string, file: FileHandle): BackupSink {
  return {
    name,
    write: (bytes) => file.appendFile(bytes),
    rewind: () => file.truncate(0),
    async commit() {
      await file.sync();
      await file.close();
      await publish(partial, name);
      const directory = await open(dirname(name));
      await directory.sync().finally(() => directory.close());
    },
    async abort() {
      await file.close().catch(() => undefined);
      await rm(partial, { force: true }).catch(() => undefined);
    },
  };
}

/** Renames a file. Unlike `rename`, `link` fails if another process has just taken the name. */
async function publish(partial: string, name: string): Promise<void> {
  try {
    await link(partial, name);
  } catch {
    refuseExisting(name);
    // The file system has no hard links, such as FAT.
    return rename(partial, name);
  }
  await rm(partial);
}

/** True for a named pipe or a device. */
function isStream(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false })?.isFile() === false;
}
