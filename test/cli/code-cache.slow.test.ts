// The programs start from cached code, and no state of that cache changes what they do.
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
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

test.each(['server', 'viewleader'])(
  'a killed kvs-%s leaves a cache that it accepts',
  async (name) => {
    const { HOME } = user();
    const program = join(LOADER, `../kvs-${name}.js`);
    const args = [
      program,
      '--listen',
      '127.0.0.1:0',
      '--http',
      '127.0.0.1:0',
      '--data-dir',
      'data',
    ];
    const stamps = [];
    for (const end of ['SIGKILL', 'SIGTERM', 'SIGKILL'] as const) {
      const all = name === 'server' ? [...args, '--dev'] : args;
      const child = spawn(process.execPath, all, {
        cwd: HOME,
        env: { HOME },
        stdio: ['ignore', 'pipe', 'ignore'],
      });
      await once(child.stdout, 'data');
      child.kill(end);
      await once(child, 'close');
      stamps.push(fs.statSync(join(HOME, '.cache/kvs-code', name), { bigint: true }).mtimeNs);
    }
    expect(new Set(stamps).size).toBe(1);
  },
);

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
