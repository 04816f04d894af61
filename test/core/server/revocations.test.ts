// What happens to open requests when their user loses a permission (S2).
import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import type { Operation } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { Field, only, PLAIN_READ, type Step } from '../../../src/core/common/ordered.js';
import { snapshotRequest, SnapshotStep } from '../../../src/core/common/snapshot.js';
import { NO_CONTEXT } from '../../../src/core/common/session-context.js';
import { Right } from '../../../src/core/view/access.js';
import { FIRST_ORDERED } from '../../../src/core/view/namespace.js';
import { type Cluster, text, threeServers } from '../cluster.js';
import {
  absent,
  ALL,
  answerOf,
  asked,
  keysOf,
  ordered,
  PREFIX,
  put,
  read,
  transaction,
} from '../ordered/namespace.js';
import { resolving, two, write } from '../transactions/two-logs.js';
import { as, both, setUsers } from '../users.js';

const ANN = { ann: [...both(0, ''), ...both(FIRST_ORDERED, '')] };
const { NotAllowed, Ok, OutcomeUnknown, Unavailable } = Code;

/** Submits an operation of ann, and checks that it waits. */
function open(cluster: Cluster, at: number, operation: Operation): number {
  const request = cluster.submit(at, as('ann', operation));
  cluster.pass(40);
  expect(cluster.results.get(request)).toBeUndefined();
  return request;
}

describe.each([1, 2, 3])('at server %d', (at) => {
  test('an idle watch of either kind ends at once, and one of another user stays', () => {
    const cluster = ordered();
    setUsers(cluster, { ...ANN, bob: ANN.ann });
    const waits = { range: ALL, after: 0, waitMs: 30_000, previous: false };
    const changes = asked({ type: 'changes', ...waits });
    const followAfter = (after: number, epoch: number): Operation => {
      const follow = { type: 'follow', ...waits, after, epoch, log: 0, server: 0 } as const;
      return as('', cluster.get(''), { kind: OperationKind.Follow, ordered: follow });
    };
    const now = cluster.run(1, followAfter(0, 0))!;
    const watches = [changes, followAfter(now.ordered!.revision, now.epoch)];
    const ended = watches.map((watch) => open(cluster, at, watch));
    const other = cluster.submit(at, as('bob', changes));
    setUsers(cluster, { bob: ANN.ann });
    const codes = (): unknown[] => [...ended, other].map((one) => cluster.results.get(one)?.code);
    expect(codes()).toEqual([NotAllowed, NotAllowed, undefined]);
    cluster.run(1, asked(transaction([put('a', 'secret')])));
    expect(codes()).toEqual([NotAllowed, NotAllowed, Ok]);
  });

  test('what waits for a locked key is refused, and has no effect', () => {
    const cluster = two();
    setUsers(cluster, ANN);
    resolving(cluster, [write('a'), write('b')]);
    const waiting = [cluster.get('b'), cluster.getr(['a', 'b']), cluster.set('b', 'late')];
    const requests = waiting.map((operation) => open(cluster, at, operation));
    setUsers(cluster, {});
    for (const request of requests) expect(cluster.results.get(request)?.code).toBe(NotAllowed);
    setUsers(cluster, ANN);
    cluster.lost = () => false;
    cluster.pass(2000);
    expect(text(cluster.run(2, cluster.get('b')))).toBe('x');
  });

  test.each([0, 600])('an accepted setr commits %d ms later, and the next is refused', (lateMs) => {
    const cluster = two();
    setUsers(cluster, ANN);
    const votes: typeof cluster.packets = [];
    cluster.lost = (packet) => packet.message.type === 'vote' && votes.push(packet) > 0;
    const request = open(cluster, at, cluster.setr([write('a'), write('b')]));
    setUsers(cluster, {});
    cluster.pass(lateMs);
    cluster.lost = () => false;
    cluster.packets.push(...votes);
    cluster.settle();
    expect(cluster.results.get(request)?.code).toBe(Ok);
    const later = cluster.setr([write('c'), write('d')]);
    expect(cluster.run(at, as('ann', later))?.code).toBe(NotAllowed);
    const { records = [] } = cluster.run(1, cluster.getr(['a', 'b', 'c', 'd'])) ?? {};
    expect(records.map(({ key }) => key).toSorted()).toEqual(['a', 'b']);
  });
});

test('a revoked token ends a read that waits, and a write that waits completes', () => {
  const cluster = two();
  setUsers(cluster, ANN, [{ hash: 'ab', expiresMs: 0 }]);
  resolving(cluster, [write('a'), write('b')]);
  const requests = [cluster.get('b'), cluster.set('b', 'late')].map((one) => open(cluster, 2, one));
  const codes = (): unknown[] => requests.map((one) => cluster.results.get(one)?.code);
  setUsers(cluster, ANN);
  expect(codes()).toEqual([Unavailable, undefined]);
  cluster.lost = () => false;
  cluster.pass(2000);
  expect(codes()).toEqual([Unavailable, Ok]);
});

test('a transaction that completes after its token was revoked shows no value', () => {
  const cluster = ordered();
  setUsers(cluster, ANN, [{ hash: 'ab', expiresMs: 0 }]);
  cluster.lost = ({ message }) => message.type === 'prepareAck';
  cluster.submit(1, asked(transaction([put('a', 'secret')])));
  const request = open(cluster, 1, asked(transaction([{ type: 'delete', range: ALL }])));
  setUsers(cluster, ANN);
  cluster.lost = () => false;
  cluster.pass(2000);
  expect(cluster.results.get(request)).toMatchObject({ code: OutcomeUnknown, ordered: null });
  expect(keysOf(answerOf(cluster, 1, asked(read())))).toEqual([]);
});

