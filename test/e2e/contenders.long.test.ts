// Hundreds of callers that want one key. Unit tests count their requests.
import { expect, jest, test } from '@jest/globals';

import { sharedCluster, unique } from '../support/shared-cluster.js';
import { examplesIn } from './example-project.js';
import { clientOf } from './support.js';

jest.setTimeout(300_000);

test('the cache of the README serves 500 callers of one missing key with one load', async () => {
  const source = examplesIn('README.md').find((code) => code.includes('function cached'))!;
  const cached = new Function(`return ${source.replace('export ', '')}`)();
  const [kvs, key] = [await clientOf(await sharedCluster(), 60_000), unique('page')];
  let loads = 0;
  const calls = Array.from({ length: 500 }, () => cached(kvs, key, async () => (loads += 1)));
  expect(await Promise.all(calls)).toEqual(Array(500).fill(1));
});

test.each([
  ['hashed', undefined],
  ['ordered', 3_600_000],
] as const)('30 clients update one %s key, and none fails', async (kind, ttlMs) => {
  const [cluster, name] = [await sharedCluster(), unique('updated')];
  await (await clientOf(cluster, 60_000)).admin.namespaces.create(name, { kind });
  const calls = Array.from({ length: 30 }, async () => {
    const keys = (await clientOf(cluster, 60_000)).namespace(name).json<number>();
    return (await keys.update('k', (count = 0) => count + 1, { ttlMs })).value;
  });
  expect(new Set(await Promise.all(calls)).size).toBe(30);
});
