import { detect } from 'chardet';
import { parse } from 'csv-parse/sync';

import { LIMITS } from '../../core/common/limits.js';
import { badFile } from '../exit-code.js';

/** `export`: what `kvs-client export -o json` prints. */
export type Format = 'csv' | 'ndjson' | 'export';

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
  /** Field names of the first object of an NDJSON file. */
  readonly names: readonly string[];
}

/** Number of bytes that are examined. */
export const HEAD_BYTES = 256 * 1024;
/** More are examined if the first line needs them. JSON may take six bytes for each of a value. */
export const FIRST_LINE_BYTES = HEAD_BYTES + 6 * LIMITS.valueBytes;
const SAMPLE_ROWS = 100;

/** Formats that are mistaken for text tables: their beginning, name, and what to do. */
const OTHERS: readonly (readonly [string | RegExp, string, string])[] = [
  ['PK\x03\x04', 'a ZIP archive or a workbook', 'save the sheet as CSV, or unpack the archive'],
  ['\xd0\xcf\x11\xe0', 'an old workbook', 'save the sheet as CSV'],
  ['\x1f\x8b', 'compressed with gzip', 'use `gunzip -c FILE | kvs-client import -`'],
  ['BZh', 'compressed with bzip2', 'unpack it first'],
  ['\xfd7zXZ', 'compressed with xz', 'unpack it first'],
  ['\x28\xb5\x2f\xfd', 'compressed with zstd', 'unpack it first'],
  ['PAR1', 'a Parquet file', 'export the table as CSV'],
  ['%PDF', 'a PDF document', 'export the table as CSV'],
  ['SQLite format 3', 'a SQLite database', 'export the table as CSV'],
  [/^\s*<(?:!|\?|html)/i, 'an HTML or XML document', 'download the data itself, as CSV or NDJSON'],
  [/^\s*\{\s*"type"\s*:\s*"FeatureCollection"/, 'GeoJSON', 'use `jq -c ".features[]" FILE`'],
  [/^\s*\[/, 'one JSON array', 'write one object a line: `jq -c ".[]" FILE`'],
];

/** Detects the kind of the file that begins with `head`. Throws a CommandError if unsupported. */
export function kindOf(head: Buffer, format?: Format): FileKind {
  if (head.length === 0) throw badFile('the file is empty', 'check its name');
  const start = head.toString('latin1', 0, 4096);
  const encoding = encodingOf(head);
  if (format === undefined) {
    for (const [pattern, what, hint] of OTHERS) {
      const isIt = typeof pattern === 'string' ? start.startsWith(pattern) : pattern.test(start);
      if (isIt) throw badFile(`the file is ${what}`, hint);
    }
  }
  const text = new TextDecoder(encoding).decode(head);
  if (text.includes('\0')) throw badFile('the file is not text', 'CSV and NDJSON are accepted');
  const isJson = text.trimStart().startsWith('{');
  const lineEnds = lineEndsOf(text);
  if (format === 'csv' || (format === undefined && !isJson)) {
    return { format: 'csv', encoding, ...tableOf(text, format !== undefined), names: [], lineEnds };
  }
  const first = firstObject(text);
  if (format === undefined && first === null) {
    throw badFile('the first line is not a whole JSON object', 'write one a line: `jq -c . FILE`');
  }
  const kind = format ?? (isExported(first ?? {}) ? 'export' : 'ndjson');
  return {
    format: kind,
    encoding,
    delimiter: '',
    skip: 0,
    lineEnds,
    names: Object.keys(first ?? {}),
  };
}

function lineEndsOf(text: string): string[] {
  return text.includes('\n') ? ['\r\n', '\n'] : ['\r'];
}

/** Returns the number of lines that a row of a CSV file spans. */
export function linesIn(cells: readonly (Buffer | string)[], lineEnds: readonly string[]): number {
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
  // Some bytes may be invalid, and the last character may be cut.
  const others = new TextDecoder().decode(head).match(/[^\p{ASCII}]/gu) ?? [];
  const wrong = others.filter((letter) => letter === '\uFFFD').length;
  if (wrong <= 1 || wrong < others.length / 2) return 'utf-8';
  const found = detect(head) ?? '';
  try {
    return new TextDecoder(found).encoding;
  } catch {
    throw badFile('the encoding of the text is unknown', 'save the file in UTF-8');
  }
}

function firstObject(text: string): object | null {
  const [line = ''] = text.trimStart().split('\n', 1);
  try {
    return JSON.parse(line) as object;
  } catch {
    return null;
  }
}

/** True if a line has the fields of an export (key, value, version) and no unknown ones. */
function isExported(line: object): boolean {
  const names = Object.keys(line).map((name) => name.replace('_base64', ''));
  const needed = ['key', 'value', 'version'];
  const known = [...needed, 'ttl_ms', 'namespace', 'revision'];
  return names.every((name) => known.includes(name)) && needed.every((one) => names.includes(one));
}

/** Finds the delimiter that splits most rows into the same number of columns, and the header. */
function tableOf(text: string, isCertain: boolean): { delimiter: string; skip: number } {
  const told = /^sep=(.)\r?\n/.exec(text)?.[1];
  if (told !== undefined) return { delimiter: told, skip: 1 };
  const found = [',', ';', '\t', '|'].map((delimiter) => ({
    delimiter,
    ...shapeOf(text, delimiter),
  }));
  const [best] = found.toSorted((left, right) => scoreOf(right) - scoreOf(left));
  if (best !== undefined && best.width > 1) {
    const { delimiter, first, width } = best;
    if (first === 0) return { delimiter, skip: 0 };
    throw badFile(
      `the table begins in line ${first + 1}, with ${width} columns`,
      'remove the lines before its header',
    );
  }
  const [header = ''] = text.split(/\r?\n/, 1);
  if (isCertain || /^"?[\p{L}\d_-]+"?$/u.test(header.trim())) return { delimiter: ',', skip: 0 };
  throw badFile(
    'the lines have no columns that are separated by commas, semicolons, tabs or bars',
    'CSV with a header and NDJSON are accepted',
  );
}

/** Prefers a delimiter that the header contains, because others may occur in numbers. */
function scoreOf({ share, width, first }: { share: number; width: number; first: number }): number {
  return width > 1 ? share * width + (first === 0 ? 1000 : 0) : 0;
}

/** `width`: columns of most rows; `share`: part of the rows with them; `first`: lines before. */
function shapeOf(text: string, delimiter: string): { width: number; share: number; first: number } {
  const rows: string[][] = parse(text, {
    delimiter,
    relax_column_count: true,
    relax_quotes: true,
    skip_records_with_error: true,
    to: SAMPLE_ROWS,
  });
  const widths = rows.map((record) => record.length);
  const counts = new Map<number, number>();
  for (const width of widths) if (width > 1) counts.set(width, (counts.get(width) ?? 0) + 1);
  const [[width, count] = [0, 0]] = [...counts].toSorted(([, left], [, right]) => right - left);
  // Trailing delimiters add columns.
  const at = widths.findIndex((one) => one >= width && width > 0);
  const before = rows.slice(0, Math.max(0, at));
  const first = before.reduce((sum, record) => sum + linesIn(record, lineEndsOf(text)), 0);
  return { width, share: rows.length === 0 ? 0 : count / rows.length, first };
}
