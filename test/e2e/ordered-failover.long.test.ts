// An ordered namespace on real servers, while its primary is killed.
import { expect, test } from '@jest/globals';

import { clientOf, startCluster, THROUGH_FAULTS_MS } from './support.js';

const KEYS = [[0], [0, 0], [0, 255], [1], [97], [97, 0], [97, 0, 1], [97, 1], [255, 255]];

test('a watch has no gap and a lock stays when the primary is killed', async () => {
  const cluster = await startCluster(3);
  const kvs = await clientOf(cluster, THROUGH_FAULTS_MS);
  const history = { ms: 3_600_000, bytes: 1e8 };
  await kvs.admin.namespaces.create('config', { kind: 'ordered', history });
  const config = kvs.namespace('config', { kind: 'ordered' });
  const lock = await config.lock('leader', { ttlMs: 20_000 });
  const before = await config.revision();
  const abort = new AbortController();
  const watched: number[] = [];
  const watching = (async () => {
    const options = { after: before, signal: abort.signal };
    for await (const { changes } of await config.watch({ prefix: '' }, options)) {
      watched.push(changes[0]!.version);
      if (watched.length === 3 * KEYS.length) return;
    }
  })();
  for (let round = 0; round < 3; round += 1) {
    // One of the three is the primary.
    const server = cluster.servers[round];
    await server?.kill();
    for (const key of KEYS.toReversed()) {
      await config.set(Buffer.from(key), `${round}`, { under: lock });
    }
    server?.spawn();
    await cluster.settled(3);
  }
  await watching;
  expect(watched).toEqual(watched.map((_, at) => before + 1 + at));
  const found: number[][] = [];
  for await (const { key } of config.scan({}, { at: before + KEYS.length }))
    found.push([...Buffer.from(key)]);
  expect(found.filter((key) => key.length < 4)).toEqual(KEYS);
  await lock.release();
  await expect(config.set('a', 'late', { under: lock })).rejects.toMatchObject({
    code: 'LOCK_LOST',
  });
}, 120_000);
