import { isUtf8 } from 'node:buffer';

import { detect } from 'chardet';
import { type Options, parse } from 'csv-parse/sync';

import { LIMITS } from '../../core/common/limits.js';
import { badFile, CommandError } from '../exit-code.js';
import { isExported } from './export-format.js';

/** `export`: what `kvs-client export` prints. */
export type Format = 'csv' | 'ndjson' | 'export';

/** What the user has stated about a file. Everything else is detected. */
export interface FileOptions {
  readonly format?: Format | undefined;
  /** The column of the keys, or a path into a JSON object. */
  readonly key?: string | undefined;
  /** Names of the columns. Without `header`, the first line then is a row. */
  readonly columns?: readonly string[] | undefined;
  /** True if the first line is a header. */
  readonly header?: boolean | undefined;
  readonly delimiter?: string | undefined;
  /** Label for TextDecoder. */
  readonly encoding?: string | undefined;
}

export type JsonObject = Readonly<Record<string, unknown>>;

/** The kind of a file, as detected from its beginning. */
export interface FileKind {
  readonly format: Format;
  /** Label for TextDecoder. */
  readonly encoding: string;
  /** Delimiter of the columns of a CSV file. */
  readonly delimiter: string;
  /** Number of lines before the header of a CSV file. */
  readonly skip: number;
  /** Line ends of a CSV file. */
  readonly lineEnds: readonly string[];
  /** The first rows of a CSV file, with its header. */
  readonly rows: readonly (readonly string[])[];
  /** The first objects of an NDJSON file. */
  readonly objects: readonly JsonObject[];
}

/** Number of bytes that are examined. */
export const HEAD_BYTES = 256 * 1024;
/** More are examined if the first line needs them. JSON may take six bytes for each of a value. */
export const FIRST_LINE_BYTES = HEAD_BYTES + 6 * LIMITS.valueBytes;
const SAMPLE_ROWS = 100;
/** Two lines of a key, a value and a version. */
const SCAN_TEXT = /^(?:\S+ .* \d+\n){2}/;

