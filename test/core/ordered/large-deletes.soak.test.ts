// Deletes of more keys than one entry lists: range tombstones and their sweeps.
import { afterEach, expect, jest, test } from '@jest/globals';

import { deletedKeysOf } from '../../../src/client/ordered/deleted-keys.js';
import { Code } from '../../../src/core/common/codes.js';
import { LIMITS } from '../../../src/core/common/limits.js';
import { type KeyRange, only, PLAIN_READ, type Step } from '../../../src/core/common/ordered.js';
import { FormerVersions } from '../../../src/core/ordered/former-versions.js';
import { Row } from '../../../src/core/ordered/rows.js';
import { entryBytes } from '../../../src/core/protocol/entry.js';
import { changesIn, isTransaction } from '../../../src/core/records/history-block.js';
import { type Cluster, entriesIn, text } from '../cluster.js';
import { rowOf, viewOf } from '../views.js';
import {
  ALL,
  answerOf,
  asked,
  holdSweeps,
  keysOf,
  ordered,
  PREFIX,
  put,
  read,
  settled,
  stateOf,
  transaction,
} from './namespace.js';

const KEYS = 3000;
const RANGE = { start: 'k', end: 'l' };
const LARGE = 'v'.repeat(2000);
/** Longer than any sweep of these tests. */
const SWEEP_MS = 800;

afterEach(() => {
  jest.restoreAllMocks();
});

const nameOf = (at: number): string => `k${String(at).padStart(6, '0')}`;
const removal = (range: KeyRange = RANGE): Step => ({ type: 'delete', range, countOnly: true });

/** Has the keys `a` and `z` beside those of the range, of which the first has a large value. */
function filled(keys = KEYS, value = 'old'): Cluster {
  const cluster = ordered();
  settled(cluster, asked(transaction([put('a', ''), put('z', '')])));
  for (let first = 0; first < keys; first += 250) {
    const steps = Array.from({ length: 250 }, (_, at) => {
      return put(nameOf(first + at), first + at === 0 ? LARGE : value);
    });
    settled(cluster, asked(transaction(steps)));
  }
  return cluster;
}

function countOf(cluster: Cluster, revision = 0): number | undefined {
  const options = { ...PLAIN_READ, countOnly: true, revision };
  return settled(cluster, asked({ type: 'read', range: ALL, options }))?.ordered?.results[0]?.count;
}

function rowsIn(cluster: Cluster, start: string, server = 1): number {
  const { records } = cluster.node(server).store.page(0, PREFIX, Infinity);
  return records.filter(({ key }) => key.startsWith(PREFIX + start)).length;
}

test('a large delete is one revision at once, and reads and writes continue during its sweep', () => {
  const cluster = filled();
  // Fills the caches of counts and of keys.
  expect([countOf(cluster), keysOf(settled(cluster, asked(read()))).length]).toEqual([3002, 1000]);
  const release = holdSweeps();
  const steps = [put(nameOf(1), 'lost'), removal(), put(nameOf(2), 'new'), read() as Step];
  const { revision, results } = settled(cluster, asked(transaction(steps)))!.ordered!;
  expect(results[1]).toEqual({ versions: [], count: KEYS });
  expect(results[3]!.versions.map(({ key }) => key)).toEqual(['a', nameOf(2), 'z']);
  expect(settled(cluster, asked(transaction([put(nameOf(3), 'later')])))?.ordered).toMatchObject({
    revision: revision + 1,
    results: [{ count: 0 }],
  });
  const seen = () => [
    keysOf(settled(cluster, asked(read()))),
    [revision - 1, revision, 0].map((at) => countOf(cluster, at)),
    text(settled(cluster, cluster.get(PREFIX + nameOf(4)))),
    settled(cluster, asked(read(RANGE, revision - 1, 4)))?.ordered?.results[0]?.versions.map(
      ({ value }) => Buffer.from(value!).toString(),
    ),
  ];
  const wanted = [
    ['a', nameOf(2), nameOf(3), 'z'],
    [3002, 3, 4],
    null,
    [LARGE, 'old', 'old', 'old'],
  ];
  expect([seen(), rowsIn(cluster, 'k')]).toEqual([wanted, KEYS]);
  release();
  cluster.pass(SWEEP_MS);
  expect([seen(), rowsIn(cluster, 'k'), rowsIn(cluster, 'k', 2)]).toEqual([wanted, 2, 2]);
  expect(Math.max(...entriesIn(cluster.node(1).log).map(entryBytes))).toBeLessThan(100_000);
});

