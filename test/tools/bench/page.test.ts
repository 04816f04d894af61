import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import { describe, expect, test } from '@jest/globals';

import {
  type Figure,
  type Figures,
  quantile,
  threeDigits,
} from '../../../src/tools/bench/figures.js';
import { ROOT } from '../../../src/tools/bench/machine.js';
import { fileOf } from '../../../src/tools/bench/page/charts.js';
import { lossesOf } from '../../../src/tools/bench/page/losses.js';
import { allCharts, pageOf } from '../../../src/tools/bench/page/page.js';
import {
  namesIn,
  ratiosOf,
  readResults,
  type Result,
  type Results,
  type Sample,
  samplesOf,
  valueOf,
  withRowsOf,
} from '../../../src/tools/bench/results.js';
import { tableBySide } from '../../../src/tools/bench/tables.js';

const SAVED = readResults(join(ROOT, 'docs/benchmarks/results.json'));

function read(path: string): string {
  return readFileSync(join(ROOT, path), 'utf8');
}

function rowOf(row: string, sides: Record<string, Figures>): Sample[] {
  return Object.entries(sides).map(([side, figures]) => ({ row, side, round: 1, figures }));
}

function resultOf(commit: string, ...rows: string[]): Result {
  const sides = { kvs: { perSecond: 60 }, Valkey: { perSecond: 90 } };
  const samples = rows.flatMap((row) => rowOf(row, sides));
  return { date: '2026-01-02', commit, machine: 'm', programs: ['p'], extent: '1 round', samples };
}

describe('`make bench BENCH=page` has written', () => {
  test('docs/benchmarks.md from the saved results', () => {
    expect(read('docs/benchmarks.md')).toBe(pageOf(SAVED));
  });

  test.each(['light', 'dark'] as const)('the %s charts from the saved results', (theme) => {
    for (const chart of allCharts(SAVED)) {
      const svg = read(`docs/${fileOf(chart, theme)}`);
      expect(Array.from(svg.matchAll(/>([^<]+)<\/text>/g), ([, text]) => text)).toEqual([
        ...chart.rows,
        ...chart.sides.flatMap(({ values }) => values.flatMap((one) => one ?? []).map(threeDigits)),
        ...chart.sides.map(({ name }) => name),
        chart.title,
      ]);
    }
  });
});

test('a new result replaces only its rows, and the page names the source of each row', () => {
  const former = [resultOf('aaa', 'one', 'two'), resultOf('bbb', 'three')];
  const page = pageOf({ caches: withRowsOf(resultOf('ccc', 'two', 'three'), former) });
  expect(page.match(/^## .*|2026.*\)/gm)).toEqual([
    '## Where kvs loses',
    '## Cache workloads beside Valkey',
    '2026-01-02, commit aaa, machine 1; 1 round; p (one)',
    '2026-01-02, commit ccc, machine 1; 1 round; p (two, three)',
    '## Machines',
  ]);
  expect(page).toContain('| two | 60 | 90 | **0.667×** |');
});

test('the page begins with three figures, which follow the results', () => {
  const headlines = (results: Results) => pageOf(results).split('\n\n')[1]!;
  expect(headlines(SAVED).match(/^- \*\*\d/gm)).toHaveLength(3);
  const of = (samples: Sample[]) => [{ ...resultOf('a'), extent: 'on 5,000 records', samples }];
  const text = headlines({
    millions: of(
      rowOf('writes, 64 in flight', { kvs: { perSecond: 900 }, etcd: { perSecond: 600 } }),
    ),
    'scale-out': of(
      rowOf('set', { '3 servers': { perSecond: 10 }, '6 servers': { perSecond: 17 } }),
    ),
    join: of(
      rowOf('a server joins and receives its buckets', {
        '3 servers': { seconds: 8, failed: 2 },
      }),
    ),
  });
  expect(text.match(/\d[\d,.]*\b/g)).toEqual(['900', '1.5', '1.7', '8', '5,000', '2']);
});

test('the first section has the throughput by the number of servers, and its ratios', () => {
  const samples = Object.entries({
    set: [100, 200],
    'setr of random keys': [90, 45],
  }).flatMap(([row, [three = 0, six = 0]]) => {
    return rowOf(row, { '3 servers': { perSecond: three }, '6 servers': { perSecond: six } });
  });
  const [, first] = pageOf({ ...SAVED, 'scale-out': [{ ...resultOf('a'), samples }] }).split('## ');
  expect(first!.match(/^.*×.*/gm)).toEqual([
    '| set | **2×** |',
    '| setr of random keys | **0.5×** |',
  ]);
});

