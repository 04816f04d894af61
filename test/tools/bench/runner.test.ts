import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, test } from '@jest/globals';

import { Latencies } from '../../../src/cli/workload/latencies.js';
import { READS, UPDATES } from '../../../src/cli/workload/mix.js';
import { figuresOf, type Report } from '../../../src/tools/bench/figures.js';
import { ROOT } from '../../../src/tools/bench/machine.js';
import { pageOf, tableOf, tablesOf } from '../../../src/tools/bench/page.js';
import { measureLoads, type Started } from '../../../src/tools/bench/runner.js';
import type { Turn } from '../../../src/tools/bench/scenario.js';
import { SCENARIOS } from '../../../src/tools/bench/scenarios.js';

/** Returns the report of 100 operations in 2 s. */
function report(ms: number, more: Partial<Report> = {}): Report {
  const latencies = new Latencies();
  for (let added = 0; added < 100; added += 1) latencies.add(ms);
  const cpu = { clientCpuMs: 4, serverCpuMs: 10 };
  return {
    seconds: 2,
    latencies: latencies.toCounts(),
    errors: 0,
    firstError: '',
    ...cpu,
    ...more,
  };
}

test('the reports of several processes add up, and the CPU time of the servers counts once', () => {
  expect(figuresOf([report(1), report(5, { errors: 2 })])).toEqual({
    perSecond: 100,
    p50Ms: expect.closeTo(1, 1),
    p99Ms: expect.closeTo(5, 1),
    serverMicroseconds: 50,
    clientMicroseconds: 40,
    failed: 2,
  });
});

test('sides take turns in alternating order, and are filled again for another value size', async () => {
  const calls: string[] = [];
  const started = (name: string, servesReads: boolean): Started => ({
    side: { name },
    system: {
      versions: [],
      servers: () => [],
      serves: ({ mix }) => servesReads || mix !== READS,
      fill: async ({ valueBytes }) => void calls.push(`fill ${name} ${valueBytes}`),
      load: async (turn) => {
        calls.push(`${turn.name} ${name}`);
        return [report(1)];
      },
    },
  });
  const loads = [
    { name: 'read', mix: READS, inFlight: 1 },
    { name: 'write', mix: { ...UPDATES, valueBytes: 9 }, inFlight: 1 },
  ];
  const settings = { rounds: 2, seconds: 1, warmUp: 0 };
  await measureLoads([started('a', true), started('b', false)], loads, settings, () => undefined);
  expect(calls.join(', ')).toBe(
    'fill a 128, read a, read a, fill a 9, fill b 9, write a, write b, write b, write a',
  );
});

test('a load adds the records that it needs on its own sides, and fails in its warm-up', async () => {
  const fills: string[] = [];
  const all = ['a', 'b'].map((name) => ({
    side: { name, records: 10 },
    system: {
      versions: [],
      servers: () => [],
      serves: () => true,
      fill: async (_: unknown, records: number) => void fills.push(`${name} ${records}`),
      load: async ({ records, leadSeconds }: Turn) => [
        report(1, records > 10 && leadSeconds === 0 ? { errors: 1, firstError: 'late' } : {}),
      ],
    },
  }));
  const small = { name: 'small', mix: READS, inFlight: 1 };
  const loads = [small, { ...small, name: 'large', records: 99, sides: ['b'] }];
  const measured = measureLoads(all, loads, { rounds: 1, seconds: 1, warmUp: 1 }, () => undefined);
  await expect(measured).rejects.toThrow('warm-up of large; b: late');
  expect(fills).toEqual(['a 10', 'b 10', 'b 99']);
});

test('a goal compares the rounds of two rows or sides, and is left out if one is missing', () => {
  const cpu = [
    ['`set`', '4 servers', [10, 20, 30]],
    ['`setr` of two keys', '4 servers', [40, 40, 180]],
    ['`setr` of two keys', 'etcd', [20, 20, 20]],
  ] as const;
  const samples = cpu.flatMap(([row, side, all]) =>
    all.map((serverMicroseconds, round) => ({ row, side, round, figures: { serverMicroseconds } })),
  );
  expect(tablesOf(SCENARIOS['growth']!, samples).split('\n').slice(8)).toEqual([
    '| CPU of a `setr` ÷ two `set`, µs | 4 servers | 40 | 40 | **2×** (1–3) | at most 2.5×: met |',
    '| CPU of a `setr` ÷ etcd, µs | 4 servers | 40 | 20 | **2×** (2–9) | at most 1×: **missed** |',
  ]);
});

test('a table has medians, the ratios of the rounds, and the sum of the failures', () => {
  const rates = { kvs: [500, 4000, 300], etcd: [100, 500, 200] };
  const samples = Object.entries(rates).flatMap(([side, all]) =>
    all.map((perSecond, round) => {
      return { row: 'writes', side, round, figures: { perSecond, failed: round === 0 ? 2 : 0 } };
    }),
  );
  expect(tableOf(samples).split('\n')).toEqual([
    '|  |  | kvs ÷ this | ops/s | failed |',
    '| --- | --- | --: | --: | --: |',
    '| writes | kvs |  | 500 | 2 |',
    '|  | etcd | **5×** (1.5–8) | 200 | 2 |',
  ]);
});

test('docs/benchmarks.md is what `make bench BENCH=page` writes from the saved results', () => {
  const docs = join(ROOT, 'docs');
  expect(readFileSync(join(docs, 'benchmarks.md'), 'utf8')).toBe(pageOf(docs));
});
