import { expect, test } from '@jest/globals';

import { SharedWalks } from '../../../src/core/causal/shared-walks.js';
import { causalStore } from '../../../src/core/protocol/causal-record.js';
import { NO_DAMAGE } from '../../../src/core/protocol/integrity.js';
import {
  type Completion,
  DamagedBucket,
  type Outbox,
  type PageRequest,
} from '../../../src/core/protocol/outbox.js';
import { bucketOf } from '../../../src/core/view/key-location.js';
import { MapStore } from '../cluster.js';
import { rowOf, viewOf, withBuckets } from '../views.js';

const BUCKETS = [0, 1, 2, 3, 4, 5, 6, 7];
const view = viewOf(1, withBuckets(rowOf(1, [1]), BUCKETS), [1]);
const KEYS = Array.from({ length: 400 }, (_, at) => `key ${1000 + at}`);
const PAGE_RECORDS = 50;

/**
 * Walks every bucket in its range. Returns the keys of each (null: damaged), and the pages.
 * `damageIn` returns the failure of a read.
 */
function walked(
  rangeOf: (bucket: number) => [string, string],
  damageIn: (request: PageRequest) => DamagedBucket | null = () => null,
) {
  const store = new MapStore();
  for (const key of KEYS) {
    store.put(causalStore(bucketOf(key, view)), { key, value: new Uint8Array(), version: 1 });
  }
  const waiting: ((completion: Completion) => void)[] = [];
  const requests: PageRequest[] = [];
  const outbox = { scan: (_: number, request: PageRequest) => void requests.push(request) };
  const walks = new SharedWalks({
    view,
    outbox: outbox as unknown as Outbox,
    expect: (done) => waiting.push((read) => done(read, NO_DAMAGE)),
  });
  const found: (string[] | null)[] = [];
  for (const bucket of BUCKETS) {
    const [start, end] = rangeOf(bucket);
    const keys: string[] = [];
    walks.add({
      bucket,
      start,
      end,
      page: (records) => keys.push(...records.map(({ key }) => key)) > 0,
      done: (isIntact) => void (found[bucket] = isIntact ? keys : null),
    });
  }
  walks.flush();
  for (const [token, request] of requests.entries()) {
    const error = damageIn(request);
    waiting[token]!(
      error !== null
        ? { type: 'damaged', token, error }
        : { type: 'scanned', token, ...store.scan({ ...request, records: PAGE_RECORDS }) },
    );
  }
  expect(walks.isIdle).toBe(true);
  return { found, pages: requests.length };
}

function keysOf(bucket: number, keys = KEYS): string[] {
  return keys.filter((key) => bucketOf(key, view) === bucket);
}

test('walks of all buckets read each record once', () => {
  expect(walked(() => ['', ''])).toEqual({
    found: BUCKETS.map((bucket) => keysOf(bucket)),
    pages: KEYS.length / PAGE_RECORDS,
  });
});

test('each walk gets the records of its own range', () => {
  const { found } = walked((bucket) => [KEYS[bucket * 40]!, KEYS[bucket * 40 + 30]!]);
  expect(found).toEqual(BUCKETS.map((one) => keysOf(one, KEYS.slice(one * 40, one * 40 + 30))));
});

const ALL_BUT_3 = BUCKETS.map((bucket) => (bucket === 3 ? null : keysOf(bucket)));

test.each([undefined, keysOf(3)[0]])(
  'lasting damage at %s ends only the walk of its bucket',
  (key) => {
    const error = new DamagedBucket(causalStore(3), 'damaged', key);
    const { found } = walked(
      () => ['', ''],
      ({ buckets }) => (buckets.includes(error.bucket) ? error : null),
    );
    expect(found).toEqual(ALL_BUT_3);
  },
);

test('one pass finds all damaged records of a bucket, if each is replaced', () => {
  const left = keysOf(3);
  const { found } = walked(
    () => ['', ''],
    ({ buckets }) => {
      const key = buckets.includes(causalStore(3)) ? left.shift() : undefined;
      return key === undefined ? null : new DamagedBucket(causalStore(3), 'damaged', key);
    },
  );
  expect([found, left]).toEqual([ALL_BUT_3, []]);
});
