// The first steps of a new user, with the commands and the code of the documents, in an empty folder.
// Only the ports and the timeouts differ. `make release` runs this file with the released packages.
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  cpSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';

import { examplesIn, patient, shellLinesIn } from './example-project.js';
import { tarballs } from '../support/packages.js';

jest.setTimeout(300_000);

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
const read = (...path: string[]): string => readFileSync(join(...path), 'utf8');
const lineOf = (page: string, pattern: RegExp): string => {
  const line = shellLinesIn(page).find((one) => pattern.test(one));
  if (line === undefined) throw new Error(`${page} has no command like ${pattern}`);
  return line;
};

let directory: string;
let cwd: string;
let store: Awaited<ReturnType<typeof startDev>>;
const stops: (() => Promise<unknown>)[] = [];

function environment(more: object = {}): NodeJS.ProcessEnv {
  const own = Object.entries(process.env).filter(([name]) => !/^(?:KVS_|NODE_OPTIONS)/.test(name));
  const npm = { npm_config_prefer_offline: 'true', npm_config_audit: 'false' };
  // npx must not download a package that has the name of a missing program.
  const npx = { npm_config_yes: 'false' };
  return { ...Object.fromEntries(own), ...npm, ...npx, TMPDIR: directory, ...more };
}

/** Runs a command with the programs of the package on PATH, and resolves to its output. */
async function run(command: string, KVS_URL = store.url): Promise<string> {
  const PATH = `${join(cwd, 'node_modules/.bin')}:${process.env['PATH']}`;
  const env = environment({ PATH, KVS_URL, KVS_TIMEOUT: '60s' });
  return (await promisify(execFile)('sh', ['-c', command], { cwd, env })).stdout;
}

/** Starts a command that runs until the tests end. Resolves to the first group of each pattern. */
function start(command: string, ...patterns: RegExp[]): Promise<string[]> {
  // In a process group, because npx does not pass signals on.
  const child = spawn('sh', ['-c', command], { cwd, env: environment(), detached: true });
  const closed = once(child, 'close');
  stops.push(async () => {
    if (child.exitCode === null) process.kill(-child.pid!, 'SIGKILL');
    await closed;
  });
  return new Promise((resolve, reject) => {
    let output = '';
    const onData = (chunk: Buffer): void => {
      output += chunk.toString();
      const found = patterns.flatMap((pattern) => pattern.exec(output)?.[1] ?? []);
      if (found.length === patterns.length) resolve(found);
    };
    for (const stream of [child.stdout, child.stderr]) stream.on('data', onData);
    child.on('close', () => reject(new Error(`${command} has exited: ${output}`)));
  });
}

async function startDev() {
  const [url = '', page = '', etcd = ''] = await start(
    `${lineOf('README.md', /kvs-server --dev$/)} --listen 127.0.0.1:0`,
    /KVS_URL=(\S+)\n/,
    /the console is at (\S+)\n/,
    /clients connect to (\S+)\n/,
  );
  return { url, page, etcd };
}

/** Returns the packages of the AWS SDK in the lock file of a project, with their versions. */
function sdkIn(project: string): string[] {
  const { packages } = JSON.parse(read(project, 'package-lock.json'));
  const paths = Object.keys(packages).filter((path) => /@(?:aws|smithy)[^/]*\/[^/]+$/.test(path));
  return paths.map((path) => `${path} ${packages[path].version}`);
}

beforeAll(async () => {
  directory = mkdtempSync(join(tmpdir(), 'kvs-newcomer-'));
  cwd = join(directory, 'app');
  mkdirSync(cwd);
  const install = lineOf('docs/install.md', /npm install .*\.tgz/);
  for (const path of install.match(/\S+\.tgz/g) ?? []) {
    const packed = Object.values(tarballs()).find((one) => basename(one) === basename(path));
    if (packed === undefined) throw new Error(`install.md names ${path}, which was not packed`);
    cpSync(packed, join(cwd, path));
  }
  await run(`npm init -y && ${install}`, '');
  store = await startDev();
});

afterAll(async () => {
  await Promise.all(stops.map((stop) => stop()));
  rmSync(directory, { recursive: true, force: true });
});

test('the programs and packages have the version of the sources', async () => {
  const { version } = JSON.parse(read(ROOT, 'package.json'));
  for (const name of ['kvs-server', 'kvs-viewleader', 'kvs-client']) {
    expect((await run(`${name} --version`)).split(/\s/)).toContain(version);
  }
  for (const name of ['client', 'server']) {
    const manifest = read(cwd, 'node_modules/@kvsdb', name, 'package.json');
    expect(JSON.parse(manifest)).toMatchObject({ version });
  }
});

