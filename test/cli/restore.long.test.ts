// Backups from the rows of one cluster through a stream of blocks into another one.
import { PassThrough } from 'node:stream';

import { describe, expect, test } from '@jest/globals';

import { Backup } from '../../src/cli/backup/backup.js';
import { blocksOf } from '../../src/cli/backup/blocks.js';
import { ClusterSnapshot } from '../../src/cli/backup/cluster-snapshot.js';
import { type Contents, recordsIn, verify } from '../../src/cli/backup/contents.js';
import { targetsOf, usersOf, versionFloorOf } from '../../src/cli/backup/restore-plan.js';
import { partOf } from '../../src/cli/backup/restore.js';
import { type BackupSource, streamSink } from '../../src/cli/backup/storage.js';
import { FAKE_INTERNALS } from '../../src/client/internal.js';
import { Code } from '../../src/core/common/codes.js';
import { Operation } from '../../src/core/common/operation.js';
import { OperationKind } from '../../src/core/common/operation-kinds.js';
import { HOLD_MS, only, type OrderedRequest, RAISE } from '../../src/core/common/ordered.js';
import { type SnapshotRequest, SnapshotStep } from '../../src/core/common/snapshot.js';
import { blockRow, Row, valueRow } from '../../src/core/ordered/rows.js';
import { DamagedBucket, damageMark } from '../../src/core/protocol/outbox.js';
import { Right, type User } from '../../src/core/view/access.js';
import { DEFAULT_NAMESPACE, FIRST_ORDERED } from '../../src/core/view/namespace.js';
import { NO_VIEW, type View } from '../../src/core/view/view.js';
import { textOf } from '../../src/tools/checkers/ordered-model.js';
import type { Cluster } from '../core/cluster.js';
import * as fc from '../support/properties.js';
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
  SMALL_BLOCKS,
  stateOf,
  transaction,
} from '../core/ordered/namespace.js';

const NEWEST = 45;
const FLOOR = 1_000_000;

/** Has large values, deleted keys, a lease that has ended (8) and one that has not (7). */
function source(oldest = 0): Cluster {
  const cluster = ordered(SMALL_BLOCKS);
  // A new primary removes no history while reads may renew their holds.
  cluster.pass(HOLD_MS / 2);
  const ask = (request: OrderedRequest): unknown => cluster.run(1, asked(request));
  for (const lease of [7, 8]) ask({ type: 'grant', lease, ttlMs: 1000 });
  ask(transaction([put('\0', 'z'.repeat(2000)), put('held', '', 7), put('gone', '', 8)]));
  for (let at = 3; at < NEWEST; at += 1) {
    const value = String(at).repeat(at % 7 === 0 ? 1500 : 1);
    const deleted = { type: 'delete', range: only(`k${at % 5}`) } as const;
    ask(transaction([deleted, put(`k${at % 3}`, value), put('often', value)]));
  }
  ask({ type: 'revoke', lease: 8 });
  ask({ type: 'compact', revision: oldest });
  cluster.pass(100);
  return cluster;
}

function sourceOf(bytes: Buffer): BackupSource {
  async function* inPieces(): AsyncGenerator<Uint8Array> {
    for (let at = 0; at < bytes.length; at += 1000) yield bytes.subarray(at, at + 1000);
  }
  return { name: 'it', isRepeatable: true, read: inPieces };
}

/** Lets time pass only if the request waits, as for a sweep or a repair. */
function awaited(cluster: Cluster, operation: Operation) {
  const request = cluster.submit(1, operation);
  cluster.settle();
  if (!cluster.results.has(request)) cluster.pass(2000);
  return cluster.results.get(request);
}

