import { expect, jest, test } from '@jest/globals';

import { BucketReads } from '../../../src/client/store/bucket-reads.js';
import { murmur3 } from '../../../src/core/common/hash.js';
import { isInRange } from '../../../src/core/common/ordered.js';
import { justAfter } from '../../../src/core/records/scan-pages.js';
import { bucketInPool, bucketOf, tagOf } from '../../../src/core/view/key-location.js';
import { FIRST_ORDERED, keyIn } from '../../../src/core/view/namespace.js';
import * as fc from '../../support/properties.js';
import { founded } from '../leader-harness.js';

/** The numbers 0x7b and 0x7b7d have the bytes of `{` and `{}`. */
const NAMESPACES = [0, 1, 0x7b, 0x7b41, 0x7b7d];
const RING = { bucketCount: 2048, policy: 'ring' };

test.each([
  ['{a}', 'a'],
  ['cart/{ann}/1', 'ann'],
  ['{a}{b}', 'a'],
  ['x{{a}}y', '{a'],
  ['}{a}', 'a'],
  ['{\0\xff}', '\0\xff'],
  ['a', ''],
  ['a{', ''],
  ['a{b', ''],
  ['a}b{', ''],
  ['a{}b{c}', ''],
])('the key %j has the hash tag %j in every namespace', (key, tag) => {
  expect(NAMESPACES.map((number) => tagOf(keyIn(number, key)))).toEqual(NAMESPACES.map(() => tag));
});

test.each(['ring', 'shards', 'modulo'])('the policy %s places a key by its tag alone', (policy) => {
  for (const number of NAMESPACES) {
    const bucket = (key: string) => bucketInPool(keyIn(number, key), { ...RING, policy });
    expect(['{ann}', 'a/{ann}/1', '{ann}{bob}'].map(bucket)).toEqual(Array(3).fill(bucket('ann')));
    expect(new Set(['{}{ann}1', '{}{ann}2', '{}{ann}3'].map(bucket)).size).toBe(3);
  }
});

test('a key without a tag is hashed whole', () => {
  expect(bucketInPool('a{}b{c}', RING)).toBe(murmur3('a{}b{c}') % RING.bucketCount);
});

test('a hash tag does not move a key out of the bucket of its ordered namespace', () => {
  const [plain, tagged] = ['a', '{b}'].map((key) => bucketInPool(keyIn(FIRST_ORDERED, key), RING));
  expect(tagged).toBe(plain);
});

const { view } = founded(4);
const readsIn = (number: number): BucketReads =>
  new BucketReads(number, () => view, jest.fn<() => never>(), jest.fn<() => never>());

test.each([
  ['{a}', 1],
  ['x{a}\xff', 1],
  ['{a}{b', 1],
  ['', 4],
  ['a{', 4],
  ['{a', 4],
  ['a{}b{c}', 4],
])('the prefix %j is read from %i of four logs', (start, logs) => {
  for (const number of NAMESPACES) {
    expect(readsIn(number).logs({ start, end: justAfter(start) }).size).toBe(logs);
  }
});

test('a range is read from one log only if it is within one tag', () => {
  const logsOf = (start: string, end: string): number => readsIn(0).logs({ start, end }).size;
  expect([logsOf('{a}1', '{a}5'), logsOf('{a}', '{b}'), logsOf('{a}', '')]).toEqual([1, 4, 4]);
});

test('the buckets of a range have every key of it', async () => {
  const text = fc.string({ unit: fc.constantFrom(...'\0a{|}~\xff'), maxLength: 2 });
  const head = fc.constantFrom('', '{', '{a', '{a}', '{}', '{\xff');
  await fc.assert(
    fc.property(head, text, text, fc.array(text, { minLength: 20 }), (common, from, to, ends) => {
      const range = { start: common + from, end: common + to };
      const buckets = readsIn(1).buckets(range);
      const keys = ends.map((end) => common + end).filter((key) => isInRange(key, range));
      expect(keys.filter((key) => !buckets.includes(bucketOf(keyIn(1, key), view)))).toEqual([]);
    }),
    { numRuns: 2000 },
  );
});