test('the README leads from an empty folder to a tested service', async () => {
  const [hello = '', cache = '', service = '', itsTest = ''] = examplesIn('README.md').map(patient);
  const onFreePort = '.listen(0, function () { console.log(this.address().port); })';
  writeFileSync(join(cwd, 'hello.mjs'), hello);
  writeFileSync(join(cwd, 'cache.mjs'), cache);
  writeFileSync(join(cwd, 'service.mjs'), service.replace('.listen(3000)', onFreePort));
  writeFileSync(join(cwd, 'cache.test.mjs'), itsTest);

  expect(await run('node hello.mjs')).toBe('hello\n');
  const [port] = await start('node service.mjs', /^(\d+)\n/m);
  expect(await (await fetch(`http://127.0.0.1:${port}`)).text()).toMatch(/^rendered at /);
  expect(await run('node --test cache.test.mjs')).toContain('pass 1');
});

test('the command line writes a key, and restores its backup into another store', async () => {
  const documented = (command: string): string =>
    lineOf('docs/backups.md', new RegExp(String.raw`^kvs-client ${command} \w+\.kvs(?: *#|$)`));
  await run('kvs-client set colour blue');
  await run(documented('backup'));
  await run(documented('backup verify'));
  const other = await startDev();
  await run(documented('restore'), other.url);
  expect(await run('kvs-client get colour', other.url)).toMatch(/^blue/);
});

test('the console has its page, the files of the page, and its calls', async () => {
  const html = await (await fetch(store.page)).text();
  const paths = Array.from(html.matchAll(/(?:src|href)="(.+?)"/g), ([, path = '']) => path);
  expect(paths).toContain('console/page.js');
  for (const path of paths) {
    const response = await fetch(new URL(path, store.page));
    expect([path, response.status, (await response.text()) !== '']).toEqual([path, 200, true]);
  }
  const call = { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{}' };
  const answer = await fetch(new URL('console/api/cluster', store.page), call);
  expect(await answer.json()).toMatchObject({ up: 1, down: 0 });
});

test("etcd's JSON gateway stores a key", async () => {
  const post = async (path: string, body: object): Promise<unknown> => {
    const request = { method: 'POST', body: JSON.stringify(body) };
    return (await fetch(`http://${store.etcd}/v3/${path}`, request)).json();
  };
  await post('kv/put', { key: 'Zm9v', value: 'YmFy' });
  expect(await post('kv/range', { key: 'Zm9v' })).toMatchObject({ kvs: [{ value: 'YmFy' }] });
});

test('every package that the programs import loads, also those that they import late', async () => {
  const programs = join(cwd, 'node_modules/@kvsdb/server/dist/programs');
  const names = readdirSync(programs).flatMap((file) => {
    const imports = read(programs, file).matchAll(/\brequire\("(.+?)"\)/g);
    return Array.from(imports, ([, name = '']) => name).filter((name) => !name.startsWith('.'));
  });
  expect(names).toContain('prom-client');
  // @peculiar/x509 needs reflect-metadata first.
  const all = new Set(['reflect-metadata', ...names]);
  const code = Array.from(all, (name) => `await import('${name}');`).join('\n');
  writeFileSync(join(programs, 'imports.js'), code);
  await run('node node_modules/@kvsdb/server/dist/programs/imports.js');
});

test.each(['proto', 'deploy', 'docs'])('the server package has all files of %s', (folder) => {
  const [own, packed] = [ROOT, join(cwd, 'node_modules/@kvsdb/server')].map((root) =>
    readdirSync(join(root, folder), { recursive: true }).toSorted(),
  );
  expect(packed).toEqual(own);
});

test('the server package has the patched LevelDB', () => {
  const root = join(cwd, 'node_modules/@kvsdb/server');
  const binary = expect.stringMatching(`^leveldb-${process.platform}-${process.arch}-.*node$`);
  expect(readdirSync(join(root, 'dist/leveldb'))).toContainEqual(binary);
  expect(readdirSync(join(cwd, 'node_modules'))).not.toContain('classic-level');
  expect(read(root, 'NOTICE')).toContain('The LevelDB Authors. All rights reserved');
});

test('the parts of the AWS SDK have the tested versions', () => {
  expect(sdkIn(ROOT).length).toBeGreaterThan(10);
  expect(sdkIn(cwd)).toEqual(sdkIn(ROOT));
});

test.each([
  ['client', ['Buf Technologies', 'Google Inc']],
  ['server', ['Buf Technologies', 'Google Inc', 'Jason Miller', 'Leon Sorokin', 'etcd Authors']],
])('the %s has the licence, and the notices of the code that it contains', (name, holders) => {
  const root = join(cwd, 'node_modules/@kvsdb', name);
  expect(read(root, 'LICENSE')).toBe(read(ROOT, 'LICENSE'));
  for (const holder of holders) expect(read(root, 'NOTICE')).toContain(holder);
});
