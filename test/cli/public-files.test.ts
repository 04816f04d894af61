// Files as people have them: the beginnings of spreadsheet exports, government data and logs. Each
// is imported right, or refused with a reason that says what to do.
import { gzipSync } from 'node:zlib';
import { Readable } from 'node:stream';

import { describe, expect, test } from '@jest/globals';

import type { Row } from '../../src/cli/files/export-format.js';
import type { FileOptions } from '../../src/cli/files/file-kind.js';
import { openRows } from '../../src/cli/files/import-file.js';

async function rowsOf(bytes: Buffer | string, options: FileOptions = {}): Promise<Row[]> {
  const whole = Buffer.from(bytes);
  async function* chunks(): AsyncGenerator<Buffer> {
    for (let at = 0; at < whole.length; at += 50) yield whole.subarray(at, at + 50);
  }
  return Readable.from((await openRows(chunks(), options)).rows).toArray() as Promise<Row[]>;
}

const utf16 = (text: string): Buffer => Buffer.from(`\uFEFF${text}`, 'utf16le');
const latin1 = (text: string): Buffer => Buffer.from(text, 'latin1');
const windows1251 = (text: string): Buffer =>
  Buffer.from(
    Array.from(text, (letter) => {
      const code = letter.charCodeAt(0);
      return code < 0x80 ? code : code - 0x410 + 0xc0;
    }),
  );

/** What it is, its bytes, the options that it needs, and its first key and value. */
const ACCEPTED: [string, Buffer, FileOptions, string, object][] = [
  [
    'a spreadsheet export of central Europe',
    latin1(
      'Kunden-Nr;Name;Ort\r\n7;M\xfcller;K\xf6ln\r\n8;Gr\xfcn;D\xfcren\r\n9;J\xe4ger;Z\xfcrich\r\n',
    ),
    { key: 'Kunden-Nr', encoding: 'windows-1252' },
    '7',
    { 'Kunden-Nr': '7', Name: 'Müller', Ort: 'Köln' },
  ],
  [
    'a spreadsheet export that names its delimiter',
    Buffer.from('sep=;\r\nid;price\r\n1;2,50\r\n2;3,10\r\n'),
    {},
    '1',
    { id: '1', price: '2,50' },
  ],
  [
    'Unicode text of a spreadsheet',
    utf16('Name\tID\r\nÅsa\t4\r\nJosé\t5\r\n'),
    { encoding: 'utf-16le' },
    '4',
    { Name: 'Åsa', ID: '4' },
  ],
  [
    'government data with a byte order mark and text in quotes',
    Buffer.from('\uFEFF"OBJECTID","Street, No"\n"1","Main St, 5"\n"2","High ""St"", 6"\n'),
    { key: 'OBJECTID' },
    '1',
    { OBJECTID: '1', 'Street, No': 'Main St, 5' },
  ],
  [
    'columns without names at the end of each line',
    Buffer.from('id,name,,\n1,one,,\n2,two,,\n'),
    {},
    '1',
    { id: '1', name: 'one' },
  ],
  [
    'statistics with a column for each year',
    Buffer.from('Country Code,Country,1990,1991,1992\nABW,Aruba,1,2,3\nAFG,Afghanistan,4,5,6\n'),
    { key: 'Country Code' },
    'ABW',
    { 'Country Code': 'ABW', Country: 'Aruba', 1990: '1', 1991: '2', 1992: '3' },
  ],
  [
    'a register with bars between the columns',
    Buffer.from('APPLNO|PRODUCT|FORM\n000004|PAREDRINE|SOLUTION\n000159|SULFAPYRIDINE|TABLET\n'),
    { key: 'APPLNO' },
    '000004',
    { APPLNO: '000004', PRODUCT: 'PAREDRINE', FORM: 'SOLUTION' },
  ],
  [
    'Cyrillic text in an old encoding',
    windows1251('id,name\n1,Москва столица России\n2,Казань большой город\n3,Томск старый город\n'),
    { encoding: 'windows-1251' },
    '1',
    { id: '1', name: 'Москва столица России' },
  ],
  [
    'lines that end as on an old Mac',
    Buffer.from('id,name\r1,one\r2,two\r'),
    {},
    '1',
    { id: '1', name: 'one' },
  ],
  [
    'a log with one JSON object a line',
    Buffer.from(
      '{"time":"2026-01-02T03:04:05Z","level":"info"}\n{"time":"2026-01-02T03:04:06Z"}\n',
    ),
    { key: 'time' },
    '2026-01-02T03:04:05Z',
    { time: '2026-01-02T03:04:05Z', level: 'info' },
  ],
  [
    'numbers with decimal commas',
    Buffer.from('lat;lon\n52,5;13,4\n48,1;11,5\n50,1;8,6\n'),
    { key: 'lat' },
    '52,5',
    { lat: '52,5', lon: '13,4' },
  ],
  [
    'a table of pandas, whose index has no name',
    Buffer.from(',id,city\n0,a,Oslo\n1,b,Lima\n'),
    {},
    'a',
    { column1: '0', id: 'a', city: 'Oslo' },
  ],
  [
    'a table of pandas with numbered columns',
    Buffer.from(',0,1\n0,5,6\n1,7,8\n'),
    { key: 'column1' },
    '0',
    { column1: '0', 0: '5', 1: '6' },
  ],
  [
    'a table of R with names of rows',
    Buffer.from('"","mpg"\n"Mazda",21\n"Datsun",21\n'),
    { key: 'column1' },
    'Mazda',
    { column1: 'Mazda', mpg: '21' },
  ],
  [
    'a cell that begins with a quote and has several lines',
    Buffer.from('\nid,text\r\n\r\n2,"""Well"", she said.\r\nThen she left."\r\n'),
    {},
    '2',
    { id: '2', text: '"Well", she said.\r\nThen she left.' },
  ],
  [
    'a time series with a column for each day',
    Buffer.from('Country,1/22/20,1/23/20\nPeru,0,1\nChad,2,3\n'),
    { key: 'Country' },
    'Peru',
    { Country: 'Peru', '1/22/20': '0', '1/23/20': '1' },
  ],
  [
    'one column',
    Buffer.from('hostname\nalpha\nbeta\n'),
    { key: 'hostname' },
    'alpha',
    { hostname: 'alpha' },
  ],
  [
    'prices in the code page of western Windows',
    latin1('id;price\n1;\xa33 or \x805\n'),
    { encoding: 'windows-1252' },
    '1',
    { id: '1', price: '£3 or €5' },
  ],
  [
    'statistics with lines before the table',
    Buffer.from('Data Source,Indicators\n\nLast Updated,2026\n\nCode,Name,1990\nABW,Aruba,1\n'),
    { key: 'Code' },
    'ABW',
    { Code: 'ABW', Name: 'Aruba', 1990: '1' },
  ],
  [
    'a title that is as wide as the table',
    Buffer.from('# made by the shop, do not edit\nid,name\n1,Tea\n'),
    { key: 'id' },
    '1',
    { id: '1', name: 'Tea' },
  ],
  [
    'tabs, and commas in the cells',
    Buffer.from('id\tname, first, last\n1\tLee, Ann, B\n'),
    {},
    '1',
    { id: '1', 'name, first, last': 'Lee, Ann, B' },
  ],
];

