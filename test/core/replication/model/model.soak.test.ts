// D1, D2, D6, V2: the rules of commit and failover hold in every state of a model, and each is needed.
import { expect, test } from '@jest/globals';

import { search } from './model.js';
import { searchOutdated } from './outdated.js';

const LEARNERS = { epochs: 3, hasLearners: true };
const OLDER_DISK = { epochs: 2, hasOlderDisk: true };
const SEAL = { epochs: 3, hasSeal: true, hasOlderDisk: true };

test('no failover or admission loses a write or allows a stale read', () => {
  const milestones = ['admission', 'failover', 'single replica'];
  expect(search(LEARNERS)).toEqual({ trace: [], milestones });
});

test('no start from an older disk loses a write or allows a stale read', () => {
  expect(search(OLDER_DISK)).toEqual({ trace: [], milestones: ['failover', 'restarted primary'] });
});

test('no copy that resumes a sealed log loses a write or allows a stale read', () => {
  const milestones = [
    'admission',
    'failover',
    'restarted primary',
    'resumed log',
    'single replica',
  ];
  expect(search(SEAL)).toEqual({ trace: [], milestones });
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
  ['complete copy', SEAL],
  ['end of service', SEAL],
  ['grace before the seal', SEAL],
  ['removal of the seal', SEAL],
] as const)('the search finds a violation without the %s', (without, options) => {
  expect(search({ ...options, without }).trace).not.toEqual([]);
});

test('no outdated disks serve against the mark, or delete the last copy of a write', () => {
  expect(searchOutdated()).toEqual({ trace: [], outcomes: ['kept', 'refused', 'served'] });
});

test.each([
  ['mark', 'an outdated copy serves'],
  ['stored mark', 'an outdated copy serves'],
  ['sound replica', 'the sound replica has left'],
  ['kept copy', 'a write is deleted'],
] as const)('outdated disks do harm without the rule of the %s', (rule, violation) => {
  expect(searchOutdated(rule).trace.at(-1)).toBe(violation);
});
