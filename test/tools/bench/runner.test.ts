import { existsSync } from 'node:fs';

import { expect, test } from '@jest/globals';

import { Latencies } from '../../../src/cli/workload/latencies.js';
import { READS, UPDATES } from '../../../src/cli/workload/mix.js';
import { measureLoads, type Started } from '../../../src/tools/bench/comparison.js';
import { figuresOf, type Report } from '../../../src/tools/bench/figures.js';
import { run, Runner, type Scenario } from '../../../src/tools/bench/runner.js';
import type { Turn } from '../../../src/tools/bench/system.js';
import { tableByFigure } from '../../../src/tools/bench/tables.js';

const SAMPLE = { row: 'writes', side: 'kvs', round: 1, figures: { perSecond: 1 } };

function ignore(): void {}

function runOnce(measure: Scenario['measure']): ReturnType<typeof run> {
  return run({ title: 'all', options: [], measure }, { rounds: 1 }, ignore);
}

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
  const all = [started('a', true), started('b', false)];
  await measureLoads(new Runner(settings, ignore), all, loads, settings);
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
  const settings = { rounds: 1, seconds: 1, warmUp: 1 };
  const measured = measureLoads(new Runner(settings, ignore), all, loads, settings);
  await expect(measured).rejects.toThrow('warm-up of large; b: late');
  expect(fills).toEqual(['a 10', 'b 10', 'b 99']);
});

test('a fault fails the run unless its side may fail, and stays in the result', async () => {
  const { result, failures } = await runOnce(async (runner) => {
    runner.add({ ...SAMPLE, faults: ['found slow'] });
    runner.add({ ...SAMPLE, side: 'etcd', faults: ['no answer'] }, { mayFail: true });
  });
  expect(failures).toEqual(['writes; kvs: found slow']);
  expect(result?.samples.map(({ faults }) => faults)).toEqual([['found slow'], ['no answer']]);
});

test('a part that throws fails the run and leaves no samples, and the others continue', async () => {
  const { result, failures } = await runOnce(async (runner) => {
    await runner.attempt('reads', async () => {
      runner.add({ ...SAMPLE, row: 'reads' });
      throw new Error('stale');
    });
    runner.add(SAMPLE);
  });
  expect([result?.samples, failures]).toEqual([[SAMPLE], ['reads: stale']]);
});

test('a scenario that throws or measures nothing has no result, and is cleaned up', async () => {
  let used = '';
  const thrown = await runOnce((runner) =>
    runner.within(async ({ directory, defer }) => {
      defer(() => (used = directory));
      runner.add(SAMPLE);
      throw new Error('lost');
    }),
  );
  expect(thrown).toEqual({ result: null, failures: ['all: lost'] });
  expect(used !== '' && !existsSync(used)).toBe(true);
  const empty = await runOnce(async () => undefined);
  expect(empty).toEqual({ result: null, failures: ['all: no row was measured'] });
});

test('a table has the round of the median ratio, the range of all, and the sum of the failures', () => {
  const rates = { kvs: [500, 4000, 300], etcd: [100, 500, 200] };
  const samples = Object.entries(rates).flatMap(([side, all]) =>
    all.map((perSecond, round) => {
      return { row: 'writes', side, round, figures: { perSecond, failed: round === 0 ? 2 : 0 } };
    }),
  );
  expect(tableByFigure(samples).split('\n')).toEqual([
    '|  |  | kvs ÷ this | ops/s | failed |',
    '| --- | --- | --: | --: | --: |',
    '| writes | kvs |  | 500 | 2 |',
    '|  | etcd | **5×** (1.5–8) | 100 | 2 |',
  ]);
});
