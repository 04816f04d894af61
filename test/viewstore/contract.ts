// What every implementation of `ViewStore` promises.
import { randomBytes } from 'node:crypto';

import { expect, test } from '@jest/globals';

import { waitFor } from '../../src/tools/harness/local-cluster.js';
import type { StoredValue, ViewStore } from '../../src/viewstore/port.js';

const PATIENCE_MS = 30_000;
const RIVALS = 8;

export interface Subject {
  /** Returns handles of one new, empty store. They are closed after the test. */
  open(handles: number): Promise<ViewStore[]>;
  /** Ends the store, starts it again, and returns a handle. */
  restart(store: ViewStore): Promise<ViewStore>;
}

export const inTime = (): AbortSignal => AbortSignal.timeout(PATIENCE_MS);
export const bytesOf = (text: string): Buffer => Buffer.from(text);

export function shown(value: StoredValue | null): [string, string] | null {
  return value && [value.version, Buffer.from(value.bytes).toString()];
}

/** Reads a store that may still be starting or electing its leader. */
export async function readWhenBack(store: ViewStore): Promise<StoredValue | null> {
  let value: StoredValue | null | undefined;
  await waitFor('the store to answer', PATIENCE_MS, async () => {
    value = await store.read(inTime()).catch(() => undefined);
    return value !== undefined;
  });
  return value!;
}

export function testContract(subject: Subject): void {
  const openOne = async (): Promise<ViewStore> => (await subject.open(1))[0]!;

  test('a new store has no value, and only a write that expects none creates one', async () => {
    const store = await openOne();
    expect(await store.read(inTime())).toBeNull();
    expect(await store.write('1', bytesOf('a'), inTime())).toBeNull();
    expect(await store.read(inTime())).toBeNull();
    const version = await store.write(null, bytesOf('b'), inTime());
    expect(await store.write(null, bytesOf('c'), inTime())).toBeNull();
    expect(shown(await store.read(inTime()))).toEqual([version, 'b']);
  });

  test('a write of the same bytes has a new version, and former versions stay refused', async () => {
    const store = await openOne();
    const versions: (string | null)[] = [null];
    for (let round = 0; round < 3; round += 1) {
      versions.push(await store.write(versions.at(-1)!, bytesOf('same'), inTime()));
    }
    expect(new Set(versions).size).toBe(4);
    const last = versions.pop();
    for (const former of versions) {
      expect(await store.write(former, bytesOf('stale'), inTime())).toBeNull();
    }
    expect(shown(await store.read(inTime()))).toEqual([last, 'same']);
  });

  test('of concurrent creations or replacements exactly one wins, and all handles read it', async () => {
    const stores = await subject.open(RIVALS);
    let version: string | null = null;
    for (let round = 0; round < 10; round += 1) {
      const expected = version;
      const results: (string | null)[] = await Promise.all(
        stores.map((store, index) => store.write(expected, bytesOf(`${round} ${index}`), inTime())),
      );
      expect(results.filter((result) => result !== null)).toHaveLength(1);
      const winner = results.findIndex((result) => result !== null);
      version = results[winner]!;
      for (const value of await Promise.all(stores.map((store) => store.read(inTime())))) {
        expect(shown(value)).toEqual([version, `${round} ${winner}`]);
      }
    }
  });

  test('900 KiB of any bytes are kept exactly', async () => {
    const store = await openOne();
    const bytes = randomBytes(900 * 1024 + 1).subarray(1);
    await store.write(null, bytes, inTime());
    expect(bytes.equals((await store.read(inTime()))!.bytes)).toBe(true);
  });

  test('the value and its version survive a restart of the store', async () => {
    const before = await openOne();
    const version = await before.write(null, bytesOf('kept'), inTime());
    const store = await subject.restart(before);
    expect(shown(await readWhenBack(store))).toEqual([version, 'kept']);
    expect([null, version]).not.toContain(await store.write(version, bytesOf('next'), inTime()));
  });
}
