// Large values through a link of 2 Mbit/s, with default settings (R3).
import { randomBytes } from 'node:crypto';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import { connect, type Namespace } from '../../src/client/index.js';
import { Relay } from '../../src/tools/harness/relay.js';
import { sharedCluster, unique } from '../support/shared-cluster.js';
import { afterTest, clientOf, startCluster, temporaryDirectory } from './support.js';

jest.setTimeout(300_000);

const VALUE = randomBytes(700_000).toString('hex');

/** Each connection has the whole bandwidth, so steps with their own links can run at once. */
async function slowLinkTo(address: string): Promise<Relay> {
  const link = await Relay.to(address);
  afterTest(() => link.close());
  Object.assign(link.bytesPerSecond, { up: 250_000, down: 250_000 });
  return link;
}

async function useKeys(security: 'plain' | 'tls', kind: 'hashed' | 'ordered' | 'causal') {
  const cluster = await sharedCluster(security);
  const name = unique(kind);
  const created = await cluster.client(['namespace', 'create', name, '--kind', kind]);
  expect(created).toMatchObject({ code: 0 });
  const link = await slowLinkTo(cluster.servers[0]!.listen);
  let bytes = 0;
  link.fault = (_, { length }) => {
    bytes += length;
    return null;
  };
  const { certsDir: directory } = cluster;
  const tls = directory !== undefined && { directory, user: 'root' };
  await using kvs = await connect({ gateways: link.address, tls });
  const keys = kvs.namespace(name) as Namespace;
  const behind = Array.from({ length: 200 }, (_, at) => `small/${at}`);
  await Promise.all([keys.set('large/a', VALUE), ...behind.map((key) => keys.set(key, 'x'))]);
  const [read] = await Promise.all(['large/a', ...behind].map((key) => keys.get(key)));
  const found = [read, ...(await keys.scan({ prefix: 'large/' }).toArray())];
  const values = found.map((entry) => String(entry?.value));
  const { stdout } = await cluster.client(['export', '-n', name, '--server', link.address]);
  expect(stdout.includes(VALUE)).toBe(true);
  if (kind !== 'causal') {
    const watch = await keys.watch({ key: 'large/b' });
    await keys.setr(['large/a', 'large/b'].map((key) => ({ key, value: VALUE })));
    for await (const { changes } of watch) {
      values.push(...changes.map((change) => String('value' in change && change.value)));
      break;
    }
    values.push(...(await keys.getr(['large/a', 'large/b'])).map((one) => String(one?.value)));
  }
  expect(values.map((one) => one === VALUE)).toEqual(Array(kind === 'causal' ? 2 : 5).fill(true));
  // No value has passed the link twice.
  expect(Math.floor(bytes / VALUE.length)).toBe(kind === 'causal' ? 4 : 9);
}

test('values of 1.4 MB are written, read, scanned, exported and watched', async () => {
  await Promise.all(
    (['plain', 'tls'] as const).flatMap((security) =>
      (['hashed', 'ordered', 'causal'] as const).map((kind) => useKeys(security, kind)),
    ),
  );
});

test('import, backup and restore complete, although they take more than a minute', async () => {
  const records = 12;
  const rows = Array.from({ length: records }, (_, id) => JSON.stringify({ id, VALUE })).join('\n');
  const [source, imported, restored] = await Promise.all([1, 1, 1].map(startCluster));
  const directory = temporaryDirectory();
  const IMPORT = ['import', '-', '--format', 'ndjson'];
  await source!.client(IMPORT, rows);
  await source!.client(['backup', join(directory, 'fast.kvs')]);
  const steps = [
    [source!, ['backup', join(directory, 'slow.kvs')]],
    [imported!, IMPORT],
    [restored!, ['restore', join(directory, 'fast.kvs')]],
  ] as const;
  const ended = steps.map(async ([cluster, args]) => {
    const link = await slowLinkTo(cluster.servers[0]!.listen);
    const { code, stderr } = await cluster.client([...args, '--server', link.address], rows);
    return { code, stderr, records: await (await clientOf(cluster)).count() };
  });
  expect(await Promise.all(ended)).toMatchObject(steps.map(() => ({ code: 0, records })));
});
