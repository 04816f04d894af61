import { expect, test } from '@jest/globals';

import { thirdsOf } from '../../../src/tools/chaos/ageing/measures.js';

test('a figure grows if its last third exceeds the second by over 10 %', () => {
  const series = {
    'fills early': [1, 50, 90, 100, 100, 100, 109, 109, 109],
    'has one peak': [100, 100, 100, 100, 100, 100, 100, 900, 100],
    leaks: [80, 85, 90, 95, 100, 105, 110, 115, 120],
    'is not measured': Array.from({ length: 9 }, () => Number.NaN),
  };
  const samples = Array.from({ length: 9 }, (_, at) => {
    return Object.fromEntries(Object.entries(series).map(([name, all]) => [name, all[at]!]));
  });
  const growing = thirdsOf(samples).filter(({ isGrowing }) => isGrowing);
  expect(growing.map(({ name }) => name)).toEqual(['leaks', 'is not measured']);
});
