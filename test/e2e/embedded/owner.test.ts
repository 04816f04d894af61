// The process that owns an embedded directory, and what an application can do to it.
import {
  chmodSync,
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';

import { expect, jest, test } from '@jest/globals';

import { readOwner } from '../../../src/embedded/owner.js';
import { takeLock } from '../../../src/storage/lock.js';
import { afterTest, temporaryDirectory } from '../support.js';
import { countWhileOwnersDie } from './killed-owners.js';
import { application, opened, ownerOf, start, untilGone } from './support.js';

jest.setTimeout(120_000);

test('four processes count while the owner is killed', () => countWhileOwnersDie(3));

test('a copy drops no lock and is a store of its own, and a renamed directory stays apart', async () => {
  const root = temporaryDirectory();
  const [dataDir = '', copy = '', moved = ''] = ['state', 'copy', 'moved'].map((name) =>
    join(root, name),
  );
  const kvs = (await opened(dataDir)).text();
  await kvs.set('key', 'original');
  const owner = ownerOf(dataDir);
  // No file may vanish during the copy.
  process.kill(owner, 'SIGSTOP');
  cpSync(dataDir, copy, { recursive: true });
  process.kill(owner, 'SIGCONT');
  await expect(takeLock(join(dataDir, 'lock'), dataDir)).rejects.toMatchObject({ code: 'IN_USE' });
  await (await opened(copy)).set('key', 'copy');
  expect((await kvs.get('key'))?.value).toBe('original');

  renameSync(dataDir, moved);
  const again = await opened(moved);
  expect(ownerOf(moved)).toBe(owner);
  // A large value needs a new file.
  await kvs.set('large', 'x'.repeat(2 ** 20));
  process.kill(owner, 'SIGKILL');
  await expect(kvs.get('key')).rejects.toMatchObject({ code: 'FAILED' });
  expect(existsSync(dataDir)).toBe(false);
  expect((await again.get('large'))?.value.length).toBe(2 ** 20);
});

test('the store gets no hook and no signal of its application, and ends with it', async () => {
  const [root, TMPDIR] = [temporaryDirectory(), temporaryDirectory()];
  const [dataDir, hook] = [join(root, 'state'), join(root, 'hook.cjs')];
  writeFileSync(hook, `require('fs').appendFileSync('${root}/hooked-' + process.pid, '');`);
  // With the second variable, `node --watch` makes threads and children report their modules.
  const env = { TMPDIR, NODE_OPTIONS: `--require ${hook}`, WATCH_REPORT_DEPENDENCIES: '1' };
  const code = `process.on('SIGINT', async () => {
      console.log((await kvs.add('n')).value);
      kvs.unref();
    });
    console.log('open');`;
  const { child, says, ended } = start(application(dataDir, code), env, true);
  await says(/open/);
  const owner = ownerOf(dataDir);
  // As a process manager and a terminal do.
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGUSR2']) process.kill(owner, signal);
  process.kill(-child.pid!, 'SIGINT');
  expect(await ended).toEqual({ code: 0, stdout: 'open\n1\n', stderr: '' });
  expect(ownerOf(dataDir)).toBe(owner);
  await untilGone(owner);
  expect(readdirSync(root).filter((name) => name.startsWith('hooked-'))).toEqual([
    `hooked-${child.pid}`,
  ]);
  expect(readdirSync(TMPDIR)).toEqual([]);
});

test('a directory for sockets that other users can enter is not used', async () => {
  const dataDir = temporaryDirectory();
  await (await opened(dataDir)).close();
  const { sockets, hasSockets } = readOwner(dataDir)!;
  expect(hasSockets).toBe(false);
  mkdirSync(sockets);
  chmodSync(sockets, 0o777);
  afterTest(() => rmSync(sockets, { recursive: true }));
  await opened(dataDir);
  expect(readdirSync(sockets)).toEqual([]);
});