test.each<[string, Record<string, number[]>, string]>([
  ['the median ratio', { kvs: [12, 16, 11], Valkey: [6, 5, 3] }, '16 | 5 | **3.2×** (2–3.67)'],
  [
    'the ratios that are nearest to their medians',
    { kvs: [10, 20, 30], PostgreSQL: [10, 10, 5], Valkey: [10, 5, 10] },
    '20 | 10 | 5 | **2×** (1–6) | **4×** (1–4)',
  ],
])('a line shows the figures of the round with %s', (_, rates, cells) => {
  const samples = Object.entries(rates).flatMap(([side, all]) =>
    all.map((perSecond, round) => ({ row: 'jobs', side, round, figures: { perSecond } })),
  );
  const others = Object.keys(rates).slice(1);
  expect(tableBySide(samples, ['perSecond'], others)).toContain(`| jobs | ${cells} |`);
});

test('the headline has the figures of its table, whose quotient is its ratio', () => {
  const page = pageOf(SAVED);
  const line = /^\| writes, 64 in flight \| (\S+) \| (\S+) \| \*\*([\d.]+)×/m.exec(page)!;
  const [kvs = 0, etcd = 0, ratio] = line.slice(1).map((text) => Number(text.replace(',', '')));
  expect(Number(threeDigits(kvs / etcd))).toBe(ratio);
  expect(page).toMatch(RegExp(`\\*\\*${line[1]} writes/s.*\\n.*\\[${ratio} times`));
});

test('a loss is a lower throughput or a higher cost, by more than the noise', () => {
  const etcd = { perSecond: 100, p99Ms: 10, memoryMiB: 10 };
  const samples = [
    ...rowOf('a', { kvs: { perSecond: 80, p99Ms: 10.5, memoryMiB: 1 }, etcd }),
    ...rowOf('b', { kvs: { perSecond: 50, p99Ms: 1, memoryMiB: 1 }, etcd }),
    ...rowOf('c', { kvs: { perSecond: 900, p99Ms: 30, memoryMiB: 1 }, etcd }),
    ...rowOf('d', { kvs: { perSecond: 1 } }),
  ];
  const table = ['perSecond', 'p99Ms', 'memoryMiB'] as const;
  expect(lossesOf({ notes: '', table, others: ['etcd'] }, samples)).toEqual([
    ['ops/s', 'to etcd in 2 of 3', 'b', '50', '100', '**2×**'],
    ['p99, ms', 'to etcd in 1 of 3', 'c', '30', '10', '**3×**'],
  ]);
});