/** The same table, as it is saved or typed. */
const FORMS = {
  'a title': 'Price list,\nname,id\nTea,1\nMint,2\n',
  'a title and empty rows': 'Price list;\n;\n\nname;id\nTea;1\n;\nMint;2\n;\n',
  'tabs and a comment': '# prices\nname\tid\nTea\t1\nMint\t2',
  'spaces after the commas': 'name, "id"\nTea, 1\n"Mint", "2"\n',
  Markdown: '| name | id |\n|---|---:|\n| Tea  | 1 |\n| Mint | 2 |\n',
  'the line ends of Python on Windows': 'name,id\r\r\nTea,1\r\r\nMint,2\r\r\n',
  'two files in one': '\uFEFFname,id\nTea,1\n\uFEFFname,id\nMint,2\n',
};

const REFUSED: [string, Buffer | string, RegExp][] = [
  ['a workbook', Buffer.from('PK\x03\x04\x14\x00'), /workbook.*save the sheet as CSV/],
  ['a compressed file', gzipSync('id\n1\n'), /gzip.*gunzip/],
  ['a JSON array', Buffer.from('[{"id":1},{"id":2}]'), /JSON array.*jq/],
  ['GeoJSON', Buffer.from('{"type":"FeatureCollection","features":[]}'), /GeoJSON.*features/],
  ['a JSON document over several lines', Buffer.from('{\n  "id": 1\n}\n'), /whole JSON object.*jq/],
  ['a web page', Buffer.from('<!DOCTYPE html>\n<html><body>404</body></html>'), /HTML/],
  ['an empty file', Buffer.from(''), /empty/],
  ['a JSON array with a byte order mark', '\uFEFF["a","id","b"]\n[1,2,3]', /JSON array/],
  ['the JSON of Consul', '[\n\t{\n\t\t"key": "a",\n\t\t"value": "YQ=="\n\t}\n]', /JSON array/],
  ['bytes that are no text', Buffer.from([1, 0, 0, 0, 7, 0, 3, 0, 0]), /not text/],
  ['UTF-16 without a mark', Buffer.from('id\n1\n', 'utf16le'), /--encoding/],
  ['a table in which ID is Idaho', 'city,state\nBoise,ID\nReno,NV\n', /city,state.*--key/],
  ['a table in which id is a language', 'code,name\nid,Indonesian\nit,Italian\n', /--key/],
];

