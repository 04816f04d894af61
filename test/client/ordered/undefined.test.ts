// Undefined fields with which a call silently does more, or less, than its author wanted.
import { expect, test } from '@jest/globals';

import type { OrderedNamespace } from '../../../src/client/index.js';
import { answerAt, type OrderedRequest } from '../../../src/core/common/ordered.js';
import { orderedWith } from '../offline.js';

function recording(): { readonly space: OrderedNamespace; readonly requests: OrderedRequest[] } {
  const requests: OrderedRequest[] = [];
  const ask = (request: OrderedRequest) => {
    requests.push(request);
    return Promise.resolve({ ...answerAt(9), hasMore: false });
  };
  return { space: orderedWith(ask), requests };
}

const NONE = undefined as unknown as never;

test.each([
  ['conditions', { if: NONE, do: [{ set: 'k', value: 'v' }] }],
  ['a lease', { do: [{ set: 'k', value: 'v', lease: NONE }] }],
])('a transaction whose field for %s is undefined is refused', async (_, transaction) => {
  const { space, requests } = recording();
  await space.transact(transaction).catch(() => undefined);
  expect(requests).toEqual([]);
});
