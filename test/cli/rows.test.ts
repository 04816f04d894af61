import { Readable } from 'node:stream';

import { describe, expect, test } from '@jest/globals';

import type { Row } from '../../src/cli/files/export-format.js';
import type { Format } from '../../src/cli/files/file-kind.js';
import { openRows } from '../../src/cli/files/import-file.js';

/** The rows of a text that arrives in pieces of `size` bytes. */
async function rowsOf(
  text: string | Buffer,
  format?: Format,
  key?: string,
  size = 5,
): Promise<Row[]> {
  const bytes = Buffer.from(text);
  async function* pieces(): AsyncGenerator<Buffer> {
    for (let at = 0; at < bytes.length; at += size) yield bytes.subarray(at, at + size);
  }
  const { rows } = await openRows(pieces(), { format, key });
  return Readable.from(rows).toArray() as Promise<Row[]>;
}

async function keyOf(text: string, key?: string): Promise<unknown> {
  const [row] = await rowsOf(text, 'csv', key);
  return row !== undefined && 'key' in row ? row.key : row;
}

describe('CSV', () => {
  test('the value is the row as an object of texts, in the order of the file', async () => {
    const rows = await rowsOf('id,2,1,name\r\n7,b,a,"x, ""y""\nz"\r\n8,,,ü\n', 'csv');
    expect(rows).toEqual([
      { line: 3, key: '7', value: '{"id":"7","2":"b","1":"a","name":"x, \\"y\\"\\nz"}' },
      { line: 4, key: '8', value: '{"id":"8","2":"","1":"","name":"ü"}' },
    ]);
  });

  test('the key is the column asked for, else id, and never a guess', async () => {
    expect(await keyOf('a,id\n1,2\n')).toBe('2');
    expect(await keyOf('ID,id\n1,2\n')).toBe('2');
    expect(await keyOf('a,Id\n1,2\n')).toBe('2');
    await expect(keyOf('a,b\n1,2\n')).rejects.toMatchObject({ code: 'NO_COLUMN' });
    expect(await keyOf('a,b\n1,2\n', 'b')).toBe('2');
    await expect(keyOf('a,b\n1,2\n', 'c')).rejects.toMatchObject({
      code: 'NO_COLUMN',
      exitCode: 2,
      message: expect.stringContaining('a,b'),
    });
  });

  test('a mark at the start of the file belongs to no column', async () => {
    expect(await rowsOf('\uFEFF"id"\n1\n', 'csv')).toEqual([
      { line: 2, key: '1', value: '{"id":"1"}' },
    ]);
  });

  test('a bad row is reported and the others are read', async () => {
    const text = 'id,a\n1,x\n2\n3,y,z\n\n,\n,w\n5,v';
    expect(await rowsOf(text, 'csv')).toEqual([
      { line: 2, key: '1', value: '{"id":"1","a":"x"}' },
      { line: 3, problem: '1 columns instead of 2' },
      { line: 4, problem: '3 columns instead of 2' },
      { line: 7, problem: 'no value in the key column' },
      { line: 8, key: '5', value: '{"id":"5","a":"v"}' },
    ]);
  });

  test('a character may be split between chunks, but the last one must be whole', async () => {
    const text = Buffer.from('id\n€€€€');
    expect(await rowsOf(text, 'csv', 'id', 1)).toMatchObject([{ key: '€€€€' }]);
    await expect(rowsOf(text.subarray(0, -1))).rejects.toMatchObject({ code: 'BAD_FILE' });
  });

  test('rows that a stray quote has swallowed are reported', async () => {
    const text = 'id,size,note\n1,"3 inch,a\n2,4,b\n3,"5"" inch,c\n4,5,d\n';
    const rows = await rowsOf(text, 'csv');
    expect(rows.filter((row) => 'problem' in row)).toHaveLength(1);
    expect(rows.at(-1)).toMatchObject({ key: '4' });
  });

  test('a quote without end is reported, and the rows before it are read', async () => {
    expect(await rowsOf('id,a\n1,x\n2,"y\n3,z\n', 'csv')).toEqual([
      { line: 2, key: '1', value: '{"id":"1","a":"x"}' },
      { line: 3, problem: 'a quote that opens here or later is not closed' },
    ]);
  });

  test.each([
    ['a title with the name of the key', 'ID,4711\nid,name\n1,a\n'],
    ['a second table', 'id,name\n1,a\nid,price\n1,5\n'],
    ['a second table with other columns', 'id,name\n1,a\n,\nprice,id\n5,1\n'],
  ])('%s is refused before the first row', async (_, text) => {
    const opened = openRows(Readable.from([Buffer.from(text)]));
    await expect(opened).rejects.toMatchObject({ code: 'BAD_FILE' });
  });

  test('a late second header ends the rows, but Idaho is data', async () => {
    const rows = Array.from({ length: 2000 }, (_, at) => `${at},ID\n`).join('');
    expect(await rowsOf(`id,state\n${rows}`, 'csv', undefined, 999)).toHaveLength(2000);
    expect(await rowsOf('id,name\nID,Idaho\nIL,Illinois\n', 'csv', 'id')).toHaveLength(2);
    const late = rowsOf(`id,state\n${rows}id,price\n1,5\n`, 'csv', undefined, 999);
    await expect(late).rejects.toMatchObject({ code: 'BAD_FILE' });
  });

  test('a file without a header, or with a column twice, is refused', async () => {
    await expect(rowsOf('', 'csv')).rejects.toMatchObject({ code: 'BAD_FILE' });
    await expect(rowsOf('id,a,a\n1,2,3\n', 'csv')).rejects.toMatchObject({ code: 'BAD_FILE' });
  });
});

