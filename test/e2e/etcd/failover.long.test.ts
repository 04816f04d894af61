// What clients of etcd see when servers fail.
import { Buffer } from 'node:buffer';

import { expect, jest, test } from '@jest/globals';

import { KVService, MaintenanceService } from '../../../src/wire/gen/etcd/rpc.js';
import { startCluster } from '../support.js';
import { bytes, EtcdClient, failureOf, primaryOf, prefix, throughSecondary } from './support.js';

jest.setTimeout(180_000);

test('an answer of 60 MB outlasts a compaction and the loss of the primary (R3)', async () => {
  const cluster = await startCluster(3);
  const primary = await primaryOf(cluster);
  const { listen } = cluster.servers.find((one) => one !== primary)!;
  const etcd = new EtcdClient(listen);
  for (let at = 10; at < 70; at += 1) await etcd.put(`k${at}`, Buffer.alloc(1e6, at));
  // Its client reads nothing after the first bytes, until the keys are gone.
  const body = JSON.stringify({ key: btoa('k'), range_end: btoa('l') });
  const response = await fetch(`http://${listen}/v3/kv/range`, { method: 'POST', body });
  const { header, prevKvs } = await etcd.delete({ ...prefix('k'), prevKv: true });
  expect(prevKvs.map(({ value }) => value.at(-1))).toEqual(prevKvs.map((_, at) => 10 + at));
  await primary.kill();
  await etcd.put('other', '');
  const read = response.json() as Promise<{ kvs: { value: string }[] }>;
  await etcd.call(KVService.compact, { revision: header!.revision, physical: true });
  const { kvs } = await read;
  expect(kvs.map(({ value }, at) => prevKvs[at]!.value.toString('base64') === value)).toEqual(
    Array(60).fill(true),
  );
});

test('a failover is hidden and repeats no write; a lone survivor has no leader', async () => {
  const cluster = await startCluster(3);
  const etcd = await throughSecondary(cluster);
  const primary = await primaryOf(cluster);
  const revisions: number[] = [];
  let killed: Promise<void> | undefined;
  const write = async (isPlain: boolean): Promise<void> => {
    while (revisions.length < 400) {
      revisions.push((await etcd.put('key', '', { prevKv: !isPlain })).header!.revision);
      if (revisions.length >= 100) killed ??= primary.kill();
    }
  };
  await Promise.all(Array.from({ length: 16 }, (_, at) => write(at % 2 === 0)));
  await killed;
  expect(revisions.toSorted((a, b) => a - b)).toEqual(revisions.map((_, at) => at + 2));
  etcd.metadata.set('hasleader', 'true');
  expect((await etcd.range({ key: bytes('key') })).kvs[0]!.version).toBe(revisions.length);

  const [survivor, other] = cluster.servers.filter(({ alive }) => alive);
  const last = new EtcdClient(survivor!.listen);
  last.metadata.set('hasleader', 'true');
  const { ended } = await last.watching('key');
  await other!.kill();
  expect(await ended).toBe('14 etcdserver: no leader');
  expect(await failureOf(last.put('key', ''))).toBe('14 etcdserver: no leader');
  last.metadata.remove('hasleader');
  expect(await last.call(MaintenanceService.status, {})).toMatchObject({
    leader: '0',
    errors: ['etcdserver: no leader'],
  });
});
