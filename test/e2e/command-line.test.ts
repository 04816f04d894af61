// `kvs-client call` and `kvs-client shell` on real processes.
import { expect, jest, test } from '@jest/globals';

import { sharedCluster, unique } from '../support/shared-cluster.js';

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