/** Backs up into a pipe. `before` is called before each step. */
async function save(
  cluster: Cluster,
  before?: (step: SnapshotStep) => void,
  notes: string[] = [],
): Promise<Buffer> {
  const view = (): Promise<View> => Promise.resolve(cluster.node(1).machine.view);
  const snapshot = (bucket: number, request: SnapshotRequest): unknown => {
    before?.(request.step);
    const fields = { key: '', bucket, snapshot: request, limit: 4, timeoutMs: 5000 };
    const result = awaited(cluster, Operation.of({ kind: OperationKind.Snapshot, ...fields }));
    return Promise.resolve(result);
  };
  const client = { [FAKE_INTERNALS]: { view, wholeView: view, snapshot } } as never;
  const pipe = new PassThrough();
  const chunks = pipe.toArray();
  const interrupted = new AbortController().signal;
  const callbacks = {
    interrupted,
    onProgress: () => undefined,
    note: (text: string) => void notes.push(text),
  };
  await new Backup(client, streamSink('pipe', pipe), callbacks).run();
  return Buffer.concat(await chunks);
}

/** Returns the requests that restore the ordered namespace, and its present keys. */
async function partsOf(bytes: Buffer): Promise<{ parts: OrderedRequest[]; present: string[] }> {
  const { start } = await verify(sourceOf(bytes));
  const parts: OrderedRequest[] = [];
  const present: string[] = [];
  for await (const { block, end } of blocksOf(sourceOf(bytes))) {
    if (end <= start || block.history === undefined) continue;
    parts.push({ type: 'restore', ...partOf(block.history, 1) });
    present.push(...recordsIn(block).map(({ key, value }) => `${key} ${value.length}`));
  }
  return { parts, present: present.toSorted() };
}

async function restored(from: Cluster, versionFloor: number): Promise<Cluster> {
  const to = ordered();
  const { view } = to.node(1).machine;
  to.adopt({ ...view, epoch: 3, parameters: { ...view.parameters, versionFloor } });
  for (const part of (await partsOf(await save(from))).parts) {
    expect(awaited(to, asked(part))?.code).toBe(Code.Ok);
  }
  return to;
}

function watch(after: number, range = ALL): OrderedRequest {
  return { type: 'changes', range, after, waitMs: 10, previous: true };
}

/** Returns what reads at each revision and watches from there are answered. */
function answersOf(cluster: Cluster, last = NEWEST + 1): unknown[] {
  const requests = Array.from({ length: last + 1 }, (_, after) => [read(ALL, after), watch(after)]);
  return requests.flat().map((request) => {
    const { code, detail, ordered: answer } = cluster.run(1, asked(request)) ?? {};
    const { versions = [], previous = [] } = answer?.changes[0] ?? {};
    return [code, detail, [answer?.results[0]?.versions ?? [], versions, previous].map(textOf)];
  });
}

function rowsOf(cluster: Cluster): string[] {
  return cluster
    .node(1)
    .store.page(0, PREFIX, Infinity)
    .records.map(({ key }) => key);
}

test.each([0, 1, 2, 3])('large deletes are restored in the middle of a sweep (%i)', async (at) => {
  const [from, to] = [ordered(), ordered()];
  const ask = (request: OrderedRequest) => settled(from, asked(request))!.ordered!.revision;
  for (let first = 0; first < 2500; first += 250) {
    const names = Array.from({ length: 250 }, (_, index) => `${'ab'[index % 2]}${first + index}`);
    ask(transaction(names.map((key, index) => put(key, 'v'.repeat(index < 2 ? 2000 : 1)))));
  }
  const remove = (start: string) =>
    ask(transaction([{ type: 'delete', range: { start, end: `${start}~` }, countOnly: true }]));
  const first = remove('a');
  from.pass(400);
  const release = holdSweeps();
  remove('b');
  ask(transaction([put('b1', 'again')]));
  if (at > 0) ask({ type: 'compact', revision: first - 2 + at });
  const { parts, present } = await partsOf(await save(from).finally(release));
  expect(present).toEqual(['b1 5']);
  for (const part of parts) {
    const request = to.submit(1, asked(part));
    to.pass(400);
    expect(to.results.get(request)?.code).toBe(Code.Ok);
  }
  const [got, wanted] = [to, from].map((cluster) =>
    [-1, 0, 1, 2].map((later) => {
      const { code, ordered: answer } = settled(cluster, asked(read(ALL, first + later, 0)))!;
      return [code, textOf(answer?.results[0]?.versions ?? [])];
    }),
  );
  expect(got).toEqual(wanted);
});

