import { InvalidArgumentError } from 'commander';

import { spreadText, threeDigits } from '../compare/page.js';
import { count } from '../../../cli/output.js';
import type { NewCluster } from '../../harness/temporary-clusters.js';
import type { Row } from './kept-rows.js';
import { type Pair, ratioOf } from './turns.js';

export interface PartContext {
  readonly create: NewCluster;
  /** For other data than that of clusters. */
  readonly directory: string;
  /** Time for each point. */
  readonly seconds: number;
  /** Adds a row as soon as it is measured. */
  readonly add: (row: Row) => void;
}

/** Measures one part of the table. */
export type Part = (context: PartContext) => Promise<void>;

/** Parses a list of names, separated by commas. Returns them in the order of `names`. */
export function chosenFrom(names: readonly string[], list: string): string[] {
  const wanted = list.split(',');
  const unknown = wanted.find((name) => !names.includes(name));
  if (unknown !== undefined) throw new InvalidArgumentError(`There is no part ${unknown}.`);
  return names.filter((name) => wanted.includes(name));
}

/** Returns the rows as a table in Markdown. */
export function tableOf(rows: readonly Row[]): string {
  const lines = rows.map(({ what, result, figures }) => `| ${what} | ${result} | ${figures} |`);
  return ['| | result | figures |', '|---|---|---|', ...lines].join('\n');
}

/** Compares the rates of two systems. `others`: name of the second one. */
export function rateRow(what: string, others: string, pair: Pair): Row {
  const { ratio, over, under } = ratioOf(pair, ({ operationsPerSecond }) => operationsPerSecond);
  const figures = `${rateText(over)} a second, ${others} ${rateText(under)}`;
  return { what, result: spreadText(ratio, threeDigits, '×'), figures };
}

/** Compares the CPU time of the servers for an operation. `others`: name of the second system. */
export function cpuRow(what: string, others: string, pair: Pair): Row {
  const { ratio, over, under } = ratioOf(pair, ({ serverMicroseconds }) => serverMicroseconds);
  const rates = ratioOf(pair, ({ operationsPerSecond }) => operationsPerSecond);
  const figures =
    `${threeDigits(over)} µs, ${others} ${threeDigits(under)} µs; ` +
    `${rateText(rates.over)} a second, ${others} ${rateText(rates.under)}`;
  return { what, result: spreadText(ratio, threeDigits, '×'), figures };
}

function rateText(rate: number): string {
  return count(Math.round(rate));
}
