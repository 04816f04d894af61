import { expect, test } from '@jest/globals';

import { Mode } from '../../src/core/view/namespace.js';
import type { View } from '../../src/core/view/view.js';
import { LeaderDriver } from '../../src/leader/driver.js';
import type { AppendOnlyStore } from '../../src/viewstore/port.js';
import { LEADER_SETTINGS } from '../core/leader-harness.js';

/** Returns a view leader on this store, and the errors that ended it. */
function driverOn(store: AppendOnlyStore) {
  const failures: Error[] = [];
  const driver = new LeaderDriver(
    LEADER_SETTINGS,
    null,
    'cluster',
    store,
    (error) => failures.push(error),
    () => undefined,
  );
  return { driver, failures };
}

test('a view leader that waits for room on its disk says so, and can be stopped', async () => {
  const appended: View[] = [];
  const store: AppendOnlyStore = {
    waitsForRoom: true,
    load: async () => null,
    append: (view) => {
      appended.push(view);
      return new Promise(() => undefined);
    },
    close: async () => undefined,
  };
  const { driver, failures } = driverOn(store);
  const registrant = {
    id: 'id',
    address: 'host:1',
    zone: '',
    machine: '',
    weight: 1,
    incarnation: 1,
    start: 1,
  };
  void driver.register({ ...registrant, clusterId: '', epoch: 0 }, null);
  while (appended.length === 0) await new Promise(setImmediate);
  expect(driver.status().warnings[0]).toMatch(/^the view leader's disk is full/);
  expect(driver.view.epoch).toBe(0);
  await driver.stop();
  expect(failures).toEqual([]);
});

test('a command is not acknowledged when its view could not be written', async () => {
  const store: AppendOnlyStore = {
    waitsForRoom: false,
    load: async () => null,
    append: () => Promise.reject(new Error('EIO')),
    close: async () => undefined,
  };
  const { driver, failures } = driverOn(store);
  const create = (name: string) =>
    Promise.race([
      driver
        .namespaces((all) => all.create(name, Mode.Causal, 0, 0))
        .then(
          (answer) => answer.ok,
          () => false,
        ),
      new Promise<boolean>((resolve) => setTimeout(() => resolve(false), 200)),
    ]);
  const first = await create('one');
  const second = await create('two');
  await driver.stop();
  expect(failures).toHaveLength(1);
  expect(driver.view.epoch).toBe(0);
  expect([first, second]).toEqual([false, false]);
});
