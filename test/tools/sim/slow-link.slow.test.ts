// The shipped client with its default timeout on a slow link, in virtual time (R3). The link and
// the values are a tenth of 2 Mbit/s and 1.4 MB, so that the times are the same.
import { expect, jest, test } from '@jest/globals';

import type { CallOptions, KvsError } from '../../../src/client/index.js';
import type { Store } from '../../../src/client/store/store.js';
import { CLIENTS, LEADER_NODE } from '../../../src/tools/sim/network.js';
import { Scene } from './scene.js';

/** Bytes per ms. */
const BANDWIDTH = 25;
const VALUE = new Uint8Array(140_000);

type Work = (store: Store, options?: CallOptions) => Promise<unknown>;

const set: Work = (store, options = {}) => store.write('a', VALUE, options, Boolean);
const get: Work = (store, options = {}) => store.get('a', options, Boolean);

/** Runs `work` on a slow link, while `a` has the large value. `prepare` may add faults. */
async function slowly(work: Work, prepare?: (scene: Scene) => void) {
  const scene = new Scene('all');
  await scene.measure(set);
  scene.world.network.bandwidths.set(CLIENTS, BANDWIDTH);
  prepare?.(scene);
  let code = 'OK';
  const cost = await scene.measure((store) => {
    return work(store).catch((error: KvsError) => (code = error.code));
  });
  return { code, seconds: Math.round(cost.tookMs / 1000), attempts: cost.attempts };
}

test.each([
  ['write', set],
  ['read', get],
])('a large %s and the calls behind it succeed, and each is sent once', async (_, large) => {
  const work: Work = (store) => {
    const small = [{ key: 'b', value: new Uint8Array(1) }];
    return Promise.all([large(store), store.setr(small, {}), store.get('c', {}, Boolean)]);
  };
  expect(await slowly(work)).toEqual({ code: 'OK', seconds: 6, attempts: 3 });
});

test('a server keeps the connection while an answer takes longer than its idle limit', async () => {
  let connected: unknown;
  const slower = ({ world }: Scene): void => {
    world.network.bandwidths.set(CLIENTS, BANDWIDTH / 5);
    connected = jest.spyOn(world.network.connections, 'add');
  };
  const work: Work = async (store) => [await get(store), await store.get('c', {}, Boolean)];
  expect(await slowly(work, slower)).toEqual({ code: 'OK', seconds: 28, attempts: 2 });
  expect(connected).not.toHaveBeenCalled();
});

test('a timeout that the caller sets remains a deadline', async () => {
  const outcome = await slowly((store) => get(store, { timeoutMs: 5000 }));
  expect(outcome).toMatchObject({ code: 'UNAVAILABLE', seconds: 5 });
});

test('a write fails 5 s after its last byte if the link is cut', async () => {
  const cut = ({ world }: Scene): void => {
    world.clock.after(3000, () => {
      for (const { node } of world.hosts) world.network.cut(CLIENTS, node);
      world.network.cut(CLIENTS, LEADER_NODE);
    });
  };
  expect(await slowly(set, cut)).toMatchObject({ code: 'OUTCOME_UNKNOWN', seconds: 8 });
});

test('transfers that delay no ping do not extend a call that the servers hold', async () => {
  const hold = ({ world }: Scene): void => {
    const submit = world.submit.bind(world);
    world.network.bandwidths.set(CLIENTS, 20 * BANDWIDTH);
    world.submit = (...args) => void (args[2].key === 'held' || submit(...args));
  };
  const work: Work = async (store) => {
    const state = { isOver: false };
    const held = store.write('held', new Uint8Array(1), {}, Boolean);
    held.catch(() => (state.isOver = true));
    while (!state.isOver) await get(store);
    await held;
  };
  expect(await slowly(work, hold)).toMatchObject({ code: 'OUTCOME_UNKNOWN', seconds: 5 });
});