test.each([0, 14, 17, NEWEST])('a history from revision %i on is restored', async (oldest) => {
  const [from, to] = [source(oldest), ordered(SMALL_BLOCKS)];
  expect(keysOf(to.run(1, asked(read())))).toEqual([]);
  const { parts, present } = await partsOf(await save(from));
  expect(present).toEqual(['\0 2000', 'held 0', 'k0 3000', 'k1 2', 'k2 2', 'often 2']);
  // Each attempt begins again and gets one part further.
  for (let count = 1; count <= parts.length; count += 1) {
    to.pass(1200);
    for (const part of parts.slice(0, count)) expect(to.run(1, asked(part))?.code).toBe(Code.Ok);
  }
  expect(answersOf(to)).toEqual(answersOf(from));
  const { leases } = to.run(1, asked({ type: 'leases', after: 0 }))!.ordered!;
  expect(leases).toMatchObject([{ lease: 7, ttlMs: 1000, keys: 1 }]);
  to.pass(900);
  expect(keysOf(to.run(1, asked(read())))).toContain('held');
  // Both end the lease as the same transaction, and are left with the same rows.
  const [left, wanted] = [to, from].map((cluster) => {
    cluster.pass(1200);
    cluster.run(1, asked({ type: 'compact', revision: NEWEST + 1 }));
    cluster.pass(100);
    return rowsOf(cluster);
  });
  expect(left).toEqual(wanted);
  expect(left).not.toContain(`${PREFIX}held`);
});

test('a key that the oldest transaction created again is known to have existed (W1)', async () => {
  let cluster = ordered();
  const removal = { type: 'delete', range: only('old') } as const;
  cluster.run(1, asked(transaction([put('old', '1')])));
  cluster.run(1, asked(transaction([put('new', ''), removal, put('old', '2')])));
  cluster.run(1, asked({ type: 'compact', revision: 3 }));
  // The second backup is one of a restored namespace.
  for (let round = 0; round < 2; round += 1) {
    cluster = await restored(cluster, 0);
    const [change] = cluster.run(1, asked(watch(2)))!.ordered!.changes;
    expect(change?.previous).toMatchObject([{ key: 'old', value: null }]);
  }
});

