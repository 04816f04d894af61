import { expect, test } from '@jest/globals';

import { PeerNetwork } from '../../src/server/peer-network.js';
import { PLAIN } from '../../src/transport/security/credentials.js';
import { rowOf, viewOf } from '../core/views.js';

test('a server closes its link to a peer that has left', () => {
  const first = viewOf(1, rowOf(1, [1, 2]), [1, 2, 3]);
  const local = Array.from(first.members.values(), (one) => ({ ...one, address: '127.0.0.1:1' }));
  let view = { ...first, members: new Map(local.map((one) => [one.ordinal, one])) };
  const sender = { clusterId: view.clusterId, from: 1, incarnation: 1 };
  const network = new PeerNetwork(
    sender,
    () => view,
    () => undefined,
    PLAIN,
  );
  for (const peer of [2, 3]) network.send(peer, { type: 'causalBehind', bucket: 0 });
  view = { ...view, epoch: 2, members: new Map(view.members).set(3, { ...local[2]!, givenUp: 2 }) };
  network.flush();
  const peers = Array.from(network['links'].keys());
  network.close();
  expect(peers).toEqual([2]);
});