/** Formats that are mistaken for text tables: their beginning, name, and what to do. */
const OTHERS: readonly (readonly [string | RegExp, string, string])[] = [
  ['PK\x03\x04', 'a ZIP archive or a workbook', 'save the sheet as CSV, or unpack the archive'],
  ['\xd0\xcf\x11\xe0', 'an old Excel workbook', 'save the sheet as CSV'],
  ['\x1f\x8b', 'compressed with gzip', 'use `gunzip -c FILE | kvs-client import -`'],
  ['BZh', 'compressed with bzip2', 'unpack it first'],
  ['\xfd7zXZ', 'compressed with xz', 'unpack it first'],
  ['\x28\xb5\x2f\xfd', 'compressed with zstd', 'unpack it first'],
  ['PAR1', 'a Parquet file', 'export the table as CSV'],
  ['%PDF', 'a PDF document', 'export the table as CSV'],
  ['SQLite format 3', 'a SQLite database', 'export the table as CSV'],
  [/^\s*<(?:!|\?|html)/i, 'an HTML or XML document', 'download the data itself, as CSV or NDJSON'],
  [/^\s*\{\s*"type"\s*:\s*"FeatureCollection"/, 'GeoJSON', 'use `jq -c ".features[]" FILE`'],
  [/^\s*\[\s*(?:[[\]{"\d-]|$)/, 'one JSON array', 'write one object per line: `jq -c ".[]" FILE`'],
];

/** Detects the kind of the file that begins with `head`. Throws a CommandError if unsupported. */
export function kindOf(head: Buffer, options: FileOptions): FileKind {
  if (head.length === 0) throw badFile('the file is empty', 'check its name');
  const isTable = (options.columns ?? options.header ?? options.delimiter) !== undefined;
  const format = options.format ?? (isTable ? 'csv' : undefined);
  if (isTable && format !== 'csv') {
    throw CommandError.usage(
      '--columns, --header and --delimiter apply only to CSV',
      'leave them out',
    );
  }
  const start = head.toString('latin1', 0, 4096);
  if (format === undefined) {
    for (const [pattern, what, hint] of OTHERS) {
      const isIt = typeof pattern === 'string' ? start.startsWith(pattern) : pattern.test(start);
      if (isIt) throw badFile(`the file is ${what}`, `${hint}, or name its --format`);
    }
  }
  // JSON is UTF-8, so other bytes in it are damage.
  const encoding = options.encoding ?? (start.startsWith('{"') ? 'utf-8' : encodingOf(head));
  const text = new TextDecoder(encoding).decode(head);
  const common = { encoding, lineEnds: lineEndsOf(text), rows: [], objects: [] };
  if (text.includes('\0')) throw badFile('the file is not text', 'CSV and NDJSON are accepted');
  if (format === 'csv' || (format === undefined && !text.trimStart().startsWith('{'))) {
    const { delimiter, skip } = tableOf(text, options.delimiter, format !== undefined);
    if (format === undefined && SCAN_TEXT.test(start)) {
      const hint = 'save records with `kvs-client export`, or add --format csv';
      throw badFile('the file seems to be the text that `scan` prints', hint);
    }
    const rows = sampleOf(text, delimiter, { from_line: skip + 1, skip_empty_lines: true });
    return { ...common, format: 'csv', delimiter, skip, rows };
  }
  const lines = text.trimStart().split('\n', SAMPLE_ROWS).map(objectOf);
  const [first = null] = lines;
  if (format === undefined && first === null) {
    throw badFile(
      'the first line is not a whole JSON object',
      'write one object per line: `jq -c . FILE`',
    );
  }
  const kind = format ?? (isExported(first ?? {}) ? 'export' : 'ndjson');
  const objects = lines.filter((object) => object !== null);
  return { ...common, format: kind, delimiter: '', skip: 0, objects };
}

/** Returns null if the text is no JSON object. */
export function objectOf(text: string): JsonObject | null {
  try {
    const value: unknown = JSON.parse(text);
    const isObject = typeof value === 'object' && value !== null && !Array.isArray(value);
    return isObject ? (value as JsonObject) : null;
  } catch {
    return null;
  }
}

function lineEndsOf(text: string): string[] {
  return text.includes('\n') ? ['\r\n', '\n'] : ['\r'];
}

/** Returns the number of lines that a row of a CSV file spans. */
export function linesIn(cells: readonly string[], lineEnds: readonly string[]): number {
  const end = lineEnds.at(-1) ?? '\n';
  let lines = 1;
  for (const cell of cells) {
    for (let at = cell.indexOf(end); at >= 0; at = cell.indexOf(end, at + 1)) lines += 1;
  }
  return lines;
}

function encodingOf(head: Buffer): string {
  if (head[0] === 0xff && head[1] === 0xfe) return 'utf-16le';
  if (head[0] === 0xfe && head[1] === 0xff) return 'utf-16be';
  if (isUtf8(head)) return 'utf-8';
  // Some bytes may be invalid, and the last character may be cut.
  const others = new TextDecoder().decode(head).match(/[^\p{ASCII}]/gu) ?? [];
  const wrong = others.filter((letter) => letter === '\uFFFD').length;
  if (wrong <= 1 || wrong < others.length / 2) return 'utf-8';
  const found = detect(head) ?? '';
  try {
    return new TextDecoder(found).encoding;
  } catch {
    throw badFile('the encoding of the text is unknown', 'name it with --encoding');
  }
}

/** Finds the delimiter that splits most rows into the same number of columns, and the header. */
function tableOf(
  text: string,
  given: string | undefined,
  isCertain: boolean,
): { delimiter: string; skip: number } {
  const told = /^sep=(.)\r?\n/.exec(text)?.[1];
  if (told !== undefined) return { delimiter: given ?? told, skip: 1 };
  if (given !== undefined) return { delimiter: given, skip: 0 };
  const found = [',', ';', '\t', '|'].map((delimiter) => ({
    delimiter,
    ...shapeOf(text, delimiter),
  }));
  const [best] = found.toSorted((left, right) => scoreOf(right) - scoreOf(left));
  if (best !== undefined && best.width > 1) {
    const { delimiter, first, width } = best;
    if (first === 0) return { delimiter, skip: 0 };
    throw badFile(
      `the table begins in line ${first + 1}, with ${width} columns, and not in the first line`,
      'remove the lines before its header, or name the separator with --delimiter',
    );
  }
  const [header = ''] = text.split(/\r?\n/, 1);
  if (isCertain || /^"?[\p{L}\d_-]+"?$/u.test(header.trim())) return { delimiter: ',', skip: 0 };
  throw badFile(
    'the lines have no columns that are separated by commas, semicolons, tabs or bars',
    'name another separator with --delimiter, or add --format csv if the file has only one column',
  );
}

/** Prefers a delimiter that the header contains, because others may occur in numbers. */
function scoreOf({ share, width, first }: { share: number; width: number; first: number }): number {
  return width > 1 ? share * width + (first === 0 ? 1000 : 0) : 0;
}

function sampleOf(text: string, delimiter: string, options: Options = {}): string[][] {
  return parse(text, {
    delimiter,
    record_delimiter: lineEndsOf(text),
    relax_column_count: true,
    relax_quotes: true,
    skip_records_with_error: true,
    to: SAMPLE_ROWS,
    ...options,
  });
}

/** `width`: columns of most rows; `share`: part of the rows with them; `first`: lines before. */
function shapeOf(text: string, delimiter: string): { width: number; share: number; first: number } {
  const rows = sampleOf(text, delimiter);
  const widths = rows.map((record) => record.length);
  const counts = new Map<number, number>();
  for (const width of widths) if (width > 1) counts.set(width, (counts.get(width) ?? 0) + 1);
  const [[width, count] = [0, 0]] = [...counts].toSorted(([, left], [, right]) => right - left);
  // Trailing delimiters add columns.
  const at = widths.findIndex((one) => one >= width && width > 0);
  const before = rows.slice(0, Math.max(0, at));
  if (before.every((record) => record.join('') === '')) before.length = 0;
  const first = before.reduce((sum, record) => sum + linesIn(record, lineEndsOf(text)), 0);
  return { width, share: rows.length === 0 ? 0 : count / rows.length, first };
}
