import { randomBytes } from 'node:crypto';

import { afterEach, expect, test } from '@jest/globals';

import { Mode } from '../../src/core/view/namespace.js';
import type { ViewDelta } from '../../src/core/view/view.js';
import { ViewLeader } from '../../src/core/view-leader/view-leader.js';
import { LeaderDriver } from '../../src/leader/driver.js';
import { ElectionDriver } from '../../src/leader/election-driver.js';
import { KvsError } from '../../src/runtime/kvs-error.js';
import { makeLogger } from '../../src/runtime/make-logger.js';
import { PLAIN } from '../../src/transport/security/credentials.js';
import type { StoredValue, ViewStore } from '../../src/viewstore/port.js';
import { LEADER_SETTINGS, LeaderHarness } from '../core/leader-harness.js';

const running: ElectionDriver[] = [];
afterEach(() => {
  for (const elected of running.splice(0)) elected.stop();
});

/** Returns an active view leader whose store rejects every further write with `failure`, if any. */
async function driverThatMeets(failure: Error | null, isShared = false) {
  let value: StoredValue | null = null;
  const store: ViewStore = {
    name: 'memory',
    read: async () => value,
    write: async (expected, bytes) => {
      if (value !== null && failure !== null) throw failure;
      if (expected !== (value?.version ?? null)) return null;
      value = { version: String(Number(expected) + 1), bytes };
      return value.version;
    },
    close: async () => undefined,
  };
  const failures: Error[] = [];
  const begun = Promise.withResolvers<LeaderDriver>();
  const self = { id: 'id', address: 'host:1' };
  const settings = {
    self,
    isShared,
    silenceMs: 700,
    storeMs: 1000,
    recovers: false,
    location: { zone: '', machine: '' },
  };
  const log = makeLogger('silent', 'json', 'test');
  const elected: ElectionDriver = new ElectionDriver(settings, store, PLAIN, log, {
    begin: (view) => {
      const machine = new ViewLeader(LEADER_SETTINGS, view, 'cluster', performance.now());
      const driver = new LeaderDriver(machine, elected);
      begun.resolve(driver);
      return driver;
    },
    onFlushed: () => undefined,
    onFatal: (fatal) => failures.push(fatal),
  });
  running.push(elected);
  return { elected, driver: await begun.promise, failures };
}

function create(driver: LeaderDriver, name: string) {
  return driver.namespaces((all) => all.create(name, Mode.Causal, 0, 0), true);
}

test('a view leader whose disk is full says so, refuses commands, and can be stopped', async () => {
  const full = KvsError.ofProcess('DISK_FULL', 'the disk is full', 'make room');
  const { elected, driver, failures } = await driverThatMeets(full);
  const first = create(driver, 'one');
  while (elected.failure === null) await new Promise(setImmediate);
  expect(driver.status().problems[0]?.kind).toBe('leader-disk-full');
  expect(await create(driver, 'two')).toMatchObject({ code: 'DISK_FULL' });
  await elected.finish(1000);
  expect(await first).toMatchObject({ code: 'OUTCOME_UNKNOWN' });
  expect(driver.view.epoch).toBe(0);
  expect(failures).toEqual([]);
});

test('a command is not acknowledged when its view could not be written', async () => {
  const { driver, failures } = await driverThatMeets(new Error('EIO'));
  expect(await create(driver, 'one')).toMatchObject({ code: 'OUTCOME_UNKNOWN' });
  expect(await create(driver, 'two')).toMatchObject({ code: 'STANDBY' });
  expect(failures).toHaveLength(1);
  expect(driver.view.epoch).toBe(0);
});

test('a new cluster is idle only when its first placement is stored', async () => {
  const { elected } = await driverThatMeets(null);
  const harness = new LeaderHarness();
  const driver = new LeaderDriver(harness.leader, elected);
  const unstored: Parameters<LeaderDriver['publish']>[] = [];
  harness.publish = (delta: ViewDelta, view) => void unstored.push([delta, view]);
  for (const server of [1, 2, 3]) harness.register(server);
  harness.pass(2 * LEADER_SETTINGS.joinWindowMs);
  expect(harness.leader.status(harness.now).viewChange.phase).toBe('idle');
  expect(driver.status().viewChange.phase).toBe('waiting');
  for (const [delta, view] of unstored) driver.publish(delta, view);
  expect(driver.status().viewChange.phase).toBe('idle');
});

const ACCESS = { admin: false, namespace: '', prefix: '', read: true, write: false };

test('a command does not take effect after a revocation that arrived later (S2)', async () => {
  const { driver } = await driverThatMeets(null);
  await driver.users((users) => users.grant('eve', { ...ACCESS, admin: true }));
  const wasAdmin: boolean[] = [];
  const command = driver.namespaces((all) => {
    wasAdmin.push(driver.newestUsers.has('eve'));
    return all.create('one', Mode.Causal, 0, 0);
  });
  expect(await driver.users((users) => users.remove('eve'))).toMatchObject({ ok: true });
  expect(await command).toMatchObject({ ok: true });
  expect(wasAdmin).toEqual([true]);
});

test('a view that fills a shared store takes only commands that do not enlarge it', async () => {
  const { driver } = await driverThatMeets(null, true);
  const names = Array.from({ length: 3000 }, (_, index) => `user${index % 40}`);
  await driver.users((users) => {
    for (const name of names) {
      users.grant(name, { ...ACCESS, prefix: randomBytes(250).toString('latin1') });
    }
    return { ok: true };
  }, true);
  const full = { code: 'VIEW_STORE_FULL' };
  expect(await create(driver, 'one')).toMatchObject(full);
  expect(await driver.users((users) => users.grant('eve', ACCESS), true)).toMatchObject(full);
  expect(driver.status().problems[0]?.kind).toBe('view-store-nearly-full');
  for (const name of names.slice(0, 20)) await driver.users((users) => users.remove(name));
  expect(await create(driver, 'one')).toMatchObject({ ok: true });
});
