import { expect, jest, test } from '@jest/globals';

import { Layer, recordsOf } from '../../../src/storage/engine/layer.js';
import { NOWHERE } from '../../../src/storage/engine/place-table.js';
import { RowMemory } from '../../../src/storage/engine/row-memory.js';
import * as fc from '../../support/properties.js';

const BUCKET = 3;
const ALL = { buckets: [BUCKET], start: '', end: '', bytes: Infinity };

/** Writes as the engine does. Null: the key has no record any more. */
function write(layer: Layer, memory: RowMemory, key: string, bytes: number | null): void {
  const value = bytes === null ? null : new Uint8Array(bytes);
  const found = memory.find(BUCKET, key);
  const place =
    found === NOWHERE
      ? memory.add(BUCKET, key, value, 1, null)
      : memory.change(found, key, value, 1);
  if (memory.list(place)) layer.add(BUCKET, place, memory.memoryOf(place));
}

test('a scan puts only rows in order that are new since the last one', () => {
  const [layer, memory] = [new Layer(), new RowMemory(2 ** 20)];
  for (let at = 0; at < 1000; at += 1) write(layer, memory, `${(at * 7) % 1000}`, 10);
  const keys = jest.spyOn(memory, 'key');
  const from = (start: string): string[] =>
    recordsOf([layer], memory, { ...ALL, start, records: 1 }).writes.map(({ key }) => key);
  expect(from('50')).toEqual(['50', '500']);
  expect(keys).toHaveBeenCalledTimes(1000);
  write(layer, memory, '5000', 10);
  expect(from('5000')).toEqual(['5000', '501']);
  expect(keys).toHaveBeenCalledTimes(1001);
});

test('rows can be put in order in parts, and long lists are not merged', () => {
  const [layer, memory] = [new Layer(), new RowMemory(2 ** 20)];
  for (let at = 0; at < 40_960; at += 1) write(layer, memory, `${(at * 7) % 40_960}`, 1);
  while (layer.unordered([BUCKET]) > 0) layer.ordered([BUCKET], memory, 4096);
  const lengths = layer.ordered([BUCKET], memory).map(({ length }) => length);
  expect(lengths).toEqual([16_384, 16_384, 8192]);
  const keys = recordsOf([layer], memory, { ...ALL, records: Infinity }).writes.map(
    ({ key }) => key,
  );
  expect(keys).toEqual(Array.from({ length: 40_960 }, (_, at) => `${at}`).toSorted());
});

const step = fc.oneof(
  {
    weight: 20,
    arbitrary: fc.record({
      key: fc.nat(50).map(String),
      // Larger values get another place.
      bytes: fc.option(fc.nat(300), { freq: 4 }),
    }),
  },
  {
    weight: 5,
    arbitrary: fc.record({
      after: fc.option(fc.nat(50).map(String), { nil: '' }),
      limit: fc.integer({ min: 1, max: 60 }),
      isReverse: fc.boolean(),
    }),
  },
  { weight: 1, arbitrary: fc.constantFrom('drain' as const, 'clear' as const) },
);

test('scans see the newest write of each key, in both layers', async () => {
  const run = (steps: readonly (typeof step extends fc.Arbitrary<infer S> ? S : never)[]): void => {
    const memory = new RowMemory(2 ** 16);
    let [draining, active] = [new Layer(), new Layer()];
    let [older, newer] = [new Map<string, number | null>(), new Map<string, number | null>()];
    for (const one of steps) {
      if (one === 'clear') {
        memory.clear(BUCKET);
        active.clear(BUCKET);
        [older, newer] = [new Map(), new Map()];
      } else if (one === 'drain') {
        // The engine has the former layer now.
        memory.release();
        memory.beginLayer();
        [draining, active] = [active, new Layer()];
        [older, newer] = [newer, new Map()];
      } else if ('key' in one) {
        write(active, memory, one.key, one.bytes);
        newer.set(one.key, one.bytes);
      } else {
        const { after, limit, isReverse } = one;
        const isWanted = (key: string): boolean =>
          isReverse ? after === '' || key < after : key > after;
        const expected: [string, number | null][] = [];
        const all = Array.from(new Map([...older, ...newer])).toSorted();
        for (const entry of isReverse ? all.toReversed() : all) {
          const found = expected.filter(([, bytes]) => bytes !== null).length;
          if (isWanted(entry[0]) && found < limit) expected.push(entry);
        }
        const range = isReverse ? { end: after } : { start: `${after}\0` };
        const request = { ...ALL, ...range, isReverse, records: limit - 1 };
        const { writes } = recordsOf([draining, active], memory, request);
        const seen = writes.map(({ key, record }) => [key, record?.value.length ?? null]);
        expect(seen).toEqual(expected);
      }
    }
  };
  await fc.assert(fc.property(fc.array(step, { maxLength: 120 }), run));
});
