import { expect, test } from '@jest/globals';

import { trendsOf } from '../../../src/tools/chaos/mixed/trends.js';

test.each<[string, (minute: number) => number, boolean]>([
  ['a leak of 2 MiB a minute', (minute) => 150 + 2 * minute, true],
  ['a cache that is full after ten minutes', (minute) => 100 + 20 * Math.min(10, minute), false],
  ['a peak every six minutes', (minute) => (minute % 6 === 0 ? 400 : 150), false],
  ['a figure that could not be read', () => Number.NaN, true],
])('%s', (_, memoryAt, isGrowing) => {
  const samples = Array.from({ length: 60 }, (__, at) => ({ 'one: memory, MiB': memoryAt(at) }));
  expect(trendsOf(samples)).toMatchObject([{ isGrowing }]);
});
