// Finds the losses of kvs in the results, so that no person selects them.
import { type Figure, FIGURES, isMoreBetter, ratiosText } from '../figures.js';
import { namesIn, ratioOf, ratiosOf, type Sample } from '../results.js';
import { cellText } from '../tables.js';
import type { Section } from './sections.js';

/** A smaller difference is within the noise of a measurement. */
export const LOSS_PERCENT = 10;
/** The names of the sides that are not kvs. */
const PEERS = new Set(['etcd', 'peer', 'PostgreSQL', 'Redis', 'Valkey']);

export const LOSSES_HEAD = ['', 'figure', 'loses', 'worst case', 'kvs', 'other', 'worse by'];

/** Returns the cells of a line for each figure and other side with a loss, without the first. */
export function lossesOf(section: Section, samples: readonly Sample[]): string[][] {
  const { table = [], compared = table, others = [] } = section;
  return others.flatMap((other) => compared.flatMap((figure) => lossOf(samples, figure, other)));
}

function lossOf(samples: readonly Sample[], figure: Figure, other: string): string[][] {
  const sides = namesIn(samples, 'side').filter((side) => side !== other && !PEERS.has(side));
  const factorOf = (ratio: number): number => (isMoreBetter(figure) ? 1 / ratio : ratio);
  const cases = namesIn(samples, 'row')
    .flatMap((row) => sides.map((side) => ({ row, side, figure })))
    .flatMap((cell) => {
      const ratio = ratioOf(samples, cell, other);
      return ratio === undefined ? [] : { cell, factor: factorOf(ratio) };
    });
  const lost = cases.filter(({ factor }) => factor > 1 + LOSS_PERCENT / 100);
  const [worst] = lost.toSorted((a, b) => b.factor - a.factor);
  if (worst === undefined) return [];
  const { cell, factor } = worst;
  return [
    [
      FIGURES[figure],
      `to ${other} in ${lost.length} of ${cases.length}`,
      sides.length > 1 ? `${cell.row}, ${cell.side}` : cell.row,
      cellText(samples, cell),
      cellText(samples, { ...cell, side: other }),
      ratiosText(factor, ratiosOf(samples, cell, other).map(factorOf)),
    ],
  ];
}
