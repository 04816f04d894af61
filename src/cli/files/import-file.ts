import { isUtf8 } from 'node:buffer';
import { Readable } from 'node:stream';

import { parse } from 'csv-parse';
import { parse as parseText } from 'csv-parse/sync';

import { badFile, CommandError, Exit } from '../exit-code.js';
import { Completeness, type Exported, isEmptyExport, recordIn } from './export-format.js';
import {
  type FileKind,
  type FileOptions,
  FIRST_LINE_BYTES,
  type Format,
  HEAD_BYTES,
  type JsonObject,
  kindOf,
  linesIn,
  objectOf,
} from './file-kind.js';
import { isData } from './header.js';

/** One record of a file, or why it is invalid. `line` is where it ends, counted from 1. */
export type Row = { readonly line: number } & (
  | (Omit<Exported, 'key' | 'value'> & {
      readonly key: string | Buffer;
      readonly value: string | Buffer;
    })
  | { readonly problem: string }
);

/** Most names of columns or fields in a message. */
const NAMES_SHOWN = 50;

/** A file of a known format. */
export interface RowFile {
  readonly format: Format;
  /** Description of what was detected or assumed. */
  readonly found: string;
  readonly rows: AsyncGenerator<Row>;
}

/**
 * Reads the records of a file. In CSV or NDJSON the key is the column `options.key` (default:
 * the one named id, else the first). The value is the row as a JSON object: all cells as strings
 * for CSV, the unchanged line for NDJSON. An export of kvs returns the exported records. Yields a
 * problem for an invalid row, and throws if the file is unusable.
 */
