// The roles of a replica, and that `StorageServer.verify` finds broken states.
import { expect, test } from '@jest/globals';

import type { CausalBucket } from '../../../src/core/causal/bucket.js';
import { setAssertionHandler } from '../../../src/core/common/assert.js';
import type { Replica } from '../../../src/core/server/replicas.js';
import type { StorageServer } from '../../../src/core/server/storage-server.js';
import { Carts, Session } from '../causal/carts.js';
import { Cluster } from '../cluster.js';
import { LOG, rowOf, viewOf } from '../views.js';

const replicaOf = (server: StorageServer): Replica => server['replicas'].get(LOG)!;
const bucketOf = (server: StorageServer): CausalBucket => server.causal['buckets'].get(0)!;

test('replicas take the roles of the example in replicas.ts', () => {
  const all = [1, 2, 3, 4];
  const cluster = new Cluster(all);
  const rolesIn = (epoch: number, replicas: number[], target: number[]): string => {
    cluster.adopt(viewOf(epoch, rowOf(epoch, replicas, target), all));
    cluster.pass(2000);
    const servers = all.map((one) => cluster.node(one).machine);
    for (const server of servers) server.verify();
    return servers.map((server) => replicaOf(server)?.role ?? '-').join(' ');
  };
  expect(rolesIn(7, [1, 2, 3], [1, 2, 3])).toBe('primary secondary secondary -');
  cluster.run(1, cluster.set('a', 'one'));
  cluster.restart(1, 2);
  expect(replicaOf(cluster.node(1).machine).role).toBe('checking');
  cluster.deliver(viewOf(8, rowOf(8, [2, 3], [1, 2, 3]), all), 1);
  expect(replicaOf(cluster.node(1).machine).role).toBe('checkingLearner');
  expect(rolesIn(8, [2, 3], [1, 2, 3])).toBe('learner primary secondary -');
  expect(rolesIn(9, [2, 3], [2, 3, 4])).toBe('idle primary secondary learner');
  expect(rolesIn(10, [2, 3, 4], [2, 3, 4])).toBe('- primary secondary secondary');
});

const BREAKS: Record<string, (server: StorageServer) => unknown> = {
  'a replica has the role that its row gives': (one) => (replicaOf(one).state.verified = false),
  'no replica uses records that are to be deleted': (one) =>
    one['replicas']['remover']['givingUp'].set(1, [0]),
  'a former primary gets no turns': (one) => (replicaOf(one).primary = null),
  'exactly the learners are backfilled': (one) => one['replicas'].learning.add(replicaOf(one)),
  'a partial copy is never in sync': (one) => (replicaOf(one).state.cursor = ''),
  'a primary has promised no other ballot': (one) => (replicaOf(one).state.promised += 1),
  'a primary with work gets ticks': (one) => one.scheduler['awake'].clear(),
  'a holder has the state of each of its causal buckets': (one) => one.causal['buckets'].clear(),
  'a durable causal write is in the store': (one) => (one.causal['writes'].durable += 1),
  'the next causal write gets an unused number': (one) => (one.causal['writes'].number -= 1),
  'a former holder is a peer that has left': (one) => bucketOf(one).former.add(2),
};

test.each(Object.entries(BREAKS))('verify asserts that %s', (invariant, breakIt) => {
  const carts = new Carts([1, 2]);
  const { cluster } = carts;
  const session = new Session(carts, 'writer');
  session.set(1, 'a', 'durable');
  cluster.submit(1, session.write('a', 'not durable'));
  cluster.submit(1, cluster.set('b', 'not committed'));
  const { machine } = cluster.node(1);
  machine.verify();
  breakIt(machine);
  // The handler of the simulator returns, too, so that the checkers see the rest of the run.
  const failed: string[] = [];
  const former = setAssertionHandler((one) => failed.push(one));
  try {
    machine.verify();
  } finally {
    setAssertionHandler(former);
  }
  expect(failed).toContain(invariant);
});
