// Scans in both directions, of ranges and with cursors, in namespaces of every kind.
import { expect, jest, test } from '@jest/globals';

import {
  type KvsClient,
  Mode,
  type OrderedNamespace,
  type ReadRangeOptions,
  type ScanOptions,
} from '../../src/client/index.js';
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

type Scan = (prefix: Buffer, options: ScanOptions) => AsyncIterable<{ readonly key: Buffer }>;

async function found(scan: Scan, prefix: string, options: ScanOptions): Promise<string[]> {
  const keys: string[] = [];
  for await (const { key } of scan(Buffer.from(prefix, 'latin1'), options)) {
    keys.push(key.toString('latin1'));
  }
  return keys;
}

async function expectReverse(scan: Scan, kind: string): Promise<void> {
  for (const prefix of ['', 'a', 'a/', 'a/\xff', 'm/1', 'm/99', '\xff', 'none']) {
    const all = KEYS.filter((key) => key.startsWith(prefix))
      .toSorted()
      .toReversed();
    const told = `${kind}, prefix ${JSON.stringify(prefix)}`;
    expect([told, await found(scan, prefix, { reverse: true })]).toEqual([told, all]);
    expect(await found(scan, prefix, { reverse: true, limit: 3 })).toEqual(all.slice(0, 3));
    for (const at of [0, 2, all.length - 1]) {
      const key = all[at];
      if (key === undefined) continue;
      const after = Buffer.from(key, 'latin1');
      const next = await found(scan, prefix, { reverse: true, after, limit: 2 });
      expect([told, key, next]).toEqual([told, key, all.slice(at + 1, at + 3)]);
    }
  }
}

/** Reads ranges without values, in parts that cursors connect. */
async function expectRanges(space: Pick<KvsClient, 'scan'> | OrderedNamespace): Promise<void> {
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
        const options: ReadRangeOptions = { ...range, reverse, cursor, limit, keysOnly: true };
        const scan = space.scan(options);
        for await (const { key, value } of scan) keys.push(`${key.toString('latin1')}${value}`);
        ({ cursor } = scan);
      }
      expect(keys).toEqual(reverse ? all.toReversed() : all);
    }
  }
}

async function fill(client: KvsClient): Promise<void> {
  await Promise.all(KEYS.map((key) => client.set(Buffer.from(key, 'latin1'), 'v')));
}

test('scans return the same keys in every kind of namespace', async () => {
  const cluster = await startCluster(3);
  const kvs = await clientOf(cluster);
  await kvs.admin.createNamespace('strong', Mode.Strong);
  await kvs.admin.createNamespace('causal', Mode.Causal);
  const spaces = {
    none: kvs,
    strong: await kvs.namespace('strong'),
    causal: await kvs.namespace('causal'),
  };
  for (const client of Object.values(spaces)) await fill(client);
  for (const [kind, client] of Object.entries(spaces)) {
    await expectReverse((prefix, options) => client.scan(prefix, options), kind);
    await expectRanges(client);
  }
  await kvs.admin.createNamespace('config', Mode.Strong, { history: HISTORY });
  const config = await kvs.ordered('config');
  const parts = Array.from({ length: Math.ceil(KEYS.length / 256) }, (_, at) => at * 256);
  for (const at of parts) {
    const some = KEYS.slice(at, at + 256);
    await config.transact({
      do: some.map((key) => ({ set: Buffer.from(key, 'latin1'), value: 'v' })),
    });
  }
  const ordered = await kvs.namespace('config');
  await expectReverse((prefix, options) => ordered.scan(prefix, options), 'ordered');
  await expectRanges(ordered);
  await expectRanges(config);
  const former = ordered.scan({ at: 1, start: 'm/245', limit: 2 });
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
