import { expect, jest, test } from '@jest/globals';

import { Carts, Session, viewOfCarts } from './carts.js';

const MiB = 2 ** 20;
/** 20 MiB. */
const KEYS = 160;
const VALUE = 'v'.repeat(MiB / 8);

test('the copy of a causal namespace waits for the storage engine of the learner (M4)', () => {
  const carts = new Carts([1, 2], [3]);
  const { cluster } = carts;
  const anna = new Session(carts, 'anna');
  for (let key = 0; key < KEYS; key += 1) anna.set(1, `${key}`, VALUE);
  cluster.pass(1000);
  // After a restart, only a comparison brings the records to another server.
  for (const server of [1, 2]) cluster.restart(server, 2);
  cluster.pass(1100);
  const learner = cluster.node(3);
  const copiedBytes = (): number =>
    Array.from(learner.store.buckets.values()).reduce((sum, { size }) => sum + size, 0) *
    VALUE.length;
  const writeBack = jest.spyOn(learner, 'writeBack').mockImplementation(() => undefined);
  cluster.adopt(viewOfCarts(2, [1, 2], [1, 2, 3]));
  cluster.pass(5000);
  expect(copiedBytes()).toBeLessThanOrEqual(9 * MiB);
  const tokens = writeBack.mock.calls.flat();
  writeBack.mockRestore();
  for (const token of tokens) learner.writeBack(token);
  cluster.pass(3000);
  expect(copiedBytes()).toBe(20 * MiB);
});
