// Transactions between the same logs commit as a group (D3, D4, T1).
import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import {
  ConditionKind,
  type ConditionalWrite,
  Operation,
} from '../../../src/core/common/operation.js';
import { EntryKind, membersOf } from '../../../src/core/protocol/entry.js';
import { versionsIn } from '../../../src/core/hashed/entry-changes.js';
import { bucketOf } from '../../../src/core/view/key-location.js';
import { type Cluster, entriesIn, text } from '../cluster.js';
import { LOG, viewOfTwo } from '../views.js';
import { contending, two, write } from './two-logs.js';

/** Returns the most intents that the log of `b` had at a time. */
function mostIntents(cluster: Cluster): number {
  let [open, most] = [0, 0];
  for (const { kind } of entriesIn(cluster.node(2).log, LOG + 1)) {
    open += Number(kind === EntryKind.Intent) - Number(kind === EntryKind.Resolve);
    most = Math.max(most, open);
  }
  return most;
}

const VIEW = viewOfTwo();
const KEYS = Array.from({ length: 3000 }, (_, at) => `key-${at}`);
const [NEAR, FAR] = [0, 1].map((at) => KEYS.filter((key) => bucketOf(key, VIEW) === at)) as [
  string[],
  string[],
];

/** Returns a transaction on two keys that no other index has. */
function pair(cluster: Cluster, at: number, far: Partial<ConditionalWrite> = {}): Operation {
  return cluster.setr([write(NEAR[at]!), { ...write(FAR[at]!), ...far }]);
}

/** Submits the operations together. Returns a function for the codes of their results. */
function submit(cluster: Cluster, operations: Operation[]): () => (Code | undefined)[] {
  const requests = operations.map((operation) => cluster.submit(1, operation));
  cluster.settle();
  return () => requests.map((request) => cluster.results.get(request)?.code);
}

/** Returns the number of members of each decision. */
function sizesIn(cluster: Cluster): number[] {
  return entriesIn(cluster.node(1).log, LOG).flatMap((entry) => membersOf(entry).length || []);
}

function valuesIn(cluster: Cluster): (string | null)[] {
  return ['a', 'b'].map((key) => text(cluster.run(3, cluster.get(key))));
}

test('contenders take one turn together, and each has its own version', () => {
  const cluster = two();
  const { requests } = contending(cluster, 10);
  cluster.settle();
  const versions = requests.map((request) => cluster.results.get(request)!.version);
  expect(versions).toEqual(Array.from(new Set(versions)).toSorted((a, b) => a - b));
  expect(mostIntents(cluster)).toBe(1);
  expect(valuesIn(cluster)).toEqual(['9', '9']);
});

test.each<[string, ConditionalWrite]>([
  ['a delete', { ...write('b'), value: null }],
  ['a condition', write('b', ConditionKind.IfVersion, 1)],
])('transactions with %s hold their keys alone', (_, last) => {
  const cluster = two();
  for (let count = 0; count < 4; count += 1) cluster.submit(1, cluster.setr([write('a'), last]));
  cluster.pass(500);
  expect(cluster.results.size).toBe(4);
  expect(mostIntents(cluster)).toBeLessThanOrEqual(1);
  expect(sizesIn(cluster)).toEqual([1, 1, 1, 1]);
});

test.each([false, true])('decisions apply in their order, also after a restart: %s', (restarts) => {
  const cluster = two();
  contending(cluster, 4);
  cluster.lost = ({ message }) => message.type === 'decide';
  cluster.pass(300);
  if (restarts) cluster.restart(2, 2);
  cluster.pass(3000);
  cluster.lost = () => false;
  cluster.pass(1000);
  expect(valuesIn(cluster)).toEqual(['3', '3']);
});

