import { expect, test } from '@jest/globals';

import { LoopDelay } from '../../../src/core/common/loop-delay.js';
import { Cluster } from '../cluster.js';
import { rowOf, viewOf } from '../views.js';

/** Ticks every 20 ms; the last one comes 50 ms late. A client was there `agoMs` before that. */
function delayWith(agoMs: number): number {
  const delay = new LoopDelay();
  for (let now = 0; now <= 1000; now += 20) {
    delay.hasClients = now === 1000 - agoMs;
    delay.tick(now);
  }
  expect(delay.ms).toBe(0);
  delay.tick(1070);
  return delay.ms;
}

test('a late tick is a delay, which counts less on a server without clients (M1)', () => {
  expect(delayWith(0)).toBe(50);
  expect(delayWith(400)).toBe(50);
  expect(delayWith(600)).toBe(5);
});

test('a secondary that applies writes has clients, because they wait for it (M1)', () => {
  const cluster = new Cluster([1, 2]);
  cluster.adopt(viewOf(1, rowOf(1, [1, 2]), [1, 2]));
  cluster.pass(1000);
  const { delay } = cluster.node(2).machine.throttle;
  expect(delay.isQuiet).toBe(true);
  cluster.run(1, cluster.set('a', 'a'));
  cluster.pass(400);
  expect(delay.isQuiet).toBe(false);
  // The scrub logs an entry meanwhile.
  for (let ms = 0; ms < 12_000; ms += 100) {
    cluster.pass(100);
    if (ms >= 500) expect(delay.isQuiet).toBe(true);
  }
});
