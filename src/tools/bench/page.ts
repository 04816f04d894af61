import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

import { count, plural } from '../../cli/output.js';
import { KEY_BYTES, VALUE_BYTES } from '../../cli/workload/mix.js';
import { backupsSections } from './backups.js';
import {
  type Figure,
  FIGURES,
  quantile,
  ratiosText,
  rounded,
  threeDigits,
  verdictOf,
} from './figures.js';
import { productionSections } from './production/page.js';
import { EVENT_RATE, IDLE, type Measured, RECORDS, type Sample } from './runner.js';
import type { Goal, Scenario } from './scenario.js';
import { SCENARIOS } from './scenarios.js';
import { valuesSection } from './values/page.js';
import { withWeather } from './weather/page.js';

/** The last saved measurement of each scenario. */
type Results = Readonly<Record<string, Measured>>;

const INTRODUCTION = `# Benchmarks

A program writes this page from [its results](benchmarks/results.json). Servers and load share one
machine, so compare figures only within a table. \`kvs-client bench\` measures your own cluster.

Unless a table says otherwise, kvs has three servers with default settings. The
${count(RECORDS)} keys have ${KEY_BYTES} bytes and are drawn uniformly; values have
${VALUE_BYTES} bytes. One client process keeps a fixed number of operations in flight. The clusters
of a table are warmed up and then loaded in turns. Figures are medians of the rounds, and a ratio of
throughputs has its range in brackets. CPU time is per operation.
`;
const EVENTS = `Latencies are those of ${count(EVENT_RATE)} ops/s during the event, half of them
writes. Every read is checked, and at the end all records are read back.`;

/** Replaces the results of one scenario, and writes the page. */
export function save(docs: string, name: string, measured: Measured): void {
  const file = fileIn(docs);
  mkdirSync(dirname(file), { recursive: true });
  writeFileSync(file, `${JSON.stringify({ ...resultsIn(docs), [name]: measured }, rounded)}\n`);
  writePage(docs);
}

export function writePage(docs: string): void {
  writeFileSync(join(docs, 'benchmarks.md'), pageOf(docs));
}

/** Returns the page for the results that are saved in `docs`. */
export function pageOf(docs: string): string {
  const results = resultsIn(docs);
  const sections = Object.entries(SCENARIOS).flatMap(([name, scenario]) => {
    const { title, notes, events } = scenario;
    const measured = results[name];
    if (measured === undefined) return [];
    const { samples, rounds, seconds, occasion } = measured;
    const extent = plural(rounds, 'round') + (events === undefined ? ` of ${seconds} s` : '');
    const source = `\`make bench BENCH=${name}\`, ${extent}: ${occasion}.\n`;
    const parts = [`## ${title}`, notes, events && EVENTS, tablesOf(scenario, samples), source];
    return [parts.filter((part) => part !== undefined).join('\n\n')];
  });
  sections.push(valuesSection(docs), ...productionSections(docs), ...backupsSections(docs));
  const others = Object.entries(SCENARIOS)
    .filter(([name]) => results[name] === undefined)
    .map(([name, { title }]) => `- ${title}: \`make bench BENCH=${name}\`\n`);
  if (others.length > 0) sections.push(`## Scenarios without saved results\n\n${others.join('')}`);
  return withWeather([INTRODUCTION, ...sections].join('\n'), docs);
}

/** Returns the table of the figures, and that of the goals if there are any. */
export function tablesOf({ goals = [] }: Scenario, samples: readonly Sample[]): string {
  const figures = tableOf(samples.filter(({ row }) => row !== IDLE.row));
  const lines = goals.flatMap((goal) => goalLines(goal, samples));
  if (lines.length === 0) return figures;
  const head = '|  |  | this | ÷ that | ratio | goal |\n| --- | --- | --: | --: | --: | --- |';
  return [figures, '', head, ...lines].join('\n');
}

/** Returns a line for each side on which both figures were measured. Compares round by round. */
function goalLines(goal: Goal, samples: readonly Sample[]): string[] {
  const { about, figure, sides, row, over, bound } = goal;
  const valuesOf = (place: { row: string; side: string; times?: number }): number[] =>
    samples
      .filter((sample) => sample.row === place.row && sample.side === place.side)
      .map(({ figures }) => figures[figure]! * (place.times ?? 1));
  return sides.flatMap((side, index) => {
    const [own, other] = [valuesOf({ row, side }), valuesOf({ row, side, ...over })];
    if (own.length === 0 || other.length === 0) return [];
    const ratios = own.map((value, round) => value / other[round]!);
    const cells = [
      index === 0 ? about : '',
      side,
      ...[own, other].map((values) => threeDigits(quantile(values, 0.5))),
      ratiosText(ratios),
      verdictOf(quantile(ratios, 0.5), bound, '×'),
    ];
    return [`| ${cells.join(' | ')} |`];
  });
}

/** Returns a table in Markdown, with a line for each row and side in the order of the samples. */
export function tableOf(samples: readonly Sample[]): string {
  const first = samples[0]!;
  const figures = (Object.keys(FIGURES) as Figure[]).filter((name) => name in first.figures);
  const hasRatio = figures.includes('perSecond') && samples.some(({ side }) => side !== first.side);
  const head = [
    '',
    '',
    ...(hasRatio ? [`${first.side} ÷ this`] : []),
    ...figures.map((name) => FIGURES[name]),
  ];
  const lines = groupsOf(samples, 'row').flatMap((row) => {
    return groupsOf(row, 'side').map((turns, index, [subject]) => [
      index === 0 ? turns[0]!.row : '',
      turns[0]!.side,
      ...(hasRatio
        ? [index === 0 || subject![0]!.side !== first.side ? '' : ratioText(subject!, turns)]
        : []),
      ...figures.map((name) => figureText(turns, name)),
    ]);
  });
  const rule = head.map((_, column) => (column < 2 ? '---' : '--:'));
  return [head, rule, ...lines].map((cells) => `| ${cells.join(' | ')} |`).join('\n');
}

function groupsOf(samples: readonly Sample[], by: 'row' | 'side'): Sample[][] {
  const names = new Set(samples.map((sample) => sample[by]));
  return Array.from(names, (name) => samples.filter((sample) => sample[by] === name));
}

/** Returns the median. Failures are summed, because a median would hide them. */
function figureText(turns: readonly Sample[], name: Figure): string {
  const values = turns.map(({ figures }) => figures[name] ?? Number.NaN);
  if (name === 'failed') return count(values.reduce((sum, value) => sum + value));
  return threeDigits(quantile(values, 0.5));
}

/** Compares the throughputs round by round. */
function ratioText(over: readonly Sample[], under: readonly Sample[]): string {
  const ratios = over.map(({ figures }, at) => figures.perSecond! / under[at]!.figures.perSecond!);
  return ratiosText(ratios);
}

function resultsIn(docs: string): Results {
  const file = fileIn(docs);
  return existsSync(file) ? (JSON.parse(readFileSync(file, 'utf8')) as Results) : {};
}

function fileIn(docs: string): string {
  return join(docs, 'benchmarks', 'results.json');
}
