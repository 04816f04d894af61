// The one format of results, for every scenario and for the saved file.
import { readFileSync, writeFileSync } from 'node:fs';

import { type Figure, type Figures, quantile } from './figures.js';
import type { Occasion } from './machine.js';

/** One turn of one side. `row`: the name of the load, event or step. */
export interface Sample {
  readonly row: string;
  readonly side: string;
  readonly round: number;
  readonly figures: Figures;
  /** What has failed during the turn. */
  readonly faults?: readonly string[];
}

/** What one run of a scenario has measured. */
export interface Result extends Occasion {
  /** Versions of Node.js and of the other programs. */
  readonly programs: readonly string[];
  /** The number of rounds, and their duration or size. */
  readonly extent: string;
  readonly samples: readonly Sample[];
}

/** By the name of the scenario. Each row is in only one of its results. */
export type Results = Readonly<Record<string, readonly Result[]>>;

export function readResults(file: string): Results {
  return JSON.parse(readFileSync(file, 'utf8')) as Results;
}

/** Writes one line for each sample, so that a diff is readable. */
export function writeResults(file: string, results: Results): void {
  const text = JSON.stringify(results).replace(
    /\{"(?:row|date)":|"[\w-]+":\[(?=\{"date")/g,
    '\n$&',
  );
  writeFileSync(file, `${text}\n`);
}

/** Returns the former results without the rows that `result` has, and then `result`. */
export function withRowsOf(result: Result, former: readonly Result[]): Result[] {
  const rows = namesIn(result.samples, 'row');
  return former
    .map((one): Result => ({
      ...one,
      samples: one.samples.filter(({ row }) => !rows.includes(row)),
    }))
    .filter(({ samples }) => samples.length > 0)
    .concat(result);
}

export function samplesOf(results: Results, scenario: string): Sample[] {
  return results[scenario]?.flatMap(({ samples }) => samples) ?? [];
}

/** Returns the names in the order of their first samples. */
export function namesIn(samples: readonly Sample[], of: 'row' | 'side'): string[] {
  return Array.from(new Set(samples.map((sample) => sample[of])));
}

/** One figure of one row on one side. */
export interface Cell {
  readonly row: string;
  readonly side: string;
  readonly figure: Figure;
}

/** Returns the median of the rounds, or the sum of failures, which a median would hide. */
export function valueOf(samples: readonly Sample[], cell: Cell): number | undefined {
  const values = Array.from(byRound(samples, cell).values());
  if (values.length === 0) return undefined;
  return cell.figure === 'failed' ? values.reduce((a, b) => a + b) : quantile(values, 0.5);
}

/** Divides round by round by the figure of the side `other`, because a machine's speed drifts. */
export function ratiosOf(samples: readonly Sample[], cell: Cell, other: string): number[] {
  const divisors = byRound(samples, { ...cell, side: other });
  return Array.from(byRound(samples, cell))
    .map(([round, value]) => value / (divisors.get(round) ?? Number.NaN))
    .filter((ratio) => Number.isFinite(ratio));
}

/**
 * Returns the figure that tables and charts show. All sides of a row show the same round, so that
 * each ratio is the quotient of the figures beside it. That is the round of the median ratio, or
 * with more than two sides the one whose ratios are nearest to their medians.
 */
export function shownValueOf(samples: readonly Sample[], cell: Cell): number | undefined {
  const own = byRound(samples, cell);
  const sides = namesIn(samples, 'side').map((side) => byRound(samples, { ...cell, side }));
  const measured = sides.filter(({ size }) => size > 0);
  const rounds = Array.from(own.keys()).filter((round) => measured.every((one) => one.has(round)));
  if (cell.figure === 'failed' || measured.length < 2 || rounds.length === 0) {
    return valueOf(samples, cell);
  }
  const pairs = measured.flatMap((a, at) => measured.slice(at + 1).map((b) => [a, b] as const));
  const distanceOf = (round: number): number =>
    pairs.reduce((sum, [a, b]) => {
      const ratioIn = (one: number): number => a.get(one)! / b.get(one)!;
      // A figure of zero in all rounds gives NaN, and prefers no round.
      return sum + (Math.abs(Math.log(ratioIn(round) / quantile(rounds.map(ratioIn), 0.5))) || 0);
    }, 0);
  const [typical] = rounds.toSorted((a, b) => distanceOf(a) - distanceOf(b) || a - b);
  return own.get(typical!);
}

/** Divides the shown figure by that of the side `other`; undefined if there is no quotient. */
export function ratioOf(samples: readonly Sample[], cell: Cell, other: string): number | undefined {
  const of = (side: string): number => shownValueOf(samples, { ...cell, side }) ?? Number.NaN;
  const ratio = of(cell.side) / of(other);
  return Number.isFinite(ratio) ? ratio : undefined;
}

function byRound(samples: readonly Sample[], { row, side, figure }: Cell): Map<number, number> {
  const some = samples.filter((one) => {
    return one.row === row && one.side === side && one.figures[figure] !== undefined;
  });
  return new Map(some.map(({ round, figures }) => [round, figures[figure]!]));
}
