// The parts of the reference that come from the code. A committed page has a note in their place,
// so that links to it also work in the repository. Needs the compiled programs, but not TypeDoc.
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join, relative, resolve } from 'node:path';
import process from 'node:process';

import { CODES } from '../../dist/core/common/codes.js';
import { described, fieldName } from '../../dist/wire/check.js';
import { FIELDS } from '../../dist/wire/gen/fields.js';
import { RANGES } from '../../dist/wire/ranges.js';

export const ROOT = resolve(import.meta.dirname, '../..');
const NOTE = /^> `make docs` inserts .*$/gm;

const table = (head: string[], rows: string[][]): string =>
  [head, head.map(() => '---'), ...rows].map((cells) => `| ${cells.join(' | ')} |`).join('\n');

/** Returns the help of the program that the note names. */
function options(note: string): string {
  const args = [`bin/${/kvs-\w+/.exec(note)![0]}.js`, '--help'];
  const env = { PATH: process.env['PATH'], COLUMNS: '100', NO_COLOR: '1' };
  const help = execFileSync(process.execPath, args, { cwd: ROOT, env, encoding: 'utf8' });
  return `\`\`\`text\n${help.trimEnd()}\n\`\`\``;
}

/** Returns the members of the union type to which the note links, with their docstrings. */
function errors(note: string): string {
  const [, type, file = ''] = /\[`(\w+)`\]\((.*)\)/.exec(note)!;
  const source = readFileSync(join(ROOT, 'docs', file), 'utf8');
  const [union = ''] = source.split(`export type ${type} =`)[1]!.split('\n\n');
  const rows = Array.from(
    union.matchAll(/\/\*\* (.*) \*\/\s+\| ['`](\w+)/g),
    ([, meaning = '', code = '']) => {
      const hint = Object.values(CODES).find(({ name }) => name === code)?.hint;
      return [`\`${code.replace(/_$/, '_…')}\``, hint ? `${meaning} **Hint:** ${hint}.` : meaning];
    },
  );
  if (rows.length !== union.match(/^ +\| /gm)?.length) {
    throw new Error(`each member of ${type} needs a docstring of one line`);
  }
  return table(['code', 'meaning'], rows);
}

function ranges(): string {
  const types: Record<string, Record<string, readonly [number, string, ...string[]]>> = FIELDS;
  const rows = Object.entries(RANGES).flatMap(([message, fields]) =>
    Object.entries(fields).map(([field, range]) => [
      `\`${fieldName(message, field)}\``,
      described(range, types[message]![field]![1]),
    ]),
  );
  return table(['field', 'accepted'], rows);
}

/** Page → the function that returns the text for one of its notes. */
export const GENERATED: Record<string, (note: string) => string> = {
  'docs/configuration.md': options,
  'docs/errors.md': errors,
  'docs/internals/ranges.md': ranges,
};

/** Returns the text of any page, with its generated parts. */
export function completePage(path: string): string {
  const text = readFileSync(path, 'utf8');
  const generate = GENERATED[relative(ROOT, path)];
  return generate ? text.replace(NOTE, generate) : text;
}
