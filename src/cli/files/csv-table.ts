// The name of the key anchors a table. The header is the first row that has this name, and the
// separator is the one that makes it a cell.
import { Readable } from 'node:stream';

import { type Options, parse } from 'csv-parse';
import { parse as parseText } from 'csv-parse/sync';

import { badFile } from '../exit-code.js';
import type { Row } from './export-format.js';
import {
  type FileOptions,
  firstLineOf,
  keyAmong,
  noKey,
  SAMPLE_ROWS,
  shortened,
} from './file-kind.js';

const DELIMITERS = new Map([
  [',', 'commas'],
  [';', 'semicolons'],
  ['\t', 'tabs'],
  ['|', 'bars'],
]);
/** A cell of an empty row, or of the rule below a header in Markdown. */
const BLANK = /^\s*(?::?-{3,}:?\s*)?$/;
/** Number of rows that are searched for a second header before the first write. */
const CHECKED_ROWS = 1000;
const RENAME = 'name the columns with --header --columns NAME,NAME,…';

type Cells = readonly string[];

/** One way to read the beginning of a file. */
interface Reading {
  readonly delimiter: string;
  readonly rows: readonly Cells[];
  /** Index of the header, or of the first row if there is none; -1 if it was not found. */
  readonly at: number;
}

/** The columns of a CSV file. One without a name is `column1` if it is the first, and so on. */
export class CsvTable {
  /** Description of what was found. */
  readonly found: string;
  private readonly syntax: Options;
  private readonly lineEnd: string;
  /** Number of rows before the data. */
  private readonly skipped: number;
  /** The names as the file or `--columns` has them. */
  private readonly given: Cells;
  /** The names as JSON. */
  private readonly labels: Cells;
  private readonly keyIndex: number;

  /** `head`: the beginning of the file. Throws unless it has the name of the key. */
  constructor(
    head: string,
    private readonly options: FileOptions,
  ) {
    const { columns, header = columns === undefined } = options;
    this.lineEnd = head.includes('\n') ? '\n' : '\r';
    const syntax: Options = {
      // Python writes the first of these on Windows, unless the file is opened with newline=''.
      record_delimiter: this.lineEnd === '\n' ? ['\r\r\n', '\r\n', '\n'] : ['\r'],
      relax_column_count: true,
      relax_quotes: true,
      skip_records_with_error: true,
    };
    const { delimiter, rows, at } = readingOf(head, syntax, options);
    const first = rows[at]!;
    // Spaces after each separator of a header belong to the layout, and so do those of the rows.
    const later = first.slice(1).filter((cell) => cell !== '');
    const trim = header && later.length > 0 && later.every((cell) => cell.startsWith(' '));
    this.syntax = { ...syntax, delimiter, trim };
    this.skipped = at + Number(header);
    this.given = columns ?? first.map(nameIn);
    const names = namesOf(this.given);
    const twice = names.find((name, index) => names.indexOf(name) < index);
    if (twice !== undefined) throw badFile(`the file has two columns "${twice}"`, RENAME);
    const key = keyAmong(names, options);
    if (key === undefined) {
      throw noKey('column', options, `it has ${names.join(', ')}`, 'name one of them with --key');
    }
    this.keyIndex = names.indexOf(key);
    this.labels = names.map((name) => JSON.stringify(name));
    const separator = DELIMITERS.get(delimiter) ?? `"${delimiter}"`;
    this.found =
      `CSV${names.length > 1 ? `, columns separated by ${separator}` : ''}; ` +
      (columns === undefined ? `the header is ${shortened(names.join(', '))}; ` : '') +
      `the key is "${key}"`;
    // Before the first write. The last row may be cut.
    const sample: Cells[] = parseText(head, { ...this.syntax, to: this.skipped + CHECKED_ROWS });
    for (const [index, cells] of sample.slice(0, -1).entries()) {
      if (index >= this.skipped) this.refuseHeader(cells, sample[index - 1], index);
    }
  }

  /** Reads the whole file, from its beginning. */
  async *rows(text: AsyncIterable<string>): AsyncGenerator<Row> {
    let [line, index, isBroken] = [0, 0, false];
    let before: Cells | undefined;
    const parser = parse({ ...this.syntax, raw: true, on_skip: () => void (isBroken = true) });
    const input = Readable.from(text);
    input.on('error', (error) => parser.destroy(error)).pipe(parser);
    try {
      for await (const { record, raw } of parser as AsyncIterable<{ record: Cells; raw: string }>) {
        // The parser's own count takes CRLF within a cell for two lines.
        line += record.join('').split(this.lineEnd).length;
        if (this.hasStrayQuote(record, raw)) {
          const problem =
            'a quote is not closed; the rows from that quote up to this line are not read';
          yield { line, problem };
        } else if (index >= this.skipped && this.isData(record, raw)) {
          this.refuseHeader(record, before, index);
          yield this.row(record, line);
        }
        before = record;
        index += 1;
      }
    } finally {
      input.destroy();
    }
    // The only remaining error: the rest of the file became one long cell.
    if (isBroken)
      yield { line: line + 1, problem: 'a quote that opens here or later is not closed' };
  }

  /** False for an empty row, and for the header of a further file that was appended. */
  private isData(cells: Cells, raw: string): boolean {
    const isQuoted = raw.includes('"');
    if (cells.every((cell) => (isQuoted ? cell === '' : BLANK.test(cell)))) return false;
    return !this.repeatsHeader(cells);
  }

