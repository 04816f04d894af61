import { execFileSync } from 'node:child_process';
import { chmodSync, mkdirSync, mkdtempSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { afterAll, expect, test } from '@jest/globals';

import { openStore } from '../../src/leader/stores.js';
import { SILENT } from '../../src/runtime/logger.js';

const directory = mkdtempSync(join(tmpdir(), 'kvs-stores-'));
afterAll(() => rmSync(directory, { recursive: true }));

test('the advice for a directory that others may write to changes only that one', async () => {
  const folders = ['kvs state', 'kvs'].map((name) => join(directory, name));
  for (const folder of folders) {
    mkdirSync(folder);
    chmodSync(folder, 0o777);
  }
  const options = { viewStore: folders[0]!, certsDir: 'certs' };
  const { code, hint } = await openStore(options, SILENT).catch((error) => error);
  expect(code).toBe('VIEW_STORE_INSECURE');
  execFileSync('sh', ['-c', /`(.*)`/.exec(hint)![1]!], { cwd: directory });
  expect(folders.map((folder) => statSync(folder).mode & 0o777)).toEqual([0o755, 0o777]);
});
