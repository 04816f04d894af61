// `kvs-server --dev` and `open`, and the way from their directory to a cluster.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  existsSync,
  readdirSync,
  readFileSync,
  renameSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import process from 'node:process';

import { expect, jest, test } from '@jest/globals';

import { connect, type KvsClient } from '../../src/client/index.js';
import { Daemon, environment, waitFor } from '../../src/embedded/daemon.js';
import { open } from '../../src/embedded/index.js';
import { BIN } from '../../src/embedded/programs.js';
import { programPath } from '../../src/tools/harness/spawned.js';
import { afterTest, temporaryDirectory } from './support.js';

jest.setTimeout(120_000);

const timeoutMs = 30_000;
const FREE = '127.0.0.1:0';

async function opened(dataDir: string): Promise<KvsClient> {
  const kvs = await open({ dataDir, timeoutMs });
  afterTest(() => kvs.close());
  return kvs;
}

/** Starts a command that ends with the test, and gathers its output. */
function start([command = '', ...args]: readonly string[], env: Record<string, string> = {}) {
  const child = spawn(command, args, { env: environment(env) });
  const said = { stdout: '', stderr: '' };
  child.stdout.on('data', (chunk) => (said.stdout += chunk));
  child.stderr.on('data', (chunk) => (said.stderr += chunk));
  const ended = once(child, 'close').then(([code]) => ({ code, ...said }));
  afterTest(async () => void (await (child.kill('SIGKILL'), ended)));
  const says = (pattern: RegExp): Promise<void> =>
    waitFor(String(pattern), timeoutMs, () => {
      if (child.exitCode !== null) throw new Error(`the process has ended: ${said.stderr}`);
      return pattern.test(said.stdout);
    });
  return { child, said, ended, says };
}

function program(name: string, ...args: string[]): string[] {
  return [process.execPath, join(BIN, `${name}.js`), ...args];
}

/** Returns the command of an application that has opened the directory as `kvs`. */
function application(dataDir: string, code: string): string[] {
  const script = `import { open } from '${join(BIN, '../dist/embedded/index.js')}';
    const kvs = await open({ dataDir: '${dataDir}', timeoutMs: ${timeoutMs} }); ${code}`;
  return [process.execPath, '--input-type=module', '-e', script];
}

async function startDev(args: readonly string[], env: Record<string, string> = {}) {
  const dev = start(program('kvs-server', '--dev', '--listen', FREE, ...args), env);
  await dev.says(/\n/);
  const url = dev.said.stdout.trim().replace('KVS_URL=', '');
  const kvs = await connect(url, { timeoutMs });
  afterTest(() => kvs.close({ timeoutMs: 0 }));
  return { ...dev, url, kvs };
}

const KINDS = ['hashed', 'ordered', 'causal'] as const;

async function fill(kvs: KvsClient): Promise<void> {
  await kvs.withLock('job', (lock) => kvs.set('key', 'default', { under: lock }));
  for (const kind of KINDS) {
    await kvs.admin.namespaces.create(kind, { kind });
    await kvs.namespace(kind).set('key', kind);
  }
}

async function expectFilled(kvs: KvsClient): Promise<void> {
  for (const name of ['default', ...KINDS]) {
    expect((await kvs.namespace(name).text().get('key'))?.value).toBe(name);
  }
}

test('--dev prints its URL, serves everything without warnings, and leaves nothing', async () => {
  const TMPDIR = temporaryDirectory();
  const dev = await startDev([], { TMPDIR, KVS_LEADER: 'for-clients' });
  await fill(dev.kvs);
  await expectFilled(dev.kvs);
  expect((await dev.kvs.admin.status()).warnings).toEqual([]);

  const address = dev.url.replace('kvs://', '');
  const second = await start(program('kvs-server', '--dev', '--listen', address), { TMPDIR }).ended;
  expect(second).toMatchObject({
    code: 1,
    stderr: expect.stringMatching(/ADDRESS_IN_USE.*--listen/),
  });

  dev.child.kill('SIGINT');
  expect(await dev.ended).toEqual({
    code: 0,
    stdout: expect.stringMatching(/^KVS_URL=kvs:\/\/127\.0\.0\.1:\d+\n$/),
    stderr: expect.stringMatching(
      /^.* starts .*\n.* is removed at exit.*\n.* connect to .*:\d+\n.* console is at .*\n.* SIGINT\n.* stopped cleanly\n$/,
    ),
  });
  expect(readdirSync(TMPDIR)).toEqual([]);
});

test('an open directory is private, and is refused to this process and to others', async () => {
  const root = temporaryDirectory();
  const dataDir = join(root, 'state');
  const [kvs, other] = await Promise.all([opened(dataDir), opened(join(root, 'other'))]);
  await kvs.set('key', 'value');
  expect(await other.get('key')).toBeNull();

  const { servers, viewLeaders } = await kvs.admin.status();
  const sockets = [...servers, ...viewLeaders].map(({ address }) => address.replace('unix:', ''));
  for (const path of [...sockets.map(dirname), dataDir])
    expect(statSync(path).mode & 0o077).toBe(0);

  symlinkSync(dataDir, join(root, 'link'));
  const refusal = { name: 'KvsError', code: 'IN_USE' };
  await expect(open({ dataDir: join(root, 'link') })).rejects.toMatchObject(refusal);
  // The refusal in this process must not have released the directory.
  expect((await start(application(dataDir, '')).ended).stderr).toContain('IN_USE');

  await kvs.close();
  expect(sockets.filter((path) => existsSync(dirname(path)))).toEqual([]);
  expect((await (await opened(dataDir)).text().get('key'))?.value).toBe('value');
});

