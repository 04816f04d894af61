import { expect, test } from '@jest/globals';

import { SteadyLoad } from '../../../src/tools/bench/steady-load.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';

/** Runs the load on a store whose reads return what `read` makes of the latest value. */
async function loadWith(read: (latest: string) => string): Promise<SteadyLoad> {
  const values = new Map<string, string>();
  const client = {
    set: (key: string, value: string) => Promise.resolve(values.set(key, value)),
    get: async (key: string) => ({ value: Buffer.from(read(values.get(key)!)) }),
  };
  const load = new SteadyLoad(client, 10, 1000);
  await load.fill();
  load.start();
  await waitFor('50 operations', 60_000, () => load.samples.length >= 50);
  await load.stop();
  return load;
}

test('the latest values are accepted', async () => {
  expect(await loadWith((latest) => latest)).toMatchObject({ stale: [], failures: [] });
});

test('stale reads are found', async () => {
  expect((await loadWith(() => '1/')).stale).not.toEqual([]);
});

test('a failed operation is sampled as one', async () => {
  const { samples, failures } = await loadWith(() => {
    throw new Error('gone');
  });
  expect(samples.filter(({ isWrite, hasFailed }) => isWrite === hasFailed)).toEqual([]);
  expect(new Set(failures)).toEqual(new Set(['Error: gone']));
});

test('reading back finds an acknowledged write that was lost', async () => {
  const forgetful = { set: () => Promise.resolve(), get: () => Promise.resolve(null) };
  const load = new SteadyLoad(forgetful, 3, 1);
  await load.fill();
  await load.verify();
  expect(load.stale).toHaveLength(3);
});