test('an intent that shares its keys does not count for a later coordinator', () => {
  const cluster = two();
  const { operations } = contending(cluster, 3);
  cluster.lost = ({ message }) => message.type === 'decisionQuery' || message.type === 'vote';
  cluster.pass(300);
  cluster.restart(1, 2);
  cluster.pass(3000);
  cluster.lost = ({ message }) => message.type === 'decisionQuery';
  const codes = submit(cluster, [operations[1]!]);
  expect(codes()).toEqual([undefined]);
  cluster.lost = () => false;
  cluster.pass(3000);
  expect([codes(), valuesIn(cluster)]).toEqual([[Code.Ok], ['1', '1']]);
});

test('100 transactions with mixed outcomes take four messages and four entries', () => {
  const cluster = two();
  const sent: string[] = [];
  cluster.lost = ({ message }) => 'group' in message && sent.push(message.type) < 0;
  const unmet = { condition: ConditionKind.IfVersion, ifVersion: 5 };
  const all = Array.from({ length: 100 }, (_, at) => pair(cluster, at, at % 3 ? {} : unmet));
  const codes = submit(cluster, all);
  cluster.pass(1000);
  expect(codes()).toEqual(all.map((_, at) => (at % 3 ? Code.Ok : Code.ConditionNotMet)));
  expect(sent).toEqual(['voteRequest', 'vote', 'decide', 'decideAck']);
  const { Intent, Commit, Resolve, Forget } = EntryKind;
  expect(entriesIn(cluster.node(3).log).map(({ kind }) => kind)).toEqual([
    Intent,
    Commit,
    Resolve,
    Forget,
  ]);
  cluster.restart(1, 2);
  cluster.pass(3000);
  for (const [at, operation] of all.entries()) {
    const { code, version } = cluster.run(1, operation)!;
    const stored = [NEAR, FAR].map((keys) => cluster.run(3, cluster.get(keys[at]!))?.version);
    expect([code, ...stored]).toEqual(at % 3 ? [Code.Ok, version, version] : [Code.Conflict, 0, 0]);
  }
  expect(sizesIn(cluster)).toEqual([100]);
});

test('a group is what gathered while the previous one was under way', () => {
  const cluster = two();
  cluster.lost = ({ message }) => message.type === 'vote';
  for (let at = 0; at < 6; at += 1) submit(cluster, [pair(cluster, at)]);
  cluster.lost = () => false;
  cluster.pass(300);
  expect(sizesIn(cluster)).toEqual([1, 5]);
});

test('groups are bounded in writes and bytes, and four full ones are under way', () => {
  const cluster = two();
  submit(
    cluster,
    Array.from({ length: 1300 }, (_, at) => pair(cluster, at)),
  );
  const value = new Uint8Array(400_000);
  submit(
    cluster,
    [0, 1, 2].map((at) => pair(cluster, at, { value })),
  );
  expect(sizesIn(cluster)).toEqual([256, 256, 256, 256, 256, 20, 2, 1]);
  expect(mostIntents(cluster)).toBe(4);
});

test('a member that must wait for a key holds up neither its group nor the next one', () => {
  const cluster = two();
  cluster.lost = ({ message }) => message.type === 'decide' && message.versions.length === 1;
  submit(cluster, [pair(cluster, 0)]);
  const codes = submit(
    cluster,
    [1, 0, 2].map((at) => pair(cluster, at)),
  );
  expect(codes()).toEqual([Code.Ok, undefined, Code.Ok]);
  expect(submit(cluster, [pair(cluster, 3)])()).toEqual([Code.Ok]);
  cluster.lost = () => false;
  cluster.pass(500);
  expect(codes()).toEqual([Code.Ok, Code.Ok, Code.Ok]);
});

test('a member with a damaged record leaves its group, and commits after the repair (D7)', () => {
  const cluster = two();
  const { version: ifVersion } = cluster.run(1, pair(cluster, 0))!;
  cluster.pass(500);
  cluster.node(2).store.damaged.add(FAR[0]!);
  const codes = submit(cluster, [
    pair(cluster, 0, { condition: ConditionKind.IfVersion, ifVersion }),
    pair(cluster, 1),
  ]);
  expect(codes()[1]).toBe(Code.Ok);
  cluster.pass(1000);
  expect(codes()).toEqual([Code.Ok, Code.Ok]);
});

