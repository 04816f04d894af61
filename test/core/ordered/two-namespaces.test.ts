// Two ordered namespaces that share a log (W1).
import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import type { Operation } from '../../../src/core/common/operation.js';
import type { PeerMessage } from '../../../src/core/protocol/messages.js';
import { FIRST_ORDERED, keyIn } from '../../../src/core/view/namespace.js';
import type { Cluster } from '../cluster.js';
import { ALL, asked, ordered, put, transaction } from './namespace.js';

const OTHER = keyIn(FIRST_ORDERED + 1, '');

function inOther(operation: Operation): Operation {
  return Object.assign(operation, { key: OTHER });
}

function twoNamespaces(): Cluster {
  const cluster = ordered();
  const { view } = cluster.node(1).machine;
  const first = view.namespaces.get(FIRST_ORDERED)!;
  const second = { ...first, number: FIRST_ORDERED + 1, name: 'other' };
  const namespaces = new Map([...view.namespaces, [second.number, second]]);
  cluster.adopt({ ...view, epoch: view.epoch + 1, namespaces });
  cluster.pass(300);
  return cluster;
}

test('a watch that waited for the lease gets the change of its own namespace', () => {
  const cluster = twoNamespaces();
  const watch = (after: number) =>
    inOther(asked({ type: 'changes', range: ALL, after, waitMs: 1000, previous: false }));
  cluster.run(1, asked({ type: 'grant', lease: 7, ttlMs: 3_600_000 }));
  cluster.run(1, asked(transaction([put('a', '1', 7)])));
  const first = cluster.submit(1, watch(0));
  cluster.run(1, inOther(asked(transaction([put('a', '1')]))));
  expect(cluster.results.get(first)?.ordered?.revision).toBe(2);

  // The answers of the other servers are late.
  const late: { from: number; message: PeerMessage }[] = [];
  cluster.lost = ({ to, from, message }) => {
    const isLate = to === 1 && (message.type === 'beaconAnswer' || message.type === 'prepareAck');
    if (isLate) late.push({ from, message });
    return isLate;
  };
  cluster.submit(1, asked(transaction([put('b', '2')])));
  const second = cluster.submit(1, inOther(asked(transaction([put('b', '2')]))));
  cluster.submit(1, asked({ type: 'revoke', lease: 7 }));
  cluster.pass(1000);
  const watched = cluster.submit(1, watch(2));
  const { machine } = cluster.node(1);
  for (const type of ['beaconAnswer', 'prepareAck']) {
    for (const { from, message } of late.filter((one) => one.message.type === type)) {
      machine.peer(from, message, cluster.now, cluster.node(1));
    }
  }
  cluster.lost = () => false;
  cluster.pass(2000);
  expect(cluster.results.get(second)?.code).toBe(Code.Ok);
  const { changes, revision } = cluster.results.get(watched)!.ordered!;
  // The watch continues after this revision.
  expect(revision).toBe(3);
  expect(changes.map((one) => one.revision)).toEqual([3]);
});
