import { expect, test } from '@jest/globals';

import { faultsOf } from '../../../src/tools/bench/weather/measure.js';
import { wrongEpochs } from '../../../src/tools/bench/weather/outages.js';

test.each([
  [{ failed: 0, longestMs: 4000 }, []],
  [{ failed: 2 }, ['2 failed operations']],
  [{ failed: 0, wrongEpochs: 2 }, ['2 lost or repeated epochs']],
])('the figures %j have the faults %j', (figures, faults) => {
  expect(faultsOf(figures)).toEqual(faults);
});

test('an epoch is wrong if it is missing, published twice, or seen with another content', () => {
  const published = [1, 3, 3, 4, 5].map((epoch) => ({ epoch, reason: 'joined' }));
  const seen = [
    { epoch: 4, reason: 'down' },
    { epoch: 5, reason: 'joined' },
    { epoch: 6, reason: 'joined' },
  ];
  expect(wrongEpochs(published, seen)).toEqual([2, 3, 4, 6]);
});
