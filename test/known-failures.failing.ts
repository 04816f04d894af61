// The checks of docs/known-failures.md. Each states a promise, and fails until its entry is fixed.
import { randomBytes } from 'node:crypto';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, test } from '@jest/globals';

import { Code } from '../src/core/common/codes.js';
import { DamagedBucket } from '../src/core/protocol/outbox.js';
import { DEFAULT_ENGINE_SETTINGS, Engine } from '../src/storage/engine/engine.js';
import { Cluster, text } from './core/cluster.js';
import { rowOf, viewOf } from './core/views.js';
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

test('D2: an older disk that an outdated replica confirms first loses no write', () => {
  const all = [1, 2, 3];
  const cluster = new Cluster(all);
  const cutOff = (server: number): void => {
    cluster.lost = ({ from, to }) => from === server || to === server;
  };
  cluster.adopt(viewOf(1, rowOf(1, [1, 2]), all));
  cluster.pass(1000);
  cluster.run(1, cluster.set('key', 'old'));
  const older = [...cluster.node(2).log];
  cutOff(1);
  cluster.adopt(viewOf(2, { ...rowOf(2, [2]), target: [2, 3], floor: 1 }, all), [2, 3]);
  cluster.pass(5000);
  const newest = viewOf(3, rowOf(3, [2, 3]), all);
  cluster.adopt(newest, [2, 3]);
  cluster.pass(2000);
  expect(cluster.run(2, cluster.set('key', 'new'))?.code).toBe(Code.Ok);
  // Server 2 returns with its older disk, and hears the deposed primary before the view leader.
  cutOff(3);
  cluster.node(2).log = older;
  cluster.restart(2, 2);
  cluster.pass(60);
  cluster.lost = () => false;
  cluster.adopt(newest);
  cluster.pass(5000);
  expect(text(cluster.run(2, cluster.get('key')))).toBe('new');
});
