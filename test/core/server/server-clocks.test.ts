import { expect, test } from '@jest/globals';

import { ServerClocks } from '../../../src/core/causal/server-clocks.js';
import { rowOf, viewOf } from '../views.js';

test('messages that arrived while the process was suspended do not turn its time back', () => {
  const host = { self: 1, view: viewOf(1, rowOf(1, [1, 2, 3]), [1, 2, 3]), now: 0, wallMs: 1e12 };
  const clocks = new ServerClocks(host);
  const passed = (ms: number): void => {
    host.now += ms;
    host.wallMs += ms;
  };
  const sentMs = host.wallMs + 100;
  passed(8000);
  // Both were sent 7.9 s ago.
  clocks.onReading(2, sentMs);
  clocks.onReading(3, sentMs);
  expect(clocks.wallMs).toBe(host.wallMs);
  passed(200);
  clocks.onReading(2, host.wallMs - 5);
  clocks.onReading(3, host.wallMs - 3);
  expect(clocks.wallMs).toBe(host.wallMs - 3);
});
