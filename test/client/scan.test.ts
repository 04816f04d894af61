// Scans of hashed keys: their requests, their cursors, and logs that change under them.
import { expect, jest, test } from '@jest/globals';

import { type AskHashed, hashedWith, offline } from './offline.js';
import { grouped, scanning } from './scanning.js';

const KEYS = Array.from('abcdefghijklmnopqrstuvwxyz');

async function keysOf(scan: AsyncIterable<{ readonly key: string | Buffer }>): Promise<string[]> {
  const keys: string[] = [];
  for await (const { key } of scan) keys.push(key.toString());
  return keys;
}

test.each([false, true])('a scan sends one request for each log (reverse: %s)', async (reverse) => {
  const { client, requests } = scanning(KEYS, grouped(1, [0, 1], [2, 3]));
  expect(await keysOf(client.scan({ start: 'k', end: 'm' }, { reverse }))).toHaveLength(2);
  expect(requests).toHaveLength(2);
});

test.each([false, true])(
  'a scan continues when logs split and join (reverse: %s)',
  async (reverse) => {
    const { client, views } = scanning(KEYS);
    const keys: string[] = [];
    for await (const { key } of client.scan({}, { reverse })) {
      keys.push(key.toString());
      if (keys.length === 2) views.servers = grouped(2, [0, 1], [2, 3]);
      if (keys.length === 7) views.servers = grouped(3, [0, 1, 2, 3]);
    }
    expect(keys).toEqual(reverse ? KEYS.toReversed() : KEYS);
  },
);

test('a scan fails if the logs stay different, and its cursor continues it', async () => {
  const { client, views } = scanning(KEYS, grouped(2, [0, 1]), 1);
  const scan = client.scan();
  await scan.next();
  views.servers = grouped(1, [0], [1]);
  await expect(keysOf(scan)).rejects.toMatchObject({ code: 'UNAVAILABLE' });
  views.servers = views.client;
  expect(await keysOf(client.scan({}, { cursor: scan.cursor! }))).toEqual(KEYS.slice(4));
});

test('the cursor is after the last record that was yielded, and null at the end', async () => {
  const { client } = scanning(KEYS);
  const scan = client.scan();
  expect(scan.cursor).toBe('');
  const some = await Promise.all(Array.from({ length: 6 }, () => scan.next()));
  expect(some.map(({ value }) => value?.key.toString())).toEqual(KEYS.slice(0, 6));
  await scan.return!();
  const rest = client.scan({}, { cursor: scan.cursor! });
  expect(await keysOf(rest)).toEqual(KEYS.slice(6));
  expect(rest.cursor).toBeNull();
});

test('toArray returns the records that are left, up to the limit', async () => {
  const { client } = scanning(KEYS);
  const scan = client.scan({}, { limit: 10 });
  await scan.next();
  expect((await scan.toArray()).map(({ key }) => key.toString())).toEqual(KEYS.slice(1, 10));
  expect(await scan.toArray()).toEqual([]);
  expect(await keysOf(client.scan({}, { cursor: scan.cursor! }))).toEqual(KEYS.slice(10));
});

test('the cursor skips no record that a failed toArray did not return', async () => {
  const { client, views } = scanning(KEYS, grouped(2, [0, 1]), 1);
  const scan = client.scan();
  await scan.next();
  views.servers = grouped(1, [0], [1]);
  await expect(scan.toArray()).rejects.toMatchObject({ code: 'UNAVAILABLE' });
  views.servers = views.client;
  expect(await keysOf(client.scan({}, { cursor: scan.cursor! }))).toEqual(KEYS.slice(1));
});

test('a scan with a limit asks each log for little more than its share', async () => {
  const { client, requests } = scanning([], grouped(1, [0], [1], [2], [3]));
  await client.scan({}, { limit: 100 }).toArray();
  expect(requests.map(({ limit }) => limit)).toEqual([35, 35, 35, 35]);
});

test('a long scan asks for larger pages after its first one', async () => {
  const { client, requests } = scanning(KEYS);
  await client.scan().toArray();
  expect(requests.slice(0, 3).map(({ limit }) => limit)).toEqual([1024, 4096, 4096]);
});

test.each([
  [{ cursor: 'test:0:r.A.0', reverse: true }, 'not one that a scan returned'],
  [{ at: 3 }, 'needs an ordered namespace'],
  [{ cursor: 'YQ' }, 'not one that a scan returned'],
  [{ cursor: 'test:0:r.YQ.0' }, 'other direction'],
  [{ cursor: 'test:0:f.YQ.5' }, 'another namespace'],
])('%j is refused', async (options, why) => {
  const refusal = { code: 'INVALID', message: expect.stringContaining(why) };
  await expect(
    scanning(KEYS)
      .client.scan({}, options as object)
      .next(),
  ).rejects.toMatchObject(refusal);
});

test('a reverse scan ends when a page has passed the key that equals its prefix', async () => {
  // A server takes that key for the end of the prefix, and would begin again.
  const ask = jest.fn<AskHashed>().mockRejectedValue(new Error('the scan begins again'));
  const view = grouped(1, [0]);
  ask.mockResolvedValueOnce({ log: view.rows[0]!.log, more: true, passed: 'k' });
  const client = hashedWith(ask, offline(view));
  expect(await keysOf(client.scan({ prefix: 'k' }, { reverse: true }))).toEqual([]);
});
