// An embedded store that is killed, and the way from its directory to a cluster.
import { readdirSync, readFileSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';

import { expect, jest, test } from '@jest/globals';

import { connect } from '../../../src/client/index.js';
import { Daemon, waitFor } from '../../../src/embedded/daemon.js';
import { open } from '../../../src/embedded/index.js';
import { BIN } from '../../../src/embedded/programs.js';
import { afterTest, temporaryDirectory } from '../support.js';
import {
  application,
  expectFilled,
  fill,
  FREE,
  opened,
  ownerOf,
  program,
  start,
  startDev,
  timeoutMs,
} from './support.js';

jest.setTimeout(120_000);

test('acknowledged writes survive SIGKILL, a blocked event loop harms nothing, and close lets the process exit', async () => {
  const dataDir = temporaryDirectory();
  const env = { TMPDIR: temporaryDirectory() };
  const writer = start(
    application(dataDir, `for (;;) console.log((await kvs.add('n')).value);`),
    env,
  );
  await writer.says(/^200$/m);
  // Otherwise the store would exit by itself, or the writer would take over.
  writer.child.kill('SIGSTOP');
  process.kill(ownerOf(dataDir), 'SIGKILL');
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
      // The commands must outlast the moves of data.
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

  const identity = (): string => readFileSync(join(dataDir, 'server/identity'), 'utf8');
  const before = identity();
  await expect(open({ dataDir })).rejects.toMatchObject({ code: 'NOT_STANDALONE' });
  renameSync(join(dataDir, 'leader'), join(root, 'moved'));
  await expect(open({ dataDir })).rejects.toMatchObject({ code: 'NOT_STANDALONE' });
  expect(identity()).toBe(before);
});
