import { randomBytes } from 'node:crypto';
import { createReadStream, createWriteStream, existsSync, statSync } from 'node:fs';
import { type FileHandle, mkdtemp, open, rename, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import type { Readable, Writable } from 'node:stream';

import { CommandError, Exit } from '../exit-code.js';

/** Where a backup goes. A failure of any method ends the backup. */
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
  /** Yields all bytes, in order. */
  read(): AsyncIterable<Uint8Array>;
}

const CHUNK_BYTES = 1024 * 1024;

/** Opens the place that an argument names. Refuses a file that exists. */
export async function sinkAt(target: string): Promise<BackupSink> {
  if (isStream(target)) return streamSink(target, createWriteStream(target));
  refuseExisting(target);
  const partial = `${target}.${randomBytes(4).toString('hex')}.partial`;
  const file = await open(partial, 'ax', 0o600).catch((error: Error) => {
    throw Object.assign(error, { path: target });
  });
  return fileSink(target, partial, file);
}

/** Returns the backup that an argument names. */
export function sourceAt(target: string): BackupSource {
  if (isStream(target)) return streamSource(target, createReadStream(target));
  const read = (): Readable => createReadStream(target, { highWaterMark: CHUNK_BYTES });
  return { name: target, isRepeatable: true, read };
}

export function streamSink(name: string, stream: Writable): BackupSink {
  // The callbacks get the error.
  stream.on('error', () => undefined);
  return {
    name,
    write: (bytes) => awaited((done) => stream.write(bytes, done)),
    commit: () => awaited((done) => stream.end(done)),
    abort: () => Promise.resolve(void stream.destroy()),
  };
}

function awaited(start: (done: (error?: Error | null) => void) => void): Promise<void> {
  return new Promise((resolve, reject) => start((error) => (error ? reject(error) : resolve())));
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
  const directory = await mkdtemp(join(tmpdir(), 'kvs-restore-'));
  // Without a name, the file disappears with this process, however that ends.
  const file = await open(join(directory, 'backup'), 'wx+', 0o600).finally(() =>
    rm(directory, { recursive: true }),
  );
  try {
    await writeFile(file, source.read());
    async function* read(): AsyncGenerator<Uint8Array> {
      for (let position = 0; ;) {
        const { buffer, bytesRead } = await file.read({
          buffer: Buffer.allocUnsafe(CHUNK_BYTES),
          position,
        });
        if (bytesRead === 0) return;
        position += bytesRead;
        yield buffer.subarray(0, bytesRead);
      }
    }
    await use({ name: source.name, isRepeatable: true, read });
  } finally {
    await file.close();
  }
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
      refuseExisting(name);
      await rename(partial, name);
      const directory = await open(dirname(name));
      await directory.sync().finally(() => directory.close());
    },
    async abort() {
      await file.close().catch(() => undefined);
      await rm(partial, { force: true }).catch(() => undefined);
    },
  };
}

/** True for a named pipe or a device. Throws for a directory, and for what is no path. */
function isStream(target: string): boolean {
  const [scheme] = /^[a-z][a-z\d+.-]*:\/\//i.exec(target) ?? [];
  if (scheme !== undefined) {
    const hint = 'name a local file, and copy it with another tool';
    throw CommandError.usage(`${scheme} is not supported`, hint);
  }
  if (target === '-') {
    throw CommandError.usage('- is not supported', 'write ./- for a file of that name');
  }
  const found = statSync(target, { throwIfNoEntry: false });
  if (found?.isDirectory() === true) {
    throw new CommandError('NOT_A_FILE', `${target} is a directory`, 'name a file', Exit.Refused);
  }
  return found !== undefined && !found.isFile();
}

function refuseExisting(path: string): void {
  if (!existsSync(path)) return;
  const hint = 'nothing was changed; name another file';
  throw new CommandError('FILE_EXISTS', `${path} exists`, hint, Exit.Refused);
}
