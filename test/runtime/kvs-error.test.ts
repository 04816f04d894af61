import { expect, test } from '@jest/globals';

import { Code } from '../../src/core/common/codes.js';
import { KvsError } from '../../src/runtime/kvs-error.js';

test('a write that took effect without a result is not reported as not done', () => {
  expect(KvsError.ofCode(Code.AlreadyResolved, '')).toMatchObject({
    outcome: 'unknown',
    exitCode: 6,
    retryable: false,
  });
});
