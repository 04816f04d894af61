// Lists of ranges against sets of keys.
import { expect, test } from '@jest/globals';

import { isInRange, type KeyRange } from '../../../src/core/common/ordered.js';
import {
  covers,
  including,
  inside,
  meets,
  NO_RANGES,
  outside,
} from '../../../src/core/records/range-lists.js';
import * as fc from '../../support/properties.js';

const KEYS = ['', 'a', 'b', 'c', 'd', 'e', 'f'];
const RANGE = fc
  .record({ start: fc.constantFrom(...KEYS), end: fc.constantFrom(...KEYS) })
  .filter(({ start, end }) => end === '' || start < end);

const keysIn = (ranges: readonly KeyRange[]): string[] =>
  ranges.flatMap((range) => KEYS.filter((key) => isInRange(key, range)));

test('a list has each key of its ranges once, and divides any other range', async () => {
  await fc.assert(
    fc.property(fc.array(RANGE, { maxLength: 4 }), RANGE, (ranges, range) => {
      const list = ranges.reduce((sum, one) => including(sum, one), NO_RANGES);
      const has = (key: string): boolean => keysIn(ranges).includes(key);
      expect(keysIn(list)).toEqual(KEYS.filter(has));
      expect(KEYS.filter((key) => covers(list, key))).toEqual(KEYS.filter(has));
      expect(keysIn(inside(list, range))).toEqual(keysIn([range]).filter(has));
      expect(keysIn(outside(list, range))).toEqual(keysIn([range]).filter((key) => !has(key)));
      expect(meets(list, range)).toBe(keysIn([range]).some(has));
    }),
  );
});
