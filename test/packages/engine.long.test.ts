// The first start of a server package that has no binary for this machine. The compiler is a script
// that copies the binary of this checkout; engine.soak.test.ts uses the real one.
import { execFileSync, spawnSync } from 'node:child_process';
import fs from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';

import { expect, jest, test } from '@jest/globals';

import { waitFor } from '../../src/embedded/daemon.js';
import { start } from '../e2e/embedded/support.js';
import { temporaryDirectory } from '../e2e/support.js';
import { unpack } from '../support/packages.js';

jest.setTimeout(300_000);

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
const BINARY = fs.readdirSync(join(ROOT, 'dist/leveldb')).find((name) => name.endsWith('.node'))!;
const BUILT = join(ROOT, 'dist/leveldb', BINARY);
const OF_OTHER_PATCH = BINARY.replace(/\w+(?=\.node)/, '0'.repeat(16));
const DEV = ['--dev', '--listen', '127.0.0.1:0'];
const LEADER = ['--listen', '127.0.0.1:0', '--http', '127.0.0.1:0'];
const PATIENCE_MS = 50_000;

class Machine {
  readonly root = temporaryDirectory();
  readonly package = this.path('node_modules/@kvsdb/server');
  readonly cache = this.path('home/.cache/kvs');
  readonly temporaryCache = this.path(`tmp/kvs-cache-${process.geteuid!()}`);
  readonly env = {
    HOME: this.path('home'),
    XDG_CACHE_HOME: '',
    TMPDIR: this.path('tmp'),
    CXX: `sh ${this.path('compiler')}`,
  };

  /** The compiler waits while the file `hold` exists, and adds a character to `links`. */
  constructor() {
    unpack(this.root, ['client', 'server']);
    fs.rmSync(join(this.package, 'dist/leveldb', BINARY));
    fs.mkdirSync(this.env.TMPDIR);
    const compiler = `case "$*" in *-shared*)
      printf x >>${this.path('links')}
      while [ -e ${this.path('hold')} ]; do sleep 0.05; done
      cp ${BUILT} a.node
    esac`;
    this.write('compiler', compiler);
    this.write('links');
  }

  get compilations(): number {
    return fs.statSync(this.path('links')).size;
  }

  path(name: string): string {
    return join(this.root, name);
  }

  write(name: string, text = ''): void {
    fs.writeFileSync(this.path(name), text);
  }

  start(program: string, ...args: string[]) {
    return start([process.execPath, join(this.package, `bin/${program}.js`), ...args], this.env);
  }

  /** Starts an application that prints the value of `expression`, or the code of its error. */
  evaluate(expression: string) {
    const script = `const { open } = require('${this.package}');
      const { testCluster } = require('${this.package}/dist/embedded/testing.cjs');
      const use = async (kvs, owner = kvs) => {
        const { value } = await kvs.add('n');
        await owner.close();
        return String(value);
      };
      const dataDir = '${this.path('state')}';
      (${expression}).then(console.log, (error) => console.log(error.code, error.message));`;
    return start([process.execPath, '-e', script], this.env).ended.then(
      ({ stdout, stderr }) => stdout + stderr,
    );
  }

  untilCompilations(count: number): Promise<void> {
    return waitFor('the compiler', PATIENCE_MS, () => this.compilations >= count);
  }
}

test('without a compiler, whatever needs the engine names the package to install', async () => {
  const machine = new Machine();
  machine.env.CXX = 'no-compiler';
  const message = /NO_ENGINE.*no C\+\+ compiler \(no-compiler\).*Install g\+\+/;
  fs.mkdirSync(machine.path('state'));
  const dataDir = ['--data-dir', machine.path('state')];
  for (const [program = '', ...args] of [
    ['kvs-server', '--leader', '127.0.0.1:1', ...dataDir],
    ['kvs-server', ...DEV, ...dataDir],
    ['kvs-client', ...dataDir, 'set', 'a', 'b'],
    ['kvs-viewleader', ...LEADER, '--data-dir', machine.path('leader')],
  ]) {
    const { ended } = machine.start(program, ...args);
    expect(await ended).toMatchObject({ code: 1, stderr: expect.stringMatching(message) });
  }
  expect(await machine.evaluate('open({ dataDir })')).toMatch(message);
  expect(await machine.evaluate('testCluster()')).toMatch(message);
  expect(fs.readdirSync(machine.path('state'))).toEqual([]);

  for (const args of [['--help'], ['--version'], ['--dev', '--check-config']]) {
    expect(await machine.start('kvs-server', ...args).ended).toMatchObject({ code: 0 });
  }
  const { ended } = machine.start('kvs-client', 'backup', 'keygen', machine.path('key'));
  expect(await ended).toMatchObject({ code: 0, stderr: '' });
});

