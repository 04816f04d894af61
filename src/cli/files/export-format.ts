// An export has one JSON object for each record. The first one also has `first`, and the last one
// has `total`, the number of records, so a reader detects a file that was cut after any line. An
// export without records is the line `{"total":0}`.
import { bytesField } from '../output.js';

/** A record of an export. */
export interface Exported {
  readonly key: Buffer;
  readonly value: Buffer;
  /** Remaining time to live; 0: unlimited, although the namespace has a default. */
  readonly ttlMs?: number | undefined;
  readonly namespace?: string | undefined;
}

/** One record of a file, or why it is invalid. `line` is where it ends, counted from 1. */
export type Row = { readonly line: number } & (
  | (Omit<Exported, 'key' | 'value'> & {
      readonly key: string | Buffer;
      readonly value: string | Buffer;
    })
  | { readonly problem: string }
);

type Fields = Readonly<Record<string, unknown>>;

const NEEDED = ['key', 'value', 'version'];
const KNOWN = new Set([...NEEDED, 'ttl_ms', 'namespace', 'revision', 'first', 'total']);

/** Makes the text of an export. Without `end`, no line has `total`. */
export class ExportText {
  private total = 0;
  /** The last line, without its closing brace. */
  private held = '';

  /** Returns the line of the record before this one, or ''. */
  add({ key, value, ttlMs, namespace }: Exported, version: number): string {
    const former = this.held && `${this.held}}\n`;
    this.total += 1;
    const fields = Object.assign(bytesField('key', key), bytesField('value', value), {
      version: String(version),
      ttl_ms: ttlMs,
      namespace,
      first: this.total === 1 || undefined,
    });
    this.held = JSON.stringify(fields).slice(0, -1);
    return former;
  }

  end(): string {
    return `${this.held ? `${this.held},` : '{'}"total":${this.total}}\n`;
  }
}

/** True for the only line of an export without records. */
export function isEmptyExport(line: Fields): boolean {
  return line['total'] === 0 && Object.keys(line).length === 1;
}

/** True if a line has the fields of an export (key, value, version) and no unknown ones. */
export function isExported(line: Fields): boolean {
  const names = Object.keys(line).map((name) => name.replace('_base64', ''));
  const isRecord =
    names.every((name) => KNOWN.has(name)) && NEEDED.every((name) => names.includes(name));
  return isRecord || isEmptyExport(line);
}

/** Returns null if the line is no valid record. */
export function recordIn(line: Fields): Exported | null {
  const [key, value] = [bytesIn(line, 'key'), bytesIn(line, 'value')];
  const { ttl_ms: ttlMs, namespace } = line;
  if (key === null || value === null) return null;
  if (namespace !== undefined && typeof namespace !== 'string') return null;
  if (ttlMs === undefined) return { key, value, namespace };
  const isTime = typeof ttlMs === 'number' && Number.isSafeInteger(ttlMs) && ttlMs >= 0;
  return isTime ? { key, value, ttlMs, namespace } : null;
}

/** Reads a field that `bytesField` wrote. */
function bytesIn(line: Fields, name: string): Buffer | null {
  const { [name]: text, [`${name}_base64`]: base64 } = line;
  // UTF-8 cannot express half of a surrogate pair.
  if (typeof text === 'string') return text.isWellFormed() ? Buffer.from(text) : null;
  if (typeof base64 !== 'string') return null;
  const bytes = Buffer.from(base64, 'base64');
  // Node.js skips what is not base64.
  return bytes.toString('base64') === base64 ? bytes : null;
}

const CUT = 'the export is not complete: its last record, which has "total", is missing';

/**
 * Finds the lines that exports lack, also if several exports follow each other. Lines without
 * `first` and `total`, such as those of `scan -o json`, count as complete.
 */
export class Completeness {
  private lines = 0;
  private isOpen = false;

  /** Takes the next line, which is null if it is no JSON object. Returns the problem, if any. */
  add(line: Fields | null): string | null {
    const { first, total } = line ?? {};
    const former = first === true ? this.end() : null;
    if (first === true) [this.lines, this.isOpen] = [0, true];
    if (total !== 0) this.lines += 1;
    if (total === undefined) return former;
    const { lines } = this;
    [this.lines, this.isOpen] = [0, false];
    if (total === lines) return former;
    return `the export had ${JSON.stringify(total)} records, but the file has ${lines}`;
  }

  /** Returns the problem, if the file ends here. */
  end(): string | null {
    return this.isOpen ? CUT : null;
  }
}
