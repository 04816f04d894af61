// Commits over several logs, one of which ends because its buckets get other logs.
import { expect, test } from '@jest/globals';

import { NO_CONTEXT } from '../../../src/core/common/session-context.js';
import { Heartbeat } from '../../../src/core/protocol/messages.js';
import { bucketOf } from '../../../src/core/view/key-location.js';
import { keyIn, Mode } from '../../../src/core/view/namespace.js';
import { ConditionKind, type Operation } from '../../../src/core/common/operation.js';
import { Code } from '../../../src/core/common/codes.js';
import type { LogRow, View } from '../../../src/core/view/view.js';
import { Cluster, text } from '../cluster.js';
import { following, LOG, rowOf, viewOf, withBuckets } from '../views.js';

const ALL = [1, 2, 3];
const BUCKETS = [0, 1, 2, 3];
const SPACE = {
  number: 1,
  name: 'two',
  mode: Mode.Strong,
  ttlMs: 0,
  replicas: 2,
  pool: 1,
  deleted: false,
};
/** The log of the namespace, whose buckets are of another pool. */
const OWN = withBuckets(rowOf(1, [2, 3]), [4, 5, 6, 7]);
const NAMED = keyIn(SPACE.number, 'k');
const KEYS = Array.from({ length: 12 }, (_, at) => `key${at}`);
const WHOLE = withBuckets(rowOf(1, ALL), BUCKETS);

function view(epoch: number, ...rows: readonly LogRow[]): View {
  const one = viewOf(epoch, [...rows, OWN], ALL);
  const parameters = { ...one.parameters, bucketCount: BUCKETS.length };
  return { ...one, parameters, namespaces: new Map([[SPACE.number, SPACE]]) };
}

/** The buckets have a log each. */
function parts(epoch: number): LogRow[] {
  return BUCKETS.map((bucket) => {
    return { ...withBuckets(rowOf(epoch, ALL), [bucket]), log: LOG + 100 * epoch + bucket };
  });
}

const ENDING = view(2, ...following([WHOLE], parts(2)));
const DIVIDED = view(3, ...parts(2));

function start(): Cluster {
  const cluster = new Cluster(ALL);
  cluster.adopt(view(1, WHOLE));
  cluster.pass(1000);
  for (const key of KEYS) expect(cluster.run(1, cluster.set(key, 'old'))?.code).toBe(Code.Ok);
  return cluster;
}

/** A commit of these keys and the one of the namespace, whose log coordinates. */
function commitOf(cluster: Cluster, keys: readonly string[]): Operation {
  const value = new TextEncoder().encode('new');
  const { None: condition } = ConditionKind;
  const made = cluster.setr(
    [NAMED, ...keys].map((key) => ({ key, value, condition, ifVersion: 0 })),
  );
  return Object.assign(made, { context: { ...NO_CONTEXT, epoch: 1 } });
}

function valuesIn(cluster: Cluster): Set<string | null> {
  return new Set(KEYS.map((key) => text(cluster.run(1, cluster.get(key)))));
}

function hasEnded(cluster: Cluster): boolean {
  const beats = cluster.node(1).toLeaderMessages.filter((one) => one instanceof Heartbeat);
  return (beats.at(-1)?.begun.length ?? 0) > 0;
}

test('one that is grouped by the former log is all or nothing (D3)', () => {
  const cluster = start();
  cluster.lost = ({ message }) => message.type === 'voteRequest';
  const request = cluster.submit(2, commitOf(cluster, KEYS));
  cluster.adopt(ENDING);
  cluster.pass(500);
  expect(hasEnded(cluster)).toBe(true);
  cluster.lost = () => false;
  cluster.pass(4000);
  expect(cluster.results.get(request)?.code).toBe(Code.Conflict);
  expect(valuesIn(cluster)).toEqual(new Set(['old']));
  expect(cluster.run(2, commitOf(cluster, KEYS))).toMatchObject({ code: Code.Ok, participants: 5 });
  expect(valuesIn(cluster)).toEqual(new Set(['new']));
});

test('one that is over is forgotten, although its last confirmation was lost', () => {
  const cluster = start();
  cluster.lost = ({ message }) => message.type === 'decideAck';
  expect(cluster.run(2, commitOf(cluster, KEYS))?.code).toBe(Code.Ok);
  cluster.adopt(ENDING);
  cluster.pass(500);
  cluster.adopt(DIVIDED);
  cluster.lost = () => false;
  cluster.pass(5000);
  const held = Array.from(cluster.node(2).machine.held().values());
  expect(held.every(({ state }) => state.decisions.size === 0)).toBe(true);
  expect(valuesIn(cluster)).toEqual(new Set(['new']));
});

test('one that is in doubt keeps the log from its end, and no write from the log', () => {
  const cluster = start();
  const lost = new Set(['vote', 'decide', 'decisionQuery']);
  cluster.lost = ({ message }) => lost.has(message.type);
  cluster.submit(2, commitOf(cluster, ['key0']));
  cluster.settle();
  cluster.adopt(ENDING);
  cluster.pass(10_000);
  expect(hasEnded(cluster)).toBe(false);
  expect(cluster.run(1, cluster.set('key5', 'other'))?.code).toBe(Code.Ok);
  expect(text(cluster.run(1, cluster.get('key5')))).toBe('other');
  cluster.lost = () => false;
  cluster.pass(2000);
  expect(hasEnded(cluster)).toBe(true);
});

