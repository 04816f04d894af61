// A view leader that restarts while a plan is due.
import { expect, test } from '@jest/globals';

import { founded } from '../leader-harness.js';

for (const ms of [100, 600, 700, 800, 1100])
  test(`what was cancelled ${ms} ms after a join does not move after a restart of the view leader`, () => {
    const first = founded(3);
    first.finish();
    first.register(4);
    first.pass(ms);
    first.operator.steer({ cancel: true });
    first.pass(1000);
    first.finish();
    expect(first.logs().some(({ target }) => target.includes(4))).toBe(false);
    const again = first.restart();
    for (const server of [1, 2, 3, 4])
      again.register(server, { incarnation: 1, clusterId: 'cluster' });
    again.pass(20_000);
    again.finish();
    expect(again.logs().some(({ target }) => target.includes(4))).toBe(false);
  });

test('a server that joined just before the view leader died gets data, also after a cancelled change', () => {
  const first = founded(3);
  first.finish();
  first.register(4);
  first.pass(1000);
  first.operator.steer({ cancel: true });
  first.pass(1000);
  first.finish();
  expect(first.view.change.cancelled).toBe(true);
  // Another server joins, and the view leader is killed within the join window.
  first.register(5);
  const again = first.restart();
  for (const server of [1, 2, 3, 4, 5])
    again.register(server, { incarnation: 1, clusterId: 'cluster' });
  again.pass(20_000);
  again.finish();
  expect(again.logs().some(({ replicas }) => replicas.includes(5))).toBe(true);
});
