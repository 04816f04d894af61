// Decides whether the first row of a CSV file names its columns, by comparing it with later rows.

/** Kinds of cells that are data. A cell has the first kind that matches it. */
const KINDS = [
  /^[+-]?[$€£]?(?:\d[\d.,]*|\.\d+)(?:e[+-]?\d+)?%?$/i,
  /^\d{1,4}[-/.:]\d{1,2}(?:[-/.:]\d|$)/,
  /^[a-z]+:\/\//,
  /^[^@\s]+@[^@\s]+\.\w+$/,
  /^(?:true|false)$/i,
  /^(?=.*\d)[\da-f:-]{16,}$/i,
  /\{"|":/,
];
const TEXT = -1;
const YEAR = /^(?:1[5-9]|2[01])\d\d$/;
/** What stands for a missing value in a column of any kind. */
const MISSING = /^(?:|-|\?|NA|N\/A|NaN|null|\\N)$/i;

/** True if more cells of `first` resemble the cells below them than differ from them in kind. */
export function isData(first: readonly string[], rows: readonly (readonly string[])[]): boolean {
  // pandas numbers the columns of a table without names.
  if (first.length > 1 && first.every((cell, at) => cell === (at === 0 ? '' : String(at - 1)))) {
    return false;
  }
  const votes = first.map((cell, at) => {
    const below = rows.map((row) => row[at]?.trim() ?? '').filter((one) => !MISSING.test(one));
    return voteOf(cell, below);
  });
  return votes.includes('data') && count(votes, 'data') >= count(votes, 'name');
}

function voteOf(cell: string, below: readonly string[]): 'data' | 'name' | 'unknown' {
  if (MISSING.test(cell)) return 'unknown';
  const most = (holds: (one: string) => boolean): boolean =>
    below.filter(holds).length > below.length / 2;
  // Statistics have a column for each year.
  if (YEAR.test(cell) && !most((one) => YEAR.test(one))) return 'unknown';
  const kind = kindOf(cell);
  if (most((one) => kindOf(one) !== kind && kindOf(one) !== TEXT)) return 'name';
  if (below.includes(cell)) return 'data';
  if (kind !== TEXT) return most((one) => kindOf(one) === TEXT) ? 'unknown' : 'data';
  // Codes such as user-7 or A113 differ only in their numbers.
  return most((one) => shapeOf(one) === shapeOf(cell)) ? 'data' : 'unknown';
}

function kindOf(cell: string): number {
  return KINDS.findIndex((kind) => kind.test(cell));
}

function shapeOf(cell: string): string {
  return cell.replaceAll(/\d+/g, '0');
}

function count(votes: readonly string[], wanted: string): number {
  return votes.filter((vote) => vote === wanted).length;
}
