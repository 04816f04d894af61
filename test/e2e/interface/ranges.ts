// Scans, counts and clears.
import { describe, expect, test } from '@jest/globals';

import type { Key, Namespace, Range, ScanOptions } from '../../../src/client/index.js';
import { ALL, codeOf, expectRead, failureOf, type Stage, STRONG } from './stage.js';

/** Keys at the edges of prefixes, with one character for each byte. */
const EDGES = [
  '\0',
  'a',
  'a/',
  'a/\0',
  'a/b',
  'a/\xff',
  'a/\xff\xff',
  'a0',
  '\xfe',
  '\xff',
  '\xff\xff',
];
const RANGES: readonly { readonly [F in keyof Range]?: string }[] = [
  {},
  ...['', 'a', 'a/', 'a/\xff', '\xff', 'none', 'a'.repeat(5000)].map((prefix) => ({ prefix })),
  { start: 'a/', end: 'a0' },
  { start: 'a/\0' },
  { start: 'a/b', end: '' },
  { start: `a/${'a'.repeat(5000)}` },
  { end: 'a/\xff\xff' },
  { start: 'b', end: 'a' },
  { start: 'a', end: 'a' },
  { key: 'a/' },
  { key: 'none' },
];

const bytes = (key: string): Buffer => Buffer.from(key, 'latin1');
const nameOf = ({ key }: { key: Key }): string => Buffer.from(key).toString('latin1');

/** Returns each of `RANGES` with the `EDGES` that it has. */
function rangesWithKeys(): [Range, string[]][] {
  return RANGES.map((range) => {
    const { prefix = '', start = '', end = '', key } = range;
    const inside = EDGES.filter((one) => one.startsWith(prefix) && one === (key ?? one));
    return [
      Object.fromEntries(Object.entries(range).map(([field, bound]) => [field, bytes(bound)])),
      inside.filter((one) => one >= start && (end === '' || one < end)),
    ];
  });
}

/** Reads a range in scans that cursors connect. */
async function inParts(
  keys: Namespace<string>,
  range: Range,
  options: ScanOptions,
): Promise<string[]> {
  const all: string[] = [];
  for (let cursor: string | null = ''; cursor !== null;) {
    const part: ScanOptions = { ...options, cursor };
    const scan = keys.scan(range, part);
    for await (const entry of scan) all.push(nameOf(entry));
    ({ cursor } = scan);
  }
  return all;
}

async function fill(keys: Namespace<string>, names: readonly string[]): Promise<void> {
  await Promise.all(names.map((key) => keys.set(bytes(key), 'v')));
}

/** Returns keys in their order. With the prefix of the case, each has `length` bytes. */
function numbered({ prefix }: Stage, count: number, length: number): string[] {
  return Array.from({ length: count }, (_, at) => String(1e4 + at).padEnd(length - prefix.length));
}

