// Files as people have them: the beginnings of spreadsheet exports, government data and logs. Each
// is imported right, or refused with a reason that says what to do.
import { gzipSync } from 'node:zlib';
import { Readable } from 'node:stream';

import { describe, expect, test } from '@jest/globals';

import { openRows, type Row } from '../../src/cli/files/import-file.js';

async function rowsOf(bytes: Buffer, key?: string): Promise<{ found: string; rows: Row[] }> {
  async function* chunks(): AsyncGenerator<Buffer> {
    for (let at = 0; at < bytes.length; at += 50) yield bytes.subarray(at, at + 50);
  }
  const { found, rows } = await openRows(chunks(), { key });
  return { found, rows: (await Readable.from(rows).toArray()) as Row[] };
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

/** What it is, its bytes, what is said of it, and its first key and value. */
const ACCEPTED: [string, Buffer, RegExp, string, object][] = [
  [
    'a spreadsheet export of central Europe',
    latin1(
      'Kunden-Nr;Name;Ort\r\n7;M\xfcller;K\xf6ln\r\n8;Gr\xfcn;D\xfcren\r\n9;J\xe4ger;Z\xfcrich\r\n',
    ),
    /^CSV in WINDOWS-1252, columns separated by semicolons; the header is Kunden-Nr, Name, Ort; the key is "Kunden-Nr"$/,
    '7',
    { 'Kunden-Nr': '7', Name: 'Müller', Ort: 'Köln' },
  ],
  [
    'a spreadsheet export that names its delimiter',
    Buffer.from('sep=;\r\nid;price\r\n1;2,50\r\n2;3,10\r\n'),
    /semicolons/,
    '1',
    { id: '1', price: '2,50' },
  ],
  [
    'Unicode text of a spreadsheet',
    utf16('Name\tID\r\nÅsa\t4\r\nJosé\t5\r\n'),
    /^CSV in UTF-16LE, columns separated by tabs; the header is Name, ID; the key is "ID"$/,
    '4',
    { Name: 'Åsa', ID: '4' },
  ],
  [
    'government data with a byte order mark and text in quotes',
    Buffer.from('\uFEFF"OBJECTID","Street, No"\n"1","Main St, 5"\n"2","High ""St"", 6"\n'),
    /the key is "OBJECTID"/,
    '1',
    { OBJECTID: '1', 'Street, No': 'Main St, 5' },
  ],
  [
    'columns without names at the end of each line',
    Buffer.from('id,name,,\n1,one,,\n2,two,,\n'),
    /the key is "id"/,
    '1',
    { id: '1', name: 'one' },
  ],
  [
    'statistics with a column for each year',
    Buffer.from('Country Code,Country,1990,1991,1992\nABW,Aruba,1,2,3\nAFG,Afghanistan,4,5,6\n'),
    /the key is "Country Code"/,
    'ABW',
    { 'Country Code': 'ABW', Country: 'Aruba', 1990: '1', 1991: '2', 1992: '3' },
  ],
  [
    'a register with bars between the columns',
    Buffer.from('APPLNO|PRODUCT|FORM\n000004|PAREDRINE|SOLUTION\n000159|SULFAPYRIDINE|TABLET\n'),
    /bars/,
    '000004',
    { APPLNO: '000004', PRODUCT: 'PAREDRINE', FORM: 'SOLUTION' },
  ],
  [
    'Cyrillic text in an old encoding',
    windows1251('id,name\n1,Москва столица России\n2,Казань большой город\n3,Томск старый город\n'),
    /^CSV in WINDOWS-1251/,
    '1',
    { id: '1', name: 'Москва столица России' },
  ],
  [
    'lines that end as on an old Mac',
    Buffer.from('id,name\r1,one\r2,two\r'),
    /commas/,
    '1',
    { id: '1', name: 'one' },
  ],
  [
    'a log with one JSON object a line',
    Buffer.from(
      '{"time":"2026-01-02T03:04:05Z","level":"info"}\n{"time":"2026-01-02T03:04:06Z"}\n',
    ),
    /^NDJSON in UTF-8; the key is "time"$/,
    '2026-01-02T03:04:05Z',
    { time: '2026-01-02T03:04:05Z', level: 'info' },
  ],
  [
    'numbers with decimal commas',
    Buffer.from('lat;lon\n52,5;13,4\n48,1;11,5\n50,1;8,6\n'),
    /semicolons; the header is lat, lon; the key is "lat"/,
    '52,5',
    { lat: '52,5', lon: '13,4' },
  ],
  [
    'a table of pandas, whose index has no name',
    Buffer.from(',id,city\n0,a,Oslo\n1,b,Lima\n'),
    /the header is column1, id, city; the key is "id"/,
    'a',
    { column1: '0', id: 'a', city: 'Oslo' },
  ],
  [
    'a table of pandas with numbered columns',
    Buffer.from(',0,1\n0,5,6\n1,7,8\n'),
    /the key is "column1"/,
    '0',
    { column1: '0', 0: '5', 1: '6' },
  ],
  [
    'a table of R with names of rows',
    Buffer.from('"","mpg"\n"Mazda",21\n"Datsun",21\n'),
    /the key is "column1"/,
    'Mazda',
    { column1: 'Mazda', mpg: '21' },
  ],
  [
    'a cell that begins with a quote and has several lines',
    Buffer.from('\nid,text\r\n\r\n2,"""Well"", she said.\r\nThen she left."\r\n'),
    /the key is "id"/,
    '2',
    { id: '2', text: '"Well", she said.\r\nThen she left.' },
  ],
  [
    'a time series with a column for each day',
    Buffer.from('Country,1/22/20,1/23/20\nPeru,0,1\nChad,2,3\n'),
    /the key is "Country"/,
    'Peru',
    { Country: 'Peru', '1/22/20': '0', '1/23/20': '1' },
  ],
  [
    'one column',
    Buffer.from('hostname\nalpha\nbeta\n'),
    /^CSV in UTF-8; the header is hostname; the key is "hostname"$/,
    'alpha',
    { hostname: 'alpha' },
  ],
];

const REFUSED: [string, Buffer, RegExp][] = [
  ['a workbook', Buffer.from('PK\x03\x04\x14\x00'), /workbook.*save the sheet as CSV/],
  ['a compressed file', gzipSync('id\n1\n'), /gzip.*gunzip/],
  ['a JSON array', Buffer.from('[{"id":1},{"id":2}]'), /JSON array.*jq/],
  ['GeoJSON', Buffer.from('{"type":"FeatureCollection","features":[]}'), /GeoJSON.*features/],
  ['a JSON document over several lines', Buffer.from('{\n  "id": 1\n}\n'), /whole JSON object.*jq/],
  ['a web page', Buffer.from('<!DOCTYPE html>\n<html><body>404</body></html>'), /HTML/],
  ['an empty file', Buffer.from(''), /empty/],
  [
    'a log of a web server',
    Buffer.from('10.0.0.1 - - [02/Jan/2026:03:04:05 +0000] "GET / HTTP/1.1" 200 512\n'.repeat(3)),
    /no columns/,
  ],
  [
    'a table without a header',
    Buffer.from('2026-01-02,17.5,3\n2026-01-03,18.5,4\n2026-01-04,16.5,5\n'),
    /data instead of column names/,
  ],
  ...[
    '1,"North Port","Aland",60.1\n2,"South Port","Bland",-3.5\n',
    'ann,ann@example.com,Oslo\nbob,bob@example.com,Lima\n',
    'ann,admin\nbob,user\neve,admin\n',
    'user-1,Ann\nuser-2,Bob\n',
    '2001,Boise,ID\n2002,Reno,NV\n',
  ].map((text): [string, Buffer, RegExp] => [
    `the table ${JSON.stringify(text)}`,
    Buffer.from(text),
    /data instead of column names.*--columns.*--header/,
  ]),
  [
    'a table whose first column is no key',
    Buffer.from('country,city\nPeru,Lima\nPeru,Cusco\n'),
    /"country", has the same value.*--key.*city/,
  ],
  [
    'the text of a scan',
    Buffer.from('a {"name":"Ann","plan":"free"} 7\nb {"name":"Bob","plan":"paid"} 8\n'),
    /`scan`.*export/,
  ],
  [
    'statistics with lines before the table',
    Buffer.from(
      'Data Source,Indicators\n\nLast Updated,2026\n\nCode,Name,1990\nABW,Aruba,1\nAFG,Kabul,2\n' +
        'AGO,Angola,3\nALB,Albania,4\nAND,Andorra,5\n',
    ),
    /begins in line 5, with 3 columns/,
  ],
  ['bytes that are no text', Buffer.from([1, 0, 0, 0, 7, 0, 3, 255, 0, 0]), /not text|unknown/],
];

describe('files of the public', () => {
  test.each(ACCEPTED)('%s', async (_name, bytes, said, key, value) => {
    const { found, rows } = await rowsOf(bytes);
    expect(found).toMatch(said);
    const [first] = rows;
    if (first === undefined || !('key' in first))
      throw new Error(`no row: ${JSON.stringify(rows)}`);
    expect(first.key).toBe(key);
    expect(JSON.parse(String(first.value))).toEqual(value);
    expect(rows.filter((row) => 'problem' in row)).toEqual([]);
  });

  test.each(REFUSED)('%s is refused', async (_name, bytes, why) => {
    const problem = await rowsOf(bytes).then(
      () => null,
      (error: { code: string; message: string; hint: string }) => error,
    );
    expect(problem).toMatchObject({ code: 'BAD_FILE' });
    expect(`${problem?.message}; ${problem?.hint}`).toMatch(why);
  });
});
