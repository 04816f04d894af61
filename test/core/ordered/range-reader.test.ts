import { expect, test } from '@jest/globals';

import type { StoredRecord } from '../../../src/core/common/operation.js';
import { only } from '../../../src/core/common/ordered.js';
import { RangeReader } from '../../../src/core/ordered/range-reader.js';
import { unpackVersion } from '../../../src/core/ordered/rows.js';
import type { Completion, Outbox } from '../../../src/core/protocol/outbox.js';
import { DEFAULT_SERVER_SETTINGS } from '../../../src/core/protocol/server-context.js';
import { rowOf } from './namespace.js';

const SPACE = { bucket: 0, prefix: 'space' };
const KEYS = 5000;

/** Returns a reader of a namespace in which each key has one version, and the rows it fetched. */
function reader(): { reader: RangeReader; fetched: number[] } {
  const records = Array.from({ length: KEYS }, (_, at): StoredRecord => {
    const [key, modified] = [String(at).padStart(4, '0'), at + 1];
    const version = { key, value: Buffer.from('x'), created: 1, modified, writes: 1, lease: 0 };
    return { key: SPACE.prefix + key, value: rowOf(version), version: 1 };
  });
  const fetched: number[] = [];
  let complete: (completion: Completion) => void;
  const outbox = {
    scan: (...[token, { start, end, records: limit }]: Parameters<Outbox['scan']>): void => {
      const rest = records.filter(({ key }) => key >= start && key < end);
      const page = rest.slice(0, limit);
      fetched.push(page.length);
      complete({ type: 'scanned', token, records: page, more: rest.length > limit });
    },
  } as unknown as Outbox;
  const expected = (onComplete: typeof complete): number => {
    complete = onComplete;
    return 1;
  };
  const at = (_space: unknown, key: string, _revision: number, row: Uint8Array) =>
    unpackVersion(key, row);
  const host = {
    outbox,
    expect: expected,
    store: { isSlow: false },
    settings: DEFAULT_SERVER_SETTINGS,
    integrity: { firstRepairable: () => null, guarded: (work: () => unknown) => work() },
  };
  const rows = { stateOf: () => ({ deleted: 0, rangeTombstone: null }) };
  return {
    reader: new RangeReader(host as never, ({ value }) => value, rows as never, { at } as never),
    fetched,
  };
}

test('a read of one key fetches few rows, and one of all keys large pages', () => {
  const { reader: one, fetched } = reader();
  const found: string[] = [];
  const visit = ({ key }: { key: string }): boolean => found.push(key) > 0;
  one.read(SPACE, only('2500'), KEYS, visit, () => undefined);
  expect(found).toEqual(['2500']);
  expect(fetched).toEqual([1]);
  one.read(SPACE, { start: '', end: '' }, KEYS, visit, () => undefined);
  expect(found).toHaveLength(1 + KEYS);
  expect(Math.max(...fetched)).toBe(256);
});
