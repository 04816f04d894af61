// What the documents tell a reader to type works, and what they list is what there is.
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';
import { createInterface } from 'node:readline';
import { text as textOf } from 'node:stream/consumers';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

import { expect, jest, test } from '@jest/globals';

import { compile, examplesIn, projectWith } from './example-project.js';
import { afterTest, startCluster, temporaryDirectory } from './support.js';

jest.setTimeout(180_000);

const run = promisify(execFile);
const root = fileURLToPath(new URL('../..', import.meta.url));

/** Lines of the shell blocks of a page that call `kvs-client`. */
function commandsIn(page: string): string[] {
  const text = readFileSync(join(root, page), 'utf8');
  return Array.from(text.matchAll(/^```sh\n(.*?)^```$/gms)).flatMap(([, block = '']) =>
    block.split('\n').filter((line) => line.startsWith('kvs-client ')),
  );
}

test.each([
  'docs/first-cluster.md',
  'docs/namespaces.md and docs/command-line.md',
  'docs/ordered.md',
])('the commands in %s work', async (pages) => {
  const cluster = await startCluster(3);
  const commands = pages.split(' and ').flatMap(commandsIn);
  expect(commands.length).toBeGreaterThan(5);
  const client = `kvs-client() { "${process.execPath}" "${join(root, 'bin/kvs-client.js')}" "$@"; }`;
  const script = [client, 'set -e', ...commands].join('\n');
  const directory = temporaryDirectory();
  // The files that they read are in the project; what they write goes elsewhere.
  const there = `cp -r "${join(root, 'data')}" . && ${script}`;
  await run('bash', ['-c', there], {
    cwd: directory,
    env: { ...process.env, KVS_LEADER: cluster.leaderAddress, KVS_TIMEOUT: '20s' },
  });
});

/** Gives the calls of an example the time that an overloaded machine needs. */
const patient = (code: string): string =>
  code.replace('connect()', 'connect({ timeoutMs: 60_000 })');

test('the examples in docs/nodejs.md print what their comments say', async () => {
  const cluster = await startCluster(3);
  const program = examplesIn('docs/nodejs.md').join('\n');
  const directory = projectWith('example.mts', patient(program));
  compile(directory, 'example.mts', 'nodenext');
  const env = { PATH: process.env['PATH'], KVS_URL: `kvs://${cluster.leaderAddress}` };
  const { stdout } = await run(process.execPath, ['example.mjs'], { cwd: directory, env });
  const said = Array.from(program.matchAll(/console\.log\(.*; \/\/ (.*\n)/g), ([, line]) => line);
  expect(stdout).toBe(said.join(''));
});

test('the README leads from an empty folder to a tested service', async () => {
  const [hello = '', cache = '', service = '', itsTest = ''] = examplesIn('README.md').map(patient);
  const cwd = projectWith('cache.mjs', cache);
  writeFileSync(join(cwd, 'hello.mjs'), hello);
  writeFileSync(join(cwd, 'cache.test.mjs'), itsTest);
  const onFreePort = '.listen(0, function () { console.log(this.address().port); })';
  writeFileSync(join(cwd, 'service.mjs'), service.replace('.listen(3000)', onFreePort));

  /** Starts a program that runs until the test ends, and returns its first line. */
  const start = async (...args: string[]): Promise<string> => {
    const child = spawn(process.execPath, args, { cwd, env: { TMPDIR: cwd } });
    const exited = once(child, 'exit');
    afterTest(async () => {
      child.kill('SIGKILL');
      await exited;
    });
    for await (const line of createInterface(child.stdout)) return line;
    throw new Error(await textOf(child.stderr));
  };

  const server = 'node_modules/@kvsdb/server/bin/kvs-server.js';
  const [, KVS_URL] = (await start(server, '--dev', '--listen', '127.0.0.1:0')).split('=');
  const { stdout } = await run(process.execPath, ['hello.mjs'], { cwd, env: { KVS_URL } });
  expect(stdout).toBe('hello\n');

  const page = await fetch(`http://127.0.0.1:${await start('service.mjs')}`);
  expect(await page.text()).toMatch(/^rendered at /);

  const tested = await run(process.execPath, ['--test', 'cache.test.mjs'], { cwd });
  expect(tested.stdout).toContain('pass 1');
});

test.each(['kvs-viewleader', 'kvs-server', 'kvs-client'])(
  'docs/configuration.md has the options of %s',
  async (program) => {
    const page = readFileSync(join(root, 'docs/configuration.md'), 'utf8');
    const env = { PATH: process.env['PATH'], COLUMNS: '100', NO_COLOR: '1' };
    const { stdout } = await run(process.execPath, [`bin/${program}.js`, '--help'], {
      cwd: root,
      env,
    });
    // Otherwise run: node scripts/configuration.mjs
    expect(page).toContain(stdout.trimEnd());
  },
);
