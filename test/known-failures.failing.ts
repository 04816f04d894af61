// The checks of docs/known-failures.md. Each states a promise, and fails until its entry is fixed.
import { randomBytes } from 'node:crypto';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, test } from '@jest/globals';

import { DamagedBucket } from '../src/core/protocol/outbox.js';
import { DEFAULT_ENGINE_SETTINGS, Engine } from '../src/storage/engine/engine.js';
import { threeServers } from './core/cluster.js';
import { rowOf, viewOf } from './core/views.js';
import { noFatal, temporaryDirectory } from './storage/support.js';
import { threeMachines, waitAfterLoss } from './tools/sim/machines.js';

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

test('M2: a former replica keeps a record whose row has vanished on all replicas', () => {
  const servers = [1, 2, 3];
  const cluster = threeServers();
  for (const key of 'ab') cluster.run(1, cluster.set(key, key));
  cluster.pass(300);
  cluster.lost = ({ from, to }) => from === 3 || to === 3;
  cluster.adopt(viewOf(2, rowOf(2, [1, 2]), servers), [1, 2]);
  for (const { store, machine } of [cluster.node(1), cluster.node(2)]) {
    store.remove(0, 'a');
    machine.noteDamage(new DamagedBucket(0, 'damaged'));
  }
  cluster.pass(11_000);
  cluster.lost = () => false;
  cluster.register();
  cluster.pass(25_000);
  const holders = servers.filter((server) => cluster.node(server).store.get(0, 'a'));
  expect(holders).not.toEqual([]);
});

test('H1: the loss of a machine stops no key for 3 s after all standbys have stood still', () => {
  const weather = threeMachines();
  const { leader, leaders } = weather.world;
  for (let left = 2; left > 0; left -= 1) {
    for (const one of leaders.all) if (one !== leader) one.pause(3000);
    weather.pass(3500);
  }
  expect(waitAfterLoss(weather)).toBeLessThan(3000);
});
