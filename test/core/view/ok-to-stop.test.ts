import { expect, test } from '@jest/globals';

import { isOkToStop } from '../../../src/core/view/ok-to-stop.js';
import { rowOf } from '../views.js';

test.each([
  ['one of three replicas', [1, 2, 3], [1, 2, 3], [3], true],
  ['two of three replicas', [1, 2, 3], [1, 2, 3], [2, 3], false],
  ['a replica while another one is down', [1, 2, 3], [1, 2], [2], false],
  ['a learner while writes continue', [1, 2], [1, 2, 3], [3], true],
  ['the learner that writes wait for', [1], [1, 2], [2], false],
  ['a learner that is down already', [1], [1, 2], [3], true],
  ['a server that has no part in the log', [1], [1, 4], [4], true],
])('stopping %s (M3)', (_, replicas, running, stopped, isOk) => {
  expect(isOkToStop(rowOf(1, replicas, [1, 2, 3], 2), new Set(running), stopped)).toBe(isOk);
});
