// Ordered namespaces as earlier builds stored them.
import { expect, test } from '@jest/globals';

import { FIRST_ORDERED, Mode, USUAL_HISTORY } from '../../../src/core/view/namespace.js';
import { decodeStoredView, encodeStoredView } from '../../../src/storage/codec/record-codec.js';
import { StorageError } from '../../../src/storage/storage-error.js';
import { view as viewOf } from '../support.js';

test('a directory with such namespaces is refused, and the refusal says what to do', () => {
  const number = FIRST_ORDERED;
  const settings = { mode: Mode.Strong, ttlMs: 0, replicas: 0, pool: 0, deleted: false };
  const config = { number, name: 'config', ...settings, history: USUAL_HISTORY };
  const stored = encodeStoredView({ ...viewOf(3), namespaces: new Map([[number, config]]) });
  expect(decodeStoredView(stored).namespaces.get(number)).toEqual(config);
  stored[0] = 7;
  expect(() => decodeStoredView(stored)).toThrow(StorageError);
  expect(() => decodeStoredView(stored)).toThrow(/config.*backup.*restore/u);
});
