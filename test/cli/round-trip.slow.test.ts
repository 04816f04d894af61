// What one command prints, another reads back, for arbitrary keys and values.
import { expect, test } from '@jest/globals';

import { printable, recordLine } from '../../src/cli/output.js';
import * as fc from '../support/properties.js';
import { kvsClient, WRITTEN } from './support.js';

/** Text with the characters that have a meaning in one of the formats. */
const MEANINGFUL = [...'",;\t|\r\n \\{}[]=x1\uFEFF\uFFFD\u2028\x80\x7fé'];
const text = fc.string({
  unit: fc.oneof(fc.constantFrom(...MEANINGFUL), fc.string({ unit: 'binary', maxLength: 1 })),
});
const bytes = fc.oneof(text, fc.uint8Array()).map((one) => Buffer.from(one));
const records = (minLength: number) =>
  fc.uniqueArray(
    fc.record({
      key: bytes.filter(({ length }) => length > 0),
      value: bytes,
      ttlMs: fc.oneof(fc.constant(0), fc.nat()),
    }),
    { minLength, selector: ({ key }) => key.toString('hex') },
  );
const cell = text.filter((one) => !one.includes('\0'));
const rows = fc.uniqueArray(fc.record({ id: cell.filter(Boolean), text: cell }), {
  minLength: 1,
  selector: ({ id }) => id,
});

interface Stored {
  readonly key: Buffer;
  readonly value: Buffer;
  readonly ttlMs: number;
}

async function exported(all: readonly Stored[], options: string[] = [], failure?: Error) {
  async function* yielded() {
    for (const record of all) yield { ...record, version: 7 };
    if (failure !== undefined) throw failure;
  }
  return kvsClient(['export', ...options], { client: { export: yielded } });
}

async function imported(stdin: string): Promise<{ code: number; stored: Stored[] }> {
  const stored: Stored[] = [];
  const set = (key: Buffer, value: Buffer, { ttlMs = 0 }) => {
    stored.push({ key, value: Buffer.from(value), ttlMs });
    return Promise.resolve(WRITTEN);
  };
  return { code: (await kvsClient(['import', '-'], { client: { set }, stdin })).code, stored };
}

test('`import` writes exactly the records of an export', async () => {
  const options = fc.constantFrom([], ['-o', 'json'], ['--key-format', 'hex']);
  await fc.assert(
    fc.property(records(0), options, async (all, chosen) => {
      const { stdout } = await exported(all, [...chosen]);
      expect(await imported(stdout)).toEqual({ code: 0, stored: all });
    }),
  );
});

test('an export that was cut, or has lost a line, is never imported with exit code 0', async () => {
  await fc.assert(
    fc.property(records(1), fc.nat(), async (all, place) => {
      const { stdout } = await exported(all);
      const lines = stdout.split(/(?<=\n)/);
      const at = place % lines.length;
      for (const rest of [
        stdout.slice(0, place % (stdout.length - 1)),
        lines.slice(0, at).join(''),
        lines.toSpliced(at, 1).join(''),
      ]) {
        expect((await imported(rest)).code).toBe(1);
      }
    }),
  );
});

const TWO = ['a', 'b'].map((key) => ({ key: Buffer.from(key), value: Buffer.from(''), ttlMs: 0 }));

test('an export that has failed does not look complete, also before another one', async () => {
  const failed = await exported(TWO, [], new Error('the cluster is gone'));
  expect(failed.code).toBe(1);
  expect((await imported(failed.stdout)).code).toBe(1);
  const [first, second] = [await exported([TWO[0]!]), await exported([TWO[1]!])];
  expect(await imported(first.stdout + second.stdout)).toEqual({ code: 0, stored: TWO });
  expect(await imported(failed.stdout + second.stdout)).toEqual({ code: 1, stored: TWO });
});

const quoted = (one: string): string => `"${one.replaceAll('"', '""')}"`;

test('`import` writes exactly the rows of CSV and NDJSON', async () => {
  const delimiter = fc.constantFrom(',', ';', '\t', '|');
  await fc.assert(
    fc.property(rows, delimiter, fc.constantFrom('\n', '\r\n'), async (all, between, end) => {
      const table = [['id', 'text'], ...all.map((row) => [row.id, row.text].map(quoted))];
      const objects = all.map((row) => JSON.stringify(row));
      const stored = all.map(({ id }, at) => {
        return { key: Buffer.from(id), value: Buffer.from(objects[at]!), ttlMs: 0 };
      });
      for (const lines of [table.map((row) => row.join(between)), objects]) {
        expect(await imported(lines.join(end))).toEqual({ code: 0, stored });
      }
    }),
  );
});

function unescaped(field: string): Buffer {
  const binary = Buffer.from(field)
    .toString('latin1')
    .replaceAll(/\\(x..|.)/g, (_, escape: string) => {
      if (escape.length > 1) return String.fromCharCode(parseInt(escape.slice(1), 16));
      return escape === 'n' ? '\n' : escape;
    });
  return Buffer.from(binary, 'latin1');
}

test('a line of text determines its key and its value', async () => {
  await fc.assert(
    fc.property(bytes, bytes, (key, value) => {
      const [, ...fields] = /^([^ \n]*) ([^\n]*) 7$/.exec(
        recordLine(printable(key), printable(value), 7),
      )!;
      expect(fields.map(unescaped)).toEqual([key, value]);
    }),
    { numRuns: 500 },
  );
});

test.each([
  [['--', 'a=2', 'b=3']],
  [['user=7', 'aGk=']],
  [['user=7', '{"a":"b=c"}']],
  [['a', 'b=3']],
])('`set` accepts the equals signs in %j', async (words) => {
  const client = { set: () => Promise.resolve(WRITTEN) };
  expect((await kvsClient(['set', ...words], { client })).code).toBe(0);
});

test('`settings set` takes assignments', async () => {
  const client = { admin: { settings: { change: () => ({ epoch: 1, effects: [] }) } } };
  const told = await kvsClient(['settings', 'set', 'replicas=1', 'min-in-sync=1'], { client });
  expect(told).toMatchObject({ code: 0, stderr: '' });
});
