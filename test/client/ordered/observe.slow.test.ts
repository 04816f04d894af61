import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { KvsError } from '../../../src/runtime/kvs-error.js';
import { FakeQueue } from './fake-queue.js';

test('an observer of a lock outlasts an outage that follows a compaction', async () => {
  const queue = new FakeQueue();
  const holders = queue.namespace().observe('a');
  expect((await holders.next()).value).not.toBeNull();
  const errors = [Code.Compacted, Code.Unavailable].map((code) => KvsError.ofCode(code, 'why'));
  queue.refusal = () => errors.shift() ?? null;
  queue.remove(queue.keys);
  expect((await holders.next()).value).toBeNull();
  await holders.return();
});
