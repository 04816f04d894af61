// A learner's old copy goes only after the log says durably that it is not here.
import { expect, test } from '@jest/globals';

import type { PeerMessage } from '../../../src/core/protocol/messages.js';
import { Cluster } from '../cluster.js';
import { rowOf, viewOf } from '../views.js';

test('a probe that comes while the log is written does not remove the records of the old copy', () => {
  const cluster = new Cluster([1, 2]);
  cluster.adopt(viewOf(1, rowOf(1, [1, 2]), [1, 2]));
  cluster.pass(1000);
  cluster.run(1, cluster.set('k', 'v'));
  cluster.pass(1000);
  const learner = cluster.node(2);
  expect(learner.store.counts(0).records).toBe(1);
  // Server 2 was away, and the log of server 1 does not go back that far.
  cluster.lost = ({ to }) => to === 2;
  cluster.adopt(viewOf(2, rowOf(2, [1], [1, 2]), [1, 2]), [1]);
  cluster.run(1, cluster.set('l', 'v'));
  cluster.node(1).forgets = true;
  cluster.lost = () => false;
  const { machine } = learner;
  const peer = machine.peer.bind(machine);
  let probe: PeerMessage | null = null;
  const left: number[] = [];
  machine.peer = (from, message, now, outbox) => {
    if (message.type === 'learnProbe') probe = message;
    peer(from, message, now, outbox);
    if (message.type !== 'snapshotChunk' || left.length > 0) return;
    // The log has taken `dropped`, and has not written it.
    expect(learner.log.at(-1)?.type).toBe('dropped');
    left.push(learner.store.counts(0).records);
    peer(1, probe!, now, outbox);
    left.push(learner.store.counts(0).records);
  };
  cluster.adopt(viewOf(2, rowOf(2, [1], [1, 2]), [1, 2]));
  cluster.pass(5000);
  expect(left).toEqual([1, 1]);
});
