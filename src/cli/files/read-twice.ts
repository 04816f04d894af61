// `import` and `restore` check all of their input before they write, so they read it twice.
import { type FileHandle, mkdtemp, open, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { CommandError, Exit } from '../exit-code.js';

/** Copies a stream into a file in `TMPDIR`, which disappears when it is closed. */
export async function copyOf(stream: AsyncIterable<Uint8Array>): Promise<FileHandle> {
  const directory = await mkdtemp(join(tmpdir(), 'kvs-input-')).catch(refuseDirectory);
  // Without a name, the file disappears when this process exits in any way.
  const file = await open(join(directory, 'copy'), 'wx+', 0o600).finally(() =>
    rm(directory, { recursive: true }),
  );
  try {
    for await (const chunk of stream) await file.appendFile(chunk).catch(refuseDirectory);
    return file;
  } catch (error) {
    await file.close();
    throw error;
  }
}

function refuseDirectory({ code }: NodeJS.ErrnoException): never {
  const what = `the input cannot be copied to ${tmpdir()}: ${code}`;
  const hint = 'set TMPDIR to a writable directory with space for it, or name a regular file';
  throw new CommandError(code === 'ENOSPC' ? 'DISK_FULL' : 'FILE', what, hint, Exit.Refused);
}

/** Yields a file from its start. Unlike a stream, it leaves the file open if it is abandoned. */
export async function* chunksOf(file: FileHandle, chunkBytes: number): AsyncGenerator<Buffer> {
  for (let position = 0; ;) {
    const { buffer, bytesRead } = await file.read(Buffer.allocUnsafe(chunkBytes), { position });
    if (bytesRead === 0) return;
    position += bytesRead;
    yield buffer.subarray(0, bytesRead);
  }
}
