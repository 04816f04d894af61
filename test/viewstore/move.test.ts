import { expect, test } from '@jest/globals';

import { type StoreRecord, withView } from '../../src/core/election/record.js';
import { NO_VIEW } from '../../src/core/view/view.js';
import { moveView } from '../../src/viewstore/move.js';
import type { StoredValue, ViewStore } from '../../src/viewstore/port.js';
import { decodeRecord, encodeRecord } from '../../src/viewstore/record-codec.js';
import { LEADER_SETTINGS } from '../core/leader-harness.js';

class MemoryStore implements ViewStore {
  value: StoredValue | null = null;
  /** Called before and after each write takes effect. It may throw. */
  onWrite = (): void => undefined;
  private writes = 0;

  constructor(readonly name: string) {}

  get record(): StoreRecord {
    return decodeRecord(this.value, this.name).record;
  }

  get isLive(): boolean {
    return this.record.view !== null && this.record.movedTo === '';
  }

  put(bytes: Uint8Array): string {
    this.writes += 1;
    this.value = { version: String(this.writes), bytes };
    return this.value.version;
  }

  /** Stores an epoch, as a view leader does. */
  advance(): this {
    const epoch = (this.record.view?.epoch ?? 0) + 1;
    const view = { ...NO_VIEW, clusterId: 'one', epoch, parameters: LEADER_SETTINGS.parameters };
    this.put(encodeRecord(withView(this.record, view)));
    return this;
  }

  async read(): Promise<StoredValue | null> {
    return this.value;
  }

  async write(expected: string | null, bytes: Uint8Array): Promise<string | null> {
    this.onWrite();
    const version = expected === (this.value?.version ?? null) ? this.put(bytes) : null;
    this.onWrite();
    return version;
  }

  async close(): Promise<void> {}
}

const REFUSED = { code: 'MOVE_REFUSED' };

test('machines that run one command at once get one copy of the view', async () => {
  const shared = new MemoryStore('etcd://a/kvs').advance();
  const directories = [1, 2, 3].map(() => new MemoryStore('/var/lib/kvs'));
  await Promise.allSettled(directories.map((one) => moveView(shared, one, false)));
  expect(directories.filter(({ isLive }) => isLive)).toHaveLength(1);
});

test('a finished move is not repeated into an empty store of the same name', async () => {
  const former = new MemoryStore('/var/lib/kvs').advance();
  await moveView(former, new MemoryStore('etcd://a/kvs'), true);
  const emptied = new MemoryStore('etcd://a/kvs');
  await expect(moveView(former, emptied, true)).rejects.toMatchObject(REFUSED);
  expect(emptied.value).toBeNull();
});

test('the former store stays in use if the new one refuses writes', async () => {
  const [former, next] = [new MemoryStore('a').advance(), new MemoryStore('b')];
  next.onWrite = () => {
    throw new Error('denied');
  };
  await expect(moveView(former, next, true)).rejects.toThrow('denied');
  expect(former.isLive).toBe(true);
});

test.each([1, 2, 3, 4, 5, 6])(
  'moves there and back resume after a crash at point %i',
  async (at) => {
    const stores = [new MemoryStore('a').advance(), new MemoryStore('b')];
    let epochs = 1;
    for (const [from, to] of [stores, stores.toReversed(), stores] as [
      MemoryStore,
      MemoryStore,
    ][]) {
      let points = 0;
      from.onWrite = to.onWrite = () => {
        points += 1;
        if (points === at) throw new Error('crash');
      };
      await expect(moveView(from, to, true)).rejects.toThrow('crash');
      const live = stores.filter(({ isLive }) => isLive);
      expect(live.length).toBeLessThanOrEqual(1);
      // The opposite command must not revive an old view.
      if (live.length === 0) await expect(moveView(to, from, true)).rejects.toMatchObject(REFUSED);
      // View leaders continue on the live store. One on an empty store claims it.
      for (const store of live) store.advance();
      epochs += live.length;
      if (to.record.view === null) to.put(encodeRecord({ ...to.record, claim: 1 }));
      await moveView(from, to, true);
      expect([from.isLive, to.isLive, to.record.view?.epoch]).toEqual([false, true, epochs]);
    }
  },
);
