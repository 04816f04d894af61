// Scans in both directions, of ranges and with cursors, in namespaces of every kind.
import { expect, jest, test } from '@jest/globals';

import type { Namespace, Range, ScanOptions } from '../../src/client/index.js';
import { clientOf, startCluster } from './support.js';

jest.setTimeout(180_000);

/** Keys at the edges of prefixes; as many as several pages of a bucket. */
const EDGES = [
  'a',
  'a/',
  'a/\x01',
  'a/b',
  'a/\xff',
  'a/\xff\xff',
  'a0',
  '\xfe',
  '\xff',
  '\xff\xfe',
];
const KEYS = [...EDGES, ...Array.from({ length: 1000 }, (_, at) => `m/${at}`)];
const HISTORY = { ms: 3_600_000, bytes: 2 ** 30 };

const bytes = (key: string): Buffer => Buffer.from(key, 'latin1');

async function found(space: Namespace, range: Range, options: ScanOptions): Promise<string[]> {
  const keys: string[] = [];
  for await (const { key } of space.scan(range, options))
    keys.push(Buffer.from(key).toString('latin1'));
  return keys;
}

async function expectReverse(space: Namespace, kind: string): Promise<void> {
  for (const prefix of ['', 'a', 'a/', 'a/\xff', 'm/1', 'm/99', '\xff', 'none']) {
    const all = KEYS.filter((key) => key.startsWith(prefix))
      .toSorted()
      .toReversed();
    const told = `${kind}, prefix ${JSON.stringify(prefix)}`;
    expect([told, await found(space, { prefix: bytes(prefix) }, { reverse: true })]).toEqual([
      told,
      all,
    ]);
    expect(await found(space, { prefix: bytes(prefix) }, { reverse: true, limit: 3 })).toEqual(
      all.slice(0, 3),
    );
    for (const at of [0, 2, all.length - 1]) {
      const key = all[at];
      if (key === undefined) continue;
      const next = await found(
        space,
        { start: bytes(prefix), end: bytes(key) },
        { reverse: true, limit: 2 },
      );
      expect([told, key, next]).toEqual([told, key, all.slice(at + 1, at + 3)]);
    }
  }
}

/** Reads ranges without values, in parts that cursors connect. */
async function expectRanges(space: Namespace): Promise<void> {
  const ranges = [
    ['', ''],
    ['a/', 'a0'],
    ['a0', 'm/2'],
    ['m/98', '\xff\xff\x01'],
    ['n', 'b'],
  ] as const;
  for (const [start, end] of ranges) {
    const all = KEYS.filter((key) => key >= start && (end === '' || key < end)).toSorted();
    const range = { start: Buffer.from(start, 'latin1'), end: Buffer.from(end, 'latin1') };
    for (const reverse of [false, true]) {
      const keys: string[] = [];
      for (let cursor: string | null = ''; cursor !== null;) {
        const limit = 1 + Math.floor(all.length / 3);
        const options: ScanOptions = { reverse, cursor, limit, keysOnly: true };
        const scan = space.scan(range, options);
        for await (const entry of scan) {
          keys.push(Buffer.from(entry.key).toString('latin1') + ('value' in entry ? '=' : ''));
        }
        ({ cursor } = scan);
      }
      expect(keys).toEqual(reverse ? all.toReversed() : all);
    }
  }
}

async function fill(client: Namespace): Promise<void> {
  await Promise.all(KEYS.map((key) => client.set(Buffer.from(key, 'latin1'), 'v')));
}

test('scans return the same keys in every kind of namespace', async () => {
  const cluster = await startCluster(3);
  const kvs = await clientOf(cluster);
  await kvs.admin.namespaces.create('strong');
  await kvs.admin.namespaces.create('causal', { kind: 'causal' });
  const spaces = {
    none: kvs,
    strong: kvs.namespace('strong'),
    causal: kvs.namespace('causal'),
  };
  for (const client of Object.values(spaces)) await fill(client);
  for (const [kind, client] of Object.entries(spaces)) {
    await expectReverse(client, kind);
    await expectRanges(client);
  }
  await kvs.admin.namespaces.create('config', { kind: 'ordered', history: HISTORY });
  const config = kvs.namespace('config', { kind: 'ordered' });
  const parts = Array.from({ length: Math.ceil(KEYS.length / 256) }, (_, at) => at * 256);
  for (const at of parts) {
    const some = KEYS.slice(at, at + 256);
    await config.transact({
      do: some.map((key) => ({ set: Buffer.from(key, 'latin1'), value: 'v' })),
    });
  }
  const ordered = kvs.namespace('config');
  await expectReverse(ordered, 'ordered');
  await expectRanges(ordered);
  const former = config.scan({ start: 'm/245' }, { at: 1, limit: 2 });
  expect((await former.next()).value).toMatchObject({ value: Buffer.from('v'), version: 1 });
  expect((await former.next()).value?.key.toString()).toBe('m/25');
  expect(former.revision).toBe(1);

  for (const space of [[], ['--namespace', 'config']]) {
    const options = ['--reverse', '--limit', '2', '--keys-only', '-o', 'json'];
    const first = await cluster.client([...space, 'scan', 'm/99', ...options]);
    const lines = first.stdout.toString().trim().split('\n');
    const [one, two, last] = lines.map((line) => JSON.parse(line) as Record<string, string>);
    expect([one?.['key'], two?.['key']]).toEqual(['m/999', 'm/998']);
    const cursor = ['--cursor', last?.['cursor'] ?? ''];
    // The cursor of an ordered namespace has the revision.
    if (space.length > 0) await config.delete('m/997');
    const second = await cluster.client([...space, 'scan', 'm/99', ...options, ...cursor]);
    expect(second.stdout.toString()).toContain('"m/997"');
  }
});
