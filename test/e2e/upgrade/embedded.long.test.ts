// A store without an operator is migrated and finalized by its own start (C1).
import { join } from 'node:path';
import process from 'node:process';

import { expect, jest, test } from '@jest/globals';

import type { KvsClient } from '../../../src/client/index.js';
import { BUILD } from '../../../src/core/common/build.js';
import { testCluster } from '../../../src/embedded/testing.js';
import { internals } from '../../../src/client/internal.js';
import { protocolOf } from '../../../src/core/view/view.js';
import { opened, ownerOf, program, start, startDev, untilGone } from '../embedded/support.js';
import { afterTest } from '../support.js';
import { expectContent, identityIn, unpackEmbedded } from './fixtures.js';

jest.setTimeout(240_000);

const protocolIn = async (kvs: KvsClient): Promise<number> =>
  protocolOf(await internals(kvs).view());

test.each(['516481ae-1', 'e6106958-1'])(
  'open() finalizes %s, and has all keys',
  async (fixture) => {
    const kvs = await opened(await unpackEmbedded(fixture));
    expect(await protocolIn(kvs)).toBe(BUILD.newestProtocol);
    await expectContent(kvs, fixture);
  },
);

test('so does --dev', async () => {
  const { kvs } = await startDev(['--data-dir', await unpackEmbedded('516481ae-1')]);
  expect(await protocolIn(kvs)).toBe(BUILD.newestProtocol);
  await expectContent(kvs, '516481ae-1');
});

test('a test cluster begins with the newest protocol version', async () => {
  const cluster = await testCluster();
  afterTest(() => cluster.close());
  expect(await protocolIn(await cluster.connect())).toBe(BUILD.newestProtocol);
});

test('the command line does not migrate the store of an application', async () => {
  const dataDir = await unpackEmbedded('516481ae-1');
  const get = program('kvs-client', '--data-dir', dataDir, 'get', 'log/{a}');
  expect(await start(get).ended).toMatchObject({
    code: 1,
    stderr: expect.stringMatching(`NOT_MIGRATED: .*--migrate ${dataDir}/server`),
  });
});

test('neither the command line nor a takeover finalizes a store that others may share', async () => {
  const dataDir = await unpackEmbedded('e6106958-1');
  const shell = start(program('kvs-client', '--data-dir', dataDir, 'shell'));
  shell.child.stdin.write('get overwritten\n');
  await shell.says(/log/);
  const kvs = await opened(dataDir);
  shell.child.stdin.end();
  await shell.ended;
  const first = ownerOf(dataDir);
  process.kill(first, 'SIGKILL');
  await untilGone(first);
  await kvs.set('key', 'value');
  await kvs.close();
  expect(identityIn(join(dataDir, 'server'))).toMatchObject({ format: 20, protocol: 1 });
  expect(await protocolIn(await opened(dataDir))).toBe(BUILD.newestProtocol);
});
