import { isUtf8 } from 'node:buffer';
import { Readable } from 'node:stream';

import { parse } from 'csv-parse';

import { badFile, CommandError, Exit } from '../exit-code.js';
import {
  type FileKind,
  FIRST_LINE_BYTES,
  type Format,
  HEAD_BYTES,
  kindOf,
  linesIn,
} from './file-kind.js';

/** One record of a file, or why it is invalid. `line` is where it ends, counted from 1. */
export type Row =
  | {
      readonly line: number;
      readonly key: string | Buffer;
      readonly value: string | Buffer;
      /** Only in exports: remaining time to live; 0: unlimited. */
      readonly ttlMs?: number;
      /** Only in exports. */
      readonly namespace?: string;
    }
  | { readonly line: number; readonly problem: string };

/** A file of a known format. */
export interface RowFile {
  /** Description of the detected format. */
  readonly found: string;
  readonly rows: AsyncGenerator<Row>;
}

/**
 * Reads the records of a file. In a CSV or NDJSON file the key is the column `keyColumn` (default:
 * the one named id, else the first). The value is the row as a JSON object: all cells as strings
 * for CSV, the unchanged line for NDJSON. An export of kvs returns the exported records. Yields a
 * problem for an invalid row, and throws if the file is unusable.
 */
export async function openRows(
  source: AsyncIterable<Buffer>,
  format?: Format,
  keyColumn?: string,
): Promise<RowFile> {
  const chunks = source[Symbol.asyncIterator]();
  const head: Buffer[] = [];
  let bytes = 0;
  let hasLine = false;
  while (bytes < (hasLine ? HEAD_BYTES : FIRST_LINE_BYTES)) {
    const next = await chunks.next();
    if (next.done === true) break;
    head.push(next.value);
    bytes += next.value.length;
    hasLine ||= next.value.includes('\n');
  }
  const kind = kindOf(Buffer.concat(head), format);
  const text = asUtf8(withRest(head, chunks), kind.encoding);
  const lines = withoutByteOrderMark(text);
  const encoding = kind.encoding.toUpperCase();
  if (kind.format === 'export') {
    if (keyColumn !== undefined) {
      throw CommandError.usage(
        'an export has its own keys',
        'leave out --key, or add --format ndjson',
      );
    }
    return { found: `an export of kvs in ${encoding}`, rows: exportedRows(lines) };
  }
  if (kind.format === 'ndjson') {
    const key = keyColumn ?? keyIn(kind.names);
    return { found: `NDJSON in ${encoding}; the key is "${key}"`, rows: ndjsonRows(lines, key) };
  }
  return csvRows(lines, kind, keyColumn);
}

async function* withRest(
  head: readonly Buffer[],
  rest: AsyncIterator<Buffer>,
): AsyncGenerator<Buffer> {
  yield* head;
  for (let next = await rest.next(); next.done !== true; next = await rest.next()) yield next.value;
}

async function* asUtf8(source: AsyncIterable<Buffer>, encoding: string): AsyncGenerator<Buffer> {
  if (encoding === 'utf-8') {
    yield* source;
    return;
  }
  const decoder = new TextDecoder(encoding);
  for await (const chunk of source) yield encoded(decoder.decode(chunk, { stream: true }));
  yield encoded(decoder.decode());
}

/** Encodes text as UTF-8. What could not be decoded stays invalid, so that its row is refused. */
function encoded(text: string): Buffer {
  return Buffer.from(
    Buffer.from(text).toString('latin1').replaceAll('\xef\xbf\xbd', '\xff'),
    'latin1',
  );
}

async function* withoutByteOrderMark(source: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  let first = true;
  for await (const chunk of source) {
    const marked = first && chunk[0] === 0xef && chunk[1] === 0xbb && chunk[2] === 0xbf;
    yield marked ? chunk.subarray(3) : chunk;
    first = false;
  }
}

const DELIMITERS = new Map([
  [',', 'commas'],
  [';', 'semicolons'],
  ['\t', 'tabs'],
  ['|', 'bars'],
]);

