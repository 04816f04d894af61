import type { Buffer } from 'node:buffer';
import { constants, writeSync } from 'node:fs';
import { mkdir, open, readdir, rename, unlink } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import process from 'node:process';

import { StorageError } from '../storage-error.js';

/** The methods of an open file that the log uses. Written data is durable when the call returns. */
export type LogFile = Pick<
  FileHandle,
  'write' | 'read' | 'sync' | 'truncate' | 'stat' | 'close'
> & {
  /** Like `write`, but blocks, and returns the number of bytes written. Absent if impossible. */
  readonly writeNow?: (bytes: Buffer, start: number, length: number, offset: number) => number;
};

const FLAGS = {
  'r+': constants.O_RDWR,
  'wx+': constants.O_RDWR | constants.O_CREAT | constants.O_EXCL,
} as const;

/** The file operations of the log, as a port, so that tests can make them fail. */
export interface LogFiles {
  open(path: string, flags: 'r+' | 'wx+'): Promise<LogFile>;
  makeDirectory(path: string): Promise<void>;
  list(directory: string): Promise<string[]>;
  rename(from: string, to: string): Promise<void>;
  remove(path: string): Promise<void>;
  /** Makes creations, renames and removals in the directory durable. */
  syncDirectory(directory: string): Promise<void>;
}

/** Makes data durable that was written to an open file. */
export type Flush = (handle: FileHandle) => Promise<void>;

const DATA_SYNC: Flush = (handle) => handle.datasync();

/**
 * The files of a platform. On Linux O_DSYNC makes a write durable before it returns, for half the
 * processor time of a write and a flush (open(2)). On macOS such a write may stay in the cache of
 * the drive, so each write is followed by a flush, for which Node.js uses F_FULLFSYNC there.
 */
export function filesOn(platform: NodeJS.Platform, flush = DATA_SYNC): LogFiles {
  const isDurable = platform === 'linux';
  return {
    open: async (path, flags) => {
      const handle = await open(path, FLAGS[flags] | (isDurable ? constants.O_DSYNC : 0));
      if (!isDurable) return flushed(handle, flush);
      const writeNow: LogFile['writeNow'] = (...what) => writeSync(handle.fd, ...what);
      return Object.assign(handle, { writeNow });
    },
    makeDirectory: async (path) => {
      await mkdir(path, { recursive: true });
    },
    list: (directory) => readdir(directory),
    rename,
    remove: unlink,
    syncDirectory: async (directory) => {
      await using handle = await open(directory, 'r');
      await handle.sync();
    },
  };
}

export const realFiles = filesOn(process.platform);

/** Returns the file with a flush after each write. */
function flushed(handle: FileHandle, flush: Flush): LogFile {
  const write = handle.write.bind(handle) as (...args: unknown[]) => Promise<unknown>;
  return Object.assign(handle, {
    write: async (...args: unknown[]) => {
      const written = await write(...args);
      await flush(handle);
      return written;
    },
  });
}

/** Throws StorageError on platforms that cannot make the names of new files durable. */
export function checkPlatform(platform: NodeJS.Platform): void {
  if (platform !== 'win32') return;
  throw new StorageError(
    'UNSUPPORTED',
    'A server cannot guarantee durability on Windows, where directories cannot be flushed. ' +
      'Nothing was changed. Run it on Linux or macOS, in WSL 2, or in a container: `kvs-server ' +
      '--dev --insecure --listen 0.0.0.0` behind `docker run -p 127.0.0.1:7400:7400`.',
  );
}

/** Writes all of `bytes` at `offset`, and continues after a short write. */
export async function writeFully(file: LogFile, bytes: Buffer, offset: number): Promise<void> {
  for (let done = 0; done < bytes.length;) {
    const { bytesWritten } = await file.write(bytes, done, bytes.length - done, offset + done);
    done += bytesWritten;
  }
}

/** Reads `buffer.length` bytes at `offset`, or fewer at the end. Returns their number. */
export async function readFully(file: LogFile, buffer: Buffer, offset: number): Promise<number> {
  let done = 0;
  while (done < buffer.length) {
    const { bytesRead } = await file.read(buffer, done, buffer.length - done, offset + done);
    if (bytesRead === 0) break;
    done += bytesRead;
  }
  return done;
}
