// Proves that the run against the model finds what once gave wrong answers beyond the cache.
import { execFileSync, spawnSync, type SpawnSyncOptions } from 'node:child_process';
import { cpSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import process from 'node:process';

import { expect, test } from '@jest/globals';

import { temporaryDirectory } from './support.js';

/** The beginning of the branch with which a compaction takes all versions of its last key. */
const FIX =
  '      } else if (end != NULL && user_cmp->Compare(file_limit, user_end) > 0) {\n        //';

async function copyOfBuild(filter = (_path: string) => true): Promise<string> {
  const root = await temporaryDirectory();
  const copy = { recursive: true, filter };
  for (const name of ['dist', 'package.json']) cpSync(name, join(root, name), copy);
  symlinkSync(resolve('node_modules'), join(root, 'node_modules'));
  return root;
}

function expectFound(options: SpawnSyncOptions, ...args: string[]): void {
  const run = ['dist/tools/chaos/main.js', 'storage', ...args];
  const { status, stderr } = spawnSync(process.execPath, run, options);
  expect(String(stderr)).toMatch(/Error: .* (?:gave .* instead of|records where)/);
  expect(status).toBe(1);
}

test.each([
  ['that was in memory', 'new-keys.js', 'filter === null ||', 'true ||'],
  ['that was loaded', 'new-keys.js', ' || key <= last', ''],
  ['with an old tombstone', 'stored-rows.js', 'this.counts.has(bucket)', 'this.has(bucket)'],
])(
  'within a minute, the model finds the load of a key %s',
  async (_, name, right, wrong) => {
    const cwd = await copyOfBuild();
    const path = join(cwd, 'dist/storage/engine', name);
    const parts = readFileSync(path, 'utf8').split(right);
    expect(parts).toHaveLength(2);
    writeFileSync(path, parts.join(wrong));
    expectFound({ cwd, timeout: 60_000 }, '--seconds', '60');
  },
  120_000,
);

test('the model finds a compaction that takes only some versions of a key', async () => {
  const root = await copyOfBuild((path) => !path.endsWith('.node'));
  const path = join(root, 'dist/leveldb/sources.json');
  const { files, units } = JSON.parse(readFileSync(path, 'utf8'));
  const name = 'deps/leveldb/leveldb-1.20/db/version_set.cc';
  expect(files[name].split(FIX)).toHaveLength(2);
  files[name] = files[name].replace(FIX, '} else if (false) { //');
  writeFileSync(path, JSON.stringify({ files, units }));

  const options = { cwd: root, env: { ...process.env, XDG_CACHE_HOME: root, TMPDIR: root } };
  const compile = "import('./dist/storage/leveldb.js').then((it) => it.loadEngine(() => {}))";
  execFileSync(process.execPath, ['-e', compile], options);
  expectFound(options, '--seeds', '30');
}, 1_800_000);
