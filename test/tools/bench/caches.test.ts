import { expect, test } from '@jest/globals';

import { RequestKind } from '../../../src/cli/workload/mix.js';
import { Workload, type WorkloadStore } from '../../../src/cli/workload/workload.js';
import { CACHES } from '../../../src/tools/bench/caches.js';

test('the writes of a cache workload have its times to live, in their shares', async () => {
  const mix = CACHES.find(({ name }) => name === 'cluster40')!;
  const ttls: number[] = [];
  const set = async (_key: string, _value: Buffer, { ttlMs }: { ttlMs: number }) =>
    ttls.push(ttlMs);
  const store = { set } as unknown as WorkloadStore;
  let part = 0.94;
  const workload = new Workload({ mix, records: 1, random: () => part });
  await workload.load(store);
  part = 0.96;
  await workload.begin(RequestKind.Update, store);
  expect(ttls).toEqual([8 * 3_600_000, 24 * 3_600_000]);
});