describe('the revisions that the lost cluster may have given out', () => {
  test.each([0, 14, NEWEST])('are skipped after a history from %i on', async (oldest) => {
    const from = source(oldest);
    const to = await restored(from, FLOOR);
    expect(answersOf(to, NEWEST - 1)).toEqual(answersOf(from, NEWEST - 1));
    const compacted = { code: Code.Compacted, version: FLOOR };
    for (const lost of [NEWEST + 1, FLOOR - 2]) {
      const inside = transaction([{ ...read(ALL, lost), type: 'read' } as never]);
      for (const request of [read(ALL, lost), watch(lost), inside]) {
        expect(answerOf(to, 1, asked(request))).toMatchObject(compacted);
      }
    }
    to.run(1, asked({ type: 'renew', leases: [7] }));
    expect(to.run(1, asked(transaction([put('new', '')])))?.ordered?.revision).toBe(FLOOR + 1);
    // A watcher that has seen nothing of the lost transactions continues.
    for (const after of [Math.max(oldest, 3), NEWEST, FLOOR - 1, FLOOR]) {
      const { changes } = to.run(1, asked(watch(after, only('new'))))!.ordered!;
      expect(changes).toMatchObject([{ revision: FLOOR + 1 }]);
    }
    expect(keysOf(to.run(1, asked(read(ALL, FLOOR))))).toEqual(keysOf(from.run(1, asked(read()))));

    const again = await restored(to, 2 * FLOOR);
    expect(again.run(1, asked(watch(FLOOR)))?.ordered?.changes).toHaveLength(1);
    expect(again.run(1, asked(watch(FLOOR + 2)))?.code).toBe(Code.Compacted);
    expect(keysOf(again.run(1, asked(read())))).toEqual(keysOf(to.run(1, asked(read()))));

    to.run(1, asked({ type: 'compact', revision: FLOOR + 1 }));
    to.pass(100);
    expect(stateOf(to)).toMatchObject({ trimmed: FLOOR + 1, historyBytes: 0 });
    expect(to.node(1).alarms).toEqual([]);
  });

  test('are skipped in a namespace that is in use, also again and again', () => {
    const cluster = source();
    const keys = keysOf(cluster.run(1, asked(read())));
    const raise = (versionFloor: number): void => {
      const { view } = cluster.node(1).machine;
      const parameters = { ...view.parameters, versionFloor };
      cluster.adopt({ ...view, epoch: view.epoch + 1, parameters });
      const part = { backup: 1, oldest: 0, keys: [], changes: [], leases: [], isLast: true };
      const request = cluster.submit(1, asked({ type: 'restore', ...part }));
      cluster.pass(1500);
      expect(cluster.results.get(request)?.ordered).toMatchObject({ revision: versionFloor });
    };
    cluster.run(1, asked({ type: 'revoke', lease: 7 }));
    const newest = stateOf(cluster).revision;
    cluster.submit(1, asked({ ...watch(newest), waitMs: 5000 } as OrderedRequest));
    raise(FLOOR);
    raise(2 * FLOOR);
    cluster.run(1, asked(transaction([put('held', '')])));
    const { changes } = cluster.run(1, asked(watch(newest)))!.ordered!;
    expect(changes).toMatchObject([{ revision: 2 * FLOOR + 1 }]);
    expect(answerOf(cluster, 1, asked(read(ALL, NEWEST - 1)))?.code).toBe(Code.Ok);
    raise(3 * FLOOR);
    for (const after of [newest, FLOOR, 2 * FLOOR]) {
      expect(answerOf(cluster, 1, asked(watch(after)))?.ordered?.changes).toEqual(changes);
    }
    for (const lost of [newest + 1, FLOOR + 1, 2 * FLOOR + 2]) {
      expect(answerOf(cluster, 1, asked(watch(lost)))?.code).toBe(Code.Compacted);
    }
    expect(keysOf(answerOf(cluster, 1, asked(read())))).toEqual(keys);
    cluster.run(1, asked({ type: 'compact', revision: 3 * FLOOR }));
    cluster.pass(100);
    expect(stateOf(cluster)).toMatchObject({ trimmed: 2 * FLOOR + 1, historyBytes: 0 });
  });

  test('are skipped by a restore that is under way, which a raise does not end', async () => {
    const cluster = ordered();
    cluster.run(1, asked((await partsOf(await save(source()))).parts[0]!));
    cluster.pass(100);
    expect(cluster.run(1, asked({ type: 'restore', ...RAISE }))?.code).toBe(Code.Ok);
    expect(cluster.run(1, asked(read()))?.detail).toMatch('being restored');
  });

  test('are skipped in a namespace that is created later', () => {
    const cluster = ordered();
    const { view } = cluster.node(1).machine;
    const space = { ...view.namespaces.get(FIRST_ORDERED)!, number: FIRST_ORDERED + 1 };
    const namespaces = new Map(view.namespaces).set(space.number, {
      ...space,
      firstRevision: FLOOR,
    });
    cluster.adopt({ ...view, epoch: 3, namespaces });
    const ask = (request: OrderedRequest) =>
      cluster.run(1, Object.assign(asked(request), { key: '\xff\xff\x80\x01' }));
    expect(ask(transaction([put('lock', '')]))?.ordered?.revision).toBe(FLOOR + 1);
    expect(ask(watch(0))?.ordered?.changes).toMatchObject([{ revision: FLOOR + 1 }]);
    expect(ask(watch(7))?.code).toBe(Code.Compacted);
  });

  test('rise with each restore, of any earlier backup and in any order', async () => {
    const step = fc.record({
      afterMs: fc.oneof(fc.integer({ min: 1, max: 20_000 }), fc.integer({ min: 1, max: 1e10 })),
      versionsPerMs: fc.nat(999),
      restores: fc.option(fc.nat()),
    });
    const property = fc.property(fc.array(step), (steps) => {
      let [version, nowMs] = [0, Date.UTC(2026, 11)];
      const backups = [{ version, createdMs: nowMs } as Contents];
      for (const { afterMs, versionsPerMs, restores } of steps) {
        nowMs += afterMs;
        version += afterMs * versionsPerMs;
        backups.push({ version, createdMs: nowMs } as Contents);
        if (restores === null) continue;
        const floor = versionFloorOf(backups[restores % backups.length]!, nowMs);
        expect(floor).toBeGreaterThan(version);
        version = floor;
      }
    });
    await fc.assert(property);
  });

  test('continue from those of the backup if a clock was wrong', () => {
    const createdMs = Date.UTC(2026, 11);
    const floorAt = (version: number, wallMs: number): number =>
      versionFloorOf({ version, createdMs } as Contents, wallMs);
    expect(floorAt(500, 0)).toBe(500 + 2 ** 36);
    expect(floorAt(2 ** 50, createdMs + 1000)).toBe(2 ** 50 + 2 ** 36 + 1e6);
  });
});