test('a member whose time ends changes nothing, and the others commit', () => {
  const cluster = two();
  cluster.lost = ({ message }) => message.type === 'vote';
  const hasty = Operation.of({ ...pair(cluster, 0), timeoutMs: 100 });
  const codes = submit(cluster, [hasty, pair(cluster, 1)]);
  cluster.pass(140);
  expect(codes()).toEqual([Code.Unavailable, undefined]);
  cluster.lost = () => false;
  cluster.pass(300);
  expect([codes()[1], cluster.run(1, hasty)?.code]).toEqual([Code.Ok, Code.Conflict]);
  const keys = [NEAR[0]!, FAR[0]!, NEAR[1]!, FAR[1]!];
  expect(keys.map((key) => text(cluster.run(3, cluster.get(key))))).toEqual([null, null, 'x', 'x']);
});

test('each member has its own count of deleted keys, also for a retry', () => {
  const cluster = two();
  submit(cluster, [pair(cluster, 1)]);
  const deletes = [0, 1].map((at) => pair(cluster, at, { value: null }));
  const requests = deletes.map((one) => cluster.submit(1, one));
  cluster.settle();
  expect(requests.map((request) => cluster.results.get(request)?.count)).toEqual([0, 1]);
  expect(deletes.map((one) => cluster.run(1, one)?.count)).toEqual([0, 1]);
});

test('watches get the write of each member with its version (W1)', () => {
  const cluster = two();
  const { requests } = contending(cluster, 3);
  cluster.settle();
  const versions = requests.map((request) => cluster.results.get(request)!.version);
  const [intent, commit, resolve] = entriesIn(cluster.node(3).log);
  for (const changes of [versionsIn(commit!, null), versionsIn(resolve!, intent!)]) {
    expect(changes.map(({ modified }) => modified)).toEqual(versions);
  }
});

test.each(['voteRequest', 'decide'])('a %s on a slow link is sent once', (type) => {
  const cluster = two();
  const held: typeof cluster.packets = [];
  let sent = 0;
  let isSlow = true;
  cluster.lost = (packet) => {
    if (packet.message.type === type && !held.includes(packet)) sent += 1;
    return (
      isSlow && sent > 0 && packet.to === 2 && 'group' in packet.message && held.push(packet) > 0
    );
  };
  const codes = submit(cluster, [pair(cluster, 0)]);
  cluster.pass(3000);
  isSlow = false;
  cluster.packets.push(...held);
  cluster.pass(500);
  expect([sent, ...codes()]).toEqual([1, Code.Ok]);
});

test('a group stops waiting for a key when the time of the member that needs it ends', () => {
  const cluster = two();
  const holder: string[] = [];
  cluster.lost = ({ message }) => {
    if (message.type !== 'decide') return false;
    holder.push(message.group);
    return message.group === holder[0];
  };
  submit(cluster, [pair(cluster, 0)]);
  const hasty = Operation.of({ ...pair(cluster, 1, { key: FAR[0]! }), timeoutMs: 100 });
  const codes = submit(cluster, [hasty, pair(cluster, 1)]);
  cluster.pass(500);
  expect(codes()).toEqual([Code.Unavailable, Code.Ok]);
});

test('a transaction that waits for a repair holds up no later group (D7)', () => {
  const cluster = two();
  const { version: ifVersion } = cluster.run(1, pair(cluster, 0))!;
  cluster.pass(500);
  cluster.node(2).store.damaged.add(FAR[0]!);
  cluster.lost = ({ message }) => message.type.startsWith('repair');
  const conditional = pair(cluster, 0, { condition: ConditionKind.IfVersion, ifVersion });
  expect(submit(cluster, [conditional])()).toEqual([undefined]);
  expect(submit(cluster, [pair(cluster, 1)])()).toEqual([Code.Ok]);
});
