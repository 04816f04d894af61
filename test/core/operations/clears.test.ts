// Clears and counts of ranges of hashed keys, with the steps that the client library repeats.
import { expect, jest, test } from '@jest/globals';

import { BucketReads } from '../../../src/client/store/bucket-reads.js';
import { clearHashed } from '../../../src/client/store/clear.js';
import type { KeyRange } from '../../../src/core/common/ordered.js';
import { Code } from '../../../src/core/common/codes.js';
import { LIMITS } from '../../../src/core/common/limits.js';
import { Operation, Result } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { PASSED_ROWS } from '../../../src/core/records/scan-pages.js';
import { NO_CONTEXT } from '../../../src/core/common/session-context.js';
import { Right } from '../../../src/core/view/access.js';
import { keyIn, Mode } from '../../../src/core/view/namespace.js';
import { KvsError } from '../../../src/runtime/kvs-error.js';
import { Cluster, text, threeServers } from '../cluster.js';
import { answerOf } from '../ordered/namespace.js';
import { resolving, two, write } from '../transactions/two-logs.js';
import { as, both, setUsers, viewWithUsers } from '../users.js';
import { following, LOG, rowOf, viewOf, viewOfTwo, withBuckets } from '../views.js';

const ALL = [1, 2, 3];
const BUCKETS = [0, 1, 2, 3];
const WHOLE = withBuckets(rowOf(1, ALL), BUCKETS);
const MANY = 2 * LIMITS.clearedKeys + 7;
const RANGE = { start: 'k/', end: 'k0' };
const TIMEOUT_MS = 5000;

let numbers = 0;

function request(parts: Pick<Operation, 'kind' | 'key'> & Partial<Operation>): Operation {
  numbers += 1;
  const numbered = { client: 'test-client-0002', clientSequence: numbers };
  return Operation.of({ ...numbered, timeoutMs: TIMEOUT_MS, ...parts });
}

function clear(key = '', end = '', bucket = 0): Operation {
  return request({ kind: OperationKind.Clear, key, end, bucket });
}

/** Returns a cluster with `MANY` keys in `RANGE`, and one on each side of it. */
function filled(): Cluster {
  const cluster = new Cluster(ALL);
  cluster.adopt(viewOf(1, WHOLE, ALL));
  cluster.pass(1000);
  const keys = Array.from({ length: MANY - 1 }, (_, at) => `k/${at}`);
  for (const key of ['k.\xff\xff', 'k/', ...keys, 'k0']) cluster.submit(1, cluster.set(key, 'v'));
  cluster.settle();
  return cluster;
}

/** `before`: called before each request is sent for the last time. */
function readsOf(
  cluster: Cluster,
  before: (operation: Operation) => void = () => {},
  identity = '',
) {
  return new BucketReads(
    0,
    () => cluster.node(1).machine.view,
    async (kind, key, { bucket, end = '' }) => {
      const operation = request({ kind, key, bucket, end, identity });
      before(operation);
      const sent = cluster.submit(3, operation);
      cluster.pass(40);
      const result = cluster.results.get(sent)!;
      expect(result).toMatchObject({ code: Code.Ok });
      return result;
    },
    (epoch, bucket) => ({ epoch, bucket, server: '' }),
  );
}

async function cleared(reads: BucketReads, range: KeyRange): Promise<number> {
  let deleted = 0;
  await clearHashed(reads, range, (count) => (deleted += count));
  return deleted;
}

test('a clear whose logs fail in different ways has an unknown outcome if any step has', async () => {
  const unknown = KvsError.ofCode(Code.OutcomeUnknown, 'no answer');
  const errors = [KvsError.ofCode(Code.Unavailable, 'refused'), unknown];
  const ask = () => Promise.reject(errors.shift());
  const reads = new BucketReads(0, () => viewOfTwo(), ask, jest.fn<() => never>());
  await expect(cleared(reads, RANGE)).rejects.toBe(unknown);
});

