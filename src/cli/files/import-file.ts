import { CommandError } from '../exit-code.js';
import { CsvTable } from './csv-table.js';
import { Completeness, isEmptyExport, recordIn, type Row } from './export-format.js';
import {
  decoderOf,
  type FileOptions,
  FIRST_LINE_BYTES,
  firstLineOf,
  type Format,
  HEAD_BYTES,
  type JsonObject,
  keyAmong,
  kindOf,
  noKey,
  objectOf,
  SAMPLE_ROWS,
  shortened,
} from './file-kind.js';

/** A file of a known format. */
export interface RowFile {
  readonly format: Format;
  /** Description of what was found. */
  readonly found: string;
  readonly rows: AsyncGenerator<Row>;
}

/**
 * Reads the records of a file. In CSV or NDJSON the value is the row as a JSON object: all cells as
 * strings for CSV, the unchanged line for NDJSON. An export of kvs returns the exported records.
 * Yields a problem for an invalid row, and throws if the file is unusable.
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
  const { format, text: start } = kindOf(Buffer.concat(head), options);
  const text = textOf(withRest(head, chunks), options);
  if (format === 'export') {
    if (options.key !== undefined) {
      throw CommandError.usage(
        '--key does not apply to an export of kvs, which has its own keys',
        'leave out --key, or add --format ndjson',
      );
    }
    return { format, found: 'an export of kvs', rows: exportedRows(text) };
  }
  if (format === 'csv') {
    const table = new CsvTable(start, options);
    return { format, found: table.found, rows: table.rows(text) };
  }
  const key = keyPathOf(start, options);
  return { format, found: `NDJSON; the key is "${key}"`, rows: ndjsonRows(text, key) };
}

async function* withRest(
  head: readonly Buffer[],
  rest: AsyncIterator<Buffer>,
): AsyncGenerator<Buffer> {
  yield* head;
  for (let next = await rest.next(); next.done !== true; next = await rest.next()) yield next.value;
}

/** Yields the text of a file. Throws at bytes that its encoding does not have. */
export async function* textOf(
  source: AsyncIterable<Buffer>,
  options: FileOptions,
): AsyncGenerator<string> {
  const decode = decoderOf(options);
  for await (const chunk of source) yield decode(chunk);
  yield decode();
}

/** Returns the path of the keys. Throws if none of the first objects has it. */
function keyPathOf(head: string, options: FileOptions): string {
  const lines = head.trimStart().split('\n', SAMPLE_ROWS);
  const objects = lines.map(objectOf).filter((object) => object !== null);
  const paths = [...new Set(objects.flatMap((object) => pathsIn(object)))];
  const { key = keyAmong(paths, options) } = options;
  if (key !== undefined && (paths.includes(key) || objects.some((one) => keyAt(one, key)))) {
    return key;
  }
  // A field within a list of records would store the whole list under the key of its first one.
  const offered = paths.filter((path) => !path.includes('.0.'));
  const hint =
    'each line is one record, so name the field of its key with --key' +
    (offered.length > 0 ? `: ${shortened(offered.join(', '))}` : '') +
    '; if a field has the list of records, use `jq -c ".FIELD[]" FILE`';
  throw noKey('field', options, firstLineOf(head), hint);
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

async function* ndjsonRows(source: AsyncIterable<string>, path: string): AsyncGenerator<Row> {
  for await (const { line, text, object } of objectsOf(source)) {
    const key = object && (keyAt(object, path) ?? keyAt(withExactIntegers(text), path));
    // The original text, because parsing could change digits of numbers.
    if (key !== null) yield { line, key, value: text };
    else if (object === null) yield { line, problem: 'not a JSON object' };
    else yield { line, problem: `the key field "${path}" is neither a string nor a whole number` };
  }
}

async function* exportedRows(source: AsyncIterable<string>): AsyncGenerator<Row> {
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
async function* objectsOf(source: AsyncIterable<string>): AsyncGenerator<JsonLine> {
  let line = 0;
  for await (const whole of linesOf(source)) {
    line += 1;
    const text = whole.trim();
    if (text !== '') yield { line, text, object: objectOf(text) };
  }
}

/** Splits lines at LF only, because JSON text may contain other line separators. */
export async function* linesOf(source: AsyncIterable<string>): AsyncGenerator<string> {
  let rest = '';
  for await (const chunk of source) {
    const lines = chunk.split('\n');
    lines[0] = rest + lines[0];
    rest = lines.pop()!;
    yield* lines;
  }
  yield rest;
}