/** Resolves when the header is read. */
async function csvRows(
  source: AsyncIterable<Buffer>,
  { delimiter, skip, encoding, lineEnds }: FileKind,
  keyColumn: string | undefined,
): Promise<RowFile> {
  const reading = { broken: false };
  const parser = parse({
    // Cells stay bytes, so that invalid UTF-8 is detected instead of replaced.
    encoding: null,
    delimiter,
    from_line: skip + 1,
    info: true,
    record_delimiter: [...lineEnds],
    relax_column_count: true,
    relax_quotes: true,
    skip_empty_lines: true,
    skip_records_with_error: true,
    on_skip: () => {
      reading.broken = true;
    },
  });
  const input = Readable.from(source);
  input.on('error', (error) => parser.destroy(error)).pipe(parser);
  const records = (parser as AsyncIterable<CsvRow>)[Symbol.asyncIterator]();
  const first = await records.next();
  if (first.done === true)
    throw badFile('the file has no header', 'its first line names the columns');
  const columns = new Columns(first.value.record, keyColumn);
  const between = columns.count > 1 ? `, columns separated by ${nameOf(delimiter)}` : '';
  const found = `CSV in ${encoding.toUpperCase()}${between}; the key is "${columns.key}"`;
  const rows = async function* (): AsyncGenerator<Row> {
    // The parser's own count takes CRLF within a cell for two lines.
    let filled = skip + linesIn(first.value.record, lineEnds);
    let line = filled + first.value.info.empty_lines;
    try {
      for (let next = await records.next(); next.done !== true; next = await records.next()) {
        filled += linesIn(next.value.record, lineEnds);
        line = filled + next.value.info.empty_lines;
        yield columns.row(next.value.record, line);
      }
    } finally {
      input.destroy();
    }
    // The only remaining error: the rest of the file became one long cell.
    if (reading.broken) {
      yield { line: line + 1, problem: 'a quote that opens here or later has no end' };
    }
  };
  return { found, rows: rows() };
}

function nameOf(delimiter: string): string {
  return DELIMITERS.get(delimiter) ?? `"${delimiter}"`;
}

interface CsvRow {
  readonly info: { readonly empty_lines: number };
  readonly record: readonly Buffer[];
}

const YEAR = /^(?:1[5-9]|2[01])\d\d$/;
const DATA = /^[+-]?\d+(?:[.,]\d+)?$|^\d{4}-\d\d-\d\d|^https?:/;

/** True if most cells are numbers, dates or addresses. Years may also be column names. */
function isData(cells: readonly string[]): boolean {
  const data = cells.filter((cell) => DATA.test(cell) && !YEAR.test(cell));
  return data.length > cells.length / 2;
}

const QUOTE = 0x22;
const LINE_FEED = 0x0a;

/** The header of a CSV file. */
class Columns {
  /** Column names as JSON; null for a column without a name. */
  private readonly labels: readonly (string | null)[];
  private readonly keyIndex: number;
  readonly key: string;

  constructor(header: readonly Buffer[], keyColumn: string | undefined) {
    if (!header.every((name) => isUtf8(name))) {
      throw badFile('the names of the columns are not UTF-8', 'save the file in UTF-8');
    }
    const names = header.map((name) => String(name).trim());
    const named = names.filter((name) => name !== '');
    const twice = named.find((name, index) => named.indexOf(name) !== index);
    if (twice !== undefined) {
      throw badFile(`the file has two columns "${twice}"`, 'give each column its own name');
    }
    if (isData(named)) {
      throw badFile(
        'the first line has data instead of names',
        'add a line that names the columns',
      );
    }
    this.keyIndex = indexOfKey(names, keyColumn);
    this.key = names[this.keyIndex] ?? '';
    this.labels = names.map((name) => (name === '' ? null : JSON.stringify(name)));
  }

  get count(): number {
    return this.labels.length;
  }

  row(cells: readonly Buffer[], line: number): Row {
    const { labels } = this;
    const isOdd = (cell: Buffer, at: number): boolean => cell.length > 0 && !labels[at];
    if (cells.length < labels.length || cells.some(isOdd)) {
      const what = cells.length === labels.length ? 'a value in a column without a name' : null;
      return { line, problem: what ?? `${cells.length} columns instead of ${labels.length}` };
    }
    // The parser has removed the first quote of a correctly quoted cell.
    if (cells.some((cell) => cell[0] === QUOTE && cell.includes(LINE_FEED))) {
      return { line, problem: 'a quote has no end; the rows up to this line are not read' };
    }
    if (!cells.every((cell) => isUtf8(cell))) return { line, problem: 'the text is not UTF-8' };
    const key = String(cells[this.keyIndex]);
    if (key === '') return { line, problem: `no value in the key column` };
    // Built by hand, because an object would reorder columns with numeric names.
    const members = labels.flatMap((label, at) =>
      label === null ? [] : `${label}:${JSON.stringify(String(cells[at]))}`,
    );
    return { line, key, value: `{${members.join(',')}}` };
  }
}

