import { expect, test } from '@jest/globals';

import type { Users } from '../../src/core/view/access.js';
import { cannot } from '../../src/core/view-leader/operator-refusal.js';
import type { Removal } from '../../src/core/view-leader/commands/server-removal.js';
import { removeWhenKnown } from '../../src/leader/removal.js';

const REMOVED: Removal = { ok: true, buckets: 1, lost: 0, older: [] };
const IS_UP = cannot('SERVER_IS_UP', 'it is heard');
const USERS: Users = new Map();

/** The last of `answers` repeats. */
function removal(
  answers: Removal[],
  silentMs: number,
  deadline = Infinity,
  users = () => USERS,
): Promise<Removal> {
  const driver = {
    get newestUsers() {
      return users();
    },
    remove: () => Promise.resolve(answers.length > 1 ? answers.shift()! : answers[0]!),
    silentMs: () => silentMs,
  };
  const request = { id: 'a', acceptDataLoss: false, dryRun: false };
  return removeWhenKnown(driver, { request, cancelled: false, getDeadline: () => deadline });
}

test('a removal waits until the death is certain and all copies are known', async () => {
  const answers = [IS_UP, cannot('NOT_YET_KNOWN', 'no report'), REMOVED];
  expect(await removal(answers, Infinity)).toBe(REMOVED);
});

test('a removal does not wait for a server that sends heartbeats to stop', async () => {
  expect(await removal([...Array.from({ length: 20 }, () => IS_UP), REMOVED], 0)).toBe(IS_UP);
});

test('a removal stops waiting before the deadline of its caller', async () => {
  expect(await removal([IS_UP], Infinity, Date.now() + 100)).toBe(IS_UP);
});

test('a removal stops waiting when permissions change (S2)', async () => {
  expect(await removal([IS_UP, REMOVED], Infinity, Infinity, () => new Map())).toBe(IS_UP);
});
