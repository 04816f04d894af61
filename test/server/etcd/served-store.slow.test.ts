import { expect, jest, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { ServedStore } from '../../../src/server/etcd/served-store.js';
import type { Inbound } from '../../../src/server/inbound.js';
import { ordered } from '../../core/ordered/namespace.js';

jest.setTimeout(60_000);

/** Searches at a server whose reads are answered. Server 1 is the primary, and 2 and 3 are in sync. */
function findsLeader(self: number, connected: readonly number[]): Promise<boolean> {
  const { view } = ordered().node(1).machine;
  const space = [...view.namespaces.values()].find(({ history }) => history !== undefined)!;
  const inbound = {
    clusterId: 'cluster',
    self,
    view: { ...view, rows: view.rows.map((row) => ({ ...row, floor: 2 })) },
    streams: new Map(connected.map((peer) => [peer, () => undefined])),
    submit: (_: unknown, __: unknown, to: { answer(id: number, result: unknown): void }) =>
      to.answer(0, { code: Code.Ok }),
  };
  return new ServedStore(inbound as unknown as Inbound, space).findLeader();
}

test('a primary whose secondaries have all closed their connections is no leader', async () => {
  const found = await Promise.all([findsLeader(1, []), findsLeader(1, [3]), findsLeader(2, [1])]);
  expect(found).toEqual([false, true, true]);
});
