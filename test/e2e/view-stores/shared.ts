// The part of the contract that concerns only stores behind a network.
import process from 'node:process';

import { describe, expect, test } from '@jest/globals';

import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { Relay } from '../../../src/tools/harness/relay.js';
import { programPath } from '../../../src/tools/harness/spawned.js';
import { openViewStore, type ViewStoreOptions } from '../../../src/viewstore/open.js';
import type { ViewStore } from '../../../src/viewstore/port.js';
import { bytesOf, inTime, shown } from '../../viewstore/contract.js';
import { afterTest } from '../support.js';

/** More than a handshake and a read, and less than a window of HTTP/2. */
const LARGE_BYTES = 20_000;

/** Skips tests whose programs are missing, except in CI, where they then fail. */
export function describeWith(...programs: string[]): typeof describe.skip {
  const isPossible = programs.every((name) => programPath(name) !== null);
  return isPossible || process.env['CI'] ? describe : describe.skip;
}

/** Opens a store without the variables of this process, and closes it after the test. */
export async function open(url: string, options: ViewStoreOptions = {}): Promise<ViewStore> {
  const store = await openViewStore(url, { env: {}, ...options });
  afterTest(() => store.close());
  return store;
}

export async function expectProblem(call: Promise<unknown>, problem: string): Promise<void> {
  await expect(call).rejects.toMatchObject({ code: `VIEW_STORE_${problem}` });
}

/** Forwards TCP connections until the test ends. */
export async function relayTo(target: string): Promise<Relay> {
  const relay = await Relay.to(target);
  afterTest(() => relay.close());
  return relay;
}

export interface Relayed {
  readonly relay: Relay;
  /** Two handles of one new store. */
  readonly direct: ViewStore;
  readonly relayed: ViewStore;
}

export function testNetwork(create: () => Promise<Relayed>): void {
  test.each(['reset', 'abort'])(
    'a write that loses its answer rejects at the %s, and a read shows its effect',
    async (end) => {
      const { relay, direct, relayed } = await create();
      const first = await direct.write(null, bytesOf('first'), inTime());
      const [text, abort] = ['x'.repeat(LARGE_BYTES), new AbortController()];
      relay.fault = (way, _, sent) => (way === 'down' && sent > LARGE_BYTES ? 'drop' : null);
      const outcome = relayed.write(first, bytesOf(text), abort.signal).catch((error) => error);
      await waitFor('the write to take effect', 30_000, async () => {
        return (await direct.read(inTime()))?.version !== first;
      });
      if (end === 'reset') relay.cut();
      else abort.abort();
      expect(await outcome).toMatchObject({ code: 'VIEW_STORE_UNAVAILABLE', outcome: 'unknown' });
      expect(shown(await relayed.read(inTime()))?.[1]).toBe(text);
    },
  );

  test('calls with an aborted signal reject, and the store stays usable', async () => {
    const { direct: store } = await create();
    const typed = { code: 'VIEW_STORE_UNAVAILABLE' };
    await expect(store.read(AbortSignal.abort())).rejects.toMatchObject(typed);
    await expect(store.write(null, bytesOf('a'), AbortSignal.abort())).rejects.toMatchObject(typed);
    expect(await store.write(null, bytesOf('b'), inTime())).not.toBeNull();
  });

  test('a connection that went silent is closed, and later calls use another', async () => {
    const { relay, relayed } = await create();
    const version = await relayed.write(null, bytesOf('a'), inTime());
    relay.stall();
    // This read fails, unless it is hedged in time.
    await relayed.read(AbortSignal.timeout(50)).catch(() => null);
    expect(await relayed.write(version, bytesOf('b'), inTime())).not.toBeNull();
    await waitFor('the silent connection to close', 30_000, () => relay.stalledCount === 0);
  });

  test.each([1.7, 4])('a value of %d MiB is refused, and the former one stays', async (size) => {
    const { direct } = await create();
    const version = await direct.write(null, bytesOf('a'), inTime());
    const bytes = new Uint8Array(Math.round(size * 2 ** 20));
    await expectProblem(direct.write(version, bytes, inTime()), 'TOO_LARGE');
    expect(shown(await direct.read(inTime()))).toEqual([version, 'a']);
  });
}