export async function openRows(
  source: AsyncIterable<Buffer>,
  options: FileOptions = {},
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
  const kind = kindOf(Buffer.concat(head), options);
  const text = asUtf8(withRest(head, chunks), kind.encoding);
  const lines = withoutByteOrderMark(text);
  const encoding = kind.encoding.toUpperCase();
  const { format } = kind;
  if (format === 'export') {
    if (options.key !== undefined) {
      throw CommandError.usage(
        '--key does not apply to an export of kvs, which has its own keys',
        'leave out --key, or add --format ndjson',
      );
    }
    return { format, found: `an export of kvs in ${encoding}`, rows: exportedRows(lines) };
  }
  if (format === 'csv') return csvRows(lines, kind, options);
  const key = keyPathOf(kind.objects, options.key);
  const found = `NDJSON in ${encoding}; the key is "${key}"`;
  return { format, found, rows: ndjsonRows(lines, key) };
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

function csvRows(source: AsyncIterable<Buffer>, kind: FileKind, options: FileOptions): RowFile {
  const { delimiter, encoding } = kind;
  const columns = new Columns(kind, options);
  const between = columns.names.length > 1 ? `, columns separated by ${nameOf(delimiter)}` : '';
  const header = options.columns === undefined ? `the header is ${listOf(columns.names)}; ` : '';
  const found = `CSV in ${encoding.toUpperCase()}${between}; ${header}the key is "${columns.key}"`;
  return { format: 'csv', found, rows: tableRows(source, kind, columns) };
}

async function* tableRows(
  source: AsyncIterable<Buffer>,
  { delimiter, skip, lineEnds }: FileKind,
  columns: Columns,
): AsyncGenerator<Row> {
  const reading = { broken: false };
  const parser = parse({
    // One character for each byte, so that invalid UTF-8 is detected instead of replaced.
    encoding: 'latin1',
    delimiter: Buffer.from(delimiter),
    from_line: skip + 1,
    info: true,
    raw: true,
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
  // The parser's own count takes CRLF within a cell for two lines.
  let filled = skip;
  let line = skip;
  let isHeader = columns.hasHeader;
  try {
    for await (const { record, raw, info } of parser as AsyncIterable<CsvRow>) {
      filled += linesIn(record, lineEnds);
      line = filled + info.empty_lines;
      if (hasStrayQuote(record, raw, delimiter)) {
        yield {
          line,
          problem: 'a quote is not closed; the rows from that quote up to this line are not read',
        };
      } else if (!isHeader) yield columns.row(record.map(bytesOf), line);
      isHeader = false;
    }
  } finally {
    input.destroy();
  }
  // The only remaining error: the rest of the file became one long cell.
  if (reading.broken) {
    yield { line: line + 1, problem: 'a quote that opens here or later is not closed' };
  }
}

/**
 * True if a quote without an end has made one cell of several rows. The parser keeps the first
 * quote of such a cell, but a valid cell may begin with one, too.
 */
function hasStrayQuote(cells: readonly string[], raw: string, delimiter: string): boolean {
  if (!cells.some((cell) => cell.startsWith('"') && cell.includes('\n'))) return false;
  try {
    parseText(bytesOf(raw), { delimiter, ...STRICT });
    return false;
  } catch {
    return true;
  }
}

function bytesOf(binary: string): Buffer {
  return Buffer.from(binary, 'latin1');
}

function listOf(names: readonly string[]): string {
  return names.slice(0, NAMES_SHOWN).join(', ') + (names.length > NAMES_SHOWN ? ', …' : '');
}

function nameOf(delimiter: string): string {
  return DELIMITERS.get(delimiter) ?? `"${delimiter}"`;
}

interface CsvRow {
  readonly info: { readonly empty_lines: number };
  readonly record: readonly string[];
  readonly raw: string;
}

const STRICT = { record_delimiter: ['\r\n', '\n', '\r'], relax_column_count: true };

/** The columns of a CSV file. One without a name is `column1` if it is the first, and so on. */
class Columns {
  readonly hasHeader: boolean;
  readonly names: readonly string[];
  readonly key: string;
  /** The names as JSON. */
  private readonly labels: readonly string[];
  /** The empty cells of columns without a name are left out, because delimiters often end lines. */
  private readonly isNamed: readonly boolean[];
  private readonly keyIndex: number;

  constructor({ rows: sample }: FileKind, { columns, header, key }: FileOptions) {
    this.hasHeader = header === true || columns === undefined;
    const rows = sample.slice(this.hasHeader ? 1 : 0);
    const given = columns ?? sample[0]?.map((name) => name.trim());
    if (given === undefined) {
      throw badFile('the file has no header', 'the first line of a CSV file must name the columns');
    }
    const hasKeyName = isId(given[0]!) || given.some((name) => name === key && /^\p{L}/u.test(key));
    const isStated = (columns ?? header) !== undefined || hasKeyName;
    if (!isStated && isData(given, rows)) {
      throw badFile(
        'the first line seems to have data instead of column names',
        'name the columns with --columns NAME,NAME,…, or add --header if that line names them',
      );
    }
    const names = given.map((name, at) => name || `column${at + 1}`);
    const rename = 'name the columns with --header --columns NAME,NAME,…';
    if (names.some((name) => name.includes('\uFFFD'))) {
      throw badFile('the names of the columns are not UTF-8', `name the --encoding, or ${rename}`);
    }
    const twice = repeatedIn(names);
    if (twice !== undefined) throw badFile(`the file has two columns "${twice}"`, rename);
    const cellsOf = (name: string): string[] => rows.map((row) => row[names.indexOf(name)] ?? '');
    const used = names.filter((name, at) => given[at] !== '' || cellsOf(name).some(Boolean));
    this.key = key ?? guessedKey(used, cellsOf);
    this.keyIndex = names.indexOf(this.key);
    if (this.keyIndex < 0) throw noColumn(this.key, used);
    this.names = names;
    this.labels = names.map((name) => JSON.stringify(name));
    this.isNamed = given.map((name) => name !== '');
  }

  row(cells: readonly Buffer[], line: number): Row {
    const { labels, isNamed } = this;
    if (cells.length < labels.length || cells.slice(labels.length).some((cell) => cell.length)) {
      return { line, problem: `${cells.length} columns instead of ${labels.length}` };
    }
    if (!cells.every((cell) => isUtf8(cell))) return { line, problem: 'the text is not UTF-8' };
    const key = String(cells[this.keyIndex]);
    if (key === '') return { line, problem: `no value in the key column` };
    // Built by hand, because an object would reorder columns with numeric names.
    const members = labels.flatMap((label, at) =>
      isNamed[at] || cells[at]!.length > 0 ? `${label}:${JSON.stringify(String(cells[at]))}` : [],
    );
    return { line, key, value: `{${members.join(',')}}` };
  }
}

function isId(name: string): boolean {
  return name.toLowerCase() === 'id';
}

function repeatedIn(texts: readonly string[]): string | undefined {
  const seen = new Set<string>();
  return texts.find((text) => seen.size === seen.add(text).size);
}

/** Returns the column named id, or else the first one, unless its first cells are no keys. */
function guessedKey(names: readonly string[], cellsOf: (name: string) => string[]): string {
  const id = names.includes('id') ? 'id' : names.find(isId);
  if (id !== undefined) return id;
  const [first = ''] = names;
  const isUnique = (name: string): boolean =>
    repeatedIn(cellsOf(name).filter(Boolean)) === undefined;
  if (isUnique(first)) return first;
  const others = names.filter((name) => isUnique(name) && cellsOf(name).every(Boolean));
  const advice =
    others.length > 0 ? `; columns that are unique in the first rows: ${listOf(others)}` : '';
  throw badFile(
    `the first column, "${first}", has the same value in several rows, so it cannot be the key`,
    `name the column of the keys with --key${advice}`,
  );
}

/** Returns the path of the keys. Throws if none of the first objects has it. */
function keyPathOf(objects: readonly JsonObject[], wanted: string | undefined): string {
  const paths = [...new Set(objects.flatMap((object) => pathsIn(object)))];
  const keysAt = (path: string): string[] => objects.map((object) => keyAt(object, path) ?? '');
  if (wanted === undefined) return guessedKey(paths, keysAt);
  const isThere = paths.includes(wanted) || keysAt(wanted).some(Boolean);
  if (isThere || objects.length === 0) return wanted;
  throw noColumn(wanted, paths, 'field');
}

/** Returns the paths of the texts and numbers in a value. Only an array's first item counts. */
function pathsIn(value: object, depth = 8): string[] {
  const members = Object.entries(Array.isArray(value) ? value.slice(0, 1) : value);
  return members.flatMap(([name, member]: [string, unknown]) => {
    if (typeof member === 'string' || typeof member === 'number') return name;
    if (typeof member !== 'object' || member === null || depth === 1) return [];
    return pathsIn(member, depth - 1).map((path) => `${name}.${path}`);
  });
}

/** Follows a path such as `user.id` or `.tags[0]`. A name may contain dots itself. */
function valueAt(value: unknown, path: string): unknown {
  if (typeof value !== 'object' || value === null) return undefined;
  const member = (name: string): unknown =>
    Object.hasOwn(value, name) ? (value as JsonObject)[name] : undefined;
  let found = member(path);
  for (
    let dot = path.indexOf('.');
    found === undefined && dot >= 0;
    dot = path.indexOf('.', dot + 1)
  ) {
    found = valueAt(member(path.slice(0, dot)), path.slice(dot + 1));
  }
  return found;
}

/** Returns null unless the object has a text or a whole number there. */
function keyAt(object: JsonObject, path: string): string | null {
  const key =
    valueAt(object, path) ??
    valueAt(object, path.replaceAll(/\[(\d+)\]/g, '.$1').replace(/^\$?\./, ''));
  const isUsable =
    typeof key === 'string' ? key !== '' && key.isWellFormed() : Number.isSafeInteger(key);
  return isUsable ? String(key) : null;
}

/** Parses a JSON object. Long integers become texts, because a number would lose digits. */
function withExactIntegers(json: string): JsonObject {
  const tokens = /"[^"\\]*(?:\\.[^"\\]*)*"|[\d.eE+-]+/g;
  const exact = json.replaceAll(tokens, (token) => token.replace(/^-?\d{16,}$/, '"$&"'));
  return objectOf(exact) ?? {};
}

async function* ndjsonRows(source: AsyncIterable<Buffer>, path: string): AsyncGenerator<Row> {
  for await (const { line, text, object } of objectsOf(source)) {
    const key = object && (keyAt(object, path) ?? keyAt(withExactIntegers(text), path));
    // The original text, because parsing could change digits of numbers.
    if (key !== null) yield { line, key, value: text };
    else if (object === null) yield { line, problem: 'not a JSON object in UTF-8' };
    else yield { line, problem: `the key field "${path}" is neither a string nor a whole number` };
  }
}

async function* exportedRows(source: AsyncIterable<Buffer>): AsyncGenerator<Row> {
  const completeness = new Completeness();
  let last = 0;
  for await (const { line, object } of objectsOf(source)) {
    last = line;
    const record = object && recordIn(object);
    if (record !== null) yield { line, ...record };
    else if (!isEmptyExport(object ?? {}))
      yield { line, problem: 'not a line of an export of kvs' };
    const problem = completeness.add(object);
    if (problem !== null) yield { line, problem };
  }
  const problem = completeness.end();
  if (problem !== null) yield { line: last + 1, problem };
}

interface JsonLine {
  readonly line: number;
  readonly text: string;
  readonly object: JsonObject | null;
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

function noColumn(name: string, names: readonly string[], kind = 'column'): CommandError {
  const what = `the file has no ${kind} "${name}"`;
  return new CommandError('NO_COLUMN', what, `it has ${listOf(names)}`, Exit.Usage);
}
