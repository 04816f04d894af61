// A restart of a large server must not compete with passes over all its records.
import { afterEach, expect, jest, test } from '@jest/globals';

import { Operation } from '../../../src/core/common/operation.js';
import { Carts, Session } from '../causal/carts.js';
import { Cluster, MapStore } from '../cluster.js';
import { answerOf, asked, ordered, put, transaction } from '../ordered/namespace.js';
import { rowOf, viewOf } from '../views.js';

afterEach(() => void jest.restoreAllMocks());

function alone(): Cluster {
  const cluster = new Cluster([1]);
  const view = viewOf(1, rowOf(1, [1]), [1]);
  cluster.adopt({ ...view, parameters: { ...view.parameters, minInSync: 1 } });
  cluster.pass(2000);
  return cluster;
}

const FILLED: Record<string, () => Cluster> = {
  hashed() {
    const cluster = alone();
    cluster.run(1, Operation.of({ ...cluster.set('key', 'value'), ttlMs: 3_600_000 }));
    return cluster;
  },
  ordered() {
    const cluster = ordered(undefined, alone());
    answerOf(cluster, 1, asked(transaction([put('key', 'value')])));
    return cluster;
  },
  causal() {
    const carts = new Carts([1]);
    new Session(carts, 'anna').set(1, 'key', 'value');
    return carts.cluster;
  },
};

test.each(Object.keys(FILLED))('passes over %s records wait while the store starts', (kind) => {
  const cluster = FILLED[kind]!();
  cluster.pass(300);
  cluster.restart(1, 2);
  const { store } = cluster.node(1);
  store.isStarting = true;
  const scan = jest.spyOn(MapStore.prototype, 'scan');
  cluster.register();
  cluster.pass(5000);
  // The load of leases does not wait. It is the only other scan that passes damage.
  const passes = () =>
    scan.mock.calls.filter(([one]) => one.isBulk === true || one.passesDamage !== true);
  expect(passes()).toEqual([]);
  store.isStarting = false;
  cluster.pass(2000);
  expect(passes()).not.toEqual([]);
});
