import { Buffer } from 'node:buffer';

import { expect, test } from '@jest/globals';

import { Prng } from '../../../src/tools/checkers/prng.js';
import { CacheBudget } from '../../../src/core/common/cache-budget.js';
import { RunsResult } from '../../../src/core/common/kept-run.js';
import type { KeyVersion } from '../../../src/core/common/ordered.js';
import { NewestKeys } from '../../../src/core/ordered/newest-keys.js';
import { NewestReader } from '../../../src/core/ordered/newest-reader.js';
import type { NamedRow } from '../../../src/core/ordered/range-reader.js';
import { rowOf } from './namespace.js';
import { sweep } from '../../support/suite.js';

const stateOf = () => ({ rangeTombstone: null });

function versionOf(key: string, modified: number, isDeleted = false): KeyVersion {
  const value = isDeleted ? null : Uint8Array.of(modified % 256);
  return { key, value, created: 1, modified, writes: 1, lease: 0 };
}

test('keys that change while their range is taken into memory are as they are afterwards', () => {
  const space = { bucket: 0, prefix: 'p' };
  const newest = new Map([['b', versionOf('b', 7)]]);
  const pages: ((rows: readonly NamedRow[], hasMore: boolean) => void)[] = [];
  const page = (_space: unknown, _after: string, done: (typeof pages)[0]) => pages.push(done);
  const rows = { stateOf, versionOf: (_space: unknown, key: string) => newest.get(key) };
  const reader = new NewestReader(rows as never, { page } as never, new CacheBudget(1e6));
  const loaded: boolean[] = [];
  reader.load(space, '', (isLoaded) => loaded.push(isLoaded));
  // `a` is deleted and `b` is written. The page shows them as they were before.
  reader.onCommitted('p', { revision: 7, versions: [versionOf('a', 7, true), versionOf('b', 7)] });
  const before = ['a', 'b', 'c'].map((key) => {
    return { name: key, bytes: rowOf(versionOf(key, 1)) };
  });
  pages[0]!(before, false);
  const found: string[] = [];
  const visit = ({ key, modified }: KeyVersion) => found.push(`${key}${modified}`) > 0;
  expect(reader.read(space, { start: '', end: '' }, visit)).toBeNull();
  expect([loaded, found]).toEqual([[true], ['b7', 'c1']]);
});

test('all namespaces together have one limit of memory', () => {
  const page = (_space: unknown, _after: string, done: (rows: [], hasMore: boolean) => void) =>
    done([], false);
  const budget = new CacheBudget(10_000);
  const reader = new NewestReader({ stateOf } as never, { page } as never, budget);
  const spaces = Array.from({ length: 100 }, (_, at) => ({ bucket: 0, prefix: `p${at}` }));
  const all = { start: '', end: '' };
  for (const space of spaces) {
    reader.load(space, '', () => {});
    const versions = Array.from({ length: 10 }, (_, at) => versionOf(`${at}`, 1));
    reader.onCommitted(space.prefix, { revision: 1, versions });
    budget.trim();
  }
  const known = spaces.filter((space) => reader.read(space, all, () => true) === null);
  // Each of them has about 3,300 bytes.
  expect(known).toHaveLength(3);
  reader.end();
  expect(budget.bytes).toBe(0);
});

