import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { accessSync, closeSync, constants, openSync } from 'node:fs';
import { delimiter, resolve } from 'node:path';
import process from 'node:process';

import { Child } from '../../embedded/child.js';
import { freePort } from './free-port.js';

const running = new Set<ChildProcess>();

process.once('exit', () => {
  for (const child of running) child.kill('SIGKILL');
});

/** Returns the path of a program; null if it is not installed. */
export function programPath(name: string): string | null {
  for (const folder of (process.env['PATH'] ?? '').split(delimiter)) {
    const path = resolve(folder, name);
    try {
      accessSync(path, constants.X_OK);
      return path;
    } catch {
      continue;
    }
  }
  return null;
}

/** A server that is stopped at the end, even if this process exits early. */
export class Spawned extends Child {
  protected readonly stopMs = 5000;

  constructor(
    program: string,
    args: readonly string[],
    child = spawn(program, args, { stdio: 'ignore' }),
  ) {
    super();
    this.child = child;
    running.add(child);
    child.once('exit', () => running.delete(child));
    child.once('error', () => running.delete(child));
  }
}

/** Starts a command whose output is appended to `logFile`. Throws if it is not installed. */
export function spawnLogged([program = '', ...args]: readonly string[], logFile: string): Spawned {
  if (programPath(program) === null) throw new Error(`there is no ${program} on PATH`);
  const log = openSync(logFile, 'a');
  try {
    return new Spawned(program, args, spawn(program, args, { stdio: ['ignore', log, log] }));
  } finally {
    closeSync(log);
  }
}

/** Runs a program and returns its standard output. Throws if it fails. */
export async function output(
  program: string,
  args: readonly string[],
  env: Readonly<Record<string, string>> = {},
): Promise<string> {
  const child = spawn(program, args, { env: { ...process.env, ...env } });
  running.add(child);
  const parts: Record<'out' | 'err', string> = { out: '', err: '' };
  child.stdout.on('data', (chunk: Buffer) => (parts.out += chunk.toString()));
  child.stderr.on('data', (chunk: Buffer) => (parts.err += chunk.toString()));
  const [code] = (await once(child, 'close')) as [number | null];
  running.delete(child);
  if (code === 0) return parts.out;
  throw new Error(`${program} ${args.join(' ')} ended with ${code}: ${parts.err.trim()}`);
}

/** Returns ports that are currently free. */
export function freePorts(count: number): Promise<number[]> {
  return Promise.all(Array.from({ length: count }, freePort));
}