test('a new primary continues the sweep, and answers a retry without counting again (D4)', () => {
  const cluster = filled();
  const release = holdSweeps();
  const operation = asked(transaction([removal()]));
  const first = settled(cluster, operation)!.ordered!;
  settled(cluster, asked(transaction([put(nameOf(7), 'later')])));
  const { namespaces } = cluster.node(1).machine.view;
  cluster.adopt({ ...viewOf(3, rowOf(3, [2, 3, 1]), [1, 2, 3]), namespaces });
  cluster.pass(1000);
  release();
  cluster.pass(SWEEP_MS);
  expect(rowsIn(cluster, 'k', 2)).toBe(1);
  const scans = jest.spyOn(cluster.node(2), 'scan');
  expect(answerOf(cluster, 2, operation)?.ordered).toEqual(first);
  expect(scans.mock.calls.length).toBeLessThan(16);
  expect(keysOf(answerOf(cluster, 2, asked(read())))).toEqual(['a', nameOf(7), 'z']);
});

test('a watcher finds each deleted key of its range once, with its value (W1)', async () => {
  const cluster = filled();
  const { revision } = settled(
    cluster,
    asked(transaction([removal(), put(nameOf(9), 'new')])),
  )!.ordered!;
  const range = { start: nameOf(5), end: 'zz' };
  const watch = { type: 'changes', range, after: revision - 1, waitMs: 0, previous: true } as const;
  const [change] = settled(cluster, asked(watch))!.ordered!.changes;
  expect(change).toMatchObject({
    versions: [{ key: nameOf(9) }],
    deleted: [{ ...range, end: 'l' }],
  });
  const keys: string[] = [];
  const pages = deletedKeysOf(change!, true, async (request) => settled(cluster, asked(request))!);
  for await (const { versions, previous } of pages) {
    keys.push(...versions.map(({ key }) => key));
    expect(previous!.map(({ value }) => value!.length)).toEqual(versions.map(() => 3));
  }
  const all = Array.from({ length: KEYS }, (_, at) => nameOf(at));
  expect(keys).toEqual(all.slice(5).filter((key) => key !== nameOf(9)));
});

test('a page of a deleted range does not scan the rest of it', () => {
  const cluster = filled();
  const { revision } = settled(cluster, asked(transaction([removal()])))!.ordered!;
  cluster.pass(SWEEP_MS);
  const scans = jest.spyOn(cluster.node(1), 'scan');
  expect(keysOf(settled(cluster, asked(read(RANGE, revision - 1, 100))))).toHaveLength(100);
  const ends = scans.mock.calls.map(([, { end }]) => end);
  expect(ends.filter((end) => end === '' || end > PREFIX + nameOf(500))).toEqual([]);
});

test('a range that a large delete has emptied is read without its hidden rows', () => {
  const cluster = filled();
  holdSweeps();
  settled(cluster, asked(transaction([removal()])));
  const scans = jest.spyOn(cluster.node(1), 'scan');
  expect(keysOf(settled(cluster, asked(read(RANGE))))).toEqual([]);
  const starts = scans.mock.calls.map(([, { start }]) => start);
  expect(starts.filter((start) => start.startsWith(`${PREFIX}k0`))).toEqual([]);
  settled(cluster, asked(transaction([put(nameOf(7), 'new')])));
  expect(keysOf(settled(cluster, asked(read(RANGE))))).toEqual([nameOf(7)]);
});

test.each([false, true])(
  'new keys are found without the hidden rows, in reverse: %s',
  (isReverse) => {
    const cluster = filled();
    holdSweeps();
    const added = Array.from({ length: 50 }, (_, at) => nameOf(60 * at));
    const steps = [removal(), ...added.map((key) => put(key, 'new'))];
    const { revision } = settled(cluster, asked(transaction(steps)))!.ordered!;
    settled(cluster, asked(transaction([removal(only(nameOf(60))), put(nameOf(61), 'later')])));
    const lookups = jest.spyOn(FormerVersions.prototype, 'at');
    const options = { ...PLAIN_READ, revision, isReverse };
    const keys = keysOf(settled(cluster, asked({ type: 'read', range: ALL, options })));
    expect(isReverse ? keys.toReversed() : keys).toEqual(['a', ...added, 'z']);
    expect(lookups.mock.calls.length).toBeLessThan(100);
  },
);

