import { expect, test } from '@jest/globals';

import { CacheBudget } from '../../../src/core/common/cache-budget.js';
import { KeptVersion } from '../../../src/core/common/kept-version.js';
import { LIMITS } from '../../../src/core/common/limits.js';
import { sizeOf } from '../../../src/core/common/operation.js';
import type { Change, KeyRange } from '../../../src/core/common/ordered.js';
import { pageOf, type Watcher, Watchers } from '../../../src/core/watches/watchers.js';
import { Slices } from '../../../src/core/protocol/slices.js';
import { ALL, asked, ordered, put, transaction } from '../ordered/namespace.js';

const UNSLICED = new Slices(Infinity, { route: () => undefined });

/** Returns watchers whose caches may have 32 MiB. */
function budgeted(): { readonly watchers: Watchers; readonly budget: CacheBudget } {
  const budget = new CacheBudget(32 * 1024 * 1024);
  return { watchers: new Watchers(UNSLICED, budget), budget };
}

function changeOf(revision: number, bytes = 1): Change {
  const numbers = { created: revision, modified: revision, writes: 1, lease: 0 };
  return { revision, versions: [{ key: 'a', value: new Uint8Array(bytes), ...numbers }] };
}

test('transactions are kept without gaps, and neither too many nor too large ones', () => {
  const { watchers, budget } = budgeted();
  expect(watchers.since('p', 0, 1)).toBeNull();
  for (let revision = 5; revision <= 12_000; revision += 1) {
    watchers.onCommitted('p', changeOf(revision), () => undefined);
  }
  expect(watchers.since('p', 3, 12_000)).toBeNull();
  const kept = watchers.since('p', 11_990, 12_000);
  expect(kept?.map(({ revision }) => revision)).toEqual(
    Array.from({ length: 10 }, (_, at) => 11_991 + at),
  );
  // One more is in the store, and not here yet.
  expect(watchers.since('p', 11_990, 12_001)).toBeNull();
  for (let revision = 12_001; revision <= 12_050; revision += 1) {
    watchers.onCommitted('p', changeOf(revision, 1024 * 1024), () => undefined);
  }
  budget.trim();
  expect(watchers.since('p', 12_010, 12_050)).toBeNull();
  expect(watchers.since('p', 12_049, 12_050)).toHaveLength(1);
});

test.each(['memory', 'the store'])('large transactions come one by one from %s', (place) => {
  const cluster = ordered();
  const value = 'x'.repeat(1024 * 1024);
  for (let round = 0; round < 3; round += 1) {
    cluster.run(1, asked(transaction([put('a', value), put(`b${round}`, value)])));
  }
  if (place === 'the store') {
    const { view } = cluster.node(1).machine;
    const [row] = view.logs.values();
    const next = { ...row!, epoch: 3, replicas: [2, 1, 3] };
    const table = { rows: [next], logs: new Map([[next.log, next]]) };
    cluster.adopt({ ...view, epoch: 3, ...table });
    cluster.pass(1000);
  }
  const seen: number[] = [];
  const replaced: (string[] | undefined)[] = [];
  for (let after = 0; after < 4;) {
    const watch = { type: 'changes', range: ALL, after, waitMs: 100, previous: true } as const;
    const answer = cluster.run(place === 'memory' ? 1 : 2, asked(watch))!.ordered!;
    const parts = answer.changes.flatMap(({ versions, previous = [] }) => [versions, previous]);
    const bytes = parts.reduce((sum, part) => sum + sizeOf(part), 0);
    replaced.push(...answer.changes.map((change) => change.previous?.map(({ key }) => key)));
    expect(bytes).toBeLessThanOrEqual(LIMITS.getrBytes);
    seen.push(...answer.changes.map(({ revision }) => revision));
    expect(answer.revision).toBeGreaterThan(after);
    after = answer.revision;
  }
  expect(seen).toEqual([2, 3, 4]);
  expect(replaced).toEqual([[], ['a'], ['a']]);
});

test.each(['memory', 'the store'])('watchers share an event from %s and its encoding', (place) => {
  const cluster = ordered();
  const watch = (range: KeyRange, after: number): number =>
    cluster.submit(1, asked({ type: 'changes', range, after, waitMs: 100, previous: true }));
  if (place === 'memory') watch(ALL, 0);
  for (const value of ['1', '2']) cluster.run(1, asked(transaction([put('a', value)])));
  const requests = [ALL, { start: 'a', end: 'b' }].map((range) => watch(range, 2));
  cluster.settle();
  const [one, other] = requests.map((request) => {
    const { versions, previous } = cluster.results.get(request)!.ordered!.changes[0]!;
    return [...versions, ...previous!];
  });
  expect(one!.map((version) => version instanceof KeptVersion)).toEqual([true, true]);
  expect(one!.map((version, at) => version === other![at])).toEqual([true, true]);
});