test('a clear deletes its range in bounded steps, and a count has the same keys', async () => {
  const cluster = filled();
  const reads = readsOf(cluster);
  expect(await reads.count(RANGE, TIMEOUT_MS)).toBe(MANY);
  expect(await reads.count({ start: 'k/10', end: 'k/100' }, TIMEOUT_MS)).toBe(1);
  expect(await cleared(reads, { start: 'k/2', end: 'k/1' })).toBe(0);
  expect(await cleared(reads, RANGE)).toBe(MANY);
  expect(await reads.count({ start: '', end: '' }, TIMEOUT_MS)).toBe(2);
  const sizes = cluster.node(1).deletions.map(({ keys }) => keys.length);
  expect(Math.max(...sizes)).toBeLessThanOrEqual(LIMITS.clearedKeys);
  expect(sizes.reduce((sum, size) => sum + size)).toBe(MANY);
});

test.each(['ScanLog', 'Count', 'Clear'] as const)(
  'a %s passes a bounded number of rows in each read',
  (name) => {
    const cluster = threeServers();
    const scan = jest.spyOn(cluster.node(1), 'scan');
    const numbered = name === 'Clear' ? clear() : {};
    const limit = name === 'ScanLog' ? 1 : 0;
    cluster.run(
      1,
      Operation.of({
        ...numbered,
        kind: OperationKind[name],
        key: '',
        limit,
        timeoutMs: TIMEOUT_MS,
      }),
    );
    expect(scan.mock.calls.map(([, { rows }]) => rows)).toEqual([PASSED_ROWS]);
  },
);

test('the count is exact although answers are lost and the log is split meanwhile (D4)', async () => {
  const cluster = filled();
  const parts = BUCKETS.map((bucket) => {
    return { ...withBuckets(rowOf(2, ALL), [bucket]), log: LOG + 100 + bucket };
  });
  const reads = readsOf(cluster, (operation) => {
    const isFirst = cluster.node(1).machine.view.epoch === 1;
    if (!isFirst) return;
    expect(answerOf(cluster, 1, operation)?.count).toBeGreaterThan(0);
    cluster.adopt(viewOf(2, following([WHOLE], parts), ALL));
    cluster.pass(300);
    cluster.adopt(viewOf(3, parts, ALL));
    cluster.pass(1000);
  });
  expect(await cleared(reads, RANGE)).toBe(MANY);
  expect(await reads.count(RANGE, TIMEOUT_MS)).toBe(0);
});

test('a count gives up after its timeout while the servers have other logs', async () => {
  let requests = 0;
  const reads = readsOf(threeServers()).through(() => {
    requests += 1;
    return Promise.resolve(Result.of({ code: Code.Ok, log: LOG + 100 }));
  });
  await expect(reads.count(RANGE, 1)).rejects.toMatchObject({ code: 'UNAVAILABLE' });
  expect(requests).toBe(reads.logs(RANGE).size);
});

test('a late copy of a step deletes no later value, also after a failover (D4)', () => {
  const cluster = threeServers();
  const late = clear();
  expect(answerOf(cluster, 1, late)).toMatchObject({ code: Code.Ok, count: 0, more: false });
  cluster.run(1, cluster.set('k', 'later'));
  cluster.adopt(viewOf(2, rowOf(2, [2, 3, 1]), ALL));
  cluster.pass(1000);
  expect(answerOf(cluster, 2, late)).toMatchObject({ code: Code.Ok, count: 0 });
  expect(text(cluster.run(2, cluster.get('k')))).toBe('later');
});

test('a clear waits for a transaction that was acknowledged before it', () => {
  const cluster = two();
  resolving(cluster, [write('a'), write('b')]);
  const sent = cluster.submit(2, clear('', '', 1));
  cluster.settle();
  cluster.lost = () => false;
  cluster.pass(1000);
  expect(cluster.results.get(sent)).toMatchObject({ count: 1 });
  expect(text(cluster.run(2, cluster.get('b')))).toBeNull();
});

