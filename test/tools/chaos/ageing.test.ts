import { expect, test } from '@jest/globals';

import type { KvsClient } from '../../../src/client/index.js';
import { LiveData } from '../../../src/tools/chaos/ageing/data.js';
import { readCost, thirdsOf } from '../../../src/tools/chaos/ageing/measures.js';

test('a figure grows if its last third exceeds the second by over 10 %', () => {
  const series = {
    'fills early': [1, 50, 90, 100, 100, 100, 109, 109, 109],
    'has one peak': [100, 100, 100, 100, 100, 100, 100, 900, 100],
    leaks: [80, 85, 90, 95, 100, 105, 110, 115, 120],
    'is not measured': Array.from({ length: 9 }, () => Number.NaN),
  };
  const samples = Array.from({ length: 9 }, (_, at) => {
    return Object.fromEntries(Object.entries(series).map(([name, all]) => [name, all[at]!]));
  });
  const growing = thirdsOf(samples).filter(({ isGrowing }) => isGrowing);
  expect(growing.map(({ name }) => name)).toEqual(['leaks', 'is not measured']);
});

test('the scans of one measurement have different ranges, so that each reads LevelDB', async () => {
  const records = new Map<string, Buffer>();
  const prefixes: string[] = [];
  const space = {
    set: (key: string, value: Buffer) => records.set(key, value),
    scan({ prefix }: { prefix: string }) {
      prefixes.push(prefix);
      return Array.from(records, ([key, value]) => ({ key, value }));
    },
  };
  const client = { admin: { namespaces: { create() {} } }, namespace: () => space };
  const data = await LiveData.create(client as unknown as KvsClient, 'hashed');
  await readCost(
    { servers: [], parts: [() => data.scan()] },
    { servers: [], parts: [async () => {}] },
  );
  expect(prefixes.length).toBeGreaterThan(1);
  expect(new Set(prefixes).size).toBe(prefixes.length);
});
