// `import` and `restore` check all of their input before they write, so they read it twice.
import { type FileHandle, mkdtemp, open, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

/** Copies a stream into a file in `TMPDIR`, which disappears when it is closed. */
export async function copyOf(stream: AsyncIterable<Uint8Array>): Promise<FileHandle> {
  const directory = await mkdtemp(join(tmpdir(), 'kvs-input-'));
  // Without a name, the file disappears when this process exits in any way.
  const file = await open(join(directory, 'copy'), 'wx+', 0o600).finally(() =>
    rm(directory, { recursive: true }),
  );
  try {
    await writeFile(file, stream);
    return file;
  } catch (error) {
    await file.close();
    throw (error as NodeJS.ErrnoException).syscall === 'write'
      ? Object.assign(error as Error, { path: tmpdir() })
      : error;
  }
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
