import { describe, expect, test } from '@jest/globals';

import { EntryKind } from '../../../src/core/protocol/entry.js';
import type { VoteRequest } from '../../../src/core/protocol/messages.js';
import { ConditionKind, readdressed } from '../../../src/core/common/operation.js';
import { bucketOf } from '../../../src/core/view/key-location.js';
import { Code } from '../../../src/core/common/codes.js';
import { type Cluster, entriesIn, text } from '../cluster.js';
import { LOG, rowOf, viewOf, viewOfTwo, withBuckets } from '../views.js';
import { resolving, two, write } from './two-logs.js';

const keys = Array.from({ length: 12 }, (_, index) => `key-${index}`);

/** Submits 200 commits over both logs, on different keys. Returns their requests. */
function submitMany(cluster: Cluster): number[] {
  // The view is no longer new.
  cluster.pass(500);
  const view = viewOfTwo();
  const all = Array.from({ length: 600 }, (_, index) => `many-${index}`);
  const [near, far] = [0, 1].map((at) => all.filter((key) => bucketOf(key, view) === at));
  return Array.from({ length: 200 }, (_, at) =>
    cluster.submit(1, cluster.setr([write(near![at]!), write(far![at]!)])),
  );
}

describe('setr', () => {
  test('all keys get the same version, and the buckets that took part are reported (D3)', () => {
    const cluster = two();
    const result = cluster.run(1, cluster.setr(keys.map((key) => write(key))));
    expect(result).toMatchObject({ code: Code.Ok, participants: 2 });
    cluster.pass(500);
    for (const key of keys) {
      expect(cluster.run(3, cluster.get(key))?.version).toBe(result?.version);
    }
  });

  test('replaces a record that is damaged on every replica (D7)', () => {
    const cluster = two();
    cluster.run(1, cluster.setr([write('a'), write('b')]));
    cluster.pass(500);
    for (const { store } of cluster.nodes.values()) store.damaged.add('b');
    expect(cluster.run(1, cluster.setr([write('a'), write('b')]))?.code).toBe(Code.Ok);
    cluster.pass(500);
    expect(text(cluster.run(3, cluster.get('b')))).toBe('x');
  });

  test('one unmet condition aborts everything at once', () => {
    const cluster = two();
    const writes = keys.map((key) => write(key));
    writes[3] = write('key-3', ConditionKind.IfVersion, 5);
    const result = cluster.run(1, cluster.setr(writes));
    expect(result?.code).toBe(Code.ConditionNotMet);
    for (const key of keys) expect(text(cluster.run(3, cluster.get(key)))).toBeNull();
  });

  test('commits that meet one that holds a key wait, and follow in the order of age (T1)', () => {
    const cluster = two();
    // Deletes share no locks.
    const writes = keys.map((key) => ({ ...write(key), value: null }));
    // It cannot be decided.
    cluster.lost = ({ message }) => message.type === 'vote';
    const requests = Array.from({ length: 12 }, (_, at) => {
      const request = cluster.submit(1, cluster.setr(at % 2 ? writes.toReversed() : writes));
      cluster.pass(20);
      return request;
    });
    expect(requests.filter((request) => cluster.results.has(request))).toEqual([]);
    cluster.lost = () => false;
    cluster.pass(1000);
    const results = requests.map((request) => cluster.results.get(request)!);
    expect(new Set(results.map(({ code }) => code))).toEqual(new Set([Code.Ok]));
    const versions = results.map(({ version }) => version);
    expect(versions).toEqual(versions.toSorted((a, b) => a - b));
  });

  test('commits that name the same keys in opposite orders both take effect (T1)', () => {
    const cluster = two();
    const there = cluster.submit(1, cluster.setr([write('a'), write('b')]));
    const back = cluster.submit(2, cluster.setr([write('b'), write('a')]));
    cluster.settle();
    const codes = [there, back].map((request) => cluster.results.get(request)?.code);
    expect(codes).toEqual([Code.Ok, Code.Ok]);
  });

  test('a commit waits for as long as its client, while the queue is alive (T1)', () => {
    const cluster = two();
    resolving(cluster, [write('a'), write('b')]);
    const patient = Object.assign(cluster.setr([write('a'), write('b')]), { timeoutMs: 30_000 });
    const request = cluster.submit(1, patient);
    cluster.pass(12_000);
    cluster.lost = () => false;
    cluster.pass(3000);
    expect(cluster.results.get(request)?.code).toBe(Code.Ok);
  });

  test.each([
    ['voteRequest', 'vote'],
    ['decisionQuery', 'vote'],
    ['decide', 'decideAck'],
  ])('200 open commits do not repeat a %s while a %s is 700 ms late', (type, late) => {
    const cluster = two();
    let sent = 0;
    cluster.lost = ({ message }) => {
      if (message.type === type) sent += 1;
      return message.type === late;
    };
    const requests = submitMany(cluster);
    cluster.pass(700);
    expect(sent).toBe(type === 'decisionQuery' ? 0 : 1);
    cluster.lost = () => false;
    cluster.pass(200);
    const codes = requests.map((request) => cluster.results.get(request)?.code);
    expect(new Set(codes)).toEqual(new Set([Code.Ok]));
  });

  test('200 open commits soon repeat the requests that were dropped in a new view', () => {
    const cluster = two();
    cluster.lost = ({ message }) => message.type === 'voteRequest';
    const requests = submitMany(cluster);
    cluster.pass(500);
    const view = viewOfTwo();
    cluster.adopt({ ...view, epoch: view.epoch + 1 });
    cluster.pass(100);
    cluster.lost = () => false;
    cluster.pass(200);
    const codes = requests.map((request) => cluster.results.get(request)?.code);
    expect(new Set(codes)).toEqual(new Set([Code.Ok]));
  });

  test('a new coordinator gives up keys that it holds out of order, instead of waiting', () => {
    const cluster = two();
    const first = Object.assign(cluster.setr([write('a'), write('b')]), { timeoutMs: 30_000 });
    const isAnswer = new Set(['vote', 'decisionQuery']);
    cluster.lost = ({ message }) => isAnswer.has(message.type);
    cluster.submit(1, first);
    cluster.settle();
    // Its lock of `a` ends, and its intent for `b` stays.
    cluster.restart(1, 2);
    cluster.pass(3000);
    const other = cluster.submit(1, cluster.setr([write('a'), write('b')]));
    const again = cluster.submit(1, first);
    cluster.pass(300);
    cluster.lost = () => false;
    cluster.pass(1000);
    const codes = [again, other].map((request) => cluster.results.get(request)?.code);
    expect(codes).toEqual([Code.Ok, Code.Ok]);
  });

  test('an abort that comes before the intent is durable is remembered', () => {
    const cluster = two();
    // The bucket of `a` says no; that of `b` has no replica to rely on.
    const writes = [write('a', ConditionKind.IfVersion, 5), write('b')];
    cluster.lost = ({ message, to }) => message.type === 'prepareAck' && to === 2;
    expect(cluster.run(1, cluster.setr(writes))?.code).toBe(Code.ConditionNotMet);
    cluster.lost = ({ message }) => message.type === 'decide';
    cluster.pass(400);
    expect(cluster.run(3, cluster.get('b'))).toMatchObject({ code: Code.Ok, found: false });
  });

  test('a condition that fails on an uncommitted write waits for it, and not for later ones', () => {
    const cluster = two();
    let acknowledged = 0;
    const held: typeof cluster.packets = [];
    cluster.lost = (packet) => {
      const { message, to } = packet;
      const isHeld = message.type === 'prepareAck' && to === 2 && message.upTo > acknowledged;
      return isHeld && held.push(packet) > 0;
    };
    cluster.submit(2, cluster.set('b', 'first'));
    cluster.pass(20);
    const first = held.splice(0);
    const request = cluster.submit(
      1,
      cluster.setr([write('a'), write('b', ConditionKind.IfAbsent)]),
    );
    cluster.pass(100);
    cluster.submit(2, cluster.set('b', 'second'));
    cluster.pass(20);
    expect(cluster.results.has(request)).toBe(false);
    for (const { message } of first) if (message.type === 'prepareAck') acknowledged = message.upTo;
    cluster.packets.push(...first);
    cluster.pass(20);
    expect(cluster.results.get(request)?.code).toBe(Code.ConditionNotMet);
  });

  test('a key of a commit that is decided is waited for', () => {
    const cluster = two();
    resolving(cluster, [write('a'), write('b')]);
    // Each begins with a key of bucket 0 that no other one wants.
    const later = keys
      .slice(1)
      .map((key) => cluster.submit(1, cluster.setr([write(key), write('b')])));
    const noes: boolean[] = [];
    cluster.lost = ({ message, to }) => {
      if (message.type === 'vote' && message.refusals.length > 0) noes.push(true);
      return message.type === 'prepareAck' && to === 2;
    };
    cluster.settle();
    expect(noes).toEqual([]);
    cluster.lost = () => false;
    cluster.pass(2000);
    const codes = later.map((request) => cluster.results.get(request)?.code);
    expect(new Set(codes)).toEqual(new Set([Code.Ok]));
  });

  test('a single write goes before the commits that wait for its key', () => {
    const cluster = two();
    resolving(cluster, [write('a'), write('b')]);
    const commit = cluster.submit(1, cluster.setr([write('a'), write('b')]));
    const set = cluster.submit(2, cluster.set('b', 'y'));
    cluster.settle();
    cluster.lost = () => false;
    cluster.pass(2000);
    const [first, second] = [set, commit].map((request) => cluster.results.get(request));
    expect([first?.code, second?.code]).toEqual([Code.Ok, Code.Ok]);
    expect(first?.version).toBeLessThan(second?.version ?? 0);
  });

  test('one of a single bucket waits for a commit that holds one of its keys', () => {
    const cluster = two();
    resolving(cluster, [write('a'), write('b')]);
    const within = cluster.submit(2, cluster.setr([write('b'), write('key-0')]));
    cluster.settle();
    expect(cluster.results.has(within)).toBe(false);
    cluster.lost = () => false;
    cluster.pass(1000);
    expect(cluster.results.get(within)).toMatchObject({ code: Code.Ok, participants: 1 });
  });

  test('the coordinator logs no intent of its own, and keeps no values that it has written', () => {
    const cluster = two();
    cluster.lost = ({ message }) => message.type === 'decideAck';
    expect(cluster.run(1, cluster.setr([write('a'), write('b')]))?.code).toBe(Code.Ok);
    const kinds = (bucket: number) =>
      entriesIn(cluster.node(3).log, LOG + bucket).map(({ kind }) => kind);
    expect(kinds(0)).toEqual([EntryKind.Commit]);
    expect(kinds(1)).toEqual([EntryKind.Intent, EntryKind.Resolve]);
    const [decision] = cluster.node(1).machine.takeDirty().get(LOG)?.decisions ?? [];
    expect(decision?.transaction).toMatchObject({ commit: true, participants: [0, 1], writes: [] });
    cluster.lost = () => false;
    cluster.pass(500);
    expect(kinds(0)).toEqual([EntryKind.Commit, EntryKind.Forget]);
  });

  test('concurrent commits share one entry for each step', () => {
    const cluster = two();
    const { view } = cluster.node(1).machine;
    const all = Array.from({ length: 200 }, (_, at) => `key-${at}`);
    const [near, far] = [0, 1].map((bucket) => all.filter((key) => bucketOf(key, view) === bucket));
    for (let at = 0; at < 64; at += 1) {
      cluster.submit(1, cluster.setr([write(near![at]!), write(far![at]!)]));
    }
    cluster.pass(500);
    const kinds = entriesIn(cluster.node(3).log).map(({ kind }) => kind);
    const { Intent, Commit, Resolve, Forget } = EntryKind;
    const counts = [Intent, Commit, Resolve, Forget].map((kind) => {
      return kinds.filter((one) => one === kind).length;
    });
    expect(counts).toEqual([1, 1, 1, 1]);
    expect(cluster.node(3).machine.held().get(LOG)?.state.inDoubt).toBe(false);
  });

  test('a vote of the coordinator’s own bucket that is asked for twice is given once', () => {
    const cluster = two();
    const ours = keys.filter((key) => bucketOf(key, cluster.node(1).machine.view) === 0);
    const hold = (key: string): void => {
      const reads = { keys: [key], holdMs: 160 };
      const getr = readdressed(cluster.getr([key]), 0, 5000, 0);
      expect(cluster.run(1, Object.assign(getr, { reads }))?.code).toBe(Code.Ok);
    };
    hold(ours[0]!);
    // That of `b` is missing, too.
    cluster.lost = ({ message, from }) => message.type === 'vote' && from === 2;
    const commit = cluster.setr([write(ours[0]!), write(ours[1]!), write('b')]);
    const request = cluster.submit(1, commit);
    cluster.pass(40);
    hold(ours[1]!);
    // In the tick that ends the hold the coordinator asks for the vote again.
    cluster.pass(200);
    cluster.lost = () => false;
    cluster.pass(1000);
    expect(cluster.results.get(request)?.code).toBe(Code.Ok);
  });

  test('a damaged record that a commit of one bucket meets is repaired, and the commit is judged (D7)', () => {
    const cluster = two();
    expect(cluster.run(1, cluster.set('a', 'x'))?.code).toBe(Code.Ok);
    cluster.node(1).store.damaged.add('a');
    const request = cluster.submit(1, cluster.setr([write('a', ConditionKind.IfVersion, 1)]));
    cluster.settle();
    expect(text(cluster.run(1, cluster.get('a')))).toBe('x');
    expect(cluster.results.get(request)?.code).toBe(Code.Ok);
    expect(cluster.node(1).alarms).toMatchObject([{ kind: 'damaged', bucket: 0, server: 1 }]);
  });

  test('nothing is decided by fewer replicas than a write needs (D2)', () => {
    const cluster = two();
    cluster.lost = ({ message, from }) => message.type === 'vote' && from === 2;
    const request = cluster.submit(1, cluster.setr([write('a'), write('b')]));
    cluster.settle();
    const { view } = cluster.node(1).machine;
    const rows = [rowOf(2, [1], [1, 2, 3], 2), view.rows[1]!];
    cluster.adopt(viewOf(2, rows, [1, 2, 3]));
    cluster.lost = () => false;
    cluster.pass(2000);
    expect(cluster.results.get(request)?.code).toBe(Code.NotEnoughReplicas);
    for (const key of ['a', 'b']) expect(text(cluster.run(1, cluster.get(key)))).toBeNull();
  });

  test('intents beyond 8 MiB in a log wait until there is room (U3)', () => {
    const cluster = two();
    const { view } = cluster.node(1).machine;
    const names = Array.from({ length: 100 }, (_, index) => `name-${index}`);
    const [ours, theirs] = [0, 1].map((bucket) =>
      names.filter((name) => bucketOf(name, view) === bucket),
    );
    const large = (key: string) => ({ ...write(key), value: new Uint8Array(2 ** 20) });
    const commit = (number: number) => {
      const pair = theirs!.slice(2 * number, 2 * number + 2).map(large);
      return cluster.submit(1, cluster.setr([write(ours![number]!), ...pair]));
    };
    const codeOf = (request: number) => cluster.results.get(request)?.code;
    cluster.lost = ({ message }) => message.type === 'vote' && message.prepared.length > 0;
    const commits = Array.from({ length: 6 }, (_, number) => commit(number));
    cluster.settle();
    const intents = entriesIn(cluster.node(2).log).filter(({ kind }) => kind === EntryKind.Intent);
    expect(intents).toHaveLength(4);
    cluster.lost = () => false;
    cluster.pass(1000);
    expect(commits.map(codeOf)).toEqual(commits.map(() => Code.Ok));
  });

  test('a vote that no coordinator counts locks nothing', () => {
    const cluster = two();
    const node = cluster.node(1);
    const stray: VoteRequest = {
      type: 'voteRequest',
      group: 'stray',
      members: [
        {
          client: 'test-client-0001',
          clientSequence: 99,
          resolvedBelow: 0,
          home: 0,
          writes: 1,
          deleted: 0,
        },
      ],
      coordinatorBucket: 0,
      bucket: 0,
      log: LOG,
      participants: [0, 1],
      writes: [write('a')],
      waitedMs: 0,
      hasNext: false,
      mayWait: true,
    };
    node.machine.peer(2, stray, cluster.now, node);
    cluster.settle();
    expect(cluster.run(1, cluster.get('a'))).toMatchObject({ code: Code.Ok, found: false });
  });

  test('a lock of the coordinator goes with its role', () => {
    const cluster = two();
    cluster.lost = ({ message }) => message.type === 'vote';
    cluster.submit(1, cluster.setr([write('a'), write('b')]));
    cluster.settle();
    expect(cluster.run(1, cluster.get('a'))).toBeUndefined();
    cluster.lost = ({ from, to }) => from === 1 || to === 1;
    const row = rowOf(2, [2, 3], [2, 3, 1]);
    cluster.adopt(viewOf(2, [row, withBuckets(row, [1])], [1, 2, 3]), [2, 3]);
    cluster.pass(3000);
    for (const key of ['a', 'b']) {
      expect(cluster.run(2, cluster.get(key))).toMatchObject({ code: Code.Ok, found: false });
      expect(cluster.run(2, cluster.set(key, 'y'))?.code).toBe(Code.Ok);
    }
  });

  test('a damaged record that a vote meets after it waited is noted, and nothing ends (D7)', () => {
    const cluster = two();
    resolving(cluster, [write('a'), write('b')]);
    // A record of the same bucket that the first commit does not replace.
    const { view } = cluster.node(1).machine;
    const other = keys.find((key) => bucketOf(key, view) === 1)!;
    const again = [write('a'), write('b'), write(other, ConditionKind.IfVersion, 5)];
    cluster.submit(1, cluster.setr(again));
    cluster.settle();
    cluster.node(2).store.damaged.add(other);
    cluster.lost = () => false;
    cluster.pass(1000);
    expect(cluster.node(2).alarms).toMatchObject([
      { kind: 'damaged', bucket: 1, server: 2 },
      { kind: 'repaired' },
    ]);
  });

  test('a vote that waits is dropped when its commit is aborted', () => {
    const cluster = two();
    resolving(cluster, [write('a'), write('b')]);
    const commit = cluster.setr([write('a', ConditionKind.IfVersion, 99), write('b')]);
    expect(cluster.run(1, commit)?.code).toBe(Code.ConditionNotMet);
    cluster.lost = () => false;
    cluster.pass(2000);
    const logged = entriesIn(cluster.node(2).log, LOG + 1);
    const intents = logged.filter(({ kind }) => kind === EntryKind.Intent);
    expect(intents).toHaveLength(1);
  });

  test('more than may wait are asked for again', () => {
    const cluster = two({ votes: 4096 });
    resolving(cluster, [write('a'), write('b')]);
    const later = Array.from({ length: 12 }, (_, index) =>
      cluster.submit(1, cluster.setr([write(`${index}`), write('b')])),
    );
    cluster.settle();
    const waiting = cluster.node(2).machine.primaryOf(LOG + 1)!.serving.participant.waiting;
    expect(waiting.shares.total).toBeLessThan(4096 + 2048);
    cluster.lost = () => false;
    cluster.pass(4000);
    const codes = later.map((request) => cluster.results.get(request)?.code);
    expect(new Set(codes)).toEqual(new Set([Code.Ok]));
  });

  test('a commit whose client waits no more lets go of its keys', () => {
    const cluster = two();
    // Nobody votes at bucket 1.
    cluster.lost = ({ message }) => message.type === 'vote';
    const commit = readdressed(cluster.setr([write('a'), write('b')]), 0, 300, 0);
    const request = cluster.submit(1, commit);
    cluster.pass(400);
    expect(cluster.results.get(request)?.code).toBe(Code.Unavailable);
    const set = cluster.submit(1, cluster.set('a', 'y'));
    cluster.pass(100);
    expect(cluster.results.get(set)?.code).toBe(Code.Ok);
  });

  test('an abort is remembered through a new ballot', () => {
    const cluster = two();
    const writes = [write('a', ConditionKind.IfVersion, 5), write('b')];
    cluster.lost = ({ message, to }) => message.type === 'prepareAck' && to === 2;
    expect(cluster.run(1, cluster.setr(writes))?.code).toBe(Code.ConditionNotMet);
    cluster.lost = ({ message }) => message.type === 'decide';
    const view = cluster.node(1).machine.view;
    const second = withBuckets(rowOf(2, [2, 3, 1]), [1]);
    cluster.adopt(viewOf(2, [view.rows[0]!, second], [1, 2, 3]));
    cluster.pass(400);
    expect(cluster.run(3, cluster.get('b'))).toMatchObject({ code: Code.Ok, found: false });
  });

  test('a read of a locked key waits for the outcome', () => {
    const cluster = two();
    cluster.lost = ({ message }) => message.type === 'decide';
    const commit = cluster.submit(1, cluster.setr(keys.map((key) => write(key))));
    cluster.settle();
    expect(cluster.results.get(commit)?.code).toBe(Code.Ok);
    const reads = keys.map((key) => cluster.submit(3, cluster.get(key)));
    cluster.settle();
    cluster.lost = () => false;
    cluster.pass(1000);
    for (const read of reads) expect(text(cluster.results.get(read))).toBe('x');
  });

  test('the coordinator dies before it decides: the participants abort (D3)', () => {
    const cluster = two();
    cluster.lost = ({ message }) => message.type === 'vote';
    const operation = cluster.setr(keys.map((key) => write(key)));
    cluster.submit(1, operation);
    cluster.settle();
    // Both primaries restart: what the coordinator knew in memory is gone.
    cluster.restart(1, 2);
    cluster.restart(2, 2);
    cluster.lost = () => false;
    cluster.pass(3000);
    for (const key of keys) expect(text(cluster.run(3, cluster.get(key)))).toBeNull();
    // A straggling retry commits in another group, once.
    const { code, version } = cluster.run(1, operation)!;
    expect([code, cluster.run(1, operation)?.version]).toEqual([Code.Ok, version]);
    for (const key of keys) expect(cluster.run(3, cluster.get(key))?.version).toBe(version);
  });

  test('the coordinator dies after its decision: everyone commits (D3)', () => {
    const cluster = two();
    cluster.lost = ({ message }) => message.type === 'decide';
    const operation = cluster.setr(keys.map((key) => write(key)));
    const first = cluster.run(1, operation);
    cluster.restart(1, 2);
    cluster.restart(2, 2);
    cluster.lost = () => false;
    cluster.pass(3000);
    for (const key of keys) expect(text(cluster.run(3, cluster.get(key)))).toBe('x');
    expect(cluster.run(1, operation)?.version).toBe(first?.version);
    const logged = entriesIn(cluster.node(1).log.concat(cluster.node(2).log));
    expect(logged.some(({ kind }) => kind === EntryKind.Forget)).toBe(true);
  });
});

test('a transaction that its client has given up releases its keys before its timeout', () => {
  const cluster = two();
  cluster.lost = ({ message }) => message.type === 'voteRequest';
  cluster.submit(1, cluster.setr([write('a'), write('b')]));
  cluster.settle();
  const next = cluster.set('b', 'next');
  Object.assign(next, { resolvedBelow: next.clientSequence });
  expect(cluster.run(2, next)?.code).toBe(Code.Ok);
  cluster.lost = () => false;
  cluster.pass(400);
  expect(cluster.run(1, cluster.get('a'))).toMatchObject({ code: Code.Ok, found: false });
});
