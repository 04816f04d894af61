import { execFile } from 'node:child_process';
import process from 'node:process';
import { promisify } from 'node:util';

import { expect, test } from '@jest/globals';

test('the storage agrees with a model through compactions, kills and restarts', async () => {
  const args = ['dist/tools/chaos/main.js', 'storage', '--seed', '1', '--seeds', '4'];
  const { stdout } = await promisify(execFile)(process.execPath, args);
  expect(stdout.match(/writes agree with the model/g)).toHaveLength(4);
}, 600_000);
