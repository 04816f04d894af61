import { readdir, stat, statfs } from 'node:fs/promises';
import { join } from 'node:path';

/** `stat` counts the space of a file in blocks of this size. */
const BLOCK_BYTES = 512;

/** Returns the space that this process may still use on the file system of a path. */
export async function freeBytesAt(path: string): Promise<number> {
  const { bavail, frsize } = await statfs(path);
  return bavail * frsize;
}

/** Returns the space that the files of a directory take whose names end with `suffix`. */
export async function bytesIn(directory: string, suffix = ''): Promise<number> {
  let bytes = 0;
  for (const name of await readdir(directory)) {
    // The file may have been removed meanwhile.
    const file = name.endsWith(suffix) ? await stat(join(directory, name)).catch(() => null) : null;
    if (file !== null) bytes += Math.min(file.size, file.blocks * BLOCK_BYTES);
  }
  return bytes;
}
