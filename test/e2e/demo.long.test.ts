import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

import { expect, test } from '@jest/globals';

import { Exit } from '../../src/cli/exit-code.js';
import { waitFor } from '../../src/tools/harness/local-cluster.js';
import { afterTest } from './support.js';

const root = fileURLToPath(new URL('../..', import.meta.url));
const DEMO = join(root, 'dist/tools/demo/main.js');
const DAEMONS = 4;

function directories(): string[] {
  const runs = join(root, '.kvs-run');
  return existsSync(runs) ? readdirSync(runs) : [];
}

function isRunning(pid: number): boolean {
  try {
    return process.kill(pid, 0);
  } catch {
    return false;
  }
}

test('the demo passes its checks, fits 100 columns, and numbers servers', async () => {
  const { stdout } = await promisify(execFile)(process.execPath, [DEMO]);
  expect(stdout).toMatch(/^committed .* by two-phase commit between/m);
  expect(stdout).toMatch(/^epoch \d+: 4 servers; moved /m);
  // These two commands print ids and directories.
  const rest = stdout.replace(/^\$ kvs-client status.*?^no data is lost$/ms, '');
  expect(rest).not.toMatch(/.{101}|server-\d|[\da-f]{8}-[\da-f]{4}-/);
}, 600_000);

// With --keep the daemons do not receive the terminal's signals, so the demo must stop them.
test.each(['SIGINT', 'SIGHUP'] as const)('%s ends the demo and leaves nothing', async (signal) => {
  const before = directories();
  const demo = spawn(process.execPath, [DEMO, '--keep']);
  const ended = once(demo, 'exit');
  let said = '';
  demo.stdout.on('data', (chunk) => (said += String(chunk)));
  const pids = (): number[] => Array.from(said.matchAll(/: pid (\d+)/g), ([, pid]) => Number(pid));
  afterTest(() => {
    demo.kill('SIGTERM');
    for (const pid of pids().filter(isRunning)) process.kill(pid, 'SIGKILL');
  });
  await waitFor('the cluster of the demo', 50_000, () => pids().length === DAEMONS);
  demo.kill(signal);
  expect(await ended).toEqual([Exit.Interrupted, null]);
  expect(pids().filter(isRunning)).toEqual([]);
  expect(directories()).toEqual(before);
});