test('a retry finds its result after the logs of a commit were joined and split (D4)', () => {
  const cluster = new Cluster(ALL);
  cluster.adopt(view(1, ...parts(1)));
  cluster.pass(1000);
  const { None: condition } = ConditionKind;
  const writes = KEYS.map((key) => ({ key, value: new Uint8Array(1), condition, ifVersion: 0 }));
  const commit = cluster.setr(writes);
  const first = cluster.run(1, commit);
  expect(first).toMatchObject({ code: Code.Ok, participants: 4 });
  cluster.pass(1000);
  const joined = { ...withBuckets(rowOf(2, ALL), BUCKETS), log: LOG + 250 };
  cluster.adopt(view(2, ...following(parts(1), [joined])));
  cluster.pass(1000);
  expect(cluster.run(1, commit)).toMatchObject({ code: Code.Ok, version: first?.version });
  cluster.adopt(view(3, ...following([joined], parts(3))));
  cluster.pass(1000);
  expect(cluster.run(1, commit)).toMatchObject({ code: Code.Ok, version: first?.version });
});

test('logs are joined although one holds an intent that the other, its coordinator, has lost', () => {
  const cluster = new Cluster(ALL);
  cluster.adopt(view(1, ...parts(1)));
  cluster.pass(1000);
  const { None: condition } = ConditionKind;
  cluster.submit(
    1,
    cluster.setr(KEYS.map((key) => ({ key, value: null, condition, ifVersion: 0 }))),
  );
  cluster.lost = ({ message }) => message.type === 'prepareAck';
  cluster.settle();
  cluster.restart(1, 2);
  cluster.lost = () => false;
  const joined = { ...withBuckets(rowOf(2, ALL), BUCKETS), log: LOG + 250 };
  cluster.adopt(view(2, ...following(parts(1), [joined])));
  cluster.pass(4000);
  expect(hasEnded(cluster)).toBe(true);
  expect(cluster.run(1, cluster.set('key5', 'new'))?.code).toBe(Code.Ok);
});

test.each([
  ['is durable', 'vote'],
  ['becomes durable later', 'prepareAck'],
])('an intent that %s gives no yes for more keys of the next attempt (D3)', (_, lost) => {
  const cluster = new Cluster(ALL);
  const [first, ...others] = parts(1);
  const elsewhere = others.map((row) => ({ ...row, replicas: [3, 2], target: [3, 2] }));
  const before = view(1, first!, ...elsewhere);
  cluster.adopt(before);
  cluster.pass(1000);
  const keys = [0, 1, 2].map((bucket) => KEYS.find((key) => bucketOf(key, before) === bucket)!);
  const { None: condition } = ConditionKind;
  const value = new TextEncoder().encode('new');
  const commit = cluster.setr(keys.map((key) => ({ key, value, condition, ifVersion: 0 })));
  // Only the second key gets an intent.
  cluster.lost = ({ message, from, to }) =>
    (message.type === lost && (from === 3 || to === 3)) ||
    message.type === 'decisionQuery' ||
    (message.type === 'voteRequest' && message.bucket === 2);
  cluster.submit(1, commit);
  cluster.settle();
  // Another server coordinates the retry, and groups the second and third key into one log.
  const joined = { ...withBuckets(rowOf(2, [3, 2]), [1, 2, 3]), log: LOG + 250 };
  const next = { ...first!, epoch: 2, replicas: [2, 3], target: [2, 3] };
  cluster.adopt(view(2, next, ...following(elsewhere, [joined])));
  const request = cluster.submit(2, commit);
  cluster.lost = ({ message }) => message.type === 'decisionQuery';
  cluster.pass(3000);
  expect(cluster.results.get(request)?.code).toBe(Code.Conflict);
  expect(keys.map((key) => text(cluster.run(key === keys[0] ? 2 : 3, cluster.get(key))))).toEqual([
    null,
    null,
    null,
  ]);
});

test('a getr that has waited for a locked key does not keep logs from being joined (M1)', () => {
  const cluster = new Cluster(ALL);
  cluster.adopt(view(1, ...parts(1)));
  cluster.pass(1000);
  const keys = KEYS.filter((key) => bucketOf(key, DIVIDED) === bucketOf(KEYS[0]!, DIVIDED));
  expect(keys.length).toBeGreaterThan(1);
  cluster.lost = ({ message }) => message.type === 'decide';
  expect(cluster.run(2, commitOf(cluster, keys))?.code).toBe(Code.Ok);
  const read = cluster.submit(1, cluster.getr(keys));
  cluster.settle();
  cluster.adopt(view(2, ...following(parts(1), [{ ...WHOLE, epoch: 2 }])));
  cluster.lost = () => false;
  cluster.pass(500);
  expect(cluster.results.get(read)?.code).toBe(Code.Ok);
});

test.each([
  ['coordinates', 1],
  ['has an intent of', 2],
])('a log that %s a transaction in the queue of another log ends at once (M1)', (_, server) => {
  const cluster = start();
  const commit = commitOf(cluster, [KEYS[0]!]);
  // Stands for a long queue: the key stays locked.
  const [own] = cluster.node(2).machine.primaries;
  own!.serving.participant.locks.lock(commit.writes!.slice(0, 1), 'another transaction');
  const reversed = { key: KEYS[0]!, writes: commit.writes!.toReversed() };
  const request = cluster.submit(server, Object.assign(commit, server === 1 ? reversed : {}));
  cluster.pass(300);
  expect(cluster.results.has(request)).toBe(false);
  cluster.adopt(ENDING);
  cluster.pass(400);
  expect([cluster.results.get(request)?.code, hasEnded(cluster)]).toEqual([Code.Conflict, true]);
});