test.each([blockRow(2), blockRow(14), blockRow(42), Row.state, valueRow('often', 7)])(
  'a history without the row %j is reported, and its present keys are saved',
  async (row) => {
    const from = source();
    const keys = keysOf(from.run(1, asked(read())));
    from.node(1).store.remove(0, PREFIX + row);
    expect(await verify(sourceOf(await save(from)))).toMatchObject({ damaged: 1, records: 6 });
    expect(keysOf((await restored(from, FLOOR)).run(1, asked(read())))).toEqual(keys);
  },
);

test.each([
  ['often', 'key often'],
  [Row.state, 'the history'],
  [blockRow(42), 'the history'],
  [
    Row.rangeTombstone,
    'the last large delete of namespace ordered; the backup may therefore contain keys that were deleted',
  ],
])('a backup names the lost row %j, and has the intact keys (D7)', async (row, named) => {
  const from = source();
  const keys = keysOf(from.run(1, asked(read()))).filter((key) => key !== row);
  for (const { store } of from.nodes.values()) store.put(0, damageMark(PREFIX + row));
  from.node(1).machine.integrity.note(new DamagedBucket(0, 'damaged', PREFIX + row));
  from.pass(100);
  const notes: string[] = [];
  await save(from, undefined, notes);
  expect(notes).toContainEqual(expect.stringContaining(`because of damage: ${named}`));
  expect(keysOf((await restored(from, FLOOR)).run(1, asked(read())))).toEqual(keys);
});

test('a damaged key at the end of a page does not hide the keys before it', async () => {
  // The row of `b` is at its place, but its key has become `x`.
  const rows = [...'abcd'].map((place) => {
    const intact = { key: place, value: Buffer.from(place), version: 1 };
    return { place, record: place === 'b' ? damageMark('x') : intact };
  });
  const part = { buckets: [0], server: 1, sequence: 1, version: 1, clockMs: 0 };
  const snapshot = (_: number, { start }: SnapshotRequest): unknown => {
    const rest = rows.filter(({ place }) => place >= start).map(({ record }) => record);
    const page = { found: true, records: rest.slice(0, 2), more: rest.length > 2 };
    return Promise.resolve({ ...page, epoch: 1, snapshot: { id: 'id', parts: [part] } });
  };
  const taken = await ClusterSnapshot.take({ snapshot, view: () => NO_VIEW } as never);
  const keys: string[] = [];
  for await (const page of taken.pages(part, ALL)) keys.push(...page.map(({ key }) => key));
  await taken.release();
  expect([keys, [...taken.damaged]]).toEqual([['a', 'c', 'd'], ['x']]);
});

test('a namespace that is being restored is left out', async () => {
  const cluster = ordered();
  cluster.run(1, asked((await partsOf(await save(source()))).parts[0]!));
  const { omitted, spaces } = await verify(sourceOf(await save(cluster)));
  expect([omitted.length, spaces.size]).toEqual([1, 1]);
});

