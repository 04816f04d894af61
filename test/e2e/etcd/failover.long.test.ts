// What clients of etcd see when servers fail.
import { expect, jest, test } from '@jest/globals';

import { MaintenanceService } from '../../../src/wire/gen/etcd/rpc.js';
import { startCluster } from '../support.js';
import { bytes, EtcdClient, failureOf, primaryOf, throughSecondary } from './support.js';

jest.setTimeout(180_000);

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
