// `kvs-server --dev` and `open`.
import { existsSync, readdirSync, statSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import { waitFor } from '../../../src/embedded/daemon.js';
import { open } from '../../../src/embedded/index.js';
import { programPath } from '../../../src/tools/harness/spawned.js';
import { temporaryDirectory } from '../support.js';
import { application, expectFilled, fill, opened, program, start, startDev } from './support.js';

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

const withPrlimit = programPath('prlimit') !== null || process.env['CI'] ? test : test.skip;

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
