import { expect, test } from '@jest/globals';

import { Prng } from '../../../src/tools/checkers/prng.js';
import { isInRange, type KeyRange } from '../../../src/core/common/ordered.js';
import { RangeIndex } from '../../../src/core/watches/range-index.js';

const KEYS = ['a', 'a\0', 'a\xff', 'ab', 'abc', 'b', '\0', '\xff', '\xff\xff'];

test('an index finds the ranges that have one of some keys, whatever their form', () => {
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
    const changed = Array.from({ length: round % 4 }, () => ({ key: random.pick(KEYS) }));
    const found = index.find(changed);
    const wanted = Array.from(all).filter(({ range }) => {
      return changed.some(({ key }) => isInRange(key, range));
    });
    const unique = new Set(found);
    expect([found.length, wanted.every((item) => unique.has(item))]).toEqual([wanted.length, true]);
  }
});

test('an index looks at few ranges that match nothing, in whatever order they were added', () => {
  const index = new RangeIndex<{ readonly range: KeyRange }>();
  let looks = 0;
  for (let at = 0; at < 30_000; at += 1) {
    const start = String(at).padStart(5, '0');
    const range = { start, end: `${start}b` };
    index.add({
      get range() {
        looks += 1;
        return range;
      },
    });
  }
  looks = 0;
  expect(index.find([{ key: '20000a' }, { key: '10000c' }, { key: 'z' }])).toHaveLength(1);
  expect(looks).toBeLessThan(60);
});
