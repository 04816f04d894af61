import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';

import { expect, test } from '@jest/globals';

import type { KvsClient } from '../../../src/client/index.js';
import { ROOT } from '../../../src/tools/bench/machine.js';
import { LiveData } from '../../../src/tools/chaos/ageing/data.js';
import { readCost, thirdsOf } from '../../../src/tools/chaos/ageing/measures.js';

const COLLECTOR = 'dist/tools/chaos/ageing/collector.js';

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

test('the measured memory has what a process retains, but not its garbage', () => {
  const program = `
    import { memoryMiB } from ${JSON.stringify(pathToFileURL(join(ROOT, COLLECTOR)))};
    const allocate = () => Array.from({ length: 1024 }, () => new Array(16_384).fill(0.5));
    const before = await memoryMiB();
    globalThis.kept = allocate();
    const retained = (await memoryMiB()) - before;
    allocate();
    console.log(JSON.stringify([retained, (await memoryMiB()) - before]));`;
  const output = execFileSync(process.execPath, ['--input-type=module', '--eval', program]);
  const [retainedMiB, withGarbageMiB] = JSON.parse(String(output)) as [number, number];
  // Each allocation has 128 MiB.
  expect(retainedMiB).toBeGreaterThan(100);
  expect(withGarbageMiB).toBeLessThan(192);
});
