// Text from files, and from the cluster, never reaches a terminal unescaped.
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';
import { PassThrough } from 'node:stream';

import { expect, jest, test } from '@jest/globals';

import { warningLines } from '../../src/cli/client/advice.js';
import { CommandError } from '../../src/cli/exit-code.js';
import { Output } from '../../src/cli/output.js';
import { shellLine } from '../../src/core/common/advice.js';
import { escapeLine } from '../../src/runtime/escapes.js';
import { makeLogger } from '../../src/runtime/make-logger.js';
import { kvsClient } from './support.js';

const HOSTILE = 'canary\x1b]0;title\x07\x1b[8m\r\b\x7f\x9b2J\u202e';
const HARMLESS = /^[ -~\n]*canary[ -~\n]*$/;

async function printed(use: (output: Output) => unknown, json: boolean, isTTY: boolean) {
  const stream = Object.assign(new PassThrough(), { isTTY });
  await use(new Output('kvs', stream, stream, json));
  return String(stream.read());
}

test.each<[string, (output: Output) => unknown]>([
  ['result', (output) => output.result({ HOSTILE }, HOSTILE)],
  ['write', (output) => output.write(HOSTILE)],
  ['raw', (output) => output.raw(Buffer.from(HOSTILE))],
  ['note', (output) => output.note(`${HOSTILE}\nforged`)],
  [
    'fail',
    (output) => output.fail(new CommandError(HOSTILE as never, HOSTILE, `${HOSTILE}\nforged`, 1)),
  ],
])('`%s` escapes', async (_, use) => {
  for (const json of [false, true]) {
    const text = await printed(use, json, true);
    expect(text).toMatch(HARMLESS);
    expect(text).not.toMatch(/^forged/m);
  }
});

test('a cell or a warning cannot begin a line', async () => {
  const zone = 'a\nforged';
  const rows = [
    [zone],
    ...warningLines({ summary: zone, detail: zone, steps: [zone, `\`${zone}\``] }),
  ];
  const table = (output: Output) => output.result({}, output.table(['ZONE'], rows.slice(0, 1)));
  expect(await printed(table, false, false)).not.toMatch(/^forged/m);
  expect(rows.slice(1).join()).not.toContain('\n');
});

test('a shell reads each word of a printed command as it was', () => {
  const words = ['', 'a b', "it's", '$HOME', '*', '~', '`id`', 'a\n', '\\', 'ü\u200cb', HOSTILE];
  const line = escapeLine(shellLine(words));
  expect(line).not.toContain('`');
  const read = execFileSync('bash', ['-c', `printf '%s\\0' ${line}`], { encoding: 'utf8' });
  expect(read.split('\0').slice(0, -1)).toEqual(words);
});

test('a log in text keeps the line ends of a message, as escapes', () => {
  const write = jest.spyOn(process.stderr, 'write').mockReturnValue(true);
  makeLogger('info', 'text', 'kvs').warn('cannot open a\nb\tc');
  const text = write.mock.calls.join('');
  write.mockRestore();
  expect(text).toMatch(/^.*cannot open a\\nb\tc\n$/);
});

test('programs get the exact values', async () => {
  expect(await printed((output) => output.raw(Buffer.from(HOSTILE)), false, false)).toBe(HOSTILE);
  const json = await printed((output) => output.result({ HOSTILE }, ''), true, false);
  expect(JSON.parse(json)).toEqual({ HOSTILE });
});

test.each(['text', 'json'] as const)('a log in %s escapes', (format) => {
  const write = jest.spyOn(process.stderr, 'write').mockReturnValue(true);
  makeLogger('info', format, 'kvs').warn({ HOSTILE }, HOSTILE);
  const text = write.mock.calls.join('');
  write.mockRestore();
  expect(text).toMatch(HARMLESS);
});

test('names of files, settings and columns are escaped', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'kvs-escapes-'));
  const [config, table] = [join(directory, 'config'), join(directory, 'table')];
  writeFileSync(join(directory, `kvs-${HOSTILE.replace('\r', '')}-20260101T000000.000Z.kvs`), '');
  writeFileSync(config, JSON.stringify({ [HOSTILE]: 1 }));
  writeFileSync(table, `"${HOSTILE}",b\n1,2\n`);
  const all = await Promise.all([
    kvsClient(['backup', 'verify', directory]),
    kvsClient(['--config', config, 'status']),
    kvsClient(['import', table]),
  ]);
  rmSync(directory, { recursive: true });
  for (const { stderr } of all) expect(stderr).toMatch(HARMLESS);
});
