import { expect, test } from '@jest/globals';

import { OrderedByNumber } from '../../../src/core/common/ordered-by-number.js';
import { sweep } from '../../support/suite.js';
import {
  array,
  assert,
  constantFrom,
  integer,
  property,
  record,
} from '../../support/properties.js';

const step = record({
  does: constantFrom('add', 'add', 'next', 'next', 'delete', 'deleteBelow', 'keepLast'),
  number: integer({ min: 0, max: 300 }),
});

test('a numbered list holds what a map would hold, in order', async () => {
  const check = (steps: readonly { does: string; number: number }[]): void => {
    const made = new OrderedByNumber<string>();
    const model = new Map<number, string>();
    let highest = 0;
    for (const [index, { does, number: given }] of steps.entries()) {
      const number = does === 'next' ? highest + (given % 3) : given;
      if (does === 'delete') {
        made.delete(number);
        model.delete(number);
      } else if (does === 'deleteBelow') {
        made.deleteBelow(number / 4);
        for (const one of model.keys()) if (one < number / 4) model.delete(one);
      } else if (does === 'keepLast') {
        const kept = [...model.keys()]
          .toSorted((a, b) => a - b)
          .slice(given === 0 ? model.size : -given);
        const lowest = made.keepLast(given);
        for (const one of model.keys()) if (!kept.includes(one)) model.delete(one);
        if (given > 0 && model.size > 0) expect(lowest).toBe(Math.min(...model.keys()));
      } else {
        highest = Math.max(highest, number);
        made.add(number, `v${index}`);
        if (!model.has(number)) model.set(number, `v${index}`);
      }
      expect(made.get(number)).toBe(model.get(number));
      expect(made.size).toBe(model.size);
    }
    expect(made.entries()).toEqual([...model].toSorted(([a], [b]) => a - b));
  };
  await assert(property(array(step, { maxLength: 400, size: 'max' }), check), {
    numRuns: sweep(100),
  });
});