test.each([100, 600])('a logged write that waits for %d ms completes, and shows no value', (ms) => {
  const cluster = threeServers();
  setUsers(cluster, ANN);
  cluster.lost = ({ message }) => message.type === 'prepareAck';
  const [set, add] = [cluster.set('a', '1'), cluster.add('n', 7)].map((one) =>
    open(cluster, 1, one),
  );
  setUsers(cluster, {});
  cluster.pass(ms);
  cluster.lost = () => false;
  cluster.pass(2000);
  expect(cluster.results.get(set!)?.code).toBe(Ok);
  expect(cluster.results.get(add!)).toMatchObject({ code: OutcomeUnknown, value: null });
  expect(text(cluster.run(1, cluster.get('n')))).toBe('7');
});

test('a transaction shows a writer neither values nor the names of a deleted range', () => {
  const cluster = ordered();
  cluster.run(1, asked(transaction([put('a', 'secret'), put('b', 'secret'), put('c', 'open')])));
  const writer = { namespace: FIRST_ORDERED, prefix: '', right: Right.Write };
  setUsers(cluster, { ann: [writer, ...both(FIRST_ORDERED, 'c')] });
  const range = { start: 'b', end: '' };
  const sent = as('ann', asked(transaction([put('a', 'new'), { type: 'delete', range }])));
  // The second attempt is answered from the history.
  for (const answer of [answerOf(cluster, 1, sent), answerOf(cluster, 1, sent)]) {
    expect(answer?.ordered?.results).toMatchObject([
      { count: 1, versions: [{ key: 'a', value: { length: 0 }, modified: 2 }] },
      { count: 2, versions: [{ key: 'c', value: { length: 4 } }] },
    ]);
  }
  const keys = [`${PREFIX}b`, `${PREFIX}c`];
  const deletion = { cause: 'DeleteRange', user: 'ann', keys, revision: 3, lease: 0 };
  expect(cluster.node(1).deletions).toEqual([deletion]);
});

test('nested steps, counts, orders and kept values show a writer nothing of other keys', () => {
  const cluster = ordered();
  cluster.run(1, asked(transaction([put('a', 'secret'), put('c', 'open')])));
  const writer = { namespace: FIRST_ORDERED, prefix: 'a', right: Right.Write };
  setUsers(cluster, { ann: [writer, ...both(FIRST_ORDERED, 'c')] });
  const nested = (steps: Step[], conditions = [absent('c')]) => {
    const inner = { type: 'transact', conditions, success: [], failure: steps } as const;
    return answerOf(cluster, 1, as('ann', asked(transaction([inner, put('c2', '')]))));
  };
  const counted = { ...PLAIN_READ, countOnly: true };
  const continued = { ...PLAIN_READ, sortBy: Field.Value, after: 'a' };
  const refused = [
    nested([], [absent('a')]),
    nested([put('b', '')]),
    nested([{ type: 'read', range: only('a'), options: counted }]),
    nested([{ type: 'read', range: only('c'), options: continued }]),
  ];
  const { Invalid } = Code;
  expect(refused.map((one) => one?.code)).toEqual([NotAllowed, NotAllowed, NotAllowed, Invalid]);
  const kept = {
    type: 'put',
    key: 'a',
    value: new Uint8Array(0),
    lease: 0,
    keepsValue: true,
  } as const;
  expect(nested([kept])?.ordered?.results).toMatchObject([
    { versions: [] },
    { versions: [{ key: 'a', value: { length: 0 } }] },
    { versions: [] },
  ]);
});

test('another request with the number of a transaction does not get its values', () => {
  const cluster = ordered();
  cluster.run(1, asked(transaction([put('a', 'secret')])));
  setUsers(cluster, { ann: [{ namespace: FIRST_ORDERED, prefix: '', right: Right.Write }] });
  const requests = [transaction([put('a', 'new')]), { type: 'compact', revision: 1 } as const];
  const [, second] = requests.map((one) => cluster.submit(1, as('ann', asked(one, 1e6))));
  cluster.pass(100);
  expect(cluster.results.get(second!)?.ordered).toMatchObject({ revision: 3, results: [] });
});

test('a transaction that is refused while it waits to read a range delays no other write', () => {
  const cluster = ordered();
  setUsers(cluster, ANN);
  cluster.lost = ({ message }) => message.type === 'prepareAck';
  cluster.submit(1, asked(transaction([put('a', '1')])));
  const request = open(cluster, 1, asked(transaction([{ type: 'delete', range: ALL }])));
  setUsers(cluster, {});
  cluster.lost = () => false;
  cluster.pass(460);
  expect(cluster.results.get(request)?.code).toBe(NotAllowed);
  expect(answerOf(cluster, 1, asked(transaction([put('b', '1')])))?.code).toBe(Ok);
});

test('a scan reads neither a snapshot of an administrator nor the rows of a history', () => {
  const cluster = ordered();
  setUsers(cluster, ANN);
  const ofSnapshot = as('ann', cluster.scan(0), {
    kind: OperationKind.Snapshot,
    snapshot: snapshotRequest(SnapshotStep.Read, { id: '1', server: 1 }),
  });
  expect(cluster.run(1, ofSnapshot)?.code).toBe(NotAllowed);
  const ofRows = as('ann', cluster.scan(0), { prefix: `${PREFIX}\0`, context: NO_CONTEXT });
  expect(cluster.run(1, ofRows)?.code).toBe(Code.Invalid);
});
