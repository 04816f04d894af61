// M3 with real processes: every disk is replaced in turn, each as soon as all servers are ready.
import { expect, jest, test } from '@jest/globals';

import { clientOf, newCluster, says, THROUGH_FAULTS_MS } from '../support.js';

jest.setTimeout(180_000);

test('servers with empty disks take over at the former addresses, and nothing is lost', async () => {
  // The test counts in-sync copies, which a server that is called down would change.
  const cluster = newCluster(undefined, ['--down-after', '10s']);
  await cluster.start(0);
  const first = await Promise.all([0, 1, 2].map((at) => cluster.addServer(['--zone', `z${at}`])));
  await cluster.settled(3);
  const kvs = await clientOf(cluster, THROUGH_FAULTS_MS);
  const keys = Array.from({ length: 300 }, (_, at) => `key${at}`);
  await Promise.all(keys.map((key) => kvs.set(key, 'v')));
  const addresses = first.map(({ listen }) => listen);
  const okToStop = async (...servers: string[]): Promise<number | null> =>
    (await cluster.client(['server', 'ok-to-stop', ...servers])).code;
  expect(await okToStop('1', '2')).toBe(4);
  expect(await okToStop('9')).toBe(1);

  for (const [at, address] of addresses.entries()) {
    expect(await okToStop(address)).toBe(0);
    await first[at]!.stop();
    expect(await okToStop(addresses.at(at - 1)!)).toBe(4);
    await cluster.addServer(['--zone', `z${at}`, '--listen', address]);
    for (const server of cluster.servers) if (server.alive) await says(server, /^200/);
    expect((await cluster.status()).underReplicated).toBe(0);
  }

  expect(await Promise.all(keys.map((key) => kvs.get(key)))).not.toContain(null);
  await Promise.all(keys.map((key) => kvs.set(key, 'w')));
});