export function rangeCases(stage: Stage): void {
  describe.each(ALL)('%s', (name) => {
    test.each(['b', 'b\xff'])(
      'scans and counts stay in their range and prefix %j',
      async (prefix) => {
        const outer = stage.text(name);
        const keys = outer.text(bytes(prefix));
        await Promise.all([fill(keys, EDGES), fill(outer, ['a\xff\xff', 'c', 'c\0'])]);
        for (const [range, all] of rangesWithKeys()) {
          const read = () =>
            Promise.all([
              keys.count(range),
              inParts(keys, range, {}),
              inParts(keys, range, { limit: 4, keysOnly: true }),
              inParts(keys, range, { limit: 4, reverse: true }),
            ]);
          await expectRead(name, read, [all.length, all, all, all.toReversed()]);
        }
      },
    );

    test('a scan yields the entries of get, and a cursor continues only its kind of scan', async () => {
      const keys = stage.text(name);
      await fill(keys, ['a', 'b', '\xff']);
      await expectRead(name, async () => (await keys.scan().toArray()).map(({ key }) => key), [
        'a',
        'b',
        bytes('\xff'),
      ]);
      const { value, ...bare } = (await keys.get('a'))!;
      const first = (options: ScanOptions) => keys.scan({}, { ...options, limit: 1 }).toArray();
      const origin = expect.objectContaining({ bucket: bare.origin.bucket });
      expect(await first({})).toStrictEqual([{ ...bare, value, origin }]);
      expect(await first({ keysOnly: true })).toStrictEqual([{ ...bare, origin }]);
      expect(await keys.scan({}, { limit: 0 }).toArray()).toEqual([]);
      const scan = keys.scan();
      await scan.next();
      const cursor = scan.cursor!;
      expect(await first({ cursor })).toMatchObject([{ key: 'b' }]);
      expect(await codeOf(first({ cursor, reverse: true }))).toBe('INVALID');
      const other = stage.text(name === 'hashed' ? 'default' : 'hashed');
      expect(await codeOf(other.scan({}, { cursor }).next())).toBe('WRONG_NAMESPACE');
      expect([(await scan.toArray()).length, scan.cursor]).toEqual([2, null]);
    });

    test.each([
      [1100, 20],
      [520, 4096],
    ])('%d keys of %d bytes take several requests', async (count, length) => {
      const keys = stage.text(name);
      const names = numbered(stage, count, length);
      await fill(keys, names);
      const read = async () => [
        await keys.count(),
        await keys.count({ start: `${names[0]}\0` }),
        String(await inParts(keys, {}, { limit: count - 1 })) === String(names),
        String(await inParts(keys, {}, { reverse: true })) === String(names.toReversed()),
      ];
      await expectRead(name, read, [count, count - 1, true, true]);
      if (name === 'causal') return;
      expect([await keys.clear({ all: true }), await keys.count()]).toEqual([
        { deleted: count },
        0,
      ]);
    });
  });

  describe.each(STRONG)('%s', (name) => {
    test.each([false, true])(
      'clear deletes exactly its range (under a lock: %s)',
      async (isLocked) => {
        const outer = stage.text(name);
        const keys = outer.text(bytes('b\xff'));
        await using lock = await outer.lock('lock');
        const options = isLocked ? { under: lock } : {};
        await fill(outer, ['b\xfe\xff', 'c']);
        // The first two ranges have no bounds.
        for (const [range, all] of rangesWithKeys().slice(2)) {
          await fill(keys, EDGES);
          if (range.end?.length === 0) {
            expect(await failureOf(keys.clear(range, options))).toMatchObject({ code: 'INVALID' });
            continue;
          }
          expect(await keys.clear(range, options)).toStrictEqual({ deleted: all.length });
          expect(await inParts(keys, {}, {})).toEqual(EDGES.filter((key) => !all.includes(key)));
        }
        await fill(keys, numbered(stage, 600, 20));
        expect(await keys.clear({ all: true }, options)).toEqual({ deleted: 600 + EDGES.length });
        expect(await outer.count()).toBe(2);
      },
    );

    test('all keys must be asked for by name', async () => {
      const keys = stage.text(name);
      await keys.set('a', '');
      for (const range of [{}, { prefix: '' }, { prefix: undefined }, { start: '', end: '' }]) {
        const refusal = { code: 'INVALID', hint: expect.stringContaining('all: true') };
        expect(await failureOf(keys.clear(range))).toMatchObject(refusal);
      }
      expect(await keys.count()).toBe(1);
    });

    test('the last keys of a namespace are followed by no others', async () => {
      const spaces = STRONG.map((one) => stage.kvs.namespace(one).text(bytes('\xff')));
      for (const keys of spaces) await fill(keys, ['', '\xfe']);
      const own = spaces[STRONG.indexOf(name)]!;
      expect(await inParts(own, {}, { reverse: true })).toEqual(['\xfe', '']);
      const [last] = await stage.kvs
        .namespace(name)
        .scan({}, { reverse: true, limit: 1 })
        .toArray();
      expect(last?.key).toEqual(bytes('\xff\xfe'));
      expect([await own.count(), await own.clear({ all: true })]).toEqual([2, { deleted: 2 }]);
      const counts = await Promise.all(spaces.map((keys) => keys.count()));
      expect(counts).toEqual(spaces.map((keys) => (keys === own ? 0 : 2)));
    });
  });
}
