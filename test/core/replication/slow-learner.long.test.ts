// A learner that stays slow is admitted although clients never stop writing (D2, V4).
import { expect, test } from '@jest/globals';

import { Cluster } from '../cluster.js';
import { rowOf, viewOf } from '../views.js';

/** Returns true if learner 2 is proposed within `forMs`, while clients write every 20 ms. */
function isProposed(delayMs: number, writesPerTick: number, forMs = 20_000): boolean {
  const cluster = new Cluster([1, 2]);
  cluster.adopt(viewOf(1, rowOf(1, [1]), [1, 2]));
  cluster.pass(1000);
  cluster.run(1, cluster.set('k', 'v'));
  const dueMs = new Map<Cluster['packets'][number], number>();
  cluster.lost = (packet) => {
    if (packet.from !== 2 || dueMs.delete(packet)) return false;
    dueMs.set(packet, cluster.now + delayMs);
    return true;
  };
  cluster.adopt(viewOf(2, rowOf(1, [1], [1, 2]), [1, 2]));
  const { toLeaderMessages } = cluster.node(1);
  for (let step = 0; step < forMs / 20; step += 1) {
    for (let write = 0; write < writesPerTick; write += 1) cluster.submit(1, cluster.set('k', 'v'));
    for (const [packet, atMs] of dueMs) if (atMs <= cluster.now) cluster.packets.push(packet);
    cluster.pass(20);
    if (toLeaderMessages.some((sent) => sent.type === 'reconfigure' && sent.admit === 2)) {
      return true;
    }
  }
  return false;
}

test.each([60, 300, 600])('a learner whose answers take %d ms reaches a growing log', (delayMs) => {
  expect(isProposed(delayMs, 1)).toBe(true);
});

test('a learner is counted although over 256 entries are written in each round trip', () => {
  expect(isProposed(300, 20)).toBe(true);
});

test.each([300, 1000, 2500])('a learner whose answers take %d ms gets its snapshot', (delayMs) => {
  expect(isProposed(delayMs, 0, 40_000)).toBe(true);
});
