import { LIMITS } from '../../core/common/limits.js';
import { badFile, CommandError, Exit } from '../exit-code.js';
import { isExported } from './export-format.js';

/** `export`: what `kvs-client export` prints. */
export type Format = 'csv' | 'ndjson' | 'export';

/** What the user has stated about a file. */
export interface FileOptions {
  readonly format?: Format | undefined;
  /** The column of the keys, or a path into a JSON object. Default: `id` in any letter case. */
  readonly key?: string | undefined;
  /** Names of the columns. Without `header`, the first line then is a row. */
  readonly columns?: readonly string[] | undefined;
  /** True if the first line is a header. */
  readonly header?: boolean | undefined;
  readonly delimiter?: string | undefined;
  /** Label for TextDecoder. Default: UTF-8. */
  readonly encoding?: string | undefined;
}

export type JsonObject = Readonly<Record<string, unknown>>;

/** Number of bytes that are examined. */
export const HEAD_BYTES = 256 * 1024;
/** More are examined if the first line needs them. JSON may take six bytes for each of a value. */
export const FIRST_LINE_BYTES = HEAD_BYTES + 6 * LIMITS.valueBytes;
/** Number of rows that are examined. */
export const SAMPLE_ROWS = 100;
/** Most characters of a line or of a list of names in a message. */
const SHOWN_CHARACTERS = 300;

/** The length and checksum of a block, and the first fields of a backup's header. */
// oxlint-disable-next-line no-control-regex -- binary
const BACKUP = /^.{3}\0.{4}\n.{1,4}\x08."/s;

/** Formats that are mistaken for text tables: their beginning, name, and what to do. */
const OTHERS: readonly (readonly [string | RegExp, string, string])[] = [
  ['PK\x03\x04', 'a ZIP archive or a workbook', 'save the sheet as CSV, or unpack the archive'],
  ['\xd0\xcf\x11\xe0', 'an old Excel workbook', 'save the sheet as CSV'],
  ['\x1f\x8b', 'compressed with gzip', 'use `gunzip -c FILE | kvs-client import -`'],
  ['BZh', 'compressed with bzip2', 'unpack it first'],
  ['\xfd7zXZ', 'compressed with xz', 'unpack it first'],
  ['\x28\xb5\x2f\xfd', 'compressed with zstd', 'unpack it first'],
  [BACKUP, 'a backup of kvs', 'use `kvs-client restore`'],
  ['PAR1', 'a Parquet file', 'export the table as CSV'],
  ['%PDF', 'a PDF document', 'export the table as CSV'],
  ['SQLite format 3', 'a SQLite database', 'export the table as CSV'],
  [/^\s*<(?:!|\?|html)/i, 'an HTML or XML document', 'download the data itself, as CSV or NDJSON'],
  [/^\s*\{\s*"type"\s*:\s*"FeatureCollection"/, 'GeoJSON', 'use `jq -c ".features[]" FILE`'],
  [
    /^\s*\[\s*(?:[[\]{"]|-?\d[\d.]*\s*,|$)/,
    'one JSON array',
    'write one object per line: `jq -c ".[]" FILE`',
  ],
];

/** Returns the format and the text of a file's beginning. Throws if the format is unsupported. */
export function kindOf(head: Buffer, options: FileOptions): { format: Format; text: string } {
  if (head.length === 0) throw badFile('the file is empty', 'check its name');
  const isTable = (options.columns ?? options.header ?? options.delimiter) !== undefined;
  const format = options.format ?? (isTable ? 'csv' : undefined);
  if (isTable && format !== 'csv') {
    throw CommandError.usage(
      '--columns, --header and --delimiter apply only to CSV',
      'leave them out',
    );
  }
  if (format === undefined) refuseOthers(head.toString('latin1', 0, 4096));
  const text = decoderOf(options)(head);
  if (head.toString('utf8', 0, 3) === '\ufeff' && text !== decoderOf({})(head)) {
    throw badFile('the file begins with the byte order mark of UTF-8', 'leave out --encoding');
  }
  if (text.startsWith('\ufffe')) {
    throw badFile('the file has the other byte order', 'swap --encoding utf-16le and utf-16be');
  }
  if (text.includes('\0')) {
    throw badFile('the file is not text', 'if it is UTF-16, add --encoding utf-16le');
  }
  if (format !== undefined) return { format, text };
  // A byte order mark has hidden the beginning until now.
  refuseOthers(text.slice(0, 4096));
  if (!text.trimStart().startsWith('{')) return { format: 'csv', text };
  const first = objectOf(text.trimStart().split('\n', 1)[0]!);
  if (first !== null) return { format: isExported(first) ? 'export' : 'ndjson', text };
  throw badFile(
    'the first line is not a whole JSON object',
    'write one object per line: `jq -c . FILE`',
  );
}

function refuseOthers(start: string): void {
  for (const [pattern, what, hint] of OTHERS) {
    const isIt = typeof pattern === 'string' ? start.startsWith(pattern) : pattern.test(start);
    if (isIt) throw badFile(`the file is ${what}`, `${hint}, or name its --format`);
  }
}

/** Returns a function that decodes the chunks of a file in turn. No chunk means the end. */
export function decoderOf({ encoding = 'utf-8' }: FileOptions): (chunk?: Buffer) => string {
  const decoder = new TextDecoder(encoding, { fatal: true });
  return (chunk) => {
    try {
      return decoder.decode(chunk, { stream: chunk !== undefined });
    } catch {
      const what = `the file is not ${encoding.toUpperCase()} text`;
      const hint = 'save it as UTF-8, or name its --encoding, such as windows-1252 or utf-16le';
      throw new CommandError('BAD_FILE', what, hint, Exit.Refused);
    }
  };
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

/** Returns the name that is the key: that of `--key`, or else `id` in any letter case. */
export function keyAmong(names: readonly string[], { key }: FileOptions): string | undefined {
  if (names.includes(key ?? 'id')) return key ?? 'id';
  return key === undefined ? names.find((name) => name.toLowerCase() === 'id') : undefined;
}

/** Returns the error for a file that lacks the name of the key. `has`: what it has instead. */
export function noKey(kind: string, options: FileOptions, has: string, hint: string): CommandError {
  const what = `the file has no ${kind} "${options.key ?? 'id'}"; ${shortened(has)}`;
  return new CommandError('NO_COLUMN', what, `${hint}; nothing was written`, Exit.Usage);
}

export function shortened(text: string): string {
  return text.length > SHOWN_CHARACTERS ? `${text.slice(0, SHOWN_CHARACTERS)}…` : text;
}

/** Returns the first line that is not empty, as a clause of a message. */
export function firstLineOf(text: string): string {
  return `its first line is: ${text.trimStart().split(/[\r\n]/, 1)[0]}`;
}
