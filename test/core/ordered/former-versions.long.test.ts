import { expect, test } from '@jest/globals';

import { CacheBudget } from '../../../src/core/common/cache-budget.js';
import type { KeyVersion, Revision } from '../../../src/core/common/ordered.js';
import { FormerVersions } from '../../../src/core/ordered/former-versions.js';
import { versionAfter } from '../../../src/core/ordered/key-operations.js';
import { blockRow, type Former, NO_STATE } from '../../../src/core/ordered/rows.js';
import { SpaceRows } from '../../../src/core/ordered/space-rows.js';
import { rowsOf } from '../../../src/core/ordered/transaction-writes.js';
import { applyTransaction, isTransaction } from '../../../src/core/records/history-block.js';
import { DamagedBucket } from '../../../src/core/protocol/outbox.js';
import { Prng } from '../../../src/tools/checkers/prng.js';
import { toBytes } from '../../../src/tools/checkers/history.js';
import { MapStore } from '../cluster.js';
import { PREFIX } from './namespace.js';

const SPACE = { bucket: 0, prefix: PREFIX };

/** Carries out transactions as a replica does, and keeps all versions. */
class Model {
  readonly store = new MapStore();
  readonly rows = new SpaceRows(
    () => this.store,
    ({ value }) => value.subarray(8),
    () => 0,
  );
  readonly former = new FormerVersions(this.rows, new CacheBudget(2 ** 24));
  /** By key, the newest one last. */
  readonly versions = new Map<string, KeyVersion[]>();
  revision: Revision = 1;

  /** `value`: null deletes the key. */
  write(changes: readonly (readonly [key: string, value: string | null])[]): void {
    this.revision += 1;
    const versions = changes.map(([key, value]) => {
      const before = this.versions.get(key)?.at(-1) ?? null;
      return versionAfter(before, key, value === null ? null : toBytes(value), this.revision);
    });
    const state = this.rows.stateOf(SPACE, true);
    const formerOf = (name: string): Former | null => this.rows.formerOf(SPACE, name);
    const written = rowsOf(versions, { prefix: PREFIX, state, formerOf, leaseOf: () => null }, 1);
    for (const write of written) {
      const { key, value } = write;
      if (isTransaction(write)) applyTransaction(write, this.revision, 0, this.store);
      else this.store.put(0, { key, value: value!, version: this.revision });
    }
    this.rows.onCommitted(written);
    for (const version of versions) {
      this.versions.set(version.key, [...(this.versions.get(version.key) ?? []), version]);
    }
  }

  /** Returns the version as it was after a transaction. */
  at(key: string, revision: Revision): KeyVersion | undefined {
    const version = this.versions.get(key)?.findLast(({ modified }) => modified <= revision);
    return version?.value === null ? undefined : version;
  }
}

test('every former version is found, whatever was written, deleted and written again', () => {
  for (let seed = 1; seed <= 3; seed += 1) {
    const random = new Prng(seed);
    const model = new Model();
    const keys = ['a', 'b', '\0', '\0\0', 'hot'];
    for (let round = 0; round < 300; round += 1) {
      const changed = random.chance(0.7) ? ['hot'] : keys.filter(() => random.chance(0.4));
      const value = 'x'.repeat(random.pick([0, 10, 500, 1500]));
      const changes = changed.map((key) => [key, random.chance(0.1) ? null : value] as const);
      if (changes.length > 0) model.write(changes);
    }
    expect(model.rows.stateOf(SPACE, true).revision).toBe(model.revision);
    for (const key of keys) {
      for (let revision = 0; revision <= model.revision; revision += 1) {
        const found = model.former.at(SPACE, key, revision);
        const wanted = model.at(key, revision);
        expect([revision, found?.modified]).toEqual([revision, wanted?.modified]);
        expect(Buffer.compare(found?.value ?? toBytes(''), wanted?.value ?? toBytes(''))).toBe(0);
      }
    }
  }
});

test('a new primary finds the same state in the store', () => {
  const model = new Model();
  for (let round = 0; round < 300; round += 1) {
    model.write([[`k${round % 9}`, 'x'.repeat(round % 2 === 0 ? 100 : 1100)]]);
    if (round % 50 !== 0) continue;
    const known = model.rows.stateOf(SPACE, true);
    model.rows.clear();
    expect(model.rows.stateOf(SPACE, true)).toEqual(known);
  }
  expect(model.rows.stateOf(SPACE, true)).not.toEqual(NO_STATE);
});

test('the search for a version reads few blocks, however often the key was changed', () => {
  const model = new Model();
  for (let round = 0; round < 5000; round += 1) model.write([['hot', 'x'.repeat(100)]]);
  const { store } = model;
  const get = store.get.bind(store);
  let reads = 0;
  store.get = (...parts) => {
    reads += 1;
    return get(...parts);
  };
  for (const revision of [2, 3, 777, 4999]) {
    reads = 0;
    expect(model.former.at(SPACE, 'hot', revision)?.modified).toBe(revision);
    expect(reads).toBeLessThan(70);
  }
});

test('a replay of transactions leaves the same history', () => {
  const { store, rows } = new Model();
  const [first, second] = ['1', '2'].map((value, at) => {
    const version = versionAfter(null, 'a', toBytes(value), at + 1);
    const state = { ...rows.stateOf(SPACE, true), revision: at, block: at };
    const before = { prefix: PREFIX, state, formerOf: () => null, leaseOf: () => null };
    return rowsOf([version], before, 1).find(isTransaction)!;
  });
  applyTransaction(first!, 1, 0, store);
  applyTransaction(second!, 2, 0, store);
  const once = store.page(0, '', 10).records;
  applyTransaction(first!, 1, 0, store);
  applyTransaction(second!, 2, 0, store);
  expect(store.page(0, '', 10).records).toEqual(once);
});

test('a malformed record from another server is refused, and changes nothing', () => {
  const { store } = new Model();
  const version = versionAfter(null, 'a', toBytes('1'), 2);
  const before = { prefix: PREFIX, state: NO_STATE, formerOf: () => null, leaseOf: () => null };
  const write = rowsOf([version], before, 1).find(isTransaction)!;
  const random = new Prng(1);
  const apply = (value: Uint8Array) => () => applyTransaction({ ...write, value }, 1, 0, store);
  for (let length = 0; length < write.value.length; length += 1) {
    expect(apply(write.value.slice(0, length))).toThrow(DamagedBucket);
    const noise = Uint8Array.from({ length }, () => random.whole(0, 255));
    expect(apply(noise)).toThrow(DamagedBucket);
  }
  expect(store.buckets.size).toBe(0);
  expect(apply(write.value)).not.toThrow();
});

test('a record from another server with a name longer than any key is refused (R1)', () => {
  const { store } = new Model();
  const versions = ['a', 'b'.repeat(500_000)].map((key) => versionAfter(null, key, toBytes(''), 2));
  const before = { prefix: PREFIX, state: NO_STATE, formerOf: () => null, leaseOf: () => null };
  const write = rowsOf(versions, before, 1).find(isTransaction)!;
  expect(() => applyTransaction(write, 1, 0, store)).toThrow(DamagedBucket);
  expect(store.buckets.size).toBe(0);
});

test('changes after a state are found when the block of that state was removed meanwhile', () => {
  const model = new Model();
  model.write([['a', '1']]);
  const state = model.rows.stateOf(SPACE, true);
  model.write([['b', 'x'.repeat(2000)]]);
  model.store.remove(0, PREFIX + blockRow(2));
  expect(Array.from(model.former.changedSince(SPACE, state))).toEqual(['b']);
});
