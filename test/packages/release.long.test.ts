// `make release` in a small repository whose build and tests are stand-ins. e2e/newcomer.test.ts has the
// steps that it runs with the real packages.
import { execFileSync, spawnSync } from 'node:child_process';
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';

import { afterEach, beforeEach, expect, test } from '@jest/globals';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));

let cwd: string;
beforeEach(() => void (cwd = mkdtempSync(join(tmpdir(), 'kvs-repository-'))));
afterEach(() => rmSync(cwd, { recursive: true, force: true }));

function write(files: Record<string, string>): void {
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(cwd, path)), { recursive: true });
    writeFileSync(join(cwd, path), text);
  }
}

/** Returns the manifest and the lock file for dependencies with these licences. */
function dependingOn(licenses: Record<string, string | undefined>): Record<string, string> {
  const version = '1.2.3';
  const tools = { tool: 'GPL-3.0-only', preact: 'MIT' };
  const versions = (some: object) => Object.fromEntries(Object.keys(some).map((n) => [n, version]));
  const own = {
    name: 'kvs',
    version,
    dependencies: versions(licenses),
    devDependencies: versions(tools),
  };
  const others = Object.entries({ ...licenses, ...tools }).map(([name, license]) => [
    `node_modules/${name}`,
    { version, license, dev: name in tools },
  ]);
  const packages = { '': own, ...Object.fromEntries(others) };
  return {
    'package.json': JSON.stringify(own),
    'package-lock.json': JSON.stringify({ name: 'kvs', version, lockfileVersion: 3, packages }),
  };
}

function commit(files: Record<string, string> = {}): void {
  for (const path of ['scripts/release', 'scripts/pack', '.gitignore']) {
    cpSync(join(ROOT, path), join(cwd, path), { recursive: true });
  }
  write({
    ...dependingOn({ fine: '(Apache-2.0 AND BSD-3-Clause)' }),
    'CHANGELOG.md': '# Changelog\n\n## 1.2.3 (2030-01-01)\n\n## 1.2.2\n',
    'docs/install.md': 'npm install ../kvs/kvsdb-client-1.2.3.tgz\n',
    Makefile: 'build:\n\ttest ! -e dist\ntest:\n\ttest -e "$$TEST_TARBALLS/packed.tgz"\n',
    'scripts/pack/main.ts':
      "(await import('node:fs')).writeFileSync(`${process.argv[2]}/packed.tgz`, 'abc');",
    ...files,
  });
  const author = ['-c', 'user.name=a', '-c', 'user.email=a@example.com'];
  for (const args of [['init'], ['add', '.'], [...author, 'commit', '--no-gpg-sign', '-m', 'a']]) {
    execFileSync('git', args, { cwd, stdio: 'pipe' });
  }
}

const release = () =>
  spawnSync(process.execPath, ['scripts/release/main.ts'], { cwd, encoding: 'utf8' });

function refusal(): string {
  const { status, stderr } = release();
  expect([status, existsSync(join(cwd, 'release'))]).toEqual([1, false]);
  return stderr;
}

test('writes packages, checksums and licences, from the committed files only', () => {
  commit();
  write({ 'dist/stale.js': '', 'release/former.tgz': '' });
  expect(release()).toMatchObject({ status: 0 });
  const options = { cwd: join(cwd, 'release'), encoding: 'utf8' } as const;
  expect(execFileSync('sha256sum', ['--check', 'SHA256SUMS'], options)).toBe(
    'DEPENDENCIES.txt: OK\npacked.tgz: OK\nsbom.cdx.json: OK\n',
  );
  expect(existsSync(join(cwd, 'release/former.tgz'))).toBe(false);
  expect(readFileSync(join(cwd, 'release/DEPENDENCIES.txt'), 'utf8').replace(/ +/g, ' ')).toBe(
    'fine@1.2.3 (Apache-2.0 AND BSD-3-Clause)\npreact@1.2.3 MIT, bundled\n',
  );
});

test.each(['README.md', 'src/new.ts'])('refuses a tree in which %s is not committed', (path) => {
  commit();
  write({ [path]: 'changed' });
  expect(refusal()).toMatch(/not clean:\n.*(?:README\.md|src)/);
});

test.each([
  ['CHANGELOG.md', '## 1.2.2\n\n## 1.2.3\n'],
  ['docs/install.md', 'npm install kvsdb-server-1.2.2.tgz'],
  ['package-lock.json', '{ "version": "1.2.2" }'],
  ['deploy/helm/kvs/Chart.yaml', "version: 1.2.3\nappVersion: '1.2.2'\n"],
])('refuses another version in %s', (path, text) => {
  commit({ [path]: text });
  expect(refusal()).toContain(`${path}: 1.2.2\n`);
});

test('refuses copyleft and unknown licences, and names their packages', () => {
  const refused = {
    a: 'AGPL-3.0-only',
    b: '(MIT AND MPL-2.0)',
    c: 'SEE LICENSE IN x',
    d: undefined,
  };
  commit(dependingOn({ ...refused, e: 'MIT' }));
  expect(refusal().match(/\w+(?=@1)/g)).toEqual(Object.keys(refused));
});

test('leaves no files if the steps of the README fail', () => {
  commit({ Makefile: 'build:\ntest:\n\tfalse\n' });
  write({ 'release/former.tgz': '' });
  expect(refusal()).toContain('a step has failed');
});
