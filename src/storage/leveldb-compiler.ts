// Compiles the patched LevelDB, for the build and for a first start on another platform. This file
// is part of the key of the binary, so every change of it causes a new compilation.
import { execFile } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { dirname, join } from 'node:path';
import process from 'node:process';
import { promisify } from 'node:util';

/** What scripts/leveldb/build.ts writes to `sources.json`. */
interface Sources {
  /** Text by path, with the patch applied, and with the headers of Node.js. */
  readonly files: Record<string, string>;
  /** The files that are compiled. */
  readonly units: readonly string[];
}

const LEVELDB = 'deps/leveldb/leveldb-1.20';
const IS_MAC = process.platform === 'darwin';
const FLAGS = [
  ...'-std=c++17 -O2 -w -fPIC -pthread -fvisibility=hidden -DNDEBUG -DSNAPPY'.split(' '),
  ...'-DHAVE_CONFIG_H -DLEVELDB_PLATFORM_POSIX -DNODE_GYP_MODULE_NAME=classic_level'.split(' '),
  ...(IS_MAC ? ['-DOS_MACOSX', '-Ideps/snappy/mac'] : ['-DOS_LINUX', '-Ideps/snappy/linux']),
  ...[LEVELDB, `${LEVELDB}/include`, 'deps/snappy/snappy', 'include'].map((path) => `-I${path}`),
];
/** Only for the file of the CRC, which asks the CPU first. So the binary runs without SSE 4.2. */
const CRC_FLAGS = process.arch === 'x64' ? ['-msse4.2', '-DLEVELDB_PLATFORM_POSIX_SSE'] : [];
/** With `now`, a C library that lacks a symbol fails the load, and not a later call. */
const LINK_FLAGS = IS_MAC ? ['-undefined', 'dynamic_lookup'] : ['-s', '-Wl,-z,now'];

/** Returns the command of the compiler. As for make, it may have arguments. */
export function compilerCommand(): string {
  return process.env['CXX']?.trim() || 'c++';
}

/** Runs the compiler. If that fails, the error has its `stderr`. */
export async function runCompiler(
  args: readonly string[],
  signal: AbortSignal,
  cwd?: string,
): Promise<void> {
  const [program = '', ...first] = compilerCommand().split(/\s+/);
  // Its temporary files are then removed with the others.
  const env = { ...process.env, ...(cwd !== undefined && { TMPDIR: cwd }) };
  await promisify(execFile)(program, [...first, ...args], { cwd, env, signal });
}

/** Compiles the file `sources` in the empty directory `cwd`. Resolves to the path of the binary. */
export async function compile(sources: string, cwd: string, signal: AbortSignal): Promise<string> {
  const { files, units } = JSON.parse(readFileSync(sources, 'utf8')) as Sources;
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(cwd, path)), { recursive: true });
    writeFileSync(join(cwd, path), text);
  }
  const waiting = units.values();
  const work = async (): Promise<void> => {
    for (const unit of waiting) {
      const flags = unit === 'crc.cc' ? [...FLAGS, ...CRC_FLAGS] : FLAGS;
      await runCompiler([...flags, '-c', unit, '-o', `${unit}.o`], signal, cwd);
    }
  };
  const results = await Promise.allSettled(Array.from({ length: availableParallelism() }, work));
  for (const result of results) if (result.status === 'rejected') throw result.reason;
  const objects = units.map((unit) => `${unit}.o`);
  await runCompiler(
    ['-shared', '-pthread', ...LINK_FLAGS, ...objects, '-o', 'a.node'],
    signal,
    cwd,
  );
  return join(cwd, 'a.node');
}