test('a second large delete waits for the sweep, while leases are renewed and end', () => {
  const cluster = filled();
  for (const lease of [7, 8]) settled(cluster, asked({ type: 'grant', lease, ttlMs: 500 }));
  const leased = [put(nameOf(1), '', 7), put('b', '', 7), put(nameOf(2), '', 8), put('c', '', 8)];
  settled(cluster, asked(transaction(leased)));
  const release = holdSweeps();
  settled(cluster, asked(transaction([removal({ start: 'k', end: nameOf(1500) })])));
  const second = cluster.submit(1, asked(transaction([removal()])));
  const inspection = cluster.submit(1, asked({ type: 'timeToLive', lease: 7, withKeys: true }));
  for (let round = 0; round < 8; round += 1)
    answerOf(cluster, 1, asked({ type: 'renew', leases: [7] }));
  expect(keysOf(settled(cluster, asked(read({ start: 'b', end: 'k' }))))).toEqual(['b']);
  expect([second, inspection].map((one) => cluster.results.has(one))).toEqual([false, false]);
  release();
  cluster.pass(SWEEP_MS / 2);
  expect(cluster.results.get(second)?.ordered?.results[0]?.count).toBe(1500);
  expect(cluster.results.get(inspection)?.ordered?.leases[0]?.held).toEqual(['b']);
  expect(rowsIn(cluster, Row.held)).toBe(1);
});

test('a sweep on slow replicas pauses after each part, unless a request waits for it (H2)', () => {
  const ticksOf = (isAwaited: boolean): number => {
    const cluster = filled();
    const release = holdSweeps();
    settled(cluster, asked(transaction([removal({ start: 'k', end: nameOf(1500) })])));
    const { store } = cluster.node(1);
    const scan = store.scan.bind(store);
    jest.spyOn(store, 'scan').mockImplementation((request) => {
      cluster.now += 40;
      return scan(request);
    });
    release();
    cluster.pass(1);
    if (isAwaited) cluster.submit(1, asked(transaction([removal()])));
    let ticks = 0;
    for (; rowsIn(cluster, 'k') > 1500 && ticks < 100; ticks += 1) cluster.pass(1);
    return ticks;
  };
  expect([ticksOf(false), ticksOf(true)]).toEqual([5, 2]);
});

test('a compaction removes the rows of deleted keys in small entries (H2)', () => {
  const cluster = filled(KEYS, 'v'.repeat(400));
  for (let first = 0; first < KEYS; first += 50) {
    const range = { start: nameOf(first), end: nameOf(first + 50) };
    settled(cluster, asked(transaction([removal(range)])));
  }
  const { revision } = settled(cluster, asked(transaction([put('a', '')])))!.ordered!;
  const before = entriesIn(cluster.node(1).log).length;
  settled(cluster, asked({ type: 'compact', revision }));
  cluster.pass(SWEEP_MS);
  const entries = entriesIn(cluster.node(1).log).slice(before);
  const rows = entries.map((entry) => entry.transaction?.writes.length ?? 0);
  expect(rows.reduce((sum, one) => sum + one)).toBeGreaterThan(KEYS);
  expect(Math.max(...rows)).toBeLessThan(700);
});

test('a compaction leaves only the deleted names, even before the sweep, and the next one none', () => {
  const cluster = filled();
  const release = holdSweeps();
  const { revision } = settled(cluster, asked(transaction([removal()])))!.ordered!;
  settled(cluster, asked({ type: 'compact', revision }));
  cluster.pass(SWEEP_MS);
  release();
  settled(cluster, asked(transaction([put(nameOf(2), 'later')])));
  cluster.pass(2000);
  const { records } = cluster.node(1).store.page(0, PREFIX, Infinity);
  const parts = records.filter(({ key }) => key.startsWith(PREFIX + Row.part));
  expect(parts.map(({ value }) => Buffer.from(value).includes('old'))).toEqual(
    Array(13).fill(false),
  );
  expect(rowsIn(cluster, Row.value)).toBe(0);
  settled(cluster, asked({ type: 'compact', revision: revision + 1 }));
  cluster.pass(2000);
  expect([Row.deleted, Row.part, Row.value, 'k'].map((start) => rowsIn(cluster, start))).toEqual([
    0, 0, 0, 1,
  ]);
  expect(stateOf(cluster).rangeTombstone).toBeNull();
});

