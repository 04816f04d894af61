// Rows are stored under their buckets, so another bucket for any key is another format (C1).
import { expect, test } from '@jest/globals';

import { FORMATS } from '../../../src/core/common/formats.js';
import { bucketInPool, bucketOfHashed } from '../../../src/core/view/key-location.js';

const KEYS = [
  'a',
  'user:1',
  '{user:1}',
  '{user:1}/cart',
  'x{user:1}y{z}',
  '{}{a}',
  '{a',
  '}a{',
  '{{a}}',
  '{"json":1}',
  '\xff\xff\0\x01a',
  '\xff\xff\0\x01{a}b',
  '\xff\xff\0{a}',
];
const ORDERED = '\xff\xff\x80\x01{a}';

/** The buckets of `KEYS` and of `ORDERED` among 1,000, by format. A row never changes. */
const BUCKETS: Record<number, Record<string, number[]>> = {
  21: {
    ring: [850, 175, 175, 175, 175, 981, 133, 6, 133, 325, 252, 252, 331, 761],
    modulo: [152, 642, 642, 642, 642, 36, 363, 980, 363, 366, 855, 855, 505, 761],
  },
};

/** The buckets that commit 516481ae gave to `KEYS`. */
const WITHOUT_TAGS: Record<string, number[]> = {
  ring: [850, 175, 242, 449, 186, 981, 133, 6, 323, 947, 252, 366, 331],
  modulo: [152, 642, 301, 296, 744, 36, 363, 980, 746, 236, 855, 135, 505],
};

test.each(['ring', 'modulo'])('with the policy %s, a format determines each bucket', (policy) => {
  const hashing = { bucketCount: 1000, policy };
  const buckets = [...KEYS, ORDERED].map((key) => bucketInPool(key, hashing));
  expect(buckets).toEqual(BUCKETS[FORMATS['data directory']]?.[policy]);
  expect(KEYS.map((key) => bucketOfHashed(key, hashing))).toEqual(WITHOUT_TAGS[policy]);
});
