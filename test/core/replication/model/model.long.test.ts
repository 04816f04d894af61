// D1, D2, V2: the rules of commit and failover hold in every state of a model, and each is needed.
import { expect, test } from '@jest/globals';

import { search } from './model.js';

const LEARNERS = { epochs: 3, hasLearners: true };
const OLDER_DISK = { epochs: 2, hasOlderDisk: true };

test('no failover or admission loses a write or allows a stale read', () => {
  const milestones = ['admission', 'failover', 'single replica'];
  expect(search(LEARNERS)).toEqual({ trace: [], milestones });
});

test('no start from an older disk loses a write or allows a stale read', () => {
  expect(search(OLDER_DISK)).toEqual({ trace: [], milestones: ['failover', 'restarted primary'] });
});

test('a secondary that does not confirm its row trusts a deposed primary', () => {
  expect(search({ ...OLDER_DISK, without: 'confirmed row' }).trace).toEqual([
    'epoch 1 is BC',
    'B adopts epoch 1',
    'C adopts epoch 1',
    'C acknowledges ac',
    'B commits ac',
    'B restarts with a in epoch 0',
    'B acknowledges a',
    'B adopts epoch 1',
    'C acknowledges ad',
    'a committed entry is lost',
  ]);
});

test.each([
  ['comparison', OLDER_DISK],
  ['counted learner', LEARNERS],
  ['complete learner', LEARNERS],
] as const)('the search finds a violation without the %s', (without, options) => {
  expect(search({ ...options, without }).trace).not.toEqual([]);
});
