// A program that only waits for `lock.signal` has no connection when its servers are away.
import { expect, test } from '@jest/globals';

import { OrderedNamespace } from '../../../src/client/ordered/ordered-namespace.js';
import { answerAt } from '../../../src/core/common/ordered.js';

/** Number of timers that keep this process running. */
function timers(): number {
  return process.getActiveResourcesInfo().filter((one) => one === 'Timeout').length;
}

test.each(['revoke', 'abandon'] as const)(
  'a lease keeps the process running until %s',
  async (end) => {
    const ask = () => Promise.resolve({ ...answerAt(1), hasMore: false });
    const space = new OrderedNamespace(ask, () => new Promise(() => undefined), 5000);
    const before = timers();
    const lease = await space.lease(60_000);
    expect(timers()).toBe(before + 1);
    await lease[end]();
    expect(timers()).toBe(before);
  },
);

test('all clients share one timer, which keeps the process running until the last is closed', async () => {
  const ask = () => Promise.resolve({ ...answerAt(1), hasMore: false });
  const never = () => new Promise<never>(() => undefined);
  const closes: (() => void)[] = [];
  const spaces = ['a', 'b'].map(
    (name) => new OrderedNamespace(ask, never, 5000, name, (close) => closes.push(close)),
  );
  const before = timers();
  const leases = await Promise.all(spaces.map((space) => space.lease(60_000)));
  for (const close of closes) {
    expect(timers()).toBe(before + 1);
    close();
  }
  expect(timers()).toBe(before);
  for (const lease of leases) await lease.revoke();
});
