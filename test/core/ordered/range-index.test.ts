import { expect, test } from '@jest/globals';

import { Prng } from '../../../src/checkers/prng.js';
import { isInRange, type KeyRange } from '../../../src/core/common/ordered.js';
import { RangeIndex } from '../../../src/core/ordered/watches/range-index.js';

const KEYS = ['a', 'a\0', 'a\xff', 'ab', 'abc', 'b', '\0', '\xff', '\xff\xff'];

test('an index finds the ranges that have a key, whatever their form', () => {
  const random = new Prng(5);
  const rangeFrom = (): KeyRange => {
    const start = random.pick(['', ...KEYS]);
    const last = start.charCodeAt(start.length - 1);
    const next = start.slice(0, -1) + String.fromCharCode(last + 1);
    const isPrefix = start !== '' && last < 0xff && random.chance(0.5);
    return { start, end: isPrefix ? next : random.pick(['', `${start}\0`, ...KEYS]) };
  };
  const index = new RangeIndex<{ readonly range: KeyRange }>();
  const all = new Set<{ readonly range: KeyRange }>();
  for (let round = 0; round < 3000; round += 1) {
    if (all.size > 0 && random.chance(0.4)) {
      const item = random.pick(Array.from(all));
      index.delete(item);
      all.delete(item);
    } else {
      const item = { range: rangeFrom() };
      index.add(item);
      all.add(item);
    }
    const key = random.pick(KEYS);
    const found = new Set<{ readonly range: KeyRange }>();
    index.find(key, (item) => found.add(item));
    expect(found).toEqual(new Set(Array.from(all).filter(({ range }) => isInRange(key, range))));
  }
});
