import { expect, jest, test } from '@jest/globals';

import { HashedStore } from '../../src/client/store/hashed-store.js';
import { Code } from '../../src/core/common/codes.js';
import { OperationKind } from '../../src/core/common/operation-kinds.js';
import { KvsError } from '../../src/runtime/kvs-error.js';
import { hashedWith } from './offline.js';

test('an update queues at the primary after two conflicts', async () => {
  const queued: unknown[] = [];
  // An exempt store would send its requests to a server.
  jest.spyOn(HashedStore.prototype, 'exempt').mockReturnThis();
  const kvs = hashedWith(async (kind, _key, _value, { isQueued }) => {
    if (kind === OperationKind.Get) queued.push(isQueued);
    else if (queued.length < 4) throw KvsError.ofCode(Code.ConditionNotMet, 'changed');
    return {};
  });
  await kvs.update('k', () => 'v', { timeoutMs: 60_000 });
  expect(queued).toEqual([false, false, true, true]);
});

test('an update does not queue if its time could be over before the refusal arrives', async () => {
  const queued: unknown[] = [];
  jest.spyOn(HashedStore.prototype, 'exempt').mockReturnThis();
  const kvs = hashedWith(async (kind, _key, _value, { isQueued }) => {
    if (kind !== OperationKind.Get) throw KvsError.ofCode(Code.ConditionNotMet, 'changed');
    queued.push(isQueued);
    return {};
  });
  const updated = kvs.update('k', () => 'v', { timeoutMs: 400 });
  await expect(updated).rejects.toMatchObject({ code: 'CONFLICT' });
  expect(queued).not.toContain(true);
});