test('ranges are as in a model, whatever was loaded, changed and left out', () => {
  let fromRuns = 0;
  for (let seed = 1; seed <= sweep(5); seed += 1) {
    const random = new Prng(seed);
    // With little memory, parts are removed all the time.
    const budget = new CacheBudget(random.pick([20_000, 100_000, 1e9]));
    const keys = new NewestKeys<KeyVersion>(budget);
    const model = new Map<string, KeyVersion>();
    const keyFrom = (): string => String(random.whole(0, 2000)).padStart(4, '0');
    const within = (start: string, end: string): KeyVersion[] =>
      Array.from(model.values())
        .filter(({ key }) => key >= start && (end === '' || key < end))
        .toSorted((one, other) => (one.key < other.key ? -1 : 1));
    for (let step = 1; step <= 1500; step += 1) {
      budget.trim();
      if (random.chance(0.7)) {
        const version = versionOf(keyFrom(), step, random.chance(0.2));
        if (version.value === null) model.delete(version.key);
        else model.set(version.key, version);
        keys.change(version.key, version.value === null ? null : version);
        continue;
      }
      const [start, end] = [keyFrom(), keyFrom()].toSorted() as [string, string];
      const range = { start, end: random.chance(0.1) ? '' : end };
      const limit = random.whole(1, 200);
      const found: KeyVersion[] = [];
      const missing = keys.read(range, (version) => {
        found.push(version);
        return found.length < limit;
      });
      const wanted = within(start, missing ?? range.end).slice(0, limit);
      expect(found).toEqual(wanted);
      // Parts that are read again and again become runs.
      const runs = Array.from({ length: 10 }, () => keys.runs(range, limit)).at(-1)!;
      if (runs !== null) {
        expect(new RunsResult(runs.parts).versions).toEqual(wanted);
        expect(runs.hasMore).toBe(within(start, range.end).length > limit);
        fromRuns += 1;
      }
      if (missing === null) continue;
      // A page ends after one of its keys, or at the end of all.
      const page = within(missing, '').slice(0, random.whole(1, 300));
      const isLast = page.at(-1) === within(missing, '').at(-1);
      keys.add({ start: missing, end: isLast ? '' : `${page.at(-1)!.key}\0` }, page);
    }
    keys.shrinkTo(0);
    expect([budget.bytes, keys.read({ start: '', end: '' }, () => true)]).toEqual([0, '']);
  }
  expect(fromRuns).toBeGreaterThan(sweep(100));
});

const MIB = 2 ** 20;

test('large values that replace small ones do not exceed the memory for ranges', () => {
  const budget = new CacheBudget(16 * MIB);
  const keys = new NewestKeys(budget);
  // A scan of an empty namespace.
  keys.add({ start: '', end: '' }, []);
  const value = new Uint8Array(MIB);
  for (let at = 0; at < 100; at += 1) keys.change(`file-${at}`, { key: `file-${at}`, value });
  expect(keys.bytes / MIB).toBeGreaterThan(100);
  budget.trim();
  expect(keys.bytes / MIB).toBeLessThan(16);
  expect(keys.bytes / MIB).toBeGreaterThan(4);
});

test('a short value does not keep the message in memory in which it arrived', () => {
  const keys = new NewestKeys(new CacheBudget(MIB));
  keys.add({ start: '', end: '' }, []);
  // `slice` of a Buffer does not copy.
  const message = Buffer.alloc(MIB);
  keys.change('key', { key: 'key', value: message.subarray(0, 100) });
  const found: number[] = [];
  keys.read({ start: '', end: '' }, ({ value }) => found.push(value!.buffer.byteLength) > 0);
  expect(found).toEqual([100]);
});

test('the memory of a queue follows the keys that exist, not those that have passed', () => {
  const keys = new NewestKeys(new CacheBudget(MIB));
  keys.add({ start: '', end: '' }, []);
  const keyOf = (number: number): string => `jobs/${String(number).padStart(9, '0')}`;
  const [value, backlog] = [new Uint8Array(1), 2000];
  const bytes: number[] = [];
  for (let number = 1; number <= 40 * 512; number += 1) {
    keys.change(keyOf(number), { key: keyOf(number), value });
    if (number > backlog) keys.change(keyOf(number - backlog), null);
    if (number % (20 * 512) === 0) bytes.push(keys.bytes);
  }
  expect(bytes[1]).toBe(bytes[0]);
  const found: string[] = [];
  expect(keys.read({ start: '', end: '' }, ({ key }) => found.push(key) > 0)).toBeNull();
  expect([found.length, found[0]]).toEqual([backlog, keyOf(40 * 512 - backlog + 1)]);
});

test('reads of many adjacent ranges without keys leave one part', () => {
  const keys = new NewestKeys(new CacheBudget(MIB));
  const keyOf = (number: number): string => String(number).padStart(4, '0');
  keys.add({ start: keyOf(1000), end: '' }, []);
  const { bytes } = keys;
  for (let number = 999; number > 0; number -= 1) keys.add({ start: keyOf(number), end: '' }, []);
  expect(keys.bytes).toBe(bytes);
});
