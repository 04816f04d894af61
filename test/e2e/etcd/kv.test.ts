import { expect, test } from '@jest/globals';

import { startCluster } from '../support.js';
import { EtcdClient, failureOf } from './support.js';

test('the first request creates the namespace', async () => {
  const cluster = await startCluster(1);
  const etcd = new EtcdClient(cluster.servers[0]!.listen);
  etcd.metadata.set('hasleader', 'true');
  await etcd.put('a', '1');
  expect(await etcd.get('a')).toBe('1');
  expect(await failureOf(etcd.put('', '1'))).toBe('3 etcdserver: key is not provided');
});