test('a watch at the compacted revision names exactly the keys that existed before (W1)', () => {
  const cluster = filled(250);
  settled(cluster, asked(transaction([put('gone', '')])));
  settled(cluster, asked(transaction([removal(only('gone'))])));
  const puts = ['a', 'gone', 'new'].map((key) => put(key, ''));
  const { revision } = settled(
    cluster,
    asked(transaction([removal(only('a')), ...puts])),
  )!.ordered!;
  settled(cluster, asked({ type: 'compact', revision }));
  cluster.pass(1200);
  const watch = { type: 'changes', range: ALL, after: revision - 1, waitMs: 0 } as const;
  const [change] = answerOf(cluster, 1, asked({ ...watch, previous: true }))!.ordered!.changes;
  expect(change?.previous).toMatchObject([{ key: 'a', value: null }]);
});

test('a large delete on a full disk gives up the history, and stops copying values', () => {
  const cluster = filled(15_000, 'v'.repeat(1000));
  cluster.node(3).machine.diskSpace.note(3, true);
  cluster.pass(1200);
  const logged = entriesIn(cluster.node(1).log).length;
  const { revision } = settled(cluster, asked(transaction([removal()])))!.ordered!;
  cluster.pass(2000);
  expect(stateOf(cluster)).toMatchObject({ rangeTombstone: null, compacted: revision });
  cluster.pass(1200);
  expect([Row.deleted, Row.part, Row.value, 'k'].map((start) => rowsIn(cluster, start))).toEqual([
    0, 0, 0, 0,
  ]);
  const copied = entriesIn(cluster.node(1).log)
    .slice(logged)
    .flatMap(({ transaction: body }) => body?.writes.filter(isTransaction) ?? [])
    .flatMap(changesIn)
    .filter(({ former }) => former.length > 1000);
  expect(copied.length).toBeLessThan(10_000);
});

test('a large delete of small keys on a full disk keeps the history', () => {
  const cluster = filled(20_000);
  cluster.node(3).machine.diskSpace.note(3, true);
  cluster.pass(1200);
  settled(cluster, asked(transaction([removal()])));
  cluster.pass(2000);
  expect(stateOf(cluster)).toMatchObject({ rangeTombstone: null, compacted: 0 });
});

test('deletes on a full disk keep the history while it grows little, and then displace it', () => {
  const cluster = ordered();
  const value = 'v'.repeat(1024 * 1024);
  for (let at = 0; at < 12; at += 1) settled(cluster, asked(transaction([put(nameOf(at), value)])));
  cluster.node(3).machine.diskSpace.note(3, true);
  cluster.pass(1200);
  const remove = (from: number, to: number): number => {
    for (let at = from; at < to; at += 1) {
      settled(cluster, asked(transaction([removal(only(nameOf(at)))])));
      cluster.pass(SWEEP_MS);
    }
    return stateOf(cluster).compacted;
  };
  expect(remove(0, 6)).toBe(0);
  expect(remove(6, 12)).toBeGreaterThan(0);
  expect(stateOf(cluster).historyBytes).toBeLessThan(9 * 1024 * 1024);
});

test('a delete that would return too many keys is refused, and changes nothing', () => {
  const cluster = filled(LIMITS.orderedKeys + 250);
  const remove = (start: string) =>
    settled(cluster, asked(transaction([{ type: 'delete', range: { start, end: 'l' } }])));
  expect(remove('k')?.code).toBe(Code.TooLarge);
  expect(remove(nameOf(250))?.ordered?.results[0]?.versions).toHaveLength(LIMITS.orderedKeys);
  expect(countOf(cluster)).toBe(252);
});

test('a paged delete returns any number of keys, the rest at the revision before', () => {
  const cluster = filled(LIMITS.orderedKeys + 250);
  const success = [{ type: 'delete', range: { start: 'k', end: 'l' } }] as const;
  const request = {
    type: 'transact',
    conditions: [],
    success,
    failure: [],
    isPaged: true,
  } as const;
  const { revision, results } = settled(cluster, asked(request))!.ordered!;
  expect(results[0]).toMatchObject({ count: LIMITS.orderedKeys + 250, restAt: revision - 1 });
});
