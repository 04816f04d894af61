// Each documented way to install kvs, outside the checkout, and a cluster of what it has installed.
import { execFile, execFileSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';

import { examplesIn, patient, shellLinesIn } from '../e2e/example-project.js';
import { tarballs } from '../support/packages.js';

jest.setTimeout(900_000);

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
const directory = mkdtempSync(join(tmpdir(), 'kvs-install-'));
const clone = join(directory, 'kvs');
const prefix = join(directory, 'global');

/** Prints what `get` has read. The cluster runs until the script ends. */
const CLUSTER = `
  trap 'kill $(jobs -p); wait' EXIT
  kvs-viewleader --listen 127.0.0.1:0 --http 127.0.0.1:0 --ports-file ports.json &> leader.log &
  until [ -e ports.json ]; do kill -0 $!; sleep 0.1; done
  leader=$(node -p 'require("./ports.json").listen')
  for n in 1 2 3; do kvs-server --leader "$leader" --data-dir server-$n &> server-$n.log & done
  export KVS_URL=kvs://$leader KVS_TIMEOUT=60s
  kvs-client rebalance wait --servers 3 >&2
  kvs-client set alice 100 >&2
  kvs-client setr alice 70 erin 30 >&2
  echo "$(kvs-client get erin)"`;

async function run(cwd: string, script: string): Promise<string> {
  const own = Object.entries(process.env).filter(([name]) => !/^(?:KVS_|NODE_OPTIONS)/.test(name));
  const env = {
    ...Object.fromEntries(own),
    npm_config_prefer_offline: 'true',
    npm_config_audit: 'false',
    npm_config_prefix: prefix,
    PATH: `${cwd}/node_modules/.bin:${process.env['PATH']}`,
  };
  mkdirSync(cwd, { recursive: true });
  return (await promisify(execFile)('bash', ['-ec', script], { cwd, env })).stdout;
}

function documented(page: string, pattern: RegExp): string {
  return shellLinesIn(page).find((line) => pattern.test(line))!;
}

async function expectProgramsAndLibrary(cwd: string): Promise<void> {
  const [hello = '', cache = '', , itsTest = ''] = examplesIn('README.md').map(patient);
  writeFileSync(join(cwd, 'hello.mjs'), hello);
  writeFileSync(join(cwd, 'cache.mjs'), cache);
  writeFileSync(join(cwd, 'cache.test.mjs'), itsTest);
  expect(await run(cwd, `${CLUSTER}\nnode hello.mjs`)).toBe('30\nhello\n');
  expect(await run(cwd, 'node --test cache.test.mjs')).toContain('pass 1');
}

// A repository of the working tree, so that changes are tested before they are committed.
beforeAll(async () => {
  const list = ['ls-files', '-z', '--cached', '--others', '--exclude-standard'];
  for (const path of execFileSync('git', list, { cwd: ROOT, encoding: 'utf8' }).split('\0')) {
    if (path === '' || !existsSync(join(ROOT, path))) continue;
    cpSync(join(ROOT, path), join(clone, path), { verbatimSymlinks: true });
  }
  const author = '-c user.name=a -c user.email=a@example.com';
  await run(clone, `git init -q && git add . && git ${author} commit -q --no-gpg-sign -m a`);
});

afterAll(() => rmSync(directory, { recursive: true, force: true }));

test('the tarballs', async () => {
  const cwd = join(directory, 'from-tarballs');
  await run(cwd, `npm init -y && npm install ${Object.values(tarballs()).join(' ')}`);
  await expectProgramsAndLibrary(cwd);
});

test('a git URL in a project, also after it has been installed from its lock file', async () => {
  const cwd = join(directory, 'from-git');
  await run(cwd, documented('README.md', /npm install /));
  await run(cwd, `node -e 'require("@kvsdb/client/keyv"), require("@kvsdb/server")' && npm ls`);
  await run(cwd, 'npm install picocolors && NODE_ENV=production npm ci --omit=dev');
  await expectProgramsAndLibrary(cwd);
});

test('a git URL with --global, also over a former installation', async () => {
  const install = documented('docs/install.md', /npm install --global "git/);
  for (const name of ['first', 'second']) {
    await run(clone, install);
    expect(await run(join(directory, name), `PATH=${prefix}/bin:$PATH${CLUSTER}`)).toBe('30\n');
  }
});
