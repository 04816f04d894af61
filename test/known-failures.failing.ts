// The checks of docs/known-failures.md. Each states a promise, and fails until its entry is fixed.
import { randomBytes } from 'node:crypto';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, test } from '@jest/globals';

import { DamagedBucket } from '../src/core/protocol/outbox.js';
import { DEFAULT_ENGINE_SETTINGS, Engine } from '../src/storage/engine/engine.js';
import { noFatal, temporaryDirectory } from './storage/support.js';

test('D7: a read of a table that is damaged while in use returns no older value', async () => {
  const path = await temporaryDirectory();
  const open = () => Engine.open(path, DEFAULT_ENGINE_SETTINGS, { onFatal: noFatal });
  const key = 'balance';
  // The other records keep it out of the blocks that a start caches.
  const keys = [key, ...Array.from({ length: 100 }, (_, at) => `${at % 2 ? 'a' : 'c'}${at}`)];
  let engine = await open();
  for (const version of [1, 2]) {
    // Random values do not compress, so the key can be found in the table.
    for (const one of keys) engine.put(0, { key: one, value: randomBytes(1000), version });
    await engine.settled();
    engine = await engine.close().then(open);
  }
  const newest = readdirSync(path)
    .map((name) => join(path, name))
    .toSorted()
    .findLast((file) => file.endsWith('.ldb') && readFileSync(file).includes(key))!;
  const table = readFileSync(newest);
  table.write('f', table.indexOf(key) + key.length - 1);
  writeFileSync(newest, table, { flag: 'r+' });
  let answer = 'damaged';
  try {
    answer = `version ${engine.get(0, key)?.version}`;
  } catch (error) {
    if (!(error instanceof DamagedBucket)) throw error;
  } finally {
    await engine.close();
  }
  expect(answer).toMatch(/damaged|version 2/);
});
