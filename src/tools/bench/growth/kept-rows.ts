import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

/** One row of the table. `result` is what a reader wants to know, `figures` what it is made of. */
export interface Row {
  readonly what: string;
  readonly result: string;
  readonly figures: string;
}

/** When a row was measured (`YYYY-MM-DD`), and on which processor. */
interface Occasion {
  readonly date: string;
  readonly processor: string;
}

/** A row of the table in the documentation. */
export type KeptRow = Row & Occasion;

/** Returns the rows that the directory of the documentation has. */
export function keptRows(docs: string): KeptRow[] {
  const file = fileIn(docs);
  return existsSync(file) ? (JSON.parse(readFileSync(file, 'utf8')) as KeptRow[]) : [];
}

/** Replaces rows that were measured again, and adds the others. */
export function keepRows(docs: string, rows: readonly Row[], occasion: Occasion): void {
  const kept = new Map(keptRows(docs).map((row) => [row.what, row]));
  for (const row of rows) kept.set(row.what, { ...row, ...occasion });
  writeFileSync(fileIn(docs), `${JSON.stringify(Array.from(kept.values()), null, 1)}\n`);
}

/** Returns the rows as a table in Markdown. */
export function keptTable(rows: readonly KeptRow[]): string[] {
  const lines = rows.map(({ what, result, figures, date, processor }) => {
    return `| ${what} | ${result} | ${figures} | ${date}, ${processor} |`;
  });
  return lines.length === 0 ? [] : ['| | result | figures | |', '|---|---|---|---|', ...lines, ''];
}

function fileIn(docs: string): string {
  return join(docs, 'benchmarks', 'growth.json');
}
