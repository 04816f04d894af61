// The binaries of LevelDB that were compiled on this machine: docs/install.md#the-storage-engine.
import fs from 'node:fs';
import { homedir, tmpdir } from 'node:os';
import { dirname, isAbsolute, join, resolve } from 'node:path';
import process from 'node:process';
import { setTimeout as sleep } from 'node:timers/promises';

import { compile, compilerCommand, runCompiler } from './leveldb-compiler.js';
import { StorageError, systemCode, toError } from './storage-error.js';

/** Longest time for a compilation, including the wait for that of another process. */
export const COMPILE_MS = 15 * 60_000;
/** The holder of a lock touches it at this interval, and other processes check it. */
const TOUCH_MS = 250;
/** A lock that was not touched for this time is of a process that was killed. */
const STALE_MS = 10_000;
/** Beginning of the names of directories in which a process compiles. */
const WORK = 'compiling-';
/** Characters of the compiler's output that an error shows. */
const OUTPUT_CHARACTERS = 1000;
const OWNER_ONLY = { recursive: true, mode: 0o700 } as const;
const FORCE = { recursive: true, force: true } as const;

/** A binary that does not load yet. */
export interface WantedBinary {
  /** Its file name, with the platform and the key of its sources. */
  readonly name: string;
  /** Path of its sources. */
  readonly sources: string;
  /** Loads a file. Throws if it is missing, or was built for another C library. */
  load(path: string): void;
}

/** Returns the path from which the binary was loaded, or undefined if none loads. */
export function loadFirst(binary: WantedBinary, folders: readonly string[]): string | undefined {
  for (const path of folders.map((folder) => join(folder, binary.name))) {
    try {
      binary.load(path);
      return path;
    } catch {
      continue;
    }
  }
  return undefined;
}

/** Returns the user's cache, and a private temporary one for users who cannot write the former. */
export function cacheFolders(): string[] {
  const temporary = temporaryHome();
  const homes = [...userHomes(), ...(isPrivate(temporary) ? [temporary] : [])];
  return homes.map((home) => join(home, 'kvs'));
}

function userHomes(): string[] {
  try {
    return [process.env['XDG_CACHE_HOME'] || join(homedir(), '.cache')].filter(isAbsolute);
  } catch {
    // The user has no entry in the password file.
    return [];
  }
}

function temporaryHome(): string {
  return resolve(tmpdir(), `kvs-cache-${process.geteuid?.()}`);
}

/** Another user could have created a temporary directory, to make this process run its code. */
function isPrivate(path: string): boolean {
  try {
    const found = fs.lstatSync(path);
    return found.isDirectory() && found.uid === process.geteuid?.() && (found.mode & 0o077) === 0;
  } catch {
    return false;
  }
}

function canWrite(folder: string): boolean {
  try {
    fs.mkdirSync(folder, OWNER_ONLY);
    fs.accessSync(folder, fs.constants.W_OK);
    return true;
  } catch {
    return false;
  }
}

function writableFolder(): string {
  const folder =
    cacheFolders().find(canWrite) ??
    (canWrite(temporaryHome()) ? cacheFolders().find(canWrite) : undefined);
  if (folder !== undefined) return folder;
  const places = [...userHomes(), temporaryHome()].join(' or ');
  throw noEngine(
    `a compiled one cannot be kept in ${places}`,
    'Set XDG_CACHE_HOME to a directory that this user can write',
  );
}

/**
 * Compiles the binary into the cache, or waits for the process that does, and loads it. Resolves to
 * its path. `onCompile` gets a line for the log. Throws StorageError NO_ENGINE.
 */
export async function compileOnce(
  binary: WantedBinary,
  onCompile: (line: string) => void,
): Promise<string> {
  const signal = AbortSignal.timeout(COMPILE_MS);
  await runCompiler(['--version'], signal).catch((cause: unknown) => {
    const remedy =
      'Install g++ (Debian, Ubuntu, Alpine) or gcc-c++ (Fedora), or run `xcode-select --install` ' +
      '(macOS)';
    throw noEngine(`there is no C++ compiler (${compilerCommand()})`, remedy, cause);
  });
  const folder = writableFolder();
  onCompile(`compiling the storage engine into ${folder}, once; this can take a minute`);
  const lock = join(folder, `${binary.name}.lock`);
  try {
    for (;;) {
      const path = loadFirst(binary, [folder]);
      if (path !== undefined) return path;
      if (tryLock(lock)) return await compileLocked(binary, lock, signal);
      await sleep(TOUCH_MS, undefined, { signal });
    }
  } catch (error) {
    const { stderr, message } = toError(error) as Error & { stderr?: string };
    const cause = signal.aborted ? `it took ${COMPILE_MS / 60_000} minutes` : stderr || message;
    const what = `compiling one in ${folder} has failed: ${cause.slice(0, OUTPUT_CHARACTERS)}`;
    const remedy =
      'Fix that error, or set CXX to another compiler, or XDG_CACHE_HOME to another directory';
    throw noEngine(what.trim(), remedy, error);
  }
}

/**
 * The lock only saves CPU time and memory. If two processes both believe that they hold it, each
 * compiles in its own directory, and replaces the binary in one step.
 */
function tryLock(lock: string): boolean {
  if (isOlder(lock, STALE_MS)) fs.rmSync(lock, FORCE);
  try {
    fs.writeFileSync(lock, '', { flag: 'wx' });
    return true;
  } catch (error) {
    if (systemCode(error) === 'EEXIST') return false;
    throw error;
  }
}

/** Also true for a time in the future, because the clock may have been set back. */
function isOlder(path: string, ms: number): boolean {
  const found = fs.statSync(path, { throwIfNoEntry: false });
  return found !== undefined && Math.abs(Date.now() - found.mtimeMs) > ms;
}

async function compileLocked(
  binary: WantedBinary,
  lock: string,
  timeout: AbortSignal,
): Promise<string> {
  const folder = dirname(lock);
  const touching = setInterval(() => fs.utimes(lock, new Date(), new Date(), ignore), TOUCH_MS);
  const ended = new AbortController();
  const own = [lock];
  const cleanUp = (): void => {
    clearInterval(touching);
    ended.abort();
    for (const path of own) fs.rmSync(path, { ...FORCE, maxRetries: 3 });
  };
  // A daemon that gets a signal before it is ready exits at once.
  process.once('exit', cleanUp);
  try {
    for (const name of fs.readdirSync(folder).filter((one) => one.startsWith(WORK))) {
      if (isOlder(join(folder, name), COMPILE_MS)) own.push(join(folder, name));
    }
    const directory = fs.mkdtempSync(join(folder, WORK));
    own.push(directory);
    const built = await compile(
      binary.sources,
      directory,
      AbortSignal.any([timeout, ended.signal]),
    );
    binary.load(built);
    // After a power loss, a binary that lacks its end would crash each process that loads it.
    const file = await fs.promises.open(built);
    await file.sync().finally(() => file.close());
    const path = join(folder, binary.name);
    fs.renameSync(built, path);
    return path;
  } finally {
    process.off('exit', cleanUp);
    cleanUp();
  }
}

function ignore(): void {}

function noEngine(why: string, remedy: string, cause?: unknown): StorageError {
  const message =
    `No storage engine loads on this ${process.platform}-${process.arch} machine, ` +
    `and ${why}. No data was changed. ${remedy}.`;
  return new StorageError('NO_ENGINE', message, { cause });
}
