// A few runs of the simulator. `make sim` runs more.
import { execFile } from 'node:child_process';
import process from 'node:process';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

import { expect, test } from '@jest/globals';

const SIMULATOR = fileURLToPath(new URL('../../dist/tools/sim/main.js', import.meta.url));

test('three simulated clusters with faults keep every promise', async () => {
  const args = [SIMULATOR, '--seeds', '3', '--seed-from', '1'];
  const { stdout } = await promisify(execFile)(process.execPath, args);
  expect(stdout).toMatch(/\b0 failed/);
}, 180_000);
