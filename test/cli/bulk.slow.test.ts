import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';

import { Exit } from '../../src/cli/exit-code.js';
import { Code } from '../../src/core/common/codes.js';
import { KvsError } from '../../src/runtime/kvs-error.js';
import { kvsClient, WRITTEN } from './support.js';

let directory = '';
beforeAll(() => {
  directory = mkdtempSync(join(tmpdir(), 'kvs-cli-'));
});
afterAll(() => rmSync(directory, { recursive: true, force: true }));

function file(name: string, text: string | Buffer): string {
  const path = join(directory, name);
  writeFileSync(path, text);
  return path;
}

/** Keeps what is written; a key with "bad" in it fails. */
function fakeStore(code: Code) {
  const stored = new Map<string, string>();
  let open = 0;
  const most = { atOnce: 0 };
  const set = async (key: unknown, value: unknown) => {
    open += 1;
    most.atOnce = Math.max(most.atOnce, open);
    await new Promise((resolve) => setImmediate(resolve));
    open -= 1;
    if (String(key).includes('bad')) throw KvsError.ofCode(code, 'no');
    stored.set(String(key), String(value));
    return WRITTEN;
  };
  return { stored, most, client: { set } };
}

describe('import', () => {
  const table = (rows: number) =>
    file(
      'many.csv',
      `id,n\n${Array.from({ length: rows }, (_, at) => `${at === 700 ? 'bad' : at},x\n`).join('')}`,
    );

  test('writes new rows together, and those of a refused batch alone', async () => {
    const { client, stored } = fakeStore(Code.NotAllowed);
    const batches: number[] = [];
    const create = (writes: { key: string }[]) => {
      const isWritten = writes.every(({ key }) => key !== 'bad');
      if (isWritten) batches.push(writes.length);
      return Promise.resolve(isWritten);
    };
    const told = await kvsClient(['import', table(20_000), '-o', 'json'], {
      client: { ...client, create },
    });
    expect(JSON.parse(told.stdout)).toMatchObject({ records: 19_999, failed: 1 });
    expect(told.stderr).toContain('line 702: NOT_ALLOWED');
    expect(batches.reduce((sum, one) => sum + one) + stored.size).toBe(19_999);
    expect(batches.length + stored.size).toBeLessThan(5000);
  });

  test('stops, and does not repeat a batch whose outcome is unknown', async () => {
    const { client, stored } = fakeStore(Code.NotAllowed);
    const create = () => Promise.reject(KvsError.ofCode(Code.OutcomeUnknown, 'no answer'));
    const told = await kvsClient(['import', table(100)], { client: { ...client, create } });
    expect([told.code, stored.size]).toEqual([Exit.Unknown, 0]);
  });

  test('writes every row, counts them, and names those that failed', async () => {
    const { client, stored } = fakeStore(Code.TooLarge);
    const path = file('a.csv', 'id,n\n1,x\n2\nbad,y\n3,z\n');
    const told = await kvsClient(['import', path, '--prefix', 'p/', '-o', 'json'], { client });
    expect(told.code).toBe(1);
    expect(JSON.parse(told.stdout)).toEqual({
      records: 2,
      bytes: 2 * 'p/1{"id":"1","n":"x"}'.length,
      seconds: expect.any(Number),
      replaced: 0,
      skipped: 0,
      failed: 2,
    });
    expect(told.stderr.split('\n').toSorted()).toEqual([
      '',
      `${path}: CSV, columns separated by commas; the header is id, n; the key is "id"`,
      'line 3: 1 columns instead of 2',
      'line 4: TOO_LARGE: no',
    ]);
    expect([...stored]).toEqual([
      ['p/1', '{"id":"1","n":"x"}'],
      ['p/3', '{"id":"3","n":"z"}'],
    ]);
  });

  test('many rows at once, but not without bound; of rows with one key the first is written', async () => {
    const { client, stored, most } = fakeStore(Code.TooLarge);
    const lines = Array.from(
      { length: 5000 },
      (_, index) => `{"id":"${index % 3000}","n":${index}}`,
    );
    const path = file('b.ndjson', lines.join('\n'));
    const told = await kvsClient(['import', path], { client });
    expect(told.code).toBe(1);
    expect(told.stderr).toContain('line 3001: the same key as line 1; not written\n');
    expect(told.stdout).toMatch(/^imported 3,000 records, .*, 2,000 skipped, 0 failed\n$/);
    expect(most.atOnce).toBe(1024);
    expect(stored.get('1999')).toBe('{"id":"1999","n":1999}');
  });

  test('stops when the cluster cannot be reached', async () => {
    const { client, stored } = fakeStore(Code.Unavailable);
    const lines = Array.from({ length: 5000 }, (_, index) => (index === 0 ? 'bad' : index));
    const told = await kvsClient(['import', '-'], { client, stdin: `id\n${lines.join('\n')}\n` });
    // Some rows were written, so the code is not one that means "nothing changed".
    expect(told.code).toBe(6);
    expect(told.stderr).toContain('kvs-client: UNAVAILABLE: the import stopped');
    expect(stored.size).toBeLessThan(4999);
  });

  test('stops with the advice for a namespace that does not exist', async () => {
    const missing = KvsError.ofProcess('INVALID', 'there is no namespace shop', 'create it');
    const client = { space: () => Promise.reject(missing) };
    const stdin = `id\n${Array.from({ length: 5000 }, (_, index) => index).join('\n')}\n`;
    const told = await kvsClient(['import', '-', '-n', 'shop', '-o', 'json'], { client, stdin });
    expect(told.code).toBe(missing.exitCode);
    expect(told.stderr).toContain('create it');
    expect(JSON.parse(told.stdout).failed).toBeLessThan(5000);
  });

  test('a 64-bit number in JSON is a key with all its digits', async () => {
    const { client, stored } = fakeStore(Code.TooLarge);
    const ids = ['1234567890123456789', '1234567890123456788', '-9007199254740993'];
    const lines = ids.map((id) => `{"text":"\\" 1","score":0.12345678901234567,"id":${id}}`);
    const told = await kvsClient(['import', '-'], { client, stdin: lines.join('\n') });
    expect([told.code, [...stored]]).toEqual([0, ids.map((id, at) => [id, lines[at]])]);
  });

  test.each([
    [['--columns', 'id,city'], '1,Oslo\n', '1', '{"id":"1","city":"Oslo"}'],
    [['--header', '--key', '1'], '1,2\n3,4\n', '3', '{"1":"3","2":"4"}'],
    [['--header', '--columns', 'a,b', '--key', 'a'], 'a,a\n3,4\n', '3', '{"a":"3","b":"4"}'],
    [['--delimiter', ':', '--key', 'name'], 'name:a,b\nx:1,2\n', 'x', '{"name":"x","a,b":"1,2"}'],
    [['--encoding', 'latin1'], 'id\nü\n', 'Ã¼', '{"id":"Ã¼"}'],
    [['--key', 'user.id'], '{"user":{"id":7}}', '7', '{"user":{"id":7}}'],
    [['--key', '.tags[1]'], '{"tags":["a","b"]}', 'b', '{"tags":["a","b"]}'],
    [['--key', 'a.b.c'], '{"a.b":{"c":"x"}}', 'x', '{"a.b":{"c":"x"}}'],
  ])('the options %j say how to read the file', async (options, stdin, key, value) => {
    const { client, stored } = fakeStore(Code.TooLarge);
    expect((await kvsClient(['import', '-', ...options], { client, stdin })).code).toBe(0);
    expect([...stored]).toEqual([[key, value]]);
  });

  test('a wrong path into JSON is refused with the paths that exist', async () => {
    const stdin = '{"user":{"id":7},"tags":["a"]}\n';
    const told = await kvsClient(['import', '-', '--key', 'user'], { stdin });
    expect(told).toMatchObject({ code: 2, targets: [] });
    expect(told.stderr).toMatch(/NO_COLUMN.*user\.id, tags\.0/);
  });

  test('a missing file, a directory and a missing column are reported before anything is sent', async () => {
    const missing = await kvsClient(['import', join(directory, 'none.csv')]);
    expect(missing).toMatchObject({ code: 1, targets: [] });
    expect(missing.stderr).toContain('FILE_NOT_FOUND');
    expect((await kvsClient(['import', directory])).stderr).toContain('NOT_A_FILE');
    const column = await kvsClient(['import', file('c.csv', 'a,b\n1,2\n'), '--key', 'c']);
    expect(column).toMatchObject({ code: 2, stdout: '' });
    expect(column.stderr).toMatch(/NO_COLUMN.*a,b/);
  });

  test.each(['a file', 'standard input', 'a named pipe'])(
    '%s whose last row is not UTF-8 is refused before anything is sent',
    async (kind) => {
      const rows = Array.from({ length: 400 }, (_, id) => `${id},${'x'.repeat(1000)}\n`).join('');
      const bytes = Buffer.from(`id,price\n${rows}400,\xa33\n`, 'latin1');
      const pipe = join(directory, 'late.pipe');
      if (kind === 'a named pipe') execFileSync('mkfifo', [pipe]);
      const path = { 'a file': file('late.csv', bytes), 'a named pipe': pipe }[kind] ?? '-';
      const [told] = await Promise.all([
        kvsClient(['import', path], { stdin: [bytes.subarray(0, -3), bytes.subarray(-3)] }),
        path === pipe && writeFile(pipe, bytes),
      ]);
      expect(told).toMatchObject({ code: 1, targets: [] });
      expect(told.stderr).toMatch(/BAD_FILE.*--encoding/);
    },
  );

  test('Ctrl-C prints the summary, although writes are still unanswered', async () => {
    const interrupt = new AbortController();
    const set = (key: unknown): Promise<unknown> => {
      if (String(key) === '1') return Promise.resolve(WRITTEN);
      interrupt.abort();
      return new Promise(() => undefined);
    };
    const fakes = { client: { set }, stdin: 'id\n1\n2\n', interrupted: interrupt.signal };
    const told = await kvsClient(['import', '-', '-o', 'json'], fakes);
    expect(told.code).toBe(130);
    expect(JSON.parse(told.stdout)).toMatchObject({ records: 1, failed: 0 });
  });
});

async function* records() {
  const server = '127.0.0.1:1';
  yield { key: Buffer.from('a'), value: Buffer.from('x\ny'), version: 7, ttlMs: 0, server };
  yield { key: Buffer.from([0xff]), value: Buffer.from('z'), version: 8, ttlMs: 0, server };
}

test('export prints a line a record, whatever the value holds', async () => {
  const client = { export: () => records() };
  const json = await kvsClient(['export', '-o', 'json'], { client });
  expect((await kvsClient(['export'], { client })).stdout).toBe(json.stdout);
  expect(
    json.stdout
      .trimEnd()
      .split('\n')
      .map((line) => JSON.parse(line)),
  ).toEqual([
    { key: 'a', value: 'x\ny', version: '7', first: true },
    { key_base64: '/w==', value: 'z', version: '8', total: 2 },
  ]);
});