describe('the README', () => {
  /** A ratio, a share, a rate or a duration, in digits or in words. */
  const FIGURE =
    /(?:\d[\d,.]*|\b(?:an?|one|two|three|four|five|ten|half a))[ -]?(?:%|×|(?:x|times|fold|percent|[mµ]?s|(?:milli|micro)?seconds?|minutes?|\w+\/s|\w+ per second)\b)(?! terminal)|\btwice as\b/g;
  /** Figures that are no measurements. */
  const LIMITS = ['differ by at most 15 %'];
  const EXTENTS = SAVED['millions']!.map(({ extent }) => extent);

  /** Returns the throughput of the first side ÷ that of `other`, for each row that matches. */
  function ratios(scenario: string, other: string, rows: RegExp): number[] {
    const samples = samplesOf(SAVED, scenario);
    return namesIn(samples, 'row')
      .filter((row) => rows.test(row))
      .map((row) => ({ row, side: samples[0]!.side, figure: 'perSecond' as const }))
      .map((cell) => quantile(ratiosOf(samples, cell, other), 0.5));
  }

  function secondsOf(scenario: string, name: string, figure: Figure): number {
    const samples = samplesOf(SAVED, scenario);
    const { row } = samples.find((sample) => sample.row.startsWith(`${name}:`))!;
    return valueOf(samples, { row, side: 'kvs', figure })! / 1000;
  }

  /** Returns the words with which the README may state the saved results. */
  function claims(): string[] {
    const times = (row: RegExp, what: string): string[] => {
      const ratio = ratios('millions', 'etcd', row)[0]!;
      return [Math.round(ratio), Math.floor(ratio), ratio.toFixed(1)].map(
        (n) => ` ${n} times the ${what}`,
      );
    };
    const failover = Math.max(
      secondsOf('weather', 'primary-kill', 'longestMs'),
      secondsOf('outages', 'machines', 'withoutEtcdLeaderMs'),
    );
    const seconds = Math.round(failover) === 1 ? 'a second' : `${failover.toFixed(1)} s`;
    return [
      ...times(/^writes, 64 in flight/, 'durable writes'),
      ...times(/^reads, 64 in flight/, 'linearizable reads of etcd'),
      ...EXTENTS,
      `unavailable for about ${seconds}`,
    ];
  }

  function otherFigures(text: string): string[] {
    const rest = [...claims(), ...LIMITS].reduce(
      (left, words) => left.replaceAll(words, ' '),
      text.replace(/```[^]*?```/g, ''),
    );
    return rest.match(FIGURE) ?? [];
  }

  test('has only performance figures that come from the saved results', () => {
    const advice = `the saved results support only: ${claims().join('; ')}`;
    expect(otherFigures(read('README.md')).map((figure) => `${figure}, but ${advice}`)).toEqual([]);
  });

  test.each(EXTENTS)('states the size behind its figures, which is realistic: %s', (extent) => {
    expect(read('README.md')).toContain(extent);
    const [, seconds, records] = /([\d.]+) s on ([\d,]+) records/.exec(extent)!;
    expect(Number(seconds)).toBeGreaterThanOrEqual(10);
    expect(Number(records!.replaceAll(',', ''))).toBeGreaterThanOrEqual(1_000_000);
  });

  test.each(['up to 14 % of it', '99 times the', 'in 3 ms', '9,000 ops/s', 'within a minute'])(
    'could not say "%s"',
    (words) => {
      expect(otherFigures(words)).toHaveLength(1);
    },
  );

  test('is right that Valkey is faster as a cache, above all with large values', () => {
    const bySize = ratios('caches', 'Valkey', /./);
    expect(quantile(bySize, 0.5)).toBeLessThan(1);
    expect(bySize.at(-1)).toBeLessThan(bySize[0]!);
  });
});

test('the sizing guide has the loads and the use of the saved results', () => {
  const reader = (scenario: string) => (row: string, figure: Figure) =>
    valueOf(samplesOf(SAVED, scenario), { row, side: 'kvs', figure })!;
  const [millions, production, large] = [reader('millions'), reader('production'), reader('large')];
  const rate = (perSecond: number) => Number(perSecond.toPrecision(2)).toLocaleString('en');
  const cores = (of: typeof large, row: string) =>
    (of(row, 'cpuSeconds') / of(row, 'seconds')).toFixed(1);
  const coresOfCalls = (row: string) =>
    ((millions(row, 'perSecond') * millions(row, 'serverMicroseconds')) / 1e6).toFixed(1);
  const space = (row: string) =>
    `${large(row, 'memoryMiB').toFixed()} MiB of 1 GiB | ${(large(row, 'diskMiB') / 1024).toFixed(1)} GiB`;
  const [reads, writes] = ['reads, 64 in flight', 'writes, 64 in flight'];
  const [first, last, mixed] = ['write up to 1 GB', 'write up to 10 GB', 'mixed load'];
  const watched = '20,000 single writes, watched';

  const cells = [
    `${rate(millions(reads, 'perSecond'))} reads/s or ${rate(millions(writes, 'perSecond'))} writes/s`,
    `${rate(20_000 / production(watched, 'seconds'))} watched writes/s`,
    `${rate(large(first, 'perSecond'))} writes/s`,
    `${rate(large(last, 'perSecond'))} writes/s or ${rate(large(mixed, 'perSecond'))} mixed ops/s`,
    `3 | ${coresOfCalls(reads)} or ${coresOfCalls(writes)}`,
    `3 | ${cores(production, watched)}`,
    `1 | ${cores(large, first)} | ${space(first)}`,
    `1 | ${cores(large, last)} or ${cores(large, mixed)} | ${space(last)}`,
  ];
  const guide = read('docs/production.md');
  expect(cells.filter((text) => !guide.includes(`| ${text} |`))).toEqual([]);
});
