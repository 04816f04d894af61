// Pages of several buckets, which end because of a bucket or because of their size.
import { expect, test } from '@jest/globals';

import { readMerged } from '../../../src/core/records/merged-page.js';
import { AwaitedResults } from '../../../src/core/server/awaited-results.js';
import type { Outbox } from '../../../src/core/protocol/outbox.js';

const KEYS = Array.from({ length: 200 }, (_, at) => String(100 + at));
const BUCKETS = [0, 1, 2, 3, 4, 5, 6];
/** Of a key and its value. */
const RECORD_BYTES = 10;

test.each([
  [false, 25],
  [true, 25],
  [false, 10_000],
  [true, 10_000],
])('pages have each record once, in order (reverse: %s, %d bytes)', (isReverse, bytes) => {
  const all = isReverse ? KEYS.toReversed() : KEYS;
  const awaited = new AwaitedResults();
  const scan: Outbox['scan'] = (token, bucket, after, limit) => {
    // Squares leave three of the buckets empty.
    const own = all.slice(all.indexOf(after) + 1).filter((key) => Number(key) ** 2 % 7 === bucket);
    const records = own
      .slice(0, limit)
      .map((key) => ({ key, value: new Uint8Array(7), version: 1 }));
    awaited.complete({ type: 'scanned', token, records, more: own.length > limit });
  };
  const host = { outbox: { scan } as Outbox, expect: awaited.expect.bind(awaited) };
  const pages: string[][] = [];
  const read = (after: string): void =>
    readMerged(host, BUCKETS, { after, isReverse, records: 20, bytes }, (page) => {
      if (page.type !== 'scanned') return;
      pages.push(page.records.map(({ key }) => key));
      if (page.more) read(page.records.at(-1)!.key);
    });
  read('');
  expect(pages.flat()).toEqual(all);
  expect(pages.filter(({ length }) => (length - 1) * RECORD_BYTES >= bytes)).toEqual([]);
});
