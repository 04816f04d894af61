import { describe, expect, test } from '@jest/globals';

import { Prng } from '../../../src/tools/checkers/prng.js';
import { CausalBucket } from '../../../src/core/causal/bucket.js';
import { type CausalChange, NO_CAUSAL_CHANGE } from '../../../src/core/protocol/causal-change.js';
import { FullDisks } from '../../../src/core/common/full-disks.js';
import { Tombstones } from '../../../src/core/causal/tombstones.js';
import type { CausalRecord } from '../../../src/core/protocol/causal-record.js';
import { keyIn } from '../../../src/core/view/namespace.js';
import {
  covers,
  joined,
  NOTHING_SEEN,
  type Vector,
} from '../../../src/core/common/version-vector.js';
import { SimulatedStore } from '../../../src/tools/sim/store.js';
import { MapStore } from '../cluster.js';
import { rowOf, viewOf } from '../views.js';

const KEY = keyIn(1, 'k');

function changeOf(change: Partial<CausalChange>): CausalChange {
  return { ...NO_CAUSAL_CHANGE, ...change };
}

function recordOf(record: Partial<CausalRecord>): CausalRecord {
  const stamp = { clock: 1, origin: 0, writer: 1, number: 1 };
  const past = NOTHING_SEEN;
  return { key: KEY, value: null, ...stamp, past, epoch: 1, expires: 0, ended: 0, ...record };
}

test('a record that a message takes along does not change with the next write', () => {
  const store = new SimulatedStore(new Prng(1));
  const bucket = new CausalBucket(5, 1);
  const write = (clock: number, value: Uint8Array): void => {
    const record = recordOf({ value, clock, writer: 2, number: clock });
    bucket.apply(changeOf({ records: [record], known: new Map([[2, clock]]) }), store, false);
  };
  write(1, new Uint8Array([1, 1]));
  const taken = bucket.get(KEY, store);
  write(2, new Uint8Array([2, 2]));
  expect(Array.from(taken?.value ?? [])).toEqual([1, 1]);
  expect(Array.from(bucket.get(KEY, store)?.value ?? [])).toEqual([2, 2]);
});

test('a checkpoint keeps the marks of a bucket apart from its vector', () => {
  const [before, after] = [new CausalBucket(5, 1), new CausalBucket(5, 1)];
  const marked = new Map([[2, 7]]);
  before.marked = marked;
  after.load(before.meta(0, 0), new MapStore());
  expect([after.marked, after.known]).toEqual([marked, NOTHING_SEEN]);
});

describe('a tombstone', () => {
  test('counts against a bound in bytes, of which one bucket may take half', () => {
    const all = Array.from({ length: 1024 }, (_, id) => new CausalBucket(id, 1));
    const host = { view: viewOf(1, rowOf(1, [1]), [1]) } as never;
    const clock = { time: 1, isConfirmed: true };
    const tombstones = new Tombstones(host, clock, new Map(all.entries()), null as never);
    const long = 'k'.repeat(2 ** 16 - 256);
    const remembered = (id: number): [number, boolean] => {
      for (let at = 0; at < 1100; at += 1) {
        tombstones.onRecords(all[id]!, [
          recordOf({ key: `${KEY}${at}/${long}`.slice(0, long.length) }),
        ]);
      }
      return [tombstones['pending'].get(id)!.size, tombstones['crowded'].has(id)];
    };
    // Each takes 64 KiB, which is the share of a bucket in the other half.
    expect([remembered(0), remembered(1)]).toEqual([
      [1024, true],
      [1, true],
    ]);
    tombstones.forget(0);
    expect(remembered(2)).toEqual([1023, true]);
  });

  test('stays until what it has to beat has come (D5)', () => {
    const store = new MapStore();
    const bucket = new CausalBucket(5, 1);
    const others: { known: Vector }[] = [{ known: new Map([[2, 69]]) }];
    const host = {
      view: viewOf(1, rowOf(1, [1, 2]), [1, 2]),
      store,
      diskSpace: new FullDisks({ settings: { chunkBytes: 1 } }),
      outbox: null as never,
      expect: () => 0,
    };
    const clock = { time: 1, isConfirmed: true };
    let reportedEpoch = 1;
    const tombstones = new Tombstones(host, clock, new Map([[5, bucket]]), {
      change: (_, change) => bucket.apply(changeOf(change), store, false),
      allKnow: (_, vector) => others.every(({ known }) => covers(known, vector)),
      knownByOthers: () => others.reduce((all, { known }) => joined(all, known), NOTHING_SEEN),
      allReportedSince: (_, epoch) => reportedEpoch >= epoch,
      isConfirmed: () => true,
      onLost: () => undefined,
    });
    const tombstone = recordOf({ clock: 90, writer: 1, number: 77 });
    const held = (): boolean => bucket.get(KEY, store) !== null;
    const known = new Map([
      [1, 77],
      [2, 67],
    ]);
    bucket.apply(changeOf({ records: [tombstone], known }), store, false);
    tombstones.onRecords(bucket, [tombstone]);
    tombstones.tick();
    expect(held()).toBe(true);
    // The other one has seen it by now; what it took before is still on its way.
    others[0]!.known = new Map([
      [1, 77],
      [2, 69],
    ]);
    tombstones.tick();
    expect(held()).toBe(true);
    const late = { ...tombstone, value: new Uint8Array(1), clock: 80, writer: 2, number: 69 };
    bucket.apply(changeOf({ records: [late], known: new Map([[2, 69]]) }), store, false);
    expect(bucket.get(KEY, store)?.value).toBeNull();
    tombstones.tick();
    expect(held()).toBe(false);

    // No vector will stand for the tombstone of a server that is given up.
    const members = new Map(host.view.members);
    members.set(3, { ...members.get(2)!, ordinal: 3, givenUp: 2 });
    host.view = { ...host.view, members };
    const early = recordOf({ clock: 200, writer: 3, number: 5 });
    bucket.apply(changeOf({ records: [early] }), store, false);
    tombstones.onRecords(bucket, [early]);
    tombstones.tick();
    expect(held()).toBe(true);
    reportedEpoch = 2;
    tombstones.tick();
    expect(held()).toBe(false);
  });
});