describe('NDJSON', () => {
  test('the value is the line as it is', async () => {
    const rows = await rowsOf('{"id": 12345678901234567890, "k": "a\u2028b"}\n\n', 'ndjson', 'k');
    expect(rows).toEqual([
      { line: 1, key: 'a\u2028b', value: '{"id": 12345678901234567890, "k": "a\u2028b"}' },
    ]);
  });

  test('a bad line is reported and the others are read', async () => {
    const lines = ['{"id":1}', '[1]', '{"id":', '{"id":1.5}', '{"x":2}', 'null', '{"id":"two"}'];
    const rows = await rowsOf(lines.join('\n'), 'ndjson');
    expect(rows.map((row) => ('key' in row ? row.key : row.problem))).toEqual([
      '1',
      'not a JSON object',
      'not a JSON object',
      'the key field "id" is neither a string nor a whole number',
      'the key field "id" is neither a string nor a whole number',
      'not a JSON object',
      'two',
    ]);
  });
});

test.each([
  ['CRLF in cells', 'id,text\r\n1,"a\r\nb"\r\n2\r\n3,"\r\n\r\n"\r\n4,d', [3, 4, 7, 8]],
  ['CR in a cell', 'id,text\n1,"a\rb"\n2,c\n', [2, 3]],
  ['empty lines', 'id,text\r\n\r\n1,a\r\n\r\n\r\n2,b\r\n', [3, 6]],
  ['CR as the line end', 'id,text\r1,"a\rb"\r2,c\r', [3, 4]],
  ['a line that names the delimiter', 'sep=;\r\nid;"te\r\nxt"\r\n1;a\r\n', [4]],
  ['a title', 'Prices\n\nid,text\n1,a\n', [4]],
  ['NDJSON with CRLF', '{"id":1}\r\n\r\n{"id":2}\r\n', [1, 3]],
])('line numbers are those of an editor: %s', async (_, text, lines) => {
  expect((await rowsOf(text)).map(({ line }) => line)).toEqual(lines);
});

test.each<[string, string | Buffer]>([
  ['NDJSON', '{"id":"k\\ud800"}\n{"id":"k\\ud801"}\n'],
  ['an export', '{"key":"k\\ud800","value":"","version":"1"}\n'],
])('keys that UTF-8 cannot express do not become one key: %s', async (_, text) => {
  const rows = await rowsOf(text);
  expect(new Set(rows.map((row) => 'problem' in row))).toEqual(new Set([true]));
});
