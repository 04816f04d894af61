import { afterEach, expect, jest, test } from '@jest/globals';

import { WritePool } from '../../src/cli/files/write-pool.js';

const MIB = 2 ** 20;

afterEach(() => void jest.restoreAllMocks());

/** Writes 64 values of 1 MiB through a link that takes them in turn, in virtual time. */
async function through(bytesPerMs: number): Promise<{ longestMs: number; atOnce: number }> {
  const pool = new WritePool();
  const seen = { longestMs: 0, atOnce: 0 };
  let now = 0;
  let link = Promise.resolve();
  jest.spyOn(performance, 'now').mockImplementation(() => now);
  for (let at = 0; at < 64; at += 1) {
    await pool.add(`${at}`, MIB, () => {
      const beganMs = now;
      const transfer = async (): Promise<void> => {
        await new Promise(setImmediate);
        now += MIB / bytesPerMs;
        seen.longestMs = Math.max(seen.longestMs, now - beganMs);
      };
      link = link.then(transfer);
      return link;
    });
    seen.atOnce = Math.max(seen.atOnce, pool.size);
  }
  await pool.end();
  return seen;
}

test('no write waits long for a link of 2 Mbit/s (R3)', async () => {
  expect((await through(250)).longestMs).toBeLessThan(15_000);
});

test('a fast link gets 16 MiB at once, and no more', async () => {
  expect((await through(100_000)).atOnce).toBe(16);
});
