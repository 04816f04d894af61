// The lists of the reference that come from the code. `make lists` runs this file, which writes each
// between its two marks in a page. Needs the compiled programs, but not TypeDoc.
import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join, relative, resolve } from 'node:path';
import process from 'node:process';

import { CODES } from '../../dist/core/common/codes.js';
import { described, fieldName } from '../../dist/wire/check.js';
import { FIELDS } from '../../dist/wire/gen/fields.js';
import { RANGES } from '../../dist/wire/ranges.js';

export const ROOT = resolve(import.meta.dirname, '../..');
const LIST = /^(<!-- make lists: (.*) -->)$[^]*?^(<!-- end -->)$/gm;

const table = (head: string[], rows: string[][]): string =>
  [head, head.map(() => '---'), ...rows].map((cells) => `| ${cells.join(' | ')} |`).join('\n');

/** Returns the help of a program. */
function options(program: string): string {
  const args = [`bin/${program}.js`, '--help'];
  const env = { PATH: process.env['PATH'], COLUMNS: '100', NO_COLOR: '1' };
  const help = execFileSync(process.execPath, args, { cwd: ROOT, env, encoding: 'utf8' });
  return `\`\`\`text\n${help.trimEnd()}\n\`\`\``;
}

/** Returns the members of a union type, with their docstrings. `subject`: "TYPE in FILE". */
function errors(subject: string): string {
  const [type, file = ''] = subject.split(' in ');
  const source = readFileSync(join(ROOT, file), 'utf8');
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

/** Page → the function that returns one of its lists, for the subject in its mark. */
export const GENERATED: Record<string, (subject: string) => string> = {
  'docs/configuration.md': options,
  'docs/errors.md': errors,
  'docs/internals/ranges.md': ranges,
};

/** Returns the text of any page, with current lists. */
export function completePage(path: string): string {
  const text = readFileSync(path, 'utf8');
  const generate = GENERATED[relative(ROOT, path)];
  if (generate === undefined) return text;
  return text.replace(LIST, (_, begin: string, subject: string, end: string) =>
    [begin, generate(subject), end].join('\n\n'),
  );
}

if (import.meta.main) {
  // `--check` only prints the pages whose lists are outdated.
  for (const page of Object.keys(GENERATED)) {
    const path = join(ROOT, page);
    const text = completePage(path);
    if (text === readFileSync(path, 'utf8')) continue;
    if (!process.argv.includes('--check')) writeFileSync(path, text);
    process.stdout.write(`${page}\n`);
  }
}
