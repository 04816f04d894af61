// classic-level, with the patch of scripts/leveldb (docs/decisions/0015). Import only types from
// the package itself, because it would load its own binary, which can return overwritten values.
import { createRequire } from 'node:module';
import { join } from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';

import type * as Level from 'classic-level';

import { cacheFolders, compileOnce, loadFirst, type WantedBinary } from './leveldb-cache.js';
import { checkPlatform } from './log/files.js';

interface PatchedBinding {
  corrected_blocks(): number;
  trim_memory(): Promise<void>;
  crc32c(bytes: Uint8Array): number;
}

/** The JavaScript of classic-level, as scripts/leveldb/build.ts bundles it. */
interface Bundle {
  readonly ClassicLevel: typeof Level.ClassicLevel;
  /** The functions that the class calls. It is empty until a binary is loaded. */
  readonly binding: PatchedBinding;
  /** Hash of the sources, so that the binary of another patch has another name. */
  readonly key: string;
}

const load = createRequire(import.meta.url);
// This module is two folders deep as a source, compiled, and bundled.
const folder = join(fileURLToPath(import.meta.url), '../../../dist/leveldb');
const bundle: Bundle = load(join(folder, 'classic-level.cjs'));
const patched = bundle.binding;
const binary: WantedBinary = {
  name: `leveldb-${process.platform}-${process.arch}-${bundle.key}.node`,
  sources: join(folder, 'sources.json'),
  load: (path) => void Object.assign(patched, load(path)),
};
let loaded = loadFirst(binary, [folder]) ?? loadFirst(binary, cacheFolders());

export const { ClassicLevel } = bundle;
export type ClassicLevel<Key = string, Value = string> = Level.ClassicLevel<Key, Value>;

/**
 * Compiles the engine if no binary loads on this machine. A program must call it before it uses the
 * rest of this module. Resolves to the path of the binary. `onCompile` gets a line for the log.
 * Throws StorageError.
 */
export async function loadEngine(onCompile: (line: string) => void): Promise<string> {
  checkPlatform(process.platform);
  return (loaded ??= await compileOnce(binary, onCompile));
}

/** Returns LevelDB's CRC-32C, which uses the CPU's instruction on x64. */
export function nativeCrc(bytes: Uint8Array): number {
  return patched.crc32c(bytes);
}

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
