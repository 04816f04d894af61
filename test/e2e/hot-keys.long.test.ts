// Contention on four servers, whose keys are in several logs (T1).
import { expect, jest, test } from '@jest/globals';

import { connect } from '../../src/client/index.js';
import { startCluster, THROUGH_FAULTS_MS, untilLogs } from './support.js';

jest.setTimeout(300_000);

test('256 callers write pairs of ten keys, and 300 contenders take one lock in turn', async () => {
  const cluster = await startCluster(4);
  await untilLogs(cluster, 4);
  // Without the order of calls, the callers of one client contend as those of many processes do.
  const options = { callOrder: false, timeoutMs: THROUGH_FAULTS_MS };
  const client = await connect({ ...cluster.clientOptions, ...options });
  try {
    const newest = new Map<string, { version: number; value: string }>();
    const calls = Array.from({ length: 256 }, async (_, at) => {
      const keys = [at, at + 1 + (at % 9)].map((number) => `hot/${number % 10}`);
      const value = String(at);
      const { version } = await client.setr(keys.map((key) => ({ key, value })));
      for (const key of keys) {
        if (version > (newest.get(key)?.version ?? 0)) newest.set(key, { version, value });
      }
    });
    await Promise.all(calls);
    for (const [key, written] of newest)
      expect(await client.text().get(key)).toMatchObject(written);

    let holders = 0;
    const contenders = Array.from({ length: 300 }, () =>
      client.withLock('lock', async () => {
        const seen = (holders += 1);
        await client.get('hot/0');
        holders -= 1;
        return seen;
      }),
    );
    expect(await Promise.all(contenders)).toEqual(Array(300).fill(1));
  } finally {
    await client.close({ timeoutMs: 0 });
  }
});
