import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { count, plural, size } from '../../../cli/output.js';
import { type Bound, quantile, ratiosText, rounded, threeDigits, verdictOf } from '../figures.js';
import {
  type MeasuredProduction,
  PROBE,
  PROBE_KINDS,
  type Round,
  type RowFigures,
  type RowResult,
} from './results.js';
import { SYSTEMS } from './stores.js';

/** Highest ratios of kvs to etcd. */
const GOALS = {
  rowCpu: ['at most', 1.5],
  allCpu: ['at most', 1],
  p99: ['at most', 2],
} as const satisfies Record<string, Bound>;

const NO_FAULT = 'No request or probe has failed, and no healthy server was found slow.\n';
const HEADINGS: Readonly<Record<keyof RowFigures, string>> = {
  seconds: 'duration, s',
  cpuSeconds: 'CPU, s',
  memoryMiB: 'memory, MiB',
  p99Ms: 'probe p99, ms',
  longestMs: 'longest, ms',
};
const FIGURES = Object.keys(HEADINGS) as (keyof RowFigures)[];

/** Returns one figure of a round; undefined if it was not measured. */
type FigureOf = (round: Round) => number | undefined;

export function rowText(result: RowResult): string {
  const figures = FIGURES.filter((name) => result[name] !== undefined).map((name) => {
    return HEADINGS[name].replace(',', ` ${threeDigits(result[name]!)}`);
  });
  const faults = result.faults.map((fault) => `FAILED: ${fault}`);
  return `${result.row}: ${[...figures, ...faults].join(', ')}`;
}

/** Returns the faults of a system in all rounds. */
export function faultsOf({ rounds }: MeasuredProduction, system = 'kvs'): string[] {
  return rounds
    .filter((round) => round.system === system)
    .flatMap(({ rows }) => rows)
    .flatMap(({ row, faults }) => faults.map((fault) => `${row}: ${fault}`));
}

export function productionTables(measured: MeasuredProduction): string {
  const { keys, tls, memory, isEnforced, rounds, occasion } = measured;
  const faults = SYSTEMS.flatMap((system) => {
    return faultsOf(measured, system).map((fault) => `- ${system}, ${fault}\n`);
  });
  const turns = rounds.filter(({ system }) => system === rounds[0]!.system).length;
  return `Three members hold ${count(keys)} pods of 1 to 4 KiB, and secrets of up to 1 MiB. Clients
connect ${tls ? 'with' : 'without'} TLS, which etcd does not use between its members. Each server of
kvs has ${size(memory)}${isEnforced ? ' in a control group' : ''}; etcd has no limit.
The heavy requests go to a member that does not lead. Every ${PROBE.everyMs} ms, a probe updates and
reads a key, renews a lease, and waits for the event of its update; it asks the members in turn, and
fails after ${PROBE.patienceMs / 1000} s. CPU time is that of all processes of the store. Memory is
the peak of the largest member, without mapped files. Each cell has kvs before etcd. The p99 of all
rows leaves out those that kill a member. That of etcd comes from its failed probes, so also compare
the single rows. The last row ends before kvs has removed the deleted rows in the background.

${rowsTable(rounds)}

${goalsTable(rounds)}

${faults.length > 0 ? `Faults:\n\n${faults.join('')}` : NO_FAULT}
\`make bench BENCH=production\`, ${plural(turns, 'round')}: ${occasion}.
`;
}

function rowsTable(rounds: readonly Round[]): string {
  const head = ['', ...Object.values(HEADINGS), 'p99, kvs ÷ etcd', 'CPU, kvs ÷ etcd', 'goal'];
  const lines = rounds[0]!.rows.map(({ row }, at) => [
    row,
    ...FIGURES.map((name) => mediansText(rounds, ({ rows }) => rows[at]![name])),
    comparison(rounds, ({ rows }) => rows[at]!.p99Ms, GOALS.p99)[0]!,
    ...comparison(rounds, ({ rows }) => rows[at]!.cpuSeconds, GOALS.rowCpu),
  ]);
  return tableOf(head, lines);
}

function goalsTable(rounds: readonly Round[]): string {
  const line = (name: string, figureOf: FigureOf, goal: Bound): string[] => {
    return [name, mediansText(rounds, figureOf), ...comparison(rounds, figureOf, goal)];
  };
  const probes = PROBE_KINDS.map((kind) => {
    return line(`p99 of the probe's ${kind}, ms`, ({ p99Ms }) => p99Ms[kind], GOALS.p99);
  });
  const head = ['all rows', '', 'kvs ÷ etcd', 'goal'];
  return tableOf(head, [line('CPU, s', cpuOfAll, GOALS.allCpu), ...probes]);
}

function cpuOfAll({ rows }: Round): number {
  return rows.reduce((sum, { cpuSeconds = 0 }) => sum + cpuSeconds, 0);
}

function tableOf(head: readonly string[], lines: readonly (readonly string[])[]): string {
  const rule = head.map((_, at) => (at === 0 || at === head.length - 1 ? '---' : '--:'));
  return [head, rule, ...lines].map((cells) => `| ${cells.join(' | ')} |`).join('\n');
}

/** Returns the figures of each system, round by round. */
function figuresOf(rounds: readonly Round[], figureOf: FigureOf): (number | undefined)[][] {
  return SYSTEMS.map((name) => rounds.filter(({ system }) => system === name).map(figureOf));
}

function mediansText(rounds: readonly Round[], figureOf: FigureOf): string {
  return figuresOf(rounds, figureOf)
    .filter((all) => all.length > 0)
    .map((all) => all.filter((value) => value !== undefined))
    .map((all) => (all.length > 0 ? threeDigits(quantile(all, 0.5)) : '–'))
    .join(' · ');
}

/** Compares round by round. Returns the cells of the ratio and of the goal. */
function comparison(rounds: readonly Round[], figureOf: FigureOf, goal: Bound): string[] {
  const [kvs = [], etcd = []] = figuresOf(rounds, figureOf);
  const ratios = kvs
    .map((value = Number.NaN, round) => value / (etcd[round] ?? Number.NaN))
    .filter((ratio) => !Number.isNaN(ratio));
  if (ratios.length === 0) return ['', ''];
  return [ratiosText(ratios), verdictOf(quantile(ratios, 0.5), goal, '×')];
}

export function saveProduction(docs: string, measured: MeasuredProduction): void {
  writeFileSync(fileIn(docs), `${JSON.stringify(measured, rounded)}\n`);
}

/** Returns the section of docs/benchmarks.md, if results are saved in `docs`. */
export function productionSections(docs: string): string[] {
  if (!existsSync(fileIn(docs))) return [];
  const measured = JSON.parse(readFileSync(fileIn(docs), 'utf8')) as MeasuredProduction;
  const source = 'The tables are written from [these results](benchmarks/production.json).';
  return [`## The data of a large Kubernetes cluster\n\n${source}\n${productionTables(measured)}`];
}

function fileIn(docs: string): string {
  return join(docs, 'benchmarks', 'production.json');
}