  private repeatsHeader(cells: Cells): boolean {
    return cells.length > 1 && this.given.every((name, at) => name === nameIn(cells[at] ?? ''));
  }

  /**
   * Throws if a row may be another header: it has the name of the key in that column, or anywhere
   * after an empty row. Then the first header may be a title, or a second table begins.
   */
  private refuseHeader(cells: Cells, before: Cells | undefined, index: number): void {
    const { options, keyIndex } = this;
    const isAfterGap = before?.every((cell) => cell.trim() === '') === true;
    const names = isAfterGap ? cells : cells.slice(keyIndex, keyIndex + 1);
    const name = keyAmong(names, options);
    if (name === undefined || options.columns !== undefined || this.repeatsHeader(cells)) return;
    if (this.labels.length === 1 && cells.length === 1) return;
    throw badFile(
      `row ${index + 1} has the cell "${name}", so it may be another header`,
      `keep one table in the file; if that row is data, ${RENAME}`,
    );
  }

  /**
   * True if a quote without an end has made one cell of several rows. The parser keeps the first
   * quote of such a cell, but a valid cell may begin with one, too.
   */
  private hasStrayQuote(cells: Cells, raw: string): boolean {
    if (!cells.some((cell) => cell.startsWith('"') && cell.includes(this.lineEnd))) return false;
    const strict = { relax_quotes: false, skip_records_with_error: false };
    try {
      parseText(raw, { ...this.syntax, ...strict, record_delimiter: ['\r\n', '\n', '\r'] });
      return false;
    } catch {
      return true;
    }
  }

  private row(cells: Cells, line: number): Row {
    const { labels, given } = this;
    if (!fits(cells, labels.length)) {
      return { line, problem: `${cells.length} columns instead of ${labels.length}` };
    }
    const key = cells[this.keyIndex]!;
    if (key === '') return { line, problem: `no value in the key column` };
    // Built by hand, because an object would reorder columns with numeric names. The empty cells of
    // columns without a name are left out, because separators often end lines.
    const members = labels.flatMap((label, at) =>
      given[at] !== '' || cells[at] !== '' ? `${label}:${JSON.stringify(cells[at])}` : [],
    );
    return { line, key, value: `{${members.join(',')}}` };
  }
}

/** Finds the separator and the header. */
function readingOf(head: string, syntax: Options, options: FileOptions): Reading {
  const { columns, header, key } = options;
  // Excel reads the separator from such a line.
  const [, declared] = /^sep=(.)\r?\n/.exec(head) ?? [];
  const given = options.delimiter ?? declared ?? (columns?.length === 1 ? ',' : undefined);
  const isFirst = (cells: Cells, at: number): boolean =>
    filledIn(cells) > 0 && (declared === undefined || at > 0);
  const hasKey = (cells: Cells): boolean =>
    filledIn(cells) > 0 && keyAmong(namesOf(cells.map(nameIn)), options) !== undefined;
  const readings = (given === undefined ? [...DELIMITERS.keys()] : [given]).map((delimiter) => {
    const rows: Cells[] = parseText(head, { ...syntax, delimiter, to: SAMPLE_ROWS });
    return { delimiter, rows, at: rows.findIndex((columns ?? header) ? isFirst : hasKey) };
  });
  if (columns !== undefined) return fitting(readings, columns.length, head);
  const [best] = readings
    .filter(({ rows, at }) => at >= 0 && hasKey(rows[at]!))
    .toSorted((left, right) => left.at - right.at);
  const hint =
    'name the column of the keys with --key, the columns of a file without a header with ' +
    '--columns, or another separator with --delimiter';
  if (best === undefined) throw noKey('column', options, firstLineOf(head), hint);
  // A title has fewer cells than the header. Otherwise "ID" may be Idaho, in a row of data.
  const width = filledIn(best.rows[best.at]!);
  const above = best.rows.slice(0, best.at).filter(isFirst);
  if (key !== undefined || above.every((cells) => filledIn(cells) < width)) return best;
  throw badFile(
    `row ${best.at + 1} has the cell "id", but an earlier row may be the header; ` +
      shortened(firstLineOf(head)),
    'if the rows above it are a title, add --key id; otherwise name the column of the keys with ' +
      '--key, or the columns of a file without a header with --columns',
  );
}

/** Returns the only reading in which the most rows have this number of columns. */
function fitting(readings: readonly Reading[], width: number, head: string): Reading {
  const counts = readings.map(({ rows }) => rows.filter((cells) => fits(cells, width)).length);
  const most = Math.max(...counts);
  const [best, other] = readings.filter(({ at }, index) => at >= 0 && counts[index] === most);
  if (best !== undefined && other === undefined) return best;
  throw badFile(
    `it is not clear which separator makes ${width} columns; ${shortened(firstLineOf(head))}`,
    'check --columns, or name the separator with --delimiter',
  );
}

function fits(cells: Cells, width: number): boolean {
  return cells.length >= width && filledIn(cells.slice(width)) === 0;
}

function filledIn(cells: Cells): number {
  return cells.filter((cell) => cell.trim() !== '').length;
}

/** Removes the spaces around a name, and the quotes that they have hidden from the parser. */
function nameIn(cell: string): string {
  return cell.replace(/^\s+"(.*)"\s*$/s, '$1').trim();
}

function namesOf(given: Cells): Cells {
  return given.map((name, at) => name || `column${at + 1}`);
}
