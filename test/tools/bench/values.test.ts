import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { expect, test } from '@jest/globals';

import { RequestKind } from '../../../src/cli/workload/mix.js';
import { Workload, type WorkloadStore } from '../../../src/cli/workload/workload.js';
import { CACHES } from '../../../src/tools/bench/values/caches.js';
import { saveRow, valuesSection } from '../../../src/tools/bench/values/page.js';

test('a saved row replaces only itself, and is judged by the median of its rounds', () => {
  const docs = mkdtempSync(join(tmpdir(), 'kvs-values-'));
  try {
    mkdirSync(join(docs, 'benchmarks'));
    saveRow(docs, 'cluster27', { kvs: [90], peer: [100], occasion: 'first' });
    saveRow(docs, 'cpu 4KiB', { kvs: [1], peer: [1], occasion: 'first' });
    saveRow(docs, 'cpu 4KiB', { kvs: [50, 90, 60], peer: [100, 100, 100], occasion: 'second' });
    const lines = valuesSection(docs).split('\n');
    expect(lines.filter((line) => /^\|.*: \W*m|: (?:first|second)$/.test(line))).toEqual([
      '| server CPU for a write of 4 KiB, µs | 60 | etcd 100 | **0.6×** (0.5–0.9) | at most 0.7×: met |',
      '| `cluster27`: values of 8 B, 15 % writes, ops/s | 90 | Valkey 100 | **0.9×** | at least 1×: **missed** |',
      '- cpu 4KiB: second',
      '- cluster27: first',
    ]);
  } finally {
    rmSync(docs, { recursive: true });
  }
});

test('the writes of a cache workload have its times to live, in their shares', async () => {
  const mix = CACHES.find(({ name }) => name === 'cluster40')!;
  const ttls: number[] = [];
  const set = async (_key: string, _value: Buffer, { ttlMs }: { ttlMs: number }) =>
    ttls.push(ttlMs);
  const store = { set } as unknown as WorkloadStore;
  let part = 0.94;
  const workload = new Workload({ mix, records: 1, random: () => part });
  await workload.load(store);
  part = 0.96;
  await workload.begin(RequestKind.Update, store);
  expect(ttls).toEqual([8 * 3_600_000, 24 * 3_600_000]);
});