test('a range notes its latest changes between requests, until it is not watched any more', () => {
  const { watchers, budget } = budgeted();
  const at = (after: number) =>
    ({ space: { prefix: 'p' }, range: ALL, after, untilMs: 0 }) as Watcher;
  watchers.answered(at(0), 4);
  expect([watchers.noted(at(3)), watchers.noted(at(4))]).toEqual([null, []]);
  for (let revision = 5; revision <= 300; revision += 1) {
    watchers.onCommitted('p', changeOf(revision), () => undefined);
  }
  for (let after = 4; after <= 300; after += 1) {
    expect([undefined, 300 - after]).toContain(watchers.noted(at(after))?.length);
  }
  expect([watchers.noted(at(4)), watchers.noted(at(298))]).toEqual([null, [299, 300]]);
  watchers.takeDue(60_000);
  expect(watchers.noted(at(298))).toBeNull();
  watchers.end();
  expect(budget.bytes).toBe(0);
});

test('a full budget drops idle ranges, and none for which a request waits', () => {
  const budget = new CacheBudget(0);
  const watchers = new Watchers(UNSLICED, budget);
  const of = (start: string) =>
    ({ space: { prefix: 'p' }, range: { start, end: '' }, after: 0, untilMs: 0 }) as Watcher;
  const [idle, waiting] = [of('b'), of('a')];
  watchers.answered(idle, 0);
  watchers.add(waiting);
  budget.trim();
  expect([watchers.noted(idle), watchers.noted(waiting)]).toEqual([null, []]);
  const told: Watcher[] = [];
  watchers.onCommitted('p', changeOf(1), (watcher) => told.push(watcher));
  budget.trim();
  expect([told, watchers.noted(waiting), budget.bytes]).toEqual([[waiting], null, 0]);
});

test('replaced values that are too large for one answer are left out', () => {
  const cluster = ordered();
  cluster.run(1, asked({ type: 'grant', lease: 7, ttlMs: 60_000 }));
  const value = 'x'.repeat(1024 * 1024);
  const keys = ['a', 'b', 'c', 'd'];
  for (const key of keys) cluster.run(1, asked(transaction([put(key, value, 7)])));
  cluster.submit(1, asked({ type: 'revoke', lease: 7 }));
  cluster.pass(300);
  const watch = { type: 'changes', range: ALL, after: 5, waitMs: 100, previous: true } as const;
  const [ended] = cluster.run(1, asked(watch))!.ordered!.changes;
  const found = ended?.previous?.map(({ key, value: bytes }) => [key, bytes?.length ?? null]);
  expect(found).toEqual([
    ['a', 2 ** 20],
    ['b', 2 ** 20],
    ['c', null],
    ['d', null],
  ]);
});

test('the changes of all namespaces together have one limit of memory', () => {
  const { watchers, budget } = budgeted();
  const spaces = Array.from({ length: 40 }, (_, at) => `p${at}`);
  for (const prefix of spaces) {
    watchers.since(prefix, 0, 0);
    watchers.onCommitted(prefix, changeOf(1, 1024 * 1024), () => {});
  }
  budget.trim();
  const kept = spaces.filter((prefix) => watchers.since(prefix, 0, 1) !== null);
  // 32 MiB, and each change has a little more than 1 MiB.
  expect(kept).toHaveLength(31);
});

test('tiny versions count by their number, in memory and in pages', () => {
  const { watchers, budget } = budgeted();
  watchers.since('p', 0, 0);
  const [version] = changeOf(1).versions;
  const versions = Array.from({ length: 10_000 }, () => version!);
  const all = Array.from({ length: 100 }, (_, at) => ({ revision: at + 1, versions }));
  for (const change of all) watchers.onCommitted('p', change, () => undefined);
  budget.trim();
  expect(watchers.since('p', 80, 100) === null).toBe(true);
  expect(pageOf(all, ALL, 100).upTo).toBe(1);
});

test('an answer has a limited number of tiny versions, so that it fits into a message', () => {
  const cluster = ordered();
  const watch = (after: number) =>
    asked({ type: 'changes', range: ALL, after, waitMs: 100, previous: false });
  cluster.submit(1, watch(0));
  const steps = Array.from({ length: 256 }, (_, at) => put(String(at), ''));
  for (let round = 0; round < 70; round += 1) cluster.run(1, asked(transaction(steps)));
  const first = cluster.run(1, watch(0))!.ordered!;
  expect(first.revision).toBeLessThan(70);
  const second = cluster.run(1, watch(first.revision))!.ordered!;
  expect(first.changes.length + second.changes.length).toBe(70);
});
