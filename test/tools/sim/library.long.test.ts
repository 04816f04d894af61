// The shipped client in virtual time, on links that are slow or broken.
import { describe, expect, test } from '@jest/globals';

import type { Store } from '../../../src/client/store/store.js';
import { Code } from '../../../src/core/common/codes.js';
import { refused } from '../../../src/core/common/operation.js';
import type { Route } from '../../../src/tools/sim/library/application.js';
import { CLIENTS } from '../../../src/tools/sim/network.js';
import { run } from '../../../src/tools/sim/run.js';
import { SABOTAGES } from '../../../src/tools/sim/sabotage/all.js';
import { HONEST } from '../../../src/tools/sim/sabotage/sabotage.js';
import { Scene } from './scene.js';

const MIB = 2 ** 20;
/** 4 Mbit/s, in bytes per ms. */
const BANDWIDTH = 500;
const KEYS = ['a', 'b', 'c'];
const CALL = { timeoutMs: 30_000 };

function writeAll(store: Store): Promise<unknown> {
  return Promise.all(KEYS.map((key) => store.write(key, new Uint8Array(MIB), CALL, Boolean)));
}

function readAll(store: Store): Promise<unknown> {
  return Promise.all(KEYS.map((key) => store.get(key, CALL, Boolean)));
}

describe.each<Route>(['all', 'gateways'])('with the route %s', (route) => {
  test('nothing is sent again while bytes flow, in either direction', async () => {
    const scene = new Scene(route);
    scene.world.network.bandwidths.set(CLIENTS, BANDWIDTH);
    for (const work of [writeAll, readAll]) {
      const { tookMs, bytes, attempts } = await scene.measure(work);
      expect(attempts).toBe(KEYS.length);
      expect(bytes).toBeLessThan(1.02 * KEYS.length * MIB);
      expect(tookMs).toBeGreaterThan((KEYS.length * MIB) / BANDWIDTH);
      expect(tookMs).toBeLessThan((1.1 * KEYS.length * MIB) / BANDWIDTH);
    }
  });

  test('an answer that arrived while the process was paused is read before the timeout', async () => {
    const scene = new Scene(route);
    await scene.measure(readAll);
    const { application, world } = scene;
    world.onAnswer.set(CLIENTS, () => application.pause(3000));
    const { tookMs } = await scene.measure((store) => store.get('a', { timeoutMs: 500 }, Boolean));
    expect(tookMs).toBeGreaterThan(3000);
  });
});

test('a client that reaches only the view leader is served', async () => {
  const scene = new Scene('all');
  for (const { node } of scene.world.hosts) scene.world.network.cut(CLIENTS, node);
  expect((await scene.measure(readAll)).tookMs).toBeLessThan(2000);
});

test('a slow setr whose condition is false is not repeated as a conflict', async () => {
  const scene = new Scene('all');
  const { world } = scene;
  const seen = new Set<number>();
  // Like a server, this one answers the copy of an aborted transaction without the reason.
  world.submit = (_from, _process, { clientSequence }, answer) => {
    const code = seen.has(clientSequence) ? Code.Conflict : Code.ConditionNotMet;
    seen.add(clientSequence);
    world.clock.after(2000, () => answer(refused(code, 'aborted')));
  };
  let outcome: unknown;
  await scene.measure(async (store) => {
    const write = { key: 'a', value: new Uint8Array(1), ifAbsent: true };
    outcome = await store.setr([write], CALL).catch((error: unknown) => error);
  });
  expect(outcome).toMatchObject({ code: 'CONDITION_NOT_MET' });
  expect(seen.size).toBe(1);
});

test('a run with watches, leases and locks does the same again from the same seed', async () => {
  const limits = { ordered: 1, watchers: 1, clients: 1, chaosMs: 500 };
  const first = await run(1, HONEST, limits);
  expect(first.violations).toEqual([]);
  expect((await run(1, HONEST, limits)).hash).toBe(first.hash);
});

test.each([
  ['client-renumbers-retry', /^D[14]$/],
  ['client-watch-skips', /^W1$/],
])('the sabotage %s is caught', async (name, promise) => {
  const sabotage = SABOTAGES.find((known) => known.name === name)!;
  const limits = { watchers: sabotage.watchers ?? 0, chaosMs: 3000 };
  for (let seed = 1; seed <= 20; seed += 1) {
    const { violations } = await run(seed, sabotage, limits);
    if (violations.some((one) => promise.test(one.promise))) return;
  }
  throw new Error('the sabotage was missed');
});
