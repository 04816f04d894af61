// What the documents tell a reader to type works, and what they list is what there is.
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

import { expect, jest, test } from '@jest/globals';

import { CODES } from '../../src/core/common/codes.js';
import { packedPage } from '../support/packages.js';
import { compile, examplesIn, patient, projectWith, shellLinesIn } from './example-project.js';
import { startCluster, temporaryDirectory } from './support.js';

jest.setTimeout(180_000);

const run = promisify(execFile);
const root = fileURLToPath(new URL('../..', import.meta.url));

/** Lines of the shell blocks of a page that call `kvs-client`. */
function commandsIn(page: string): string[] {
  return shellLinesIn(page).filter((line) => line.startsWith('kvs-client '));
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
    env: { ...process.env, KVS_LEADER: cluster.leaderAddress },
  });
});

test('the first commands of the README print what their comments say', async () => {
  const cluster = await startCluster(0);
  const env = { ...process.env, KVS_LEADER: cluster.leaderAddress, KVS_TIMEOUT: '60s' };
  for (let started = 0; started < 3; started++) cluster.spawnServer();
  const lines = shellLinesIn('README.md').filter((line) => /^bin\/kvs-(client|server)/.test(line));
  expect(lines.join()).toMatch(/kvs-server.*# epoch .* moved .* two-phase commit/);
  for (const line of lines) {
    if (line.startsWith('bin/kvs-server')) cluster.spawnServer();
    else {
      const { stdout } = await run('bash', ['-c', line], { cwd: root, env });
      const comment = /# (.*)/.exec(line)?.[1] ?? '…';
      expect(stdout).toMatch(new RegExp(`^${comment.replaceAll('…', '.*')}$`, 's'));
    }
  }
});

test.each([
  'scripts/docs/home.md',
  'docs/README.md',
  'docs/first-program.md',
  'docs/nodejs.md',
  'docs/causal.md',
])('the examples in %s print what their comments say', async (page) => {
  const cluster = await startCluster(3);
  const program = examplesIn(page).join('\n');
  const directory = projectWith('example.mts', patient(program));
  compile(directory, 'example.mts', 'nodenext');
  const env = { PATH: process.env['PATH'], KVS_URL: `kvs://${cluster.leaderAddress}` };
  const { stdout } = await run(process.execPath, ['example.mjs'], { cwd: directory, env });
  const said = Array.from(program.matchAll(/console\.log\(.*; \/\/ (.*\n)/g), ([, line]) => line);
  expect(stdout).toBe(said.join(''));
});

test.each(['kvs-viewleader', 'kvs-server', 'kvs-client'])(
  'docs/configuration.md has the options of %s',
  async (program) => {
    const page = packedPage('docs/configuration.md');
    const env = { PATH: process.env['PATH'], COLUMNS: '100', NO_COLOR: '1' };
    const { stdout } = await run(process.execPath, [`bin/${program}.js`, '--help'], {
      cwd: root,
      env,
    });
    expect(page).toContain(stdout.trimEnd());
  },
);

test('docs/errors.md has every code with which an operation is refused', () => {
  const page = packedPage('docs/errors.md');
  const names = Object.values(CODES).map(({ name }) => name);
  expect(names.filter((name) => !page.includes(`| \`${name}\` |`))).toEqual(['OK']);
});

// newcomer.test.ts runs those of the README.
test('docs/install.md sets up a project with the commands of the README', () => {
  const lines = shellLinesIn('docs/install.md').filter((line) => /^(?:npm init|npx) /.test(line));
  expect(lines).toHaveLength(2);
  expect(shellLinesIn('README.md')).toEqual(expect.arrayContaining(lines));
});
