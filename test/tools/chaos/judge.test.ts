import { describe, expect, test } from '@jest/globals';

import {
  acknowledgement,
  advanced,
  NO_HASH,
  START,
  summed,
  type WatchedChange,
} from '../../../src/tools/chaos/ordered/digest.js';
import { judge } from '../../../src/tools/chaos/ordered/judge.js';
import type { Written } from '../../../src/tools/chaos/ordered/writer.js';
import type { DetailedEntry } from '../../../src/client/internal.js';

function valueOf(key: string, value: string, modified: number): DetailedEntry {
  const numbers = { created: modified, version: modified, writes: 1, lease: 0, ttlMs: 0 };
  const origin = { epoch: 1, bucket: 0, server: '' };
  return { key: Buffer.from(key), value: Buffer.from(value), ...numbers, origin };
}

const FIRST = { revision: 2, changes: [valueOf('00/a', '0.1 1', 2)] };
const SECOND = {
  revision: 3,
  changes: [
    valueOf('01/b', '0.2 2', 3),
    valueOf('02/c', '0.2 2', 3),
    { key: Buffer.from('00/a'), deleted: true as const, version: 3 },
  ],
};
const THIRD = { revision: 4, changes: [valueOf('00/d', '0.3 1', 4)] };

/** The first two transactions were acknowledged, the third one has an unknown outcome. */
const WRITTEN: Written = {
  acknowledged: 2,
  hash: summed(summed(NO_HASH, acknowledgement('0.2', 3, 2, 1)), acknowledgement('0.1', 2, 1, 0)),
  refused: 0,
  failed: 0,
  unknown: ['0.3', '0.4'],
};

function judged(
  history: readonly WatchedChange[],
  present: readonly DetailedEntry[],
): ReturnType<typeof judge> {
  async function* elements() {
    for (const element of history) yield { ...element, token: '' };
  }
  const space = {
    watch: () => Promise.resolve(Object.assign(elements(), { token: '' })),
    async *scan() {
      for (const element of present) yield { ...element, token: '' };
    },
  };
  return judge(space, history.at(-1)?.revision ?? 0, [WRITTEN]);
}

const PRESENT = [SECOND.changes[0], SECOND.changes[1], THIRD.changes[0]] as DetailedEntry[];

test('a history with the acknowledged transactions is right, with and without unknown ones', async () => {
  const { positions, tookEffect } = await judged([FIRST, SECOND, THIRD], PRESENT);
  expect(tookEffect).toBe(1);
  const watched = [FIRST, SECOND, THIRD].reduce((at, one) => advanced(at, '', one), START);
  expect(positions.get('')).toEqual(watched);
  expect(positions.get('00/')?.transactions).toBe(3);
  expect(positions.get('02/')?.transactions).toBe(1);
  await expect(judged([FIRST, SECOND], PRESENT.slice(0, 2))).resolves.toMatchObject({
    tookEffect: 0,
  });
});

describe('the judge finds', () => {
  test('a lost transaction', async () => {
    await expect(judged([FIRST], [])).rejects.toThrow('O1: 2 transactions were acknowledged');
  });

  test('a gap', async () => {
    await expect(judged([FIRST, THIRD], [])).rejects.toThrow('transaction 4 came after 2');
  });

  test('a transaction in part', async () => {
    const part = { revision: 3, changes: SECOND.changes.slice(1) };
    await expect(judged([FIRST, part], [])).rejects.toThrow('transaction 3 is not whole');
  });

  test('a transaction at another revision than its writer received', async () => {
    const [first, second] = [
      { ...SECOND, revision: 2 },
      { ...FIRST, revision: 3 },
    ];
    await expect(judged([first, second], [])).rejects.toThrow('the history has 2 others');
  });

  test('a scan that differs from the history', async () => {
    await expect(judged([FIRST, SECOND], PRESENT.slice(1, 2))).rejects.toThrow('lacks 1 keys');
    await expect(judged([FIRST, SECOND], PRESENT)).rejects.toThrow('O1: scan: 0 00/d');
  });
});
