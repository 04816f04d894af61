// `kvs-server --dev` and `open`.
import {
  existsSync,
  readdirSync,
  readFileSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import { waitFor } from '../../../src/embedded/daemon.js';
import { open } from '../../../src/embedded/index.js';
import { readOwner } from '../../../src/embedded/owner.js';
import { takeLock } from '../../../src/storage/lock.js';
import { programPath } from '../../../src/tools/harness/spawned.js';
import { temporaryDirectory } from '../support.js';
import {
  application,
  expectFilled,
  fill,
  opened,
  ownerOf,
  program,
  start,
  startDev,
  untilGone,
} from './support.js';

jest.setTimeout(120_000);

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

test('--dev listens on all addresses with --insecure, and prints a usable URL', async () => {
  const dev = await startDev(['--insecure', '--listen', '0.0.0.0:0', '--http', '0.0.0.0:0']);
  expect(dev.url).toMatch(/^kvs:\/\/127\.0\.0\.1:\d+$/);
  await dev.kvs.set('key', 'value');
  await waitFor('the console', 60_000, () => dev.said.stderr.includes('console is at'));
  expect(dev.said.stderr.match(/0\.0\.0\.0:0 is open/g)).not.toBeNull();
  const [page = ''] = /http:\/\/127\.0\.0\.1:\d+/.exec(dev.said.stderr) ?? [];
  expect((await fetch(page)).status).toBe(200);
});

test('an open directory is private, all calls share it, and the last close releases it', async () => {
  const root = temporaryDirectory();
  // No socket could have such a path.
  const dataDir = join(root, 'long name '.repeat(20), 'state');
  const all = [dataDir, dataDir, join(root, 'other')];
  const [first, second, other] = await Promise.all(all.map(opened));
  await first!.set('key', 'value');
  expect(await other!.get('key')).toBeNull();

  const { sockets } = readOwner(dataDir)!;
  for (const path of [sockets, dataDir]) expect(statSync(path).mode & 0o077).toBe(0);

  const owner = ownerOf(dataDir);
  symlinkSync(dataDir, join(root, 'link'));
  const third = await opened(join(root, 'link'));
  await Promise.all([first!.close(), second!.close()]);
  expect((await third.text().get('key'))?.value).toBe('value');
  expect(ownerOf(dataDir)).toBe(owner);

  await third.close();
  await (await takeLock(join(dataDir, 'lock'), dataDir)).close();
  expect(existsSync(sockets)).toBe(false);
  await untilGone(owner);
  expect((await (await opened(dataDir)).text().get('key'))?.value).toBe('value');
});

test('open refuses wrong options and a directory of something else', async () => {
  await expect(open({} as never)).rejects.toMatchObject({ code: 'INVALID' });
  const dataDir = temporaryDirectory();
  writeFileSync(join(dataDir, 'notes.txt'), '');
  await expect(open({ dataDir })).rejects.toMatchObject({ code: 'NOT_A_DATA_DIRECTORY' });
  expect(readdirSync(dataDir)).toEqual(['notes.txt']);
});

const withPrlimit = programPath('prlimit') !== null || process.env['CI'] ? test : test.skip;

withPrlimit('a failure of the disk reaches the caller, and the application continues', async () => {
  const dataDir = temporaryDirectory();
  const code = `await kvs.set('kept', 'yes');
    const { pid } = JSON.parse((await import('node:fs')).readFileSync('${dataDir}/owner'));
    (await import('node:child_process')).execSync('prlimit --fsize=1 --pid ' + pid);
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

test('an application makes a backup with one call, and kvs-client uses directories', async () => {
  const root = temporaryDirectory();
  const [dataDir, restored] = [join(root, 'state'), join(root, 'restored')];
  const client = (directory: string, ...args: string[]) =>
    start(program('kvs-client', '--timeout', '30s', '--data-dir', directory, ...args), {
      KVS_URL: 'kvss://127.0.0.1:1/other',
    }).ended;
  const kvs = await opened(dataDir);
  await fill(kvs);
  expect(await client(dataDir, 'get', 'key')).toMatchObject({ code: 0, stdout: 'default' });

  const file = join(root, 'backup.kvs');
  expect(await kvs.backup(file)).toMatchObject({ file, bytes: statSync(file).size });
  const again = expect(kvs.backup(file)).rejects.toMatchObject({ code: 'FILE_EXISTS' });
  await Promise.all([kvs.close(), again]);
  await expect(kvs.backup(root)).rejects.toMatchObject({ code: 'CLOSED' });

  expect((await client(restored, 'get', 'key')).stderr).toContain('NOT_A_DATA_DIRECTORY');
  expect(await client(restored, '--leader', 'host', 'status')).toMatchObject({ code: 2 });
  expect(existsSync(restored)).toBe(false);
  const damaged = join(root, 'damaged.kvs');
  writeFileSync(damaged, readFileSync(file).subarray(0, -1));
  const refusals = [
    { args: [join(root, 'missing.kvs')], error: 'missing.kvs' },
    { args: [damaged], error: 'BAD_BACKUP' },
    { args: [file, '--namespace', 'other'], error: 'has no namespace other' },
    {
      args: [file, '--namespace', 'ordered', '--as', 'default'],
      error: 'is hashed in this cluster',
    },
  ];
  for (const { args, error } of refusals) {
    expect((await client(restored, 'restore', ...args)).stderr).toContain(error);
    expect(existsSync(restored)).toBe(false);
  }
  expect(await client(restored, 'restore', file)).toMatchObject({ code: 0 });
  await (await takeLock(join(restored, 'lock'), restored)).close();
  await expectFilled(await opened(restored));
});