test('a backup into a pipe starts again if its snapshot is lost at any step', async () => {
  const cluster = source(14);
  let reads = 0;
  const whole = await save(cluster, (step) => void (reads += Number(step === SnapshotStep.Read)));
  const expected = await partsOf(whole);
  for (let lostAt = 0; lostAt < reads; lostAt += 1) {
    let left = lostAt;
    const bytes = await save(cluster, (step) => {
      if (step === SnapshotStep.Read && left-- === 0) cluster.node(1).kept.clear();
    });
    expect(bytes.length).toBeGreaterThan(whole.length);
    expect(await partsOf(bytes)).toEqual(expected);
    expect(cluster.node(1).kept.size).toBe(0);
  }
  const never = save(cluster, () => cluster.node(1).kept.clear());
  await expect(never).rejects.toMatchObject({ code: 'UNAVAILABLE' });
});

test('a backup that is short, longer, changed or lacks a block is refused', async () => {
  const bytes = await save(source());
  const ends = [0];
  for await (const { end } of blocksOf(sourceOf(bytes))) ends.push(end);
  const broken = ends.slice(0, -1).flatMap((start, at) => {
    const changed = Buffer.from(bytes);
    changed[ends[at + 1]! - 1]! ^= 1;
    const without = Buffer.concat([bytes.subarray(0, start), bytes.subarray(ends[at + 1])]);
    return [bytes.subarray(0, start), bytes.subarray(0, start + 9), changed, without];
  });
  for (const one of [...broken, Buffer.concat([bytes, bytes]), Buffer.alloc(100)]) {
    await expect(verify(sourceOf(one))).rejects.toMatchObject({ code: 'BAD_BACKUP' });
  }
});

describe('users', () => {
  const space = (number: number, name: string) =>
    [number, { ...DEFAULT_NAMESPACE, number, name }] as const;
  const grant = (namespace: number) => ({ namespace, prefix: 'a/', right: Right.Read });
  const tokens = [{ hash: 'aa', expiresMs: 0 }];
  const ann: User = {
    name: 'ann',
    isAdmin: true,
    grants: [grant(0), grant(1)],
    tokens,
    bound: 'orders',
  };
  const users = new Map([['ann', { ...ann, tokens: [...tokens, { hash: 'bb', expiresMs: 1 }] }]]);
  const backup = {
    ...NO_VIEW,
    clusterId: 'lost',
    namespaces: new Map([space(1, 'orders')]),
    users,
  };
  const saved = [[0, DEFAULT_NAMESPACE] as const, space(1, 'orders')];
  const contents = { spaces: new Map(saved.map(([number, one]) => [number, { space: one }])) };
  const namespaces = new Map([space(5, 'orders'), space(6, 'copy')]);
  const other = { ...NO_VIEW, clusterId: 'new', namespaces };
  const usersIn = (view: View, options: Parameters<typeof targetsOf>[1] = {}): User[] =>
    usersOf(backup, view, targetsOf(contents as never, options), options);
  const permitted = (namespace: number) => ({
    name: 'ann',
    isAdmin: false,
    grants: [grant(namespace)],
    tokens: [],
  });

  test('come back with the new numbers of their namespaces', () => {
    expect(usersIn(other)).toEqual([{ ...ann, grants: [grant(0), grant(5)] }]);
  });

  test('get only what belongs to a single namespace, and no token for an existing user', () => {
    const options = { namespace: 'orders', as: 'copy' };
    expect(usersIn(other, options)).toEqual([{ ...permitted(6), tokens, bound: 'copy' }]);
    expect(usersIn({ ...other, users }, options)).toEqual([permitted(6)]);
  });

  test('are not reached if the new name of their namespace is invalid', () => {
    expect(() => usersIn(other, { namespace: 'orders', as: 'A B' })).toThrow('is not a valid name');
  });

  test('do not get back what their own cluster has revoked, unless that is replaced', () => {
    const same = { ...backup, users: new Map() };
    expect(usersIn(same, { existing: 'keep' })).toEqual([]);
    expect(usersIn({ ...same, namespaces }, { existing: 'keep' })).toEqual([permitted(5)]);
    expect(usersIn(same, { existing: 'replace' })).toEqual([ann]);
  });
});