test('open refuses wrong options and a directory of something else', async () => {
  await expect(open({} as never)).rejects.toMatchObject({ code: 'INVALID' });
  const dataDir = temporaryDirectory();
  writeFileSync(join(dataDir, 'notes.txt'), '');
  await expect(open({ dataDir })).rejects.toMatchObject({ code: 'NOT_A_DATA_DIRECTORY' });
  expect(readdirSync(dataDir)).toEqual(['notes.txt']);
});

test('acknowledged writes survive SIGKILL, a blocked event loop harms nothing, and close lets the process exit', async () => {
  const dataDir = temporaryDirectory();
  const env = { TMPDIR: temporaryDirectory() };
  const writer = start(
    application(dataDir, `for (;;) console.log((await kvs.add('n')).value);`),
    env,
  );
  await writer.says(/^200$/m);
  writer.child.kill('SIGKILL');
  const acknowledged = Number((await writer.ended).stdout.trim().split('\n').at(-1));

  const code = `const added = kvs.add('n');
    await new Promise(setImmediate);
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 3000);
    await added;
    console.log((await kvs.add('n')).value - 2, process.eventNames().filter((one) => /^SIG/.test(String(one))).length);
    await kvs.close();`;
  const reader = await start(application(dataDir, code), env).ended;
  expect(reader).toMatchObject({ code: 0, stderr: '' });
  const [stored = 0, handlers] = reader.stdout.split(' ').map(Number);
  expect(stored).toBeGreaterThanOrEqual(acknowledged);
  expect(handlers).toBe(0);
  expect(readdirSync(env.TMPDIR)).toEqual([]);
});

const withPrlimit = programPath('prlimit') === null ? test.skip : test;

withPrlimit('a failure of the disk reaches the caller, and the application continues', async () => {
  const dataDir = temporaryDirectory();
  const code = `await kvs.set('kept', 'yes');
    (await import('node:child_process')).execSync('prlimit --fsize=1 --pid ' + process.pid);
    const calls = [() => kvs.set('a', 'b'), () => kvs.get('kept'), () => kvs.admin.status()];
    for (const call of calls) await call().catch((error) => console.log(error.code, error.outcome));
    await kvs.close();`;
  expect(await start(application(dataDir, code)).ended).toEqual({
    code: 0,
    stdout: 'FAILED unknown\nFAILED not-done\nFAILED not-done\n',
    stderr: '',
  });
  expect(await (await opened(dataDir)).get('kept')).not.toBeNull();
});

test('a directory goes from open to --dev and back, and grows by the documented commands', async () => {
  const root = temporaryDirectory();
  const dataDir = join(root, 'state');
  const first = await opened(dataDir);
  await fill(first);
  await Promise.all(Array.from({ length: 500 }, (_, at) => first.set(`many/${at}`, 'value')));
  await first.close();

  const dev = await startDev(['--data-dir', dataDir]);
  await expectFilled(dev.kvs);
  dev.child.kill('SIGTERM');
  const { stderr } = await dev.ended;
  expect(stderr).toContain(' the data is kept in ');
  expect(stderr).toMatch(/^(\S+ info .*\n)+$/);
  const again = await opened(dataDir);
  await expectFilled(again);
  await again.close();

  const page = readFileSync(join(BIN, '../docs/embedded.md'), 'utf8');
  const [, commands = ''] = /## Growing[^]*?```sh\n([^]*?)\n```/.exec(page) ?? [];
  const daemons: Daemon[] = [];
  for (const line of commands.replaceAll('--data-dir ', `--data-dir ${root}/`).split('\n')) {
    const KVS_LEADER = daemons[0]?.listen ?? '';
    const [name = '', ...args] = line.replace(' &', '').replace('127.0.0.1', KVS_LEADER).split(' ');
    if (name !== 'kvs-server' && name !== 'kvs-viewleader') {
      const ran = await start(program(name, ...args), { KVS_LEADER, KVS_TIMEOUT: '30s' }).ended;
      expect(ran.code).toBe(0);
      continue;
    }
    const free = [...args, '--listen', FREE, '--http', FREE];
    const daemon = new Daemon(name, name, join(root, `${daemons.length}`), free, false, [], []);
    daemons.push(daemon);
    afterTest(() => daemon.kill());
    daemon.spawn();
    await daemon.ready();
  }
  const kvs = await connect(daemons[0]!.listen, { timeoutMs });
  afterTest(() => kvs.close({ timeoutMs: 0 }));
  await waitFor('every record on three servers', 90_000, async () => {
    const { servers, records, rebalance, underReplicated } = await kvs.admin.status();
    const full = servers.filter((one) => one.records === records && records >= 504);
    return full.length === 3 && rebalance === null && underReplicated === 0;
  });
  await daemons[1]!.kill();
  await expectFilled(kvs);
  expect(await kvs.count({ prefix: 'many/' })).toBe(500);
  for (const daemon of daemons) await daemon.kill();

  const identity = (): string => readFileSync(join(dataDir, 'server/identity.json'), 'utf8');
  const before = identity();
  await expect(open({ dataDir })).rejects.toMatchObject({ code: 'NOT_STANDALONE' });
  renameSync(join(dataDir, 'leader'), join(root, 'moved'));
  await expect(open({ dataDir })).rejects.toMatchObject({ code: 'NOT_STANDALONE' });
  expect(identity()).toBe(before);
});
