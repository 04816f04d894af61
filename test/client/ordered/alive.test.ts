// A program that only waits for `lock.signal` has no connection when its servers are away.
import { expect, test } from '@jest/globals';

import { answerAt } from '../../../src/core/common/ordered.js';
import { offline, orderedWith } from '../offline.js';

/** Number of timers that keep this process running. */
function timers(): number {
  return process.getActiveResourcesInfo().filter((one) => one === 'Timeout').length;
}

const ask = () => Promise.resolve({ ...answerAt(1), hasMore: false });

test.each(['close', 'unref'] as const)(
  'a client with a lease keeps the process running until %s',
  async (end) => {
    const before = timers();
    const client = offline();
    const lease = await orderedWith(ask, client).lease(60_000);
    expect(timers()).toBe(before + 1);
    await client.kvs[end]();
    expect([timers(), lease.held]).toEqual([before, end === 'unref']);
  },
);

test('after unref, a call keeps the process running until it ends', async () => {
  const before = timers();
  const { kvs } = offline();
  const end = new AbortController();
  const read = kvs.unref().get('a', { signal: end.signal });
  expect(timers()).toBeGreaterThan(before);
  end.abort();
  await expect(read).rejects.toMatchObject({ code: 'ABORTED', outcome: 'not-done' });
  expect(timers()).toBe(before);
});
