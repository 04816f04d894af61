// Writes the table in docs/internals/ranges.md from `src/wire/ranges.ts`. Needs a build.
import { readFileSync, writeFileSync } from 'node:fs';

import { described, fieldName } from '../dist/wire/check.js';
import { FIELDS } from '../dist/wire/gen/fields.js';
import { RANGES } from '../dist/wire/ranges.js';

const page = new URL('../docs/internals/ranges.md', import.meta.url);
const rows = Object.entries(RANGES).flatMap(([message, ranges]) =>
  Object.entries(ranges).map(([field, range]) => {
    const [, type] = FIELDS[message][field];
    return `| \`${fieldName(message, field)}\` | ${described(range, type)} |`;
  }),
);
const lines = readFileSync(page, 'utf8').split('\n');
const first = lines.findIndex((line) => line.startsWith('| `'));
const rest = lines.filter((line, at) => at < first || !line.startsWith('| `'));
writeFileSync(page, [...rest.slice(0, first), ...rows, ...rest.slice(first)].join('\n'));