test('processes that start together compile once, and later ones need no compiler', async () => {
  const machine = new Machine();
  // Neither counts: one is of another patch, and the other does not load.
  fs.cpSync(BUILT, join(machine.package, 'dist/leveldb', OF_OTHER_PATCH));
  fs.writeFileSync(join(machine.package, 'dist/leveldb', BINARY), 'for another C library');
  machine.write('hold');
  const daemons = [
    machine.start('kvs-server', ...DEV),
    machine.start('kvs-server', ...DEV),
    machine.start('kvs-viewleader', ...LEADER, '--data-dir', machine.path('leader')),
  ];
  await waitFor('the lines in the logs', PATIENCE_MS, () =>
    daemons.every(({ said }) => said.stderr.includes('compiling the storage engine')),
  );
  fs.rmSync(machine.path('hold'));
  for (const { says } of daemons) await says(/KVS_URL|ready/);
  expect(machine.compilations).toBe(1);
  expect(fs.readdirSync(machine.cache)).toEqual([BINARY]);

  machine.env.CXX = 'no-compiler';
  expect(await machine.evaluate('open({ dataDir }).then(use)')).toBe('1\n');
});

test('a compilation that is stopped leaves nothing, and one that is killed is repeated', async () => {
  const machine = new Machine();
  machine.write('hold');
  const stopped = machine.start('kvs-server', ...DEV);
  await machine.untilCompilations(1);
  stopped.child.kill('SIGTERM');
  expect(await stopped.ended).toMatchObject({ code: 143 });
  expect(fs.readdirSync(machine.cache)).toEqual([]);

  const killed = machine.start('kvs-server', ...DEV);
  await machine.untilCompilations(2);
  killed.child.kill('SIGKILL');
  await killed.ended;
  const left = fs.readdirSync(machine.cache);
  expect(left).toEqual([expect.stringMatching(/^compiling-/), `${BINARY}.lock`]);
  for (const name of left) fs.utimesSync(join(machine.cache, name), 0, 0);
  const next = machine.start('kvs-server', ...DEV);
  await machine.untilCompilations(3);
  fs.rmSync(machine.path('hold'));
  await next.says(/KVS_URL/);
  expect(fs.readdirSync(machine.cache)).toEqual([BINARY]);
});

test('a failed compilation shows the output of the compiler, and leaves nothing', async () => {
  const machine = new Machine();
  machine.write('compiler', '[ "$1" = --version ] || { echo "error: no <atomic>" >&2; exit 1; }');
  expect(await machine.evaluate('open({ dataDir })')).toMatch(/^NO_ENGINE .*error: no <atomic>/);
  expect(fs.readdirSync(machine.cache)).toEqual([]);
});

test('the compilation does not count for the timeout of open()', async () => {
  const machine = new Machine();
  // This is the default. The start after the compilation needs it on an overloaded machine.
  const openTimeoutMs = 30_000;
  machine.write('hold');
  const opening = `open({ dataDir, openTimeoutMs: ${openTimeoutMs} }).then(use)`;
  const printed = machine.evaluate(`Promise.all([${opening}, ${opening}]).then(String)`);
  await machine.untilCompilations(1);
  await sleep(openTimeoutMs);
  fs.rmSync(machine.path('hold'));
  expect(await printed).toMatch(/^(1,2|2,1)\n$/);
});

test('without a home, a test cluster compiles once into a private temporary folder', async () => {
  const machine = new Machine();
  machine.write('home');
  const expression = 'testCluster({ servers: 2 }).then(async (it) => use(await it.connect(), it))';
  expect(await machine.evaluate(expression)).toBe('1\n');
  expect(machine.compilations).toBe(1);
  expect(fs.readdirSync(join(machine.temporaryCache, 'kvs'))).toEqual([BINARY]);

  // Another user could have put the binary there.
  fs.chmodSync(machine.temporaryCache, 0o777);
  expect(await machine.evaluate('open({ dataDir }).then(use)')).toMatch(
    /^NO_ENGINE .*Set XDG_CACHE_HOME/,
  );
});

test('without a compiler, make stops before it installs anything', () => {
  const cwd = temporaryDirectory();
  for (const name of ['Makefile', 'proto']) fs.symlinkSync(join(ROOT, name), join(cwd, name));
  for (const target of ['run', 'test', 'pack']) {
    const env = { ...process.env, CXX: 'no-compiler', MAKEFLAGS: '' };
    const { status, stderr } = spawnSync('make', [target], { cwd, env, encoding: 'utf8' });
    expect([status, stderr]).toEqual([2, expect.stringMatching(/^kvs needs .* install g\+\+ /)]);
  }
});

test('the server package takes binaries of other platforms, but not of another patch', () => {
  const ENGINES = temporaryDirectory();
  const options = { env: { ...process.env, ENGINES }, encoding: 'utf8', stdio: 'pipe' } as const;
  const pack = (): string =>
    execFileSync(process.execPath, [join(ROOT, 'scripts/pack/main.ts'), ENGINES], options);
  const other = BINARY.replace(process.platform, 'other');
  fs.cpSync(BUILT, join(ENGINES, other));
  const listed = execFileSync('tar', ['-tzf', pack().trim().split('\n')[1]!], options);
  expect(listed.match(/[\w-]+\.node$/gm)?.toSorted()).toEqual([BINARY, other]);
  fs.cpSync(BUILT, join(ENGINES, OF_OTHER_PATCH));
  expect(pack).toThrow(OF_OTHER_PATCH);
});
