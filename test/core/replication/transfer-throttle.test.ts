import { expect, test } from '@jest/globals';

import { TransferThrottle } from '../../../src/core/replication/transfer-throttle.js';
import { ChangePhase, NO_VIEW, type View } from '../../../src/core/view/view.js';

const MIB = 2 ** 20;
const MOVING: View = { ...NO_VIEW, change: { ...NO_VIEW.change, phase: ChangePhase.Move } };

/** A learner that fetches all that it may, on a server whose commits usually take 10 ms. */
function learner() {
  const throttle = new TransferThrottle({ transfersAtOnce: 4, chunkBytes: 65_536 }, 0);
  let now = 0;
  /** Returns the MiB of the last of these seconds. */
  const run = (
    seconds: number,
    commitMs: number,
    view = MOVING,
    signal?: 'onLate' | 'onOverload',
  ): number => {
    let bytes = 0;
    for (let tick = 0; tick < 100 * seconds; tick += 1) {
      if (tick % 100 === 0) bytes = 0;
      throttle.commits.note(commitMs);
      if (signal !== undefined) throttle[signal]();
      throttle.tick((now += 10), view);
      if (view === NO_VIEW) continue;
      for (const size = throttle.chunkBytes(view.parameters); throttle.left >= 0; bytes += size) {
        throttle.charge(size, 0, view.parameters);
      }
    }
    return Math.round(bytes / MIB);
  };
  run(30, 10, NO_VIEW);
  return run;
}

test('a move speeds up while commits are on time, and yields when they are late', () => {
  const run = learner();
  expect(run(5, 12)).toBeGreaterThan(200);
  expect(run(4, 100)).toBe(24);
  expect(run(5, 12)).toBeGreaterThan(200);
  expect(run(4, 12, MOVING, 'onLate')).toBe(24);
});

test('a move yields further while a server is overloaded', () => {
  const run = learner();
  expect([run(2, 100, MOVING, 'onOverload'), run(3, 100)]).toEqual([8, 24]);
});

test('commits that stay late at the least rate become the usual ones', () => {
  expect(learner()(120, 40)).toBeGreaterThan(200);
});

test('a fixed rate holds, whatever the commits take', () => {
  const run = learner();
  const view = { ...MOVING, parameters: { ...MOVING.parameters, rebalanceRateBytes: 20 * MIB } };
  expect([run(3, 10, view), run(3, 100, view)]).toEqual([20, 20]);
});
