import { Writable } from 'node:stream';

import { expect, test } from '@jest/globals';

import { Output } from '../../src/cli/output.js';

test('many records take few writes, and those before an error are printed', async () => {
  const writes: string[] = [];
  const stdout = new Writable({
    write: (chunk, _, done) => void (writes.push(String(chunk)), done()),
  });
  const printed = new Output('kvs', stdout, stdout, false).inChunks(async (add) => {
    for (let left = 10_000; left > 0; left -= 1) await add('key value\n');
    throw new RangeError();
  });
  await expect(printed).rejects.toBeInstanceOf(RangeError);
  expect([writes.length, writes.join('').length]).toEqual([2, 100_000]);
});
