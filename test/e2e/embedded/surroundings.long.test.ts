// The statements of docs/embedded.md#surroundings.
import { execFileSync, spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';

import { expect, jest, test } from '@jest/globals';

import { waitFor } from '../../../src/embedded/daemon.js';
import { open } from '../../../src/embedded/index.js';
import { BIN } from '../../../src/embedded/programs.js';
import { SmallDisk } from '../../support/small-disk.js';
import { afterTest, temporaryDirectory } from '../support.js';
import { application, opened, ownerOf, program, start, timeoutMs, untilGone } from './support.js';

jest.setTimeout(120_000);

const MiB = 2 ** 20;
const mayIsolate = spawnSync('unshare', ['-mn', 'true']).status === 0 && SmallDisk.isPossible();
const asRoot = mayIsolate || process.env['CI'] ? test : test.skip;

/** Prints a line for `open` and one for `testCluster`. */
const BOTH = `import { open } from '${join(BIN, '../dist/embedded/index.js')}';
  import { testCluster } from '${join(BIN, '../dist/embedded/testing.js')}';
  const use = (kvs) => kvs.withLock('job', () => kvs.add('n')).finally(() => kvs.close());
  const uses = [
    open({ dataDir: process.env.DATA ?? 'state' }).then(use),
    testCluster().then((one) => one.connect({ timeoutMs: ${timeoutMs} }).then(use).finally(() => one.close())),
  ];
  for (const { reason } of await Promise.allSettled(uses)) {
    console.log(reason ? reason.code + ' ' + JSON.stringify(reason.message) : 'works');
  }`;
/** A preload that fails in a second process, as one that opens a port does. */
const ONCE = `require('fs').mkdirSync(__filename + '.ran');`;
const WORKS = /^works$/;
const LONG = 'long, ü:'.repeat(20);
/** Makes the usual temporary directory read-only. The working directory may be within it. */
const NO_TMP = `mount --bind $PWD $PWD; mount --rbind /tmp /tmp; mount -o remount,bind,ro /tmp; cd $PWD`;

function disk(size: string): string {
  return `mkdir disk; mount -t tmpfs -o size=${size} disk disk; cd disk; TMPDIR=$PWD`;
}

/** A name, commands of a shell, and the lines that `BOTH` then prints. */
type Row = [string, string, RegExp, RegExp];

const ROWS: Row[] = [
  ['a preload and flags', 'NODE_OPTIONS="-r $PWD/once.cjs" FLAGS="-r ./once.cjs"', WORKS, WORKS],
  [
    'variables of kvs, proxies and service managers, and no PATH or HOME',
    'KVS_URL=kvss://a/b KVS_CONFIG=none KVS_MIN_FREE=9999GiB NOTIFY_SOCKET=/none PATH=; unset HOME; ' +
      'http_proxy=http://127.0.0.1:1 grpc_proxy=http://127.0.0.1:1 WATCH_REPORT_DEPENDENCIES=1',
    WORKS,
    WORKS,
  ],
  ['long, relative paths', `mkdir '${LONG}'; TMPDIR='${LONG}' DATA='${LONG}/state'`, WORKS, WORKS],
  ['a missing TMPDIR', 'TMPDIR=$PWD/none', WORKS, /^FAILED .*ENOENT.*none/],
  ['no working directory', 'mkdir gone; cd gone; rmdir ../gone', /^NO_ACCESS .*working/, WORKS],
  ['128 descriptors', 'ulimit -n 128', WORKS, WORKS],
  ['100 descriptors', 'ulimit -n 100', /^FAILED .*files is 100, but the store needs 128/, WORKS],
  ['a limit for the size of files', 'ulimit -f 100', /^FAILED .*too large/, /^FAILED .*too large/],
];
const ROWS_OF_ROOT: Row[] = [
  ['a disk of 64 MiB', disk('64m'), WORKS, WORKS],
  ['a disk of 8 MiB', disk('8m'), /^DISK_FULL .*needs 24/, /^DISK_FULL .*needs 24/],
  ['a full disk', `${disk('4k')}; echo > file`, /^DISK_FULL/, /^DISK_FULL/],
  ['no temporary directory', `${NO_TMP}; TMPDIR=/tmp DATA='${LONG}'`, WORKS, /^FAILED .*EROFS/],
  ['no network', 'PREFIX="unshare -n"', WORKS, /^FAILED .*127\.0\.0\.1/],
];

async function check(prefix: string[], [, commands, ...lines]: Row): Promise<void> {
  const root = temporaryDirectory();
  writeFileSync(join(root, 'both.mjs'), BOTH);
  writeFileSync(join(root, 'once.cjs'), ONCE);
  const script = `cd ${root}; ${commands}; exec $PREFIX "$0" $FLAGS ${root}/both.mjs`;
  const command = [...prefix, 'sh', '-aec', script, process.execPath];
  const { stdout, ...rest } = await start(command, { PREFIX: '', FLAGS: '' }).ended;
  expect(rest).toEqual({ code: 0, stderr: '' });
  expect(stdout.trim().split('\n')).toEqual(lines.map((line) => expect.stringMatching(line)));
}

test.each(ROWS)('open and testCluster with %s', (...row) => check([], row));
asRoot.each(ROWS_OF_ROOT)('open and testCluster with %s', (...row) =>
  check(['unshare', '-m'], row),
);

asRoot(
  'processes that share only the directory share the store, also after a takeover',
  async () => {
    const [volume, mounted] = [temporaryDirectory(), temporaryDirectory()];
    // Short enough for sockets. Only the mount namespace of the application gets a new one.
    const TMPDIR = '/dev/shm';
    const dataDir = join(volume, LONG);
    const mounts = `mount -t tmpfs own $TMPDIR; mount --bind ${volume} ${mounted}`;
    const code = `process.stdin.on('data', async () => console.log((await kvs.add('n')).value));`;
    const container = ['unshare', '-mn', 'sh', '-ec', `${mounts}; exec "$@"`, 'sh'];
    const { child, says } = start([...container, ...application(join(mounted, LONG), code)], {
      TMPDIR,
    });
    child.stdin.write('\n');
    await says(/1/);
    const kvs = await opened(dataDir);
    expect(readdirSync(join(dataDir, 'lock'))).toContainEqual(expect.stringMatching(/^sockets/));
    expect((await kvs.add('n')).value).toBe(2);
    expect(await kvs.backup(join(volume, 'backup'))).toMatchObject({ records: 1 });

    process.kill(ownerOf(dataDir), 'SIGKILL');
    expect((await kvs.add('n')).value).toBe(3);
    child.stdin.write('\n');
    await says(/4/);
  },
);

asRoot('a store on a small disk outlasts overwrites, and a full one takes deletes', async () => {
  const small = new SmallDisk(64 * MiB);
  afterTest(() => small.remove());
  let kvs = await opened(small.path);
  const write = (prefix: string) =>
    Promise.all(
      Array.from({ length: 50 }, (_, at) =>
        kvs.set(`${prefix}/${at}`, randomBytes(at % 2 ? 20_000 : 900)),
      ),
    );
  for (let round = 0; round < 200; round += 1) await write('same');
  const fill = async (): Promise<void> => {
    for (let round = 0; ; round += 1) await write(`new/${round}`);
  };
  await expect(fill()).rejects.toMatchObject({ code: 'DISK_FULL' });
  await kvs.close();
  kvs = await opened(small.path);
  await kvs.clear({ prefix: 'new/' });
  await waitFor('free space', 2 * timeoutMs, () => write('same').then(Boolean, () => false));
  expect(await kvs.count()).toBe(50);
  await kvs.close();
});

test('files are private with any umask, nodemon watches none, and pm2 --watch is reported', async () => {
  const root = temporaryDirectory();
  const dataDir = join(root, 'state');
  const app = application(dataDir, `await kvs.add('n'); await kvs.close();`);
  const { ended } = start(['sh', '-c', 'umask 0; exec "$@"', 'sh', ...app], {
    pm_cwd: root,
    watch: 'true',
  });
  expect(await ended).toMatchObject({
    code: 0,
    stderr: expect.stringContaining('use a hidden directory'),
  });
  const names = readdirSync(dataDir, { recursive: true, encoding: 'utf8' });
  expect(names.filter((name) => /\.(?:[cm]?[jt]s|json)$/.test(name))).toEqual([]);
  expect(names.filter((name) => statSync(join(dataDir, name)).mode & 0o077)).toEqual([]);
});

test('a backup is encrypted with the key of KVS_BACKUP_KEY_FILE', async () => {
  const root = temporaryDirectory();
  const [file, KVS_BACKUP_KEY_FILE] = [join(root, 'backup'), join(root, 'key')];
  await start(program('kvs-client', 'backup', 'keygen', KVS_BACKUP_KEY_FILE)).ended;
  const code = `await kvs.set('a', 'a secret'); await kvs.backup('${file}'); await kvs.close();`;
  await start(application(join(root, 'state'), code), {
    KVS_BACKUP_KEY_FILE,
    KVS_NAMESPACE: 'other',
  }).ended;
  expect(readFileSync(file).includes('a secret')).toBe(false);
  const { ended } = start(program('kvs-client', 'backup', 'verify', file), { KVS_BACKUP_KEY_FILE });
  expect(await ended).toMatchObject({ code: 0 });
});

test('the lock of a dead job ends while the store is closed (L1)', async () => {
  const dataDir = temporaryDirectory();
  const ttlMs = 3000;
  const holder = start(
    application(dataDir, `await kvs.lock('job', { ttlMs: ${ttlMs} }); process.exit();`),
  );
  expect(await holder.ended).toMatchObject({ code: 0 });
  await untilGone(ownerOf(dataDir));
  const endMs = Date.now() + ttlMs;
  await waitFor('the time to live to pass', timeoutMs, () => Date.now() > endMs);
  expect(await (await opened(dataDir)).withLock('job', () => 'ran', { waitMs: 0 })).toBe('ran');
});

test('a start that hangs ends with its cause, and frees the directory', async () => {
  const dataDir = temporaryDirectory();
  mkdirSync(join(dataDir, 'server'));
  // A read of a pipe without a writer does not return, like one of a disk that hangs.
  execFileSync('mkfifo', [join(dataDir, 'server/identity')]);
  const { code, message } = await open({ dataDir, timeoutMs: 1 }).catch((error) => error);
  expect(code).toBe('UNAVAILABLE');
  expect(message).toMatch(/process \d+, .* after 5000 ms/);
  await untilGone(Number(/process (\d+)/.exec(message)![1]));
});
