// A watch that has ended leaves nothing in memory, however long the caller's signal lives.
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

import { expect, test } from '@jest/globals';

import { answerAt } from '../../src/core/common/ordered.js';
import { hashedWith, offline } from './offline.js';
import { grouped } from './scanning.js';

const ENDED = 50;

test('a watch that has ended is forgotten', async () => {
  const result = { epoch: 1, version: 1, ordered: answerAt(1, { buckets: [0, 1] }) };
  const kvs = hashedWith(() => Promise.resolve(result), offline(grouped(1, [0])));
  let freed = 0;
  const registry = new FinalizationRegistry(() => (freed += 1));
  const caller = new AbortController();
  const begin = async (): Promise<void> => {
    const watch = await kvs.watch({}, { signal: caller.signal, progressMs: 1 });
    registry.register(watch, null);
    for await (const _ of watch) break;
  };
  for (let count = 0; count < ENDED; count += 1) await begin();
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc') as () => void;
  for (let count = 0; count < 10; count += 1) {
    collect();
    await new Promise((resolve) => setTimeout(resolve, 20));
  }
  expect(freed).toBeGreaterThan(ENDED / 2);
});