test('a clear waits for a key that a transaction locks after the keys were read', () => {
  const cluster = two();
  cluster.run(2, cluster.set('b', 'old'));
  cluster.node(2).stuck = true;
  const sent = cluster.submit(2, clear('', '', 1));
  cluster.lost = ({ message }) => message.type === 'decide';
  cluster.run(1, cluster.setr([write('a'), write('b')]));
  cluster.node(2).stuck = false;
  cluster.pass(100);
  expect(cluster.results.has(sent)).toBe(false);
  cluster.lost = () => false;
  cluster.pass(1000);
  expect(cluster.results.get(sent)).toMatchObject({ count: 1 });
  expect(text(cluster.run(2, cluster.get('b')))).toBeNull();
});

test('expired keys are not counted, and other namespaces are not touched', () => {
  const cluster = threeServers();
  const space = { number: 1, name: 'n', mode: Mode.Strong, ttlMs: 0, replicas: 0, pool: 0 };
  const namespaces = new Map([[1, { ...space, deleted: false }]]);
  cluster.adopt({ ...cluster.node(1).machine.view, epoch: 2, namespaces });
  const context = { ...NO_CONTEXT, epoch: 2 };
  cluster.run(1, as('', cluster.set(keyIn(1, 'k'), 'v'), { context }));
  cluster.run(1, as('', cluster.set('brief', 'v'), { ttlMs: 5 }));
  cluster.run(1, cluster.set('k', 'v'));
  cluster.now += 10;
  expect(answerOf(cluster, 1, clear('', '\xff\xff\xff'))).toMatchObject({ count: 1, more: false });
  expect(answerOf(cluster, 1, as('', clear(keyIn(1, '')), { context }))).toMatchObject({
    count: 1,
  });
});

test('a clear needs the permission to write all of its range, and shows no key (S2)', async () => {
  const cluster = filled();
  setUsers(cluster, { ann: [{ namespace: 0, prefix: 'k/', right: Right.Write }] });
  for (const end of ['', 'k1']) {
    expect(answerOf(cluster, 1, as('ann', clear('k/', end)))?.code).toBe(Code.NotAllowed);
  }
  const first = answerOf(cluster, 1, as('ann', clear('k/', 'k0')))!;
  expect(first).toMatchObject({ code: Code.Ok, more: true, records: [] });
  expect(await cleared(readsOf(cluster, undefined, 'ann'), RANGE)).toBe(MANY - first.count);
});

test.each([
  ['the primary', 'the right to read', 1],
  ['the server that forwarded it', 'the right to read', 2],
  ['the server that forwarded it', 'all rights', 2],
])('a clear shows no key if %s has learned that its user lost %s (S2)', (_, lost, at) => {
  const cluster = filled();
  setUsers(cluster, { ann: both(0, '') });
  cluster.lost = ({ message }) => message.type === 'prepareAck' || message.type === 'viewUpdate';
  const number = cluster.submit(2, as('ann', clear('k/', 'k0')));
  cluster.pass(40);
  expect(cluster.results.get(number)).toBeUndefined();
  const left = lost === 'all rights' ? [] : [{ namespace: 0, prefix: '', right: Right.Write }];
  cluster.adopt(viewWithUsers(cluster, { ann: left }), [at]);
  cluster.lost = ({ message }) => message.type === 'viewUpdate';
  cluster.pass(400);
  expect(cluster.results.get(number)).toMatchObject({ code: Code.Ok, more: true, records: [] });
});

test('a setr counts the keys that it deletes in all logs, also for its retry', () => {
  const cluster = two();
  cluster.run(1, cluster.setr([write('a'), write('b')]));
  const setr = cluster.setr(['a', 'b', 'c'].map((key) => ({ ...write(key), value: null })));
  const { count, version } = cluster.run(1, setr)!;
  expect(count).toBe(2);
  expect(cluster.run(1, setr)).toMatchObject({ count, version });
});
