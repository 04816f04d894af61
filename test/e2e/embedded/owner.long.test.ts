// Owners of an embedded directory that are of another kind, stopped, unreachable or broken.
import { spawnSync } from 'node:child_process';
import {
  chownSync,
  existsSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';

import { expect, jest, test } from '@jest/globals';

import type { KvsClient } from '../../../src/client/index.js';
import { waitFor } from '../../../src/embedded/daemon.js';
import { open } from '../../../src/embedded/index.js';
import { readOwner } from '../../../src/embedded/owner.js';
import { STORE_PROGRAM } from '../../../src/embedded/programs.js';
import { takeLock } from '../../../src/storage/lock.js';
import { afterTest, temporaryDirectory } from '../support.js';
import {
  application,
  FREE,
  opened,
  ownerOf,
  program,
  start,
  startDev,
  timeoutMs,
  untilGone,
} from './support.js';

jest.setTimeout(120_000);

const OTHER = 65_534;

test('open attaches to --dev and takes over from it, and a second --dev names the owner', async () => {
  const dataDir = temporaryDirectory();
  const dev = await startDev(['--data-dir', dataDir], { TMPDIR: temporaryDirectory() });
  const kvs = await opened(dataDir);
  const watch = await kvs.text().watch({ prefix: 'n' });
  await dev.kvs.add('n');
  dev.child.kill('SIGINT');
  expect(await dev.ended).toMatchObject({ code: 0 });
  expect((await kvs.add('n')).value).toBe(2);
  const seen: unknown[] = [];
  for await (const { changes } of watch) {
    if (seen.push(...changes.map(({ value }) => value)) >= 2) break;
  }
  expect(seen).toEqual(['1', '2']);
  await kvs.admin.namespaces.create('later');

  const second = start(program('kvs-server', '--dev', '--listen', FREE, '--data-dir', dataDir));
  expect((await second.ended).stderr).toMatch(new RegExp(`IN_USE.* process ${ownerOf(dataDir)};`));
});

test('an owner that cannot be reached or is stopped gets no rival', async () => {
  const [foreign, stopped] = [temporaryDirectory(), temporaryDirectory()];
  const lock = await takeLock(join(foreign, 'lock'), foreign);
  afterTest(() => lock.close());
  const kvs = await opened(stopped);
  const owner = ownerOf(stopped);
  process.kill(owner, 'SIGSTOP');
  const added = kvs.add('n');
  const [inUse, silent] = await Promise.all(
    [open({ dataDir: foreign, timeoutMs }), open({ dataDir: stopped, timeoutMs: 1 })].map((one) =>
      one.catch((error) => error),
    ),
  );
  process.kill(owner, 'SIGCONT');
  expect(inUse).toMatchObject({ code: 'IN_USE', hint: expect.stringContaining('one machine') });
  expect(silent).toMatchObject({
    code: 'UNAVAILABLE',
    message: expect.stringContaining(`${owner}`),
  });
  expect((await added).value).toBe(1);
});

test('a store whose sockets were removed returns, and one that keeps crashing does not', async () => {
  const dataDir = temporaryDirectory();
  const kvs = await opened(dataDir);
  await kvs.add('n');
  rmSync(readOwner(dataDir)!.sockets, { recursive: true });
  await (await opened(dataDir)).close();
  rmSync(join(readOwner(dataDir)!.sockets, 'leader'));
  await (await opened(dataDir)).close();
  expect((await kvs.add('n')).value).toBe(2);

  let [isClosed, killed] = [false, 0];
  kvs.on('close', () => (isClosed = true));
  await waitFor('the client to give up', 3 * timeoutMs, () => {
    // As an abort does, but without a core file.
    if (ownerOf(dataDir) !== killed) process.kill((killed = ownerOf(dataDir)), 'SIGALRM');
    return isClosed;
  });
  const message = expect.stringContaining('5 times, last with SIGALRM');
  await expect(kvs.get('n')).rejects.toMatchObject({ code: 'FAILED', message });
  expect((await (await opened(dataDir)).add('n')).value).toBe(3);
});

test('many users in one process start one owner, also in a takeover', async () => {
  const dataDir = temporaryDirectory();
  const code = `const { subscribe } = await import('node:diagnostics_channel');
    const { readFileSync } = await import('node:fs');
    await kvs.close();
    let started = 0;
    subscribe('child_process', () => started++);
    const all = await Promise.all(Array.from({ length: 20 }, () => open({ dataDir: '${dataDir}' })));
    console.log(started);
    process.kill(JSON.parse(readFileSync('${dataDir}/owner')).pid, 'SIGKILL');
    await Promise.all(all.map((one) => one.add('n')));
    console.log(started, (await all[0].add('n')).value);
    await Promise.all(all.map((one) => one.close()));`;
  const { ended } = start(application(dataDir, code));
  expect(await ended).toEqual({ code: 0, stdout: '1\n2 21\n', stderr: '' });
});

test('a store whose directory is removed ends, and its client reports that', async () => {
  const dataDir = join(temporaryDirectory(), 'state');
  const kvs = await opened(dataDir);
  const closed = new Promise<void>((resolve) => kvs.on('close', resolve));
  rmSync(dataDir, { recursive: true, maxRetries: 5 });
  await closed;
  await expect(kvs.add('n')).rejects.toMatchObject({ code: 'FAILED' });
  expect(existsSync(dataDir)).toBe(false);
});

/** Removes all that a directory holds. */
function empty(directory: string): void {
  for (const name of readdirSync(directory)) rmSync(join(directory, name), { recursive: true });
}

test.each([
  ['a write', (kvs: KvsClient) => kvs.add('n')],
  ['a command', (kvs: KvsClient) => kvs.admin.namespaces.create('later')],
])('%s is not acknowledged after the files of its store were removed (D2)', async (_, call) => {
  const dataDir = temporaryDirectory();
  const kvs = await opened(dataDir);
  await kvs.add('n');
  const closed = new Promise<void>((resolve) => kvs.on('close', resolve));
  const owner = ownerOf(dataDir);
  process.kill(owner, 'SIGSTOP');
  empty(dataDir);
  process.kill(owner, 'SIGCONT');
  // The client may notice the end of its call before the report of the owner.
  const code = expect.stringMatching(/^(?:FAILED|OUTCOME_UNKNOWN)$/);
  await expect(call(kvs)).rejects.toMatchObject({ code });
  await Promise.all([closed, untilGone(owner)]);
  const message = expect.stringMatching(/ENOENT|were removed/);
  await expect(kvs.get('n')).rejects.toMatchObject({ code: 'FAILED', message });
  expect(readdirSync(dataDir)).toEqual([]);
});

test('an emptied directory gets a new store while its former owner is stopped (D2)', async () => {
  const dataDir = temporaryDirectory();
  const former = await opened(dataDir);
  await former.add('n');
  const owner = ownerOf(dataDir);
  process.kill(owner, 'SIGSTOP');
  empty(dataDir);
  const added = former.add('n').catch((error: unknown) => error);
  const next = await opened(dataDir).finally(() => process.kill(owner, 'SIGCONT'));
  expect(await added).toMatchObject({ code: 'FAILED' });
  await untilGone(owner);
  expect((await next.add('n')).value).toBe(1);
});

test.each([
  ['all files', empty],
  [
    'the data and the lock',
    (dataDir: string) => {
      for (const name of ['leader', 'server']) empty(join(dataDir, name));
      for (const name of ['owner', 'lock/LOCK']) rmSync(join(dataDir, name));
    },
  ],
])('an owner that has lost %s changes no file of the next store (D2)', async (_, remove) => {
  const dataDir = temporaryDirectory();
  // Unlike the owner that `open` starts, it does not exit by itself.
  const former = await startDev(['--data-dir', dataDir], { TMPDIR: temporaryDirectory() });
  await former.kvs.set('large', 'x'.repeat(2 ** 20));
  former.child.kill('SIGSTOP');
  remove(dataDir);
  const next = await opened(dataDir);
  await next.add('n');
  await next.close();
  const files = (): string[] =>
    readdirSync(dataDir, { recursive: true, encoding: 'utf8' })
      .map((name) => `${name} ${statSync(join(dataDir, name)).mtimeMs}`)
      .toSorted();
  const before = files();
  // A stop writes tables and value files, and deletes the tables that it does not know.
  former.child.kill('SIGTERM');
  former.child.kill('SIGCONT');
  expect(await former.ended).toMatchObject({ code: 1, stderr: expect.stringContaining('FAILED') });
  expect(files()).toEqual(before);
  expect((await (await opened(dataDir)).add('n')).value).toBe(2);
});

test('open works under node --watch', async () => {
  const root = temporaryDirectory();
  const script = application(join(root, 'state'), `await kvs.add('n'); await kvs.close();`);
  writeFileSync(join(root, 'app.mjs'), script.at(-1)!);
  const { says, said } = start([process.execPath, '--watch', join(root, 'app.mjs')]);
  await says(/(Completed|Failed) running/);
  expect(said).toMatchObject({ stdout: expect.stringContaining('Completed') });
});

/** True if root can run Node.js and this checkout as another user. */
function canChangeUser(): boolean {
  const options = { uid: OTHER, gid: OTHER };
  return (
    process.geteuid!() === 0 &&
    spawnSync(process.execPath, ['--check', STORE_PROGRAM], options).status === 0
  );
}

(canChangeUser() ? test : test.skip)("root creates no file in another user's store", async () => {
  const dataDir = temporaryDirectory();
  await (await opened(dataDir)).close();
  const files = (): string[] =>
    ['', ...readdirSync(dataDir, { recursive: true, encoding: 'utf8' })].map((name) =>
      join(dataDir, name),
    );
  for (const file of files()) chownSync(file, OTHER, OTHER);
  const kvs = await opened(dataDir);
  await (await opened(dataDir)).close();
  await kvs.add('n');
  await kvs.close();
  expect(files().filter((file) => statSync(file).uid !== OTHER)).toEqual([]);
});

(canChangeUser() ? test : test.skip)(
  "root follows no link in another user's directory",
  async () => {
    const [dataDir, file] = [temporaryDirectory(), join(temporaryDirectory(), 'of-root')];
    writeFileSync(file, 'kept');
    chownSync(dataDir, OTHER, OTHER);
    symlinkSync(file, join(dataDir, 'owner.new'));
    await expect(opened(dataDir)).rejects.toMatchObject({ code: 'FAILED' });
    expect(readFileSync(file, 'utf8')).toBe('kept');
    expect(statSync(join(dataDir, 'server')).uid).toBe(OTHER);
  },
);
