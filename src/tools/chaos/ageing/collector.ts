// Preloaded into the daemons of the ageing run. At SIGUSR2 it writes `memoryMiB` into a file.
import { renameSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';
import { setImmediate } from 'node:timers/promises';
import { getHeapStatistics, setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

/** Name of that file in `TMPDIR`, which is the directory of a daemon. */
export const MEMORY_FILE = 'memory';

/**
 * Returns the resident memory of this process without the garbage and the free part of its heap.
 * These vary by half of the memory between two full garbage collections, which are minutes apart.
 */
export async function memoryMiB(): Promise<number> {
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc') as () => void;
  collect();
  // Native objects and buffers are freed after the collection.
  await setImmediate();
  collect();
  const { total_physical_size: heapBytes, used_heap_size: usedBytes } = getHeapStatistics();
  return (process.memoryUsage.rss() - heapBytes + usedBytes) / 2 ** 20;
}

async function report(): Promise<void> {
  const path = join(tmpdir(), MEMORY_FILE);
  writeFileSync(`${path}.new`, String(await memoryMiB()));
  renameSync(`${path}.new`, path);
}

process.on('SIGUSR2', () => void report());
