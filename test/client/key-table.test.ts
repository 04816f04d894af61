import { expect, test } from '@jest/globals';

import { KeyTable } from '../../src/client/key-table.js';
import { Prng } from '../../src/tools/checkers/prng.js';

test('a table of keys equals a Map while it grows and shrinks', () => {
  const random = new Prng(1);
  const table = new KeyTable<number>();
  const model = new Map<string, number>();
  for (const adding of [0.7, 0.5, 0, 0.3]) {
    for (let step = 0; step < 10_000; step += 1) {
      const key = `key ${random.whole(0, 1000)}`;
      const former = model.get(key);
      if (table.get(key) !== former) throw new Error(`${key} has another value`);
      table.remove(key, -1);
      if (random.chance(adding)) {
        table.swap(key, step);
        model.set(key, step);
      } else if (model.delete(key)) table.remove(key, former!);
    }
    expect(new Map(table.select(() => true))).toEqual(model);
    expect(table.size).toBe(model.size);
  }
});
