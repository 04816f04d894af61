// The timer of a drain ends in the same turn of the event loop in which a checkpoint begins one.
import { cp } from 'node:fs/promises';

import { afterEach, expect, jest, test } from '@jest/globals';

import { DEFAULT_ENGINE_SETTINGS, Engine } from '../../../src/storage/engine/engine.js';
import { bytes, noFatal, temporaryDirectory } from '../support.js';

afterEach(() => {
  jest.useRealTimers();
});

test('a checkpoint has all rows when the timer of a drain ends in the same turn', async () => {
  const directory = await temporaryDirectory();
  const engine = await Engine.open(directory, DEFAULT_ENGINE_SETTINGS, { onFatal: noFatal });
  const rows = 20_000;
  jest.useFakeTimers({
    doNotFake: [
      'setImmediate',
      'clearImmediate',
      'nextTick',
      'performance',
      'Date',
      'queueMicrotask',
    ],
  });
  for (let at = 0; at < rows; at += 1) {
    engine.put(1, { key: `key ${at}`, value: bytes('value'), version: at + 1 });
  }
  // In one `timers` phase: a tick begins a checkpoint, then the timer of the drain is over.
  const saved = engine.checkpoint(new Map(), null, 0, 0);
  await Promise.resolve();
  await Promise.resolve();
  await Promise.resolve();
  jest.advanceTimersByTime(30_000);
  jest.useRealTimers();
  await saved;
  // kill -9
  const copy = await temporaryDirectory();
  await cp(directory, copy, { recursive: true });
  const again = await Engine.open(copy, DEFAULT_ENGINE_SETTINGS, { onFatal: noFatal });
  const found = again.counts(1).records;
  await again.close();
  expect(found).toBe(rows);
});