/** Texts without the name of a key. */
const KEYLESS = [
  '10.0.0.1 - - [02/Jan/2026:03:04:05 +0000] "GET / HTTP/1.1" 200 512\n'.repeat(3),
  '2026-01-02,17.5,3\n2026-01-03,18.5,4\n',
  'apple,red\nlime,green\n',
  'country,city\nPeru,Lima\nChad,Sarh\n',
  'a {"name":"Ann","plan":"free"} 7\nb {"name":"Bob","plan":"paid"} 8\n',
  '---\nid: shop\nport: 80\n',
  'HOSTS=a.example.com,b.example.com\nLANGS=en,de\n',
  '{"data":[{"id":1,"name":"Tea"},{"id":2,"name":"Mint"}],"count":2}',
  '{"header":{"cluster_id":71},"kvs":[{"key":"YQ==","value":"Yg=="}],"count":1}',
];

async function refusalOf(bytes: Buffer | string, options?: FileOptions) {
  const { code, message, hint } = await rowsOf(bytes, options).catch((error) => error);
  return { code, text: `${message}; ${hint}` };
}

describe('files of the public', () => {
  test('UTF-16 in the other byte order is refused with the option', async () => {
    const bytes = Buffer.from('\ufeffid\n1\n', 'utf16le').swap16();
    const refusal = await refusalOf(bytes, { encoding: 'utf-16le' });
    expect(refusal).toEqual({ code: 'BAD_FILE', text: expect.stringContaining('--encoding') });
  });

  test('a byte order mark of UTF-8 contradicts another encoding', async () => {
    const refusal = await refusalOf('\ufeffname,id\nZoë,1\n', { encoding: 'windows-1252' });
    expect(refusal.code).toBe('BAD_FILE');
  });

  test('a title may begin with a bracket', async () => {
    expect(await rowsOf('[2027] staff\nid,name\n1,Ann\n')).toHaveLength(1);
  });

  test('no field of a wrapped list is offered as the key', async () => {
    expect((await refusalOf('{"data":[{"id":1},{"id":2}]}')).text).not.toContain('data.0');
  });

  test.each(ACCEPTED)('%s', async (_name, bytes, options, key, value) => {
    const rows = await rowsOf(bytes, options);
    const [first] = rows;
    if (first === undefined || !('key' in first))
      throw new Error(`no row: ${JSON.stringify(rows)}`);
    expect(first.key).toBe(key);
    expect(JSON.parse(String(first.value))).toEqual(value);
    expect(rows.filter((row) => 'problem' in row)).toEqual([]);
    // None of the options is guessed.
    for (const name of Object.keys(options)) {
      const { text } = await refusalOf(bytes, { ...options, [name]: undefined });
      expect(text).toContain(`--${name}`);
    }
  });

  test.each(Object.entries(FORMS))('a table with %s needs no option', async (_name, text) => {
    expect(await rowsOf(text)).toMatchObject([
      { key: '1', value: '{"name":"Tea","id":"1"}' },
      { key: '2', value: '{"name":"Mint","id":"2"}' },
    ]);
  });

  test.each(REFUSED)('%s is refused', async (_name, bytes, why) => {
    expect(await refusalOf(bytes)).toEqual({ code: 'BAD_FILE', text: expect.stringMatching(why) });
  });

  test.each(KEYLESS)('%j is refused with its first line and the option', async (file) => {
    const { code, text } = await refusalOf(file);
    expect(code).toBe('NO_COLUMN');
    for (const part of [file.split('\n')[0]!, '--key']) expect(text).toContain(part);
  });

  test('without a header, a separator that is not clear is not guessed', async () => {
    const columns = ['id', 'price'];
    expect((await refusalOf('1;2,5\n2;3,5\n', { columns })).text).toContain('--delimiter');
    expect(await rowsOf('1;2,5\n2;3\n', { columns })).toMatchObject([{ key: '1' }, { key: '2' }]);
  });
});
