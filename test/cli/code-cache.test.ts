// kvs-client starts from cached code, and no state of that cache changes what it does.
import { spawnSync } from 'node:child_process';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { afterAll, expect, test } from '@jest/globals';

const LOADER = fileURLToPath(new URL('../../bin/code-cache.js', import.meta.url));
const root = fs.mkdtempSync(join(tmpdir(), 'kvs-code-'));
afterAll(() => fs.rmSync(root, { recursive: true }));

/** Returns a user with a script. A run returns its output, and whether it has written the cache. */
function user() {
  const HOME = fs.mkdtempSync(join(root, 'home-'));
  const [script, cache] = [join(HOME, 'script.cjs'), join(HOME, '.cache/kvs-code/test')];
  const install = (word: string) => fs.writeFileSync(script, `module.exports = () => '${word}';`);
  const stamp = () => (fs.existsSync(cache) ? fs.statSync(cache, { bigint: true }).mtimeNs : 0n);
  const run = (...argv: string[]) => {
    const before = stamp();
    const code = `require(process.argv[1])(process.argv[2], 'test', ${JSON.stringify(argv)})()`;
    const done = spawnSync(process.execPath, ['-p', code, LOADER, script], { env: { HOME } });
    return [`${done.stderr}${done.stdout}`.trim(), stamp() !== before];
  };
  install('old');
  return { HOME, cache, install, run };
}

test('the first run of each command adds to the cache', () => {
  const { run } = user();
  expect([run('get', 'a'), run('-n', 'x', 'get', 'b'), run('set'), run('get')]).toEqual([
    ['old', true],
    ['old', false],
    ['old', true],
    ['old', false],
  ]);
});

test('another script of the same length does not run the cached code', () => {
  const { run, install } = user();
  run();
  install('new');
  expect(run()).toEqual(['new', true]);
});

test.each<[string, (bytes: Buffer) => Buffer]>([
  ['changed', (bytes) => Buffer.from(bytes.toString('latin1').replace('old', 'bad'), 'latin1')],
  ['cut', (bytes) => bytes.subarray(0, -9)],
  ['empty', () => Buffer.alloc(0)],
])('a %s cache is replaced', (_, damage) => {
  const { run, cache } = user();
  run();
  fs.writeFileSync(cache, damage(fs.readFileSync(cache)));
  expect(run()).toEqual(['old', true]);
});

test('a cache that cannot be written is no error', () => {
  const { run, HOME } = user();
  fs.writeFileSync(join(HOME, '.cache'), '');
  expect(run()).toEqual(['old', false]);
});

test('a home that others can write has no cache', () => {
  const { run, HOME } = user();
  fs.chmodSync(HOME, 0o777);
  expect(run()).toEqual(['old', false]);
});
