import { spread, type Spread } from '../compare/results.js';
import type { Figures } from '../lib/report.js';
import type { Point, Side } from './sides.js';

export const ROUNDS = 5;
/**
 * Reads take this many times more turns, which are shorter, because the speed of a shared machine
 * changes within seconds. Writes cannot: they leave work for the turn of the other system.
 */
const READ_TURNS = 5;
/** Rounds that do not count, at the beginning: JavaScript is compiled meanwhile. */
export const WARM_ROUNDS = 4;

/** Figures of each round in which two systems took turns. */
export interface Pair {
  readonly over: readonly Figures[];
  readonly under: readonly Figures[];
}

/** One number of two systems. `ratio` is that of each round. */
export interface Ratio {
  readonly ratio: Spread;
  readonly over: number;
  readonly under: number;
}

/**
 * Loads two systems in turns, because the speed of the machine changes from minute to minute. The
 * first one alternates.
 */
export async function inTurns(
  over: Side,
  under: Side,
  point: Point,
  seconds: number,
): Promise<Pair> {
  for (const side of [over, under]) await side.measure(point, WARM_ROUNDS * seconds);
  const rounds: [Figures, Figures][] = [];
  const turns = point.work === 'reads' ? READ_TURNS : 1;
  for (let round = 0; round < ROUNDS * turns; round += 1) {
    const first = round % 2 === 0 ? over : under;
    const one = await first.measure(point, seconds / turns);
    const other = await (first === over ? under : over).measure(point, seconds / turns);
    rounds.push(first === over ? [one, other] : [other, one]);
  }
  return { over: rounds.map(([one]) => one), under: rounds.map(([, other]) => other) };
}

/** Compares one number of two systems. Throws if there were no rounds. */
export function ratioOf({ over, under }: Pair, of: (figures: Figures) => number): Ratio {
  const ratio = spread(over.map((figures, round) => of(figures) / of(under[round]!)));
  const [one, other] = [spread(over.map(of)), spread(under.map(of))];
  if (ratio === null || one === null || other === null) throw new RangeError('no rounds');
  return { ratio, over: one.median, under: other.median };
}
