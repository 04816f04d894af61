import { isUtf8 } from 'node:buffer';
import process from 'node:process';
import type { Writable } from 'node:stream';
import { styleText } from 'node:util';

import { escapeLine, escapeText } from '../runtime/escapes.js';
import { count, plural } from '../runtime/units.js';
import { type Failure, failureJson, failureLine } from './exit-code.js';

export { agoText, count, durationText, plural, secondsText, size } from '../runtime/units.js';

/** Most columns of a table, except with `-o wide`. */
const TABLE_WIDTH = 100;
const GAP = '  ';
const CHUNK_CHARACTERS = 64 * 1024;
/** Has the characters that `printable` may escape. */
const NOT_PLAIN = /[^ -[\]-~]/;

/** Standard output or standard error. */
export type Terminal = Writable & { readonly isTTY?: boolean };

/**
 * Writes results to stdout and everything else to stderr, as text or as JSON. Text is escaped also
 * for a pipe, because that often ends at a terminal.
 */
export class Output {
  constructor(
    private readonly program: string,
    private readonly stdout: Terminal,
    private readonly stderr: Terminal,
    /** True for one JSON object per line instead of text. */
    readonly json: boolean,
    /** True for tables with all their columns, at any width. */
    readonly wide = false,
  ) {}

  /** Formats a table. Unless it is wide, it omits the columns `wideOnly` and fits 100 columns. */
  table(head: readonly string[], rows: Rows, wideOnly: readonly string[] = []): string {
    if (this.wide) return table(head, rows);
    const shown = (row: readonly string[]): string[] =>
      row.filter((_, index) => !wideOnly.includes(head[index] ?? ''));
    return table(shown(head), rows.map(shown), TABLE_WIDTH);
  }

  /** Formats a table of stored values, which must not be cut. */
  wholeTable(head: readonly string[], rows: Rows): string {
    return table(head, rows);
  }

  /** Prints one JSON object for each item, or else the text for all of them. */
  async list(items: Iterable<Record<string, unknown>>, text: string): Promise<void> {
    if (this.json) for (const item of items) await this.result(item, '');
    else await this.result({}, text);
  }

  /** Prints one result in the selected form, with a line end. `paint` colours the escaped text. */
  async result(
    json: Record<string, unknown>,
    text: string,
    paint = (escaped: string) => escaped,
  ): Promise<void> {
    await this.send(`${this.json ? escapeText(JSON.stringify(json)) : paint(escapeText(text))}\n`);
  }

  /**
   * Calls `print` with a function that adds text to the output, many records for each system call.
   * All added text is written, also after an error.
   */
  async inChunks(
    print: (add: (text: string) => Promise<void> | void) => Promise<void>,
  ): Promise<void> {
    let chunk = '';
    const flush = (): Promise<void> => {
      const text = chunk;
      chunk = '';
      return this.write(text);
    };
    try {
      await print((text) => ((chunk += text).length < CHUNK_CHARACTERS ? undefined : flush()));
    } finally {
      await flush();
    }
  }

  /** Returns an output whose results go to stderr, for a command that fills stdout with data. */
  toStderr(): Output {
    return new Output(this.program, this.stderr, this.stderr, this.json, this.wide);
  }

  /** Prints a value unchanged, but on a terminal with escapes and a line end. */
  async raw(value: Uint8Array): Promise<void> {
    if (this.stdout.isTTY === true) await this.write(`${decoded(Buffer.from(value))}\n`);
    else await this.send(value);
  }

  /** Waits while the reader is slow. */
  write(text: string): Promise<void> {
    return this.send(escapeText(text));
  }

  private send(chunk: string | Uint8Array): Promise<void> {
    if (this.stdout.write(chunk)) return Promise.resolve();
    return new Promise((resolve) => this.stdout.once('drain', resolve));
  }

  /** Prints one line. */
  note(text: string): void {
    this.stderr.write(`${escapeLine(text)}\n`);
  }

  fail(failure: Failure): void {
    const key = failure.key === undefined ? {} : bytesField('key', failure.key);
    this.stderr.write(this.json ? failureJson(failure, key) : failureLine(this.program, failure));
  }