function indexOfKey(names: readonly string[], wanted: string | undefined): number {
  if (wanted !== undefined) {
    const index = names.indexOf(wanted);
    if (index < 0) throw noColumn(wanted, names);
    return index;
  }
  return names.indexOf(keyIn(names));
}

/** Returns the default name of the key column. */
function keyIn(names: readonly string[]): string {
  const [first = ''] = names.filter((name) => name !== '');
  return (
    names.find((name) => name === 'id') ??
    names.find((name) => name.toLowerCase() === 'id') ??
    first
  );
}

async function* ndjsonRows(source: AsyncIterable<Buffer>, column: string): AsyncGenerator<Row> {
  for await (const { line, text, object } of objectsOf(source)) {
    if (object === null) {
      yield { line, problem: 'not a JSON object in UTF-8' };
      continue;
    }
    const key = Object.hasOwn(object, column) ? object[column] : undefined;
    const usable =
      typeof key === 'string' ? key !== '' && key.isWellFormed() : Number.isSafeInteger(key);
    // The original text, because parsing could change digits of numbers.
    if (usable) yield { line, key: String(key), value: text };
    else yield { line, problem: `"${column}" is neither a text nor a whole number` };
  }
}

async function* exportedRows(source: AsyncIterable<Buffer>): AsyncGenerator<Row> {
  for await (const { line, object } of objectsOf(source)) {
    const key = bytesIn(object, 'key');
    const value = bytesIn(object, 'value');
    const { ttl_ms: ttlMs = 0, namespace } = object ?? {};
    const isSound =
      Number.isSafeInteger(ttlMs) && ['string', 'undefined'].includes(typeof namespace);
    if (key === null || value === null || !isSound) {
      yield { line, problem: 'not a line of an export' };
      continue;
    }
    const row = { line, key, value, ttlMs: Number(ttlMs) };
    yield typeof namespace === 'string' ? { ...row, namespace } : row;
  }
}

/** Reads a field that `bytesField` wrote. */
function bytesIn(object: Record<string, unknown> | null, name: string): Buffer | null {
  const { [name]: text, [`${name}_base64`]: base64 } = object ?? {};
  // UTF-8 cannot express half of a surrogate pair.
  if (typeof text === 'string') return text.isWellFormed() ? Buffer.from(text) : null;
  if (typeof base64 !== 'string') return null;
  const bytes = Buffer.from(base64, 'base64');
  // Node.js skips what is not base64.
  return bytes.toString('base64') === base64 ? bytes : null;
}

interface JsonLine {
  readonly line: number;
  readonly text: string;
  readonly object: Record<string, unknown> | null;
}

/** Parses each line as JSON. Skips empty lines. */
async function* objectsOf(source: AsyncIterable<Buffer>): AsyncGenerator<JsonLine> {
  let line = 0;
  for await (const bytes of linesOf(source)) {
    line += 1;
    const text = bytes.toString('utf8').trim();
    if (text !== '') yield { line, text, object: isUtf8(bytes) ? objectOf(text) : null };
  }
}

/** Splits lines at LF only, because JSON text may contain other line separators. */
export async function* linesOf(source: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  let pieces: Buffer[] = [];
  for await (const chunk of source) {
    let start = 0;
    for (let end = chunk.indexOf(10); end >= 0; end = chunk.indexOf(10, start)) {
      yield Buffer.concat([...pieces, chunk.subarray(start, end)]);
      pieces = [];
      start = end + 1;
    }
    pieces.push(chunk.subarray(start));
  }
  yield Buffer.concat(pieces);
}

function objectOf(text: string): Record<string, unknown> | null {
  try {
    const value: unknown = JSON.parse(text);
    const isObject = typeof value === 'object' && value !== null && !Array.isArray(value);
    return isObject ? (value as Record<string, unknown>) : null;
  } catch {
    return null;
  }
}

function noColumn(column: string, names: readonly string[]): CommandError {
  const what = `the file has no column "${column}"`;
  return new CommandError('NO_COLUMN', what, `it has ${names.join(', ')}`, Exit.Usage);
}
