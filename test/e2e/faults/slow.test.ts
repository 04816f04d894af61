// A slow secondary leaves the write path, is named, and returns (H2). The times are checked in
// test/tools/sim/slow-servers.long.test.ts, because any process here may stand still at any moment.
import { expect, jest, test } from '@jest/globals';

import { isSlow } from '../../../src/core/view/slow-members.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { reported } from '../../support/reports.js';
import { clientOf, newCluster, temporaryDirectory } from '../support.js';
import { internals } from '../../../src/client/internal.js';

jest.setTimeout(180_000);

test('writes and reads continue without a stopped secondary that is not down', async () => {
  // The stopped server must count as slow, not as down, and must be the first slow one.
  const cluster = newCluster(temporaryDirectory(), [
    '--slow-after',
    '2s',
    '--down-after',
    '10m',
    '--replace-after',
    '1h',
  ]);
  await cluster.start(3);
  await cluster.settled(3);
  const client = await clientOf(cluster, 60_000);
  await client.set('k', 'before');
  const { rows, members } = await internals(client).view();
  const server = rows[0]!.replicas[2]!;
  const { address } = members.get(server)!;
  const daemon = cluster.servers.find(({ listen }) => listen === address)!;
  daemon.signal('SIGSTOP');

  await client.set('k', 'after');
  expect(Buffer.from((await client.get('k'))?.value ?? '').toString()).toBe('after');
  await waitFor('the mark', 60_000, async () => isSlow(await internals(client).view(), server));
  const status = await cluster.status();
  const evidence = { reporter: expect.any(Number), lagMs: expect.any(Number) };
  const slow = reported(status, 'server-slow').find(({ servers }) => servers[0] === server);
  expect(slow?.figures).toMatchObject(evidence);
  expect(status.problems.find(({ facts }) => facts === slow)?.summary).toContain(
    `${server} (${address})`,
  );
  const marking = (await cluster.epochs()).find(({ events }) => {
    return events.some(({ kind, servers }) => kind === 'server-slow' && servers[0] === server);
  });
  expect(marking?.reason).toContain(`${server} (${address})`);
  expect(cluster.leader.logTail()).toContain(marking!.reason);

  daemon.signal('SIGCONT');
  await waitFor('its return', 120_000, async () => {
    return (await internals(client).view()).rows.every(({ replicas }) => replicas.includes(server));
  });
});
