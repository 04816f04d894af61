// How a store without a cluster fits itself to its disk.
import { join } from 'node:path';

import { Code } from '../core/common/codes.js';
import { sizeText } from '../core/common/size-text.js';
import { KvsError } from '../runtime/kvs-error.js';
import { bytesIn, freeBytesAt } from '../storage/disk-space.js';
import { SERVER } from './fence.js';

/** From the limit of a view leader to the default of `kvs-server`. */
export const MIN_FREE_BYTES = { least: 2 ** 24, most: 2 ** 28 } as const;
/** With this space, a store has the sizes of `kvs-server`. */
const AMPLE_BYTES = 8 * MIN_FREE_BYTES.most;
/** Space for the first files and writes of a server. */
const FIRST_BYTES = 2 ** 23;
const FOLDERS = ['', 'log', 'engine', 'engine/values'];

/**
 * Returns the sizes for the space that the store can have. Its own files count as such, so that a
 * store that has filled its disk does not get a lower limit with each start.
 */
export async function sizesFor(
  dataDir: string,
): Promise<{ minFreeBytes: number; diskScale: number }> {
  let bytes = await freeBytesAt(dataDir);
  for (const folder of FOLDERS) {
    if (bytes < AMPLE_BYTES) bytes += await bytesIn(join(dataDir, SERVER, folder)).catch(() => 0);
  }
  const { least, most } = MIN_FREE_BYTES;
  const steps = Math.round((most / least) * Math.min(1, bytes / AMPLE_BYTES));
  const minFreeBytes = least * Math.max(1, steps);
  return { minFreeBytes, diskScale: minFreeBytes / most };
}

/** Throws unless new servers can begin. One with a full disk would wait for its buckets forever. */
export function checkSpace(
  directory: string,
  space: { freeBytes: number; minFreeBytes: number; servers: number },
  hint = 'free up space, or name a directory on another disk',
): void {
  const neededBytes = space.minFreeBytes + space.servers * FIRST_BYTES;
  if (space.freeBytes >= neededBytes) return;
  const has = `the disk of ${directory} has ${sizeText(space.freeBytes)} free`;
  throw KvsError.ofCode(
    Code.DiskFull,
    `${has}, and a new store needs ${sizeText(neededBytes)}`,
    hint,
  );
}