  /** Colours if stdout is a terminal and `NO_COLOR` is not set. */
  colored(color: 'green' | 'yellow' | 'red', text: string): string {
    const { NO_COLOR, FORCE_COLOR, CI, TERM } = process.env;
    const hasColors = this.stdout.isTTY && !NO_COLOR && (TERM !== 'dumb' || FORCE_COLOR || CI);
    return hasColors ? styleText(color, text, { validateStream: false }) : text;
  }
}

/** Returns `{name: text}`, or `{name_base64: …}` if the bytes are not UTF-8. */
export function bytesField(name: string, bytes: Uint8Array | string): Record<string, string> {
  const buffer = Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes);
  if (isUtf8(buffer)) return { [name]: buffer.toString('utf8') };
  return { [`${name}_base64`]: buffer.toString('base64') };
}

/**
 * Returns bytes as one line of text, which no other bytes have. Backslashes, control characters and
 * invalid bytes become escapes, which `printf %b` reads.
 */
export function printable(bytes: Uint8Array | string): string {
  const binary = (Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes)).toString('latin1');
  if (!NOT_PLAIN.test(binary)) return binary;
  const doubled = binary.replaceAll('\\', '\\\\');
  return decoded(Buffer.from(doubled, 'latin1')).replaceAll(/\p{Cc}/gu, (control) =>
    control === '\n' ? '\\n' : Buffer.from(control).toString('hex').replaceAll(/../g, '\\x$&'),
  );
}

/** Joins a printed key and further fields. The first space ends the key, so its own are escaped. */
export function recordLine(key: string, ...fields: readonly (string | number)[]): string {
  return [key.replaceAll(' ', '\\x20'), ...fields].join(' ');
}

/** Decodes UTF-8. Each byte that belongs to no character becomes an escape, such as `\xff`. */
function decoded(bytes: Buffer): string {
  if (isUtf8(bytes)) return bytes.toString();
  let text = '';
  for (let at = 0; at < bytes.length;) {
    const first = bytes[at]!;
    const character = bytes.subarray(at, at + Math.max(1, Math.clz32(~first << 24)));
    const isValid = isUtf8(character);
    text += isValid ? character.toString() : `\\x${first.toString(16)}`;
    at += isValid ? character.length : 1;
  }
  return text;
}

type Rows = readonly (readonly string[])[];

/**
 * Formats a table. Columns with only numbers are aligned right. If a line would exceed `mostWidth`,
 * the longest cells are cut, and end in `…`.
 */
export function table(head: readonly string[], given: Rows, mostWidth = Infinity): string {
  // A name that another process has chosen must not begin a row.
  const rows = given.map((row) => row.map(escapeLine));
  const columns = head.map((title, index) => {
    const cells = rows.map((row) => row[index] ?? '');
    const numeric =
      cells.some((cell) => cell !== '-') && cells.every((cell) => /^(?:[\d,.]*|-)$/.test(cell));
    return { numeric, width: Math.max(...[title, ...cells].map((cell) => cell.length)) };
  });
  const total = columns.reduce((sum, { width }) => sum + GAP.length + width, -GAP.length);
  for (let excess = total - mostWidth; excess > 0; excess--) {
    columns.reduce((widest, column) => (column.width > widest.width ? column : widest)).width--;
  }
  const line = (row: readonly string[]): string =>
    columns
      .map(({ numeric, width }, index) => {
        const whole = row[index] ?? '';
        const cell = whole.length > width ? `${whole.slice(0, width - 1)}…` : whole;
        return numeric ? cell.padStart(width) : cell.padEnd(width);
      })
      .join(GAP)
      .trimEnd();
  return [head, ...rows].map(line).join('\n');
}

/** Formats a number of records that lacks those of `uncounted` buckets. */
export function countText(records: number, uncounted: number): string {
  if (uncounted === 0) return count(records);
  return `at least ${count(records)} (${plural(uncounted, 'bucket')} not counted yet)`;
}
