// `kvs-client call`, `shell`, `setr`, `bench` and the totals of `status` on real processes.
import { expect, jest, test } from '@jest/globals';

import { waitFor } from '../../src/tools/harness/local-cluster.js';
import { sharedCluster, unique } from '../support/shared-cluster.js';
import { clientOf, startCluster } from './support.js';

jest.setTimeout(120_000);

test('call reaches every service by reflection; shell runs lines on one connection', async () => {
  const cluster = await sharedCluster();
  const key = unique('greeting');
  const lines = [
    `set ${key} hello`,
    `call KeyValueService/Get '{"key": "${btoa(key)}"}'`,
    'call LeaderService/GetStatus',
    'get none',
    `get ${key} -o text`,
  ];
  const { code, stdout } = await cluster.client(['-o', 'json', 'shell'], lines.join('\n'));
  expect(code).toBe(3);
  const told = stdout.toString().trimEnd().split('\n');
  expect(told.pop()).toBe('hello');
  expect(told.map((line) => JSON.parse(line) as unknown)).toEqual([
    expect.objectContaining({ key }),
    expect.objectContaining({ found: true, value: 'aGVsbG8=' }),
    expect.objectContaining({ bucket_count: expect.any(Number) }),
  ]);
});

test('setr sells the last item once, and names the key that refuses it', async () => {
  const cluster = await sharedCluster();
  const prefix = unique('shop');
  const [stock, cart, closed] = [`${prefix}stock`, `${prefix}cart`, `${prefix}closed`];
  const kvs = await clientOf(cluster);
  await Promise.all([kvs.set(stock, '1'), kvs.set(cart, 'tea', { ttlMs: 3_600_000 })]);
  const steps = ['--add', `${stock}=-1`, '--if-not-negative', stock, '--if', `${closed}=0`];
  const buy = (value: string) =>
    cluster.client(['-o', 'json', 'setr', cart, value, '--keep-ttl', ...steps]);
  expect(JSON.parse(String((await buy('paid')).stdout)).sums).toEqual([{ key: stock, value: '0' }]);
  expect(JSON.parse((await buy('twice')).stderr).error).toMatchObject({ key: stock });
  await Promise.all([kvs.set(stock, '1'), kvs.set(closed, '')]);
  expect(JSON.parse((await buy('late')).stderr).error).toMatchObject({ key: closed });
  expect(await kvs.text().getr([stock, cart])).toMatchObject([{ value: '1' }, { value: 'paid' }]);
  expect(await kvs.ttl(cart)).toBeGreaterThan(0);
});

test('bench changes no key that it did not create, and deletes its own', async () => {
  const cluster = await sharedCluster();
  const [kvs, prefix] = [await clientOf(cluster), unique('key')];
  const own = kvs.text(prefix);
  const keys = ['0', '00', '000', 'bench-'];
  await own.setr(keys.map((key) => ({ key, value: 'mine' })));
  const options = ['--prefix', prefix, '--records', '50', '--duration', '100ms', '--workload', 'd'];
  expect(await cluster.client(['bench', ...options])).toMatchObject({ code: 0 });
  expect(await own.scan().toArray()).toMatchObject(keys.map((key) => ({ key, value: 'mine' })));
});

test('the totals of records count neither deleted keys nor the history', async () => {
  const kvs = await clientOf(await startCluster(1));
  await kvs.admin.namespaces.create('config', { kind: 'ordered' });
  const config = kvs.namespace('config');
  await config.setr(Array.from('abcde', (key) => ({ key, value: '' })));
  await config.clear({ end: 'd' });
  await kvs.set('hashed', '');
  await waitFor('totals of 3 records', 30_000, async () => {
    const { records, servers } = await kvs.admin.status();
    return records === 3 && servers[0]?.records === 3;
  });
});
