import { describe, expect, test } from '@jest/globals';

import { WindowMap } from '../../../src/core/common/window-map.js';
import { sweep } from '../../support/suite.js';
import {
  array,
  assert,
  constantFrom,
  integer,
  oneof,
  property,
  record,
} from '../../support/properties.js';

/** Near each other, as numbers of requests are, or anywhere. */
const near = integer({ min: 1, max: 60 });
const key = oneof(
  { weight: 8, arbitrary: near },
  { weight: 2, arbitrary: near.map((number) => 2 ** 33 + number) },
  { weight: 1, arbitrary: integer({ min: 0, max: Number.MAX_SAFE_INTEGER }) },
);
const step = record({
  does: constantFrom('set', 'set', 'set', 'delete', 'clear'),
  key,
});

function sorted(entries: Iterable<readonly [number, string]>): (readonly [number, string])[] {
  return Array.from(entries).toSorted(([a], [b]) => a - b);
}

describe('a map of recent numbers', () => {
  test('holds what a map would hold, whatever the numbers are', async () => {
    const check = (steps: readonly { does: string; key: number }[]): void => {
      const made = new WindowMap<string>();
      const model = new Map<number, string>();
      for (const [index, { does, key: number }] of steps.entries()) {
        if (does === 'set') {
          made.set(number, `v${index}`);
          model.set(number, `v${index}`);
        } else if (does === 'delete') {
          made.delete(number);
          model.delete(number);
        } else if (index % 7 === 0) {
          made.clear();
          model.clear();
        }
        expect(made.size).toBe(model.size);
        expect(made.get(number)).toBe(model.get(number));
      }
      for (const number of model.keys()) expect(made.get(number)).toBe(model.get(number));
      expect(sorted(made.entries())).toEqual(sorted(model));
    };
    await assert(property(array(step, { maxLength: 200, size: 'max' }), check), {
      numRuns: sweep(200),
    });
  });

  test('keeps up with a stream of numbers of which one stays open', () => {
    const made = new WindowMap<number>();
    made.set(1, 1);
    for (let number = 2; number < 200_000; number += 1) {
      made.set(number, number);
      if (number > 9) made.delete(number - 8);
    }
    expect(made.get(1)).toBe(1);
    expect(made.get(199_999)).toBe(199_999);
    expect(made.size).toBe(9);
  });
});
