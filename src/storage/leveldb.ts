// classic-level, with the patched binary of scripts/leveldb (docs/decisions/0015).
// Import the class only from here: the binary must be chosen before the first database exists.
import { createRequire } from 'node:module';
import { join } from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';

export { ClassicLevel } from 'classic-level';

interface PatchedBinding {
  corrected_blocks(): number;
  trim_memory(): Promise<void>;
  readonly crc32c: (bytes: Uint8Array) => number;
}

const load = createRequire(import.meta.url);
// This module is two folders deep as a source, compiled, and bundled.
const folder = join(fileURLToPath(import.meta.url), '../../../dist/leveldb');
const patched: PatchedBinding = load(join(folder, `${process.platform}-${process.arch}.node`));
Object.assign(load('classic-level/binding.js'), patched);

/** LevelDB's CRC-32C, which uses the CPU's instruction on x64. */
export const nativeCrc = patched.crc32c;

/** Returns how many reads of this process have corrected a bit. It stays flipped in its file. */
export function correctedBlocks(): number {
  return patched.corrected_blocks();
}

/**
 * Returns freed memory to the system, in the thread pool (malloc_trim(3)). Otherwise the arena of
 * each thread keeps the most that it ever held. Needs glibc.
 */
export async function trimMemory(): Promise<void> {
  await patched.trim_memory();
}
