import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';

import { expect } from '@jest/globals';

import { connect, type KvsClient } from '../../../src/client/index.js';
import { environment, waitFor } from '../../../src/embedded/daemon.js';
import { type EmbeddedClient, open } from '../../../src/embedded/index.js';
import { readOwner } from '../../../src/embedded/owner.js';
import { BIN } from '../../../src/embedded/programs.js';
import { afterTest } from '../support.js';

export const timeoutMs = 30_000;
export const FREE = '127.0.0.1:0';

export async function opened(dataDir: string): Promise<EmbeddedClient> {
  const kvs = await open({ dataDir, timeoutMs });
  afterTest(() => kvs.close());
  return kvs;
}

/** Returns the process id of the directory's last owner. */
export function ownerOf(dataDir: string): number {
  return readOwner(dataDir)!.pid;
}

/** Waits until the process has exited. It may have no parent that collects it. */
export function untilGone(pid: number): Promise<void> {
  return waitFor(`the end of process ${pid}`, timeoutMs, () => {
    try {
      process.kill(pid, 0);
    } catch {
      return true;
    }
    return /^\s*Z/.test(stateOf(pid));
  });
}

function stateOf(pid: number): string {
  const file = `/proc/${pid}/stat`;
  return existsSync(file) ? readFileSync(file, 'utf8').replace(/.*\)/s, '') : '';
}

/** Starts a command that ends with the test, and gathers its output. */
export function start(
  [command = '', ...args]: readonly string[],
  env: Record<string, string> = {},
  detached = false,
) {
  const child = spawn(command, args, { env: environment(env), detached });
  const said = { stdout: '', stderr: '' };
  child.stdout.on('data', (chunk) => (said.stdout += chunk));
  child.stderr.on('data', (chunk) => (said.stderr += chunk));
  const ended = once(child, 'close').then(([code]) => ({ code, ...said }));
  afterTest(async () => void (await (child.kill('SIGKILL'), ended)));
  const says = (pattern: RegExp): Promise<void> =>
    waitFor(String(pattern), timeoutMs, () => {
      if (child.exitCode !== null) throw new Error(`the process has ended: ${said.stderr}`);
      return pattern.test(said.stdout);
    });
  return { child, said, ended, says };
}

export function program(name: string, ...args: string[]): string[] {
  return [process.execPath, join(BIN, `${name}.js`), ...args];
}

/** Returns the command of an application that has opened the directory as `kvs`. */
export function application(dataDir: string, code: string): string[] {
  const script = `import { open } from '${join(BIN, '../dist/embedded/index.js')}';
    const kvs = await open({ dataDir: '${dataDir}', timeoutMs: ${timeoutMs} }); ${code}`;
  return [process.execPath, '--input-type=module', '-e', script];
}

export async function startDev(args: readonly string[], env: Record<string, string> = {}) {
  const dev = start(program('kvs-server', '--dev', '--listen', FREE, ...args), env);
  await dev.says(/\n/);
  const url = dev.said.stdout.trim().replace('KVS_URL=', '');
  const kvs = await connect(url, { timeoutMs });
  afterTest(() => kvs.close({ timeoutMs: 0 }));
  return { ...dev, url, kvs };
}

const KINDS = ['hashed', 'ordered', 'causal'] as const;

export async function fill(kvs: KvsClient): Promise<void> {
  await kvs.withLock('job', (lock) => kvs.set('key', 'default', { under: lock }));
  for (const kind of KINDS) {
    await kvs.admin.namespaces.create(kind, { kind });
    await kvs.namespace(kind).set('key', kind);
  }
}

export async function expectFilled(kvs: KvsClient): Promise<void> {
  for (const name of ['default', ...KINDS]) {
    expect((await kvs.namespace(name).text().get('key'))?.value).toBe(name);
  }
}
