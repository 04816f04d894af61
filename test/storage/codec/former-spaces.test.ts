// Ordered namespaces as earlier builds stored them.
import { expect, test } from '@jest/globals';

import { FormerRows } from '../../../src/cli/files/former-rows.js';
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

test('the present keys are found in a backup of that time', () => {
  const revision = '\xff'.repeat(7);
  const row = (key: string, numbers: readonly number[], value: string) => ({
    namespace: FIRST_ORDERED,
    key: Buffer.from(`\0\0v${key}\0\x01${revision}`, 'latin1'),
    value: Buffer.concat([Buffer.from(numbers), Buffer.from(value)]),
    ttlMs: 0,
  });
  const rows = new FormerRows();
  const found = [
    row('a', [9, 2, 3, 0], 'newest'),
    row('a', [2, 2, 1, 0], 'former'),
    row('deleted', [8, 0, 0, 0], ''),
    row('leased', [7, 7, 1, 5], 'x'),
    row('z\0\xff', [6, 6, 1, 0], 'zero'),
    { ...row('b', [1], ''), key: Buffer.from('b') },
  ].flatMap((one) => rows.recordIn(one) ?? []);
  expect(found.map(({ key, value }) => `${key.toString()}=${value.toString()}`)).toEqual([
    'a=newest',
    'z\0=zero',
  ]);
});
