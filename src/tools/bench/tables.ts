// Tables of samples, in Markdown.
import { type Figure, FIGURES, ratiosText, threeDigits } from './figures.js';
import { type Cell, namesIn, ratioOf, ratiosOf, type Sample, shownValueOf } from './results.js';

const ALL = Object.keys(FIGURES) as Figure[];

/**
 * Returns a table with a line for each row and side, and a column for each figure. The ratio
 * compares the first figure of a line with that of the table's first side.
 */
export function tableByFigure(samples: readonly Sample[], wanted: readonly Figure[] = ALL): string {
  const figures = wanted.filter((name) => samples.some((sample) => name in sample.figures));
  const sides = namesIn(samples, 'side');
  const [first = ''] = sides;
  const ifSeveral = (...cells: string[]): string[] => (sides.length > 1 ? cells : []);
  const lines = namesIn(samples, 'row').flatMap((row) => {
    const own = samples.filter((sample) => sample.row === row);
    const present = sides.filter((side) => own.some((sample) => sample.side === side));
    return present.map((side, index) => {
      const cells = figures.map((figure) => cellText(own, { row, side, figure }));
      const figure = figures[cells.findIndex((cell) => cell !== '')]!;
      const ratio = side === first ? '' : ratioText(own, { row, side: first, figure }, side);
      return [index === 0 ? row : '', ...ifSeveral(side, ratio), ...cells];
    });
  });
  const head = ['', ...ifSeveral('', `${first} ÷ this`), ...figures.map((name) => FIGURES[name])];
  return markdown([head, ...lines], sides.length > 1 ? 2 : 1);
}

/**
 * Returns a table with a part for each figure, a line for each row, and a column for each side.
 * Further columns divide the first side by each of `others`.
 */
export function tableBySide(
  samples: readonly Sample[],
  figures: readonly Figure[],
  others: readonly string[],
): string {
  const sides = namesIn(samples, 'side');
  const [first = ''] = sides;
  const columns = [...sides, ...others.map((other) => `${first} ÷ ${other}`)];
  const lines = figures.flatMap((figure, part) => {
    const having = samples.filter((sample) => figure in sample.figures);
    const own = namesIn(having, 'row').map((row) => [
      row,
      ...sides.map((side) => cellText(having, { row, side, figure })),
      ...others.map((other) => ratioText(having, { row, side: first, figure }, other)),
    ]);
    if (part === 0) return [[FIGURES[figure], ...columns], ...own];
    return own.length > 0 ? [[`**${FIGURES[figure]}**`, ...columns.map(() => '')], ...own] : [];
  });
  return markdown(lines, 1);
}

/** The first line is the head. The columns after the first `textColumns` hold numbers. */
export function markdown([head = [], ...lines]: readonly string[][], textColumns: number): string {
  const rule = head.map((_, column) => (column < textColumns ? '---' : '--:'));
  return [head, rule, ...lines].map((cells) => `| ${cells.join(' | ')} |`).join('\n');
}

export function cellText(samples: readonly Sample[], cell: Cell): string {
  const value = shownValueOf(samples, cell);
  return value === undefined ? '' : threeDigits(value);
}

/** Formats the ratio of a cell to the side `other`. Empty if either has no figure. */
export function ratioText(samples: readonly Sample[], cell: Cell, other: string): string {
  const ratio = ratioOf(samples, cell, other);
  return ratio === undefined ? '' : ratiosText(ratio, ratiosOf(samples, cell, other));
}
