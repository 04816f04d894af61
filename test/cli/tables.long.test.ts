import { readdirSync, readFileSync } from 'node:fs';
import { PassThrough } from 'node:stream';

import { expect, test } from '@jest/globals';

import { Output } from '../../src/cli/output.js';
import * as fc from '../support/properties.js';
import { sharedCluster } from '../support/shared-cluster.js';

const outputOf = (wide: boolean): Output =>
  new Output('kvs', new PassThrough(), new PassThrough(), false, wide);

test('any table fits 100 columns, and a wide one has every cell', async () => {
  const row = fc.array(fc.stringMatching(/^\w{0,150}$/, { size: 'max' }), { maxLength: 15 });
  await fc.assert(
    fc.property(row, fc.array(row), (head, rows) => {
      expect(outputOf(false).table(head, rows)).not.toMatch(/.{101}/);
      const wide = outputOf(true).table(head, rows, head);
      const cells = rows.flatMap((one) => one.slice(0, head.length));
      expect(cells.filter((cell) => !wide.includes(cell))).toEqual([]);
    }),
  );
});

test('only the longest cells are cut, and they are marked', () => {
  const rows = [['ann', 'id', 'x'.repeat(200)]];
  expect(outputOf(false).table(['NAME', 'ID', 'GRANTS'], rows, ['ID'])).toBe(
    `NAME  GRANTS\nann   ${'x'.repeat(93)}…`,
  );
});

test('all commands format their tables with `Output.table`', () => {
  const folder = new URL('../../src/cli/', import.meta.url);
  const callers = readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .filter((path) => path.endsWith('.ts'))
    .filter((path) => /(?<![.\w])table\(/.test(readFileSync(new URL(path, folder), 'utf8')));
  expect(callers).toEqual(['output.ts']);
});

test.each([
  'members',
  'view',
  'leader list',
  'upgrade status',
  'placement compare',
  'placement preview --add 1',
])('the table of `%s` fits without a cut', async (command) => {
  const { stdout } = await (await sharedCluster()).client(command.split(' '));
  expect(stdout.toString()).toMatch(/^[A-Z]+ {2,}[A-Z]+ /m);
  expect(stdout.toString()).not.toContain('…');
});
