import { expect, test } from '@jest/globals';

import { Heap } from '../../../src/core/common/heap.js';
import * as fc from '../../support/properties.js';

test('a heap returns its least entry after any additions and removals', async () => {
  await fc.assert(
    fc.property(fc.array(fc.option(fc.nat(20), { freq: 3 }), { maxLength: 200 }), (steps) => {
      const heap = new Heap<number>((one, other) => one < other);
      const sorted: number[] = [];
      for (const added of steps) {
        if (added === null) {
          heap.removeFirst();
          sorted.shift();
        } else {
          heap.add(added);
          sorted.splice(sorted.filter((one) => one < added).length, 0, added);
        }
        expect(heap.first).toBe(sorted[0]);
      }
    }),
  );
});
