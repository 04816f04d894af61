// The storage keeps nothing of the namespaces and logs that have gone.
import { join } from 'node:path';

import { expect, test } from '@jest/globals';

import { keyIn } from '../../src/core/view/namespace.js';
import { DEFAULT_ENGINE_SETTINGS, Engine } from '../../src/storage/engine/engine.js';
import { ALL_COUNTS } from '../../src/storage/engine/rows.js';
import { Log } from '../../src/storage/log/log.js';
import { entriesOf } from '../support/entries.js';
import { bytes, logged, noFatal, temporaryDirectory } from './support.js';

test('a namespace has no counts after its last record, or after its bucket is cleared', async () => {
  const directory = await temporaryDirectory();
  const open = () => Engine.open(directory, DEFAULT_ENGINE_SETTINGS, { onFatal: noFatal });
  let engine = await open();
  for (const bucket of [0, 1]) {
    for (let namespace = 1; namespace <= 50; namespace += 1) {
      engine.put(bucket, { key: keyIn(namespace, 'key'), value: bytes('value'), version: 1 });
    }
  }
  await engine.settled();
  for (let namespace = 2; namespace <= 50; namespace += 1)
    engine.remove(0, keyIn(namespace, 'key'));
  engine.clear(1);
  await engine.settled();
  const inMemory = entriesOf(engine);
  await engine.close();
  // Each bucket always has an entry for `default`.
  expect(inMemory.get('.current[].spaces')).toBe(3);
  expect(inMemory.get('.stored.counts[].spaces')).toBe(3);
  engine = await open();
  const rows = await engine['database'].keys(ALL_COUNTS).all();
  const counts = [1, 2].map((namespace) => engine.countsIn(0, namespace).records);
  await engine.close();
  // One for each bucket, and one for the namespace that is left.
  expect([rows.length, counts]).toEqual([3, [1, 0]]);
});

test('the index of the log forgets ended logs with their last segment', async () => {
  const settings = { segmentBytes: 4096, retainBytes: 0 };
  const log = await Log.open(join(await temporaryDirectory(), 'log'), settings, {
    onFatal: noFatal,
  });
  const write = async (id: number, sequence: number): Promise<void> => {
    log.append(logged(id, sequence, 'x'.repeat(3000)));
    await new Promise<void>((resolve) => log.whenDurable(resolve));
  };
  for (let id = 1; id <= 20; id += 1) {
    if (id % 2 === 0) await write(id, 1);
    log.append({ type: 'regrouped', former: [id], successors: [] });
  }
  for (const sequence of [1, 2, 3]) await write(21, sequence);
  await log.truncateBefore(log.end);
  const entries = entriesOf(log.index);
  const last = await log.readEntries(21, 3, 1);
  await log.close();
  expect([entries.get('.buckets'), entries.get('.former'), last?.length]).toEqual([1, 0, 1]);
});
