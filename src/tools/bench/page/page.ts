// Writes docs/benchmarks.md and its charts from the saved results.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { count } from '../../../cli/output.js';
import { KEY_BYTES, VALUE_BYTES } from '../../../cli/workload/mix.js';
import { RECORDS } from '../comparison.js';
import { namesIn, type Result, type Results, type Sample, samplesOf } from '../results.js';
import { SCENARIOS } from '../scenarios.js';
import { markdown, tableByFigure, tableBySide } from '../tables.js';
import { type Chart, chartsOf, fileOf, svgOf, type Theme, THEMES } from './charts.js';
import { anchorOf, headlinesOf } from './headlines.js';
import { LOSS_PERCENT, LOSSES_HEAD, lossesOf } from './losses.js';
import { LEADING, type Section, SECTIONS } from './sections.js';

const INTRODUCTION = `See also [where kvs loses](#where-kvs-loses). Servers and load share
[one machine](#machines), so compare figures only within a section.
\`kvs-client bench\` measures your own cluster.`;

const METHOD = `Unless a section says otherwise, each system has three members with default
settings, and
${count(RECORDS)} uniformly drawn keys of ${KEY_BYTES} bytes with values of ${VALUE_BYTES} bytes.
The systems take turns. A line that compares them shows one round: that of the median ratio, or
with several ratios the one nearest to their medians. Brackets have the range of all rounds. Other
figures are medians.

\`make bench BENCH=show ARGS=millions\` prints all [saved figures](benchmarks/results.json) of
a section.
\`make bench BENCH=all\` [measures everything again](../CONTRIBUTING.md#measuring).`;

const LOSSES = `## Where kvs loses

Each line counts the cases in which kvs is more than ${LOSS_PERCENT} % worse, and shows the worst.`;

/** A section that has results. */
interface Shown {
  readonly name: string;
  readonly title: string;
  readonly section: Section;
  readonly samples: readonly Sample[];
}

export function writePage(docs: string, results: Results): void {
  writeFileSync(join(docs, 'benchmarks.md'), pageOf(results));
  for (const chart of allCharts(results)) {
    for (const theme of Object.keys(THEMES) as Theme[]) {
      writeFileSync(join(docs, fileOf(chart, theme)), svgOf(chart, theme));
    }
  }
}

export function allCharts(results: Results): Chart[] {
  return shownOf(results).flatMap(({ section, samples }) => chartsOf(section, samples));
}

export function pageOf(results: Results): string {
  const shown = shownOf(results);
  const machines = [...new Set(shown.flatMap(({ name }) => results[name]!.map(machineOf)))];
  const labelOf = (machine: string): string => `machine ${machines.indexOf(machine) + 1}`;
  const losses = shown.flatMap(({ name, title, section, samples }) => {
    const link = `[${title}](${anchorOf(name)})`;
    return lossesOf(section, samples).map((cells, at) => [at === 0 ? link : '', ...cells]);
  });
  const partsOf = ({ name, title, section, samples }: Shown): string[] =>
    [
      `## ${title}`,
      section.notes,
      ...chartsOf(section, samples).map(pictureOf),
      ...tablesOf(section, samples),
      SCENARIOS[name]!.summaryOf?.(samples) ?? [],
      ...faultsOf(samples),
      sourcesOf(name, results[name]!, labelOf),
    ].flat();
  const list = machines.map((machine, at) => `${at + 1}. ${machine}`).join('\n');
  const parts = [
    '# Benchmarks',
    headlinesOf(results),
    INTRODUCTION,
    ...shown.filter(({ name }) => name in LEADING).flatMap(partsOf),
    LOSSES,
    markdown([LOSSES_HEAD, ...losses], 4),
    ...shown.filter(({ name }) => !(name in LEADING)).flatMap(partsOf),
  ];
  return `${[...parts, '## Machines', list, METHOD].join('\n\n')}\n`;
}

/** Describes when, where and how long a result was measured. */
export function sourceOf(result: Result, machine = result.machine): string {
  const { date, commit, extent, programs } = result;
  return `${date}, commit ${commit}, ${machine}; ${extent}; ${programs.join(', ')}`;
}

function shownOf(results: Results): Shown[] {
  return Object.entries(SECTIONS)
    .map(([name, section]) => {
      return { name, title: SCENARIOS[name]!.title, section, samples: samplesOf(results, name) };
    })
    .filter(({ samples }) => samples.length > 0);
}

function machineOf({ machine }: Result): string {
  return machine;
}

function pictureOf(chart: Chart): string {
  return `<picture>
<source media="(prefers-color-scheme: dark)" srcset="${fileOf(chart, 'dark')}">
<img alt="${chart.title}" src="${fileOf(chart, 'light')}" style="max-width: 100%">
</picture>`;
}

function tablesOf({ table, omitted, others = [] }: Section, all: readonly Sample[]): string[] {
  if (table === undefined) return [];
  const samples = all.filter(({ row }) => omitted?.test(row) !== true);
  const sides = namesIn(samples, 'side');
  if (sides.length === 1) return [tableByFigure(samples, table)];
  // Ratios would be ambiguous if several sides are kvs.
  const hasRatios = sides.slice(1).every((side) => others.includes(side));
  return [tableBySide(samples, table, hasRatios && sides.length > others.length ? others : [])];
}

/** Returns a paragraph for each side on which anything has failed. */
function faultsOf(samples: readonly Sample[]): string[] {
  const faulty = samples.filter(({ faults }) => faults !== undefined);
  return namesIn(faulty, 'side').map((side) => {
    const own = faulty.filter((sample) => sample.side === side);
    return `Requests or checks failed on ${side} in: ${namesIn(own, 'row').join('; ')}.`;
  });
}

/** Names the rows of each result if there are several. A row's name ends at its colon. */
function sourcesOf(name: string, all: readonly Result[], labelOf: (machine: string) => string) {
  const lines = all.map((result) => {
    const rows = [...new Set(namesIn(result.samples, 'row').map((row) => row.split(':')[0]))];
    const source = sourceOf(result, labelOf(result.machine));
    return all.length > 1 ? `${source} (${rows.join(', ')})` : source;
  });
  return `<sub>\`BENCH=${name}\`: ${lines.join('.<br>\n')}.</sub>`;
}
