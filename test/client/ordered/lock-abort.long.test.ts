// A program that ends its wait for a lock gets an answer at once, also while no server answers.
import { EventEmitter, once } from 'node:events';

import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import type { OrderedRequest } from '../../../src/core/common/ordered.js';
import { KvsError } from '../../../src/runtime/kvs-error.js';
import { orderedWith } from '../offline.js';
import { FakeQueue } from './fake-queue.js';

const TIMEOUT_MS = 1000;

test('the wait for a lock can be ended during an outage', async () => {
  let isAway = false;
  const queue = new FakeQueue();
  const ask = async (request: OrderedRequest) => {
    if (request.type === 'changes') isAway = true;
    if (isAway) {
      await new Promise((resolve) => setTimeout(resolve, TIMEOUT_MS));
      throw KvsError.ofCode(Code.Unavailable, 'no answer in time');
    }
    return queue.answer(request);
  };
  const space = orderedWith(ask);
  const end = new AbortController();
  const taken = space.lock('a', { signal: end.signal }).catch((error) => error);
  await new Promise((resolve) => setTimeout(resolve, 200));

  end.abort(new Error('ended by the user'));
  const error = await taken;

  expect(error).toMatchObject({ code: 'ABORTED', cause: new Error('ended by the user') });
});

test.each(['grant', 'transact', 'read', 'changes'])(
  'a signal ends the wait while %s gets no answer, and the lease is revoked later',
  async (silent) => {
    const end = new AbortController();
    const types: string[] = [];
    const back = new EventEmitter();
    const queue = new FakeQueue();
    const ask = async (request: OrderedRequest) => {
      const { type } = request;
      types.push(type);
      if (type === silent) end.abort(new Error('ended by the user'));
      if (end.signal.aborted) await once(back, 'answers');
      return queue.answer(request);
    };
    const space = orderedWith(ask);
    await expect(space.lock('a', { signal: end.signal })).rejects.toThrow('ended by the user');
    back.emit('answers');
    await new Promise((resolve) => setImmediate(resolve));
    expect(types.at(-1)).toBe('revoke');
  },
);

test('a lock needs a name', async () => {
  const never = () => new Promise<never>(() => undefined);
  const space = orderedWith(never);
  await expect(space.lock('')).rejects.toMatchObject({ code: 'INVALID' });
});
