import { expect, test } from '@jest/globals';

import { freePort } from '../../../src/tools/harness/free-port.js';

test('free ports differ, and are below those that the system assigns', async () => {
  const ports = await Promise.all(Array.from({ length: 5 }, freePort));
  expect(new Set(ports).size).toBe(5);
  expect(Math.max(...ports)).toBeLessThan(32_768);
});
