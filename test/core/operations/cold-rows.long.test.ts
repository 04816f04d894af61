import { describe, expect, jest, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { ConditionKind, Operation } from '../../../src/core/common/operation.js';
import { Field, only, type OrderedRequest } from '../../../src/core/common/ordered.js';
import { Carts, Session } from '../causal/carts.js';
import { Cluster, type Node, text, threeServers } from '../cluster.js';
import {
  absent,
  ALL,
  answerOf,
  asked,
  ordered,
  PREFIX,
  put,
  read,
  SMALL_BLOCKS,
  transaction,
} from '../ordered/namespace.js';
import { viewOfTwo } from '../views.js';

const KEYS = ['a', 'b', 'c', 'd', 'e', 'f'];

/** Makes all disks slow, and empties the memory. */
function cool(cluster: Cluster): Cluster {
  cluster.pass(500);
  for (const { store } of cluster.nodes.values()) store.memory = new Map();
  return cluster;
}

function blockedIn(cluster: Cluster): string[] {
  cluster.pass(500);
  return Array.from(cluster.nodes.values()).flatMap(({ store }) => store.blocked);
}

/** Lets no fetch end until `release`. */
function holdFetches(node: Node) {
  const held: Parameters<Node['fetch']>[] = [];
  const spy = jest.spyOn(node, 'fetch').mockImplementation((...call) => void held.push(call));
  const release = (): void => {
    spy.mockRestore();
    for (const call of held) node.fetch(...call);
  };
  return { held, release };
}

describe('on a slow disk, no replica blocks for', () => {
  const writes = KEYS.map((key) => ({
    key,
    value: null,
    condition: ConditionKind.None,
    ifVersion: 0,
  }));
  test.each<[string, (cluster: Cluster) => Operation]>([
    ['a get', (cluster) => cluster.get('a')],
    ['a getr', (cluster) => cluster.getr(KEYS)],
    ['a blind set', (cluster) => cluster.set('a', '2')],
    ['a condition', (cluster) => cluster.setIf('a', '2', 1)],
    ['an add', (cluster) => cluster.add('a', 1)],
    ['a setr of two logs', (cluster) => cluster.setr(writes)],
  ])('%s', (_, make) => {
    const cluster = new Cluster([1, 2, 3]);
    cluster.adopt(viewOfTwo());
    cluster.pass(1000);
    for (const key of KEYS) cluster.run(1, cluster.set(key, '1'));
    expect(cool(cluster).run(1, make(cluster))?.code).toBe(Code.Ok);
    expect(blockedIn(cluster)).toEqual([]);
  });

  const options = { revision: 0, limit: 3, isReverse: true, keysOnly: false, countOnly: false };
  test.each<[string, OrderedRequest | ((cluster: Cluster) => Operation)]>([
    ['get', (cluster) => cluster.get(`${PREFIX}a`)],
    ['set', (cluster) => cluster.set(`${PREFIX}a`, 'new')],
    ['key at a former revision', read(only('a'), 7)],
    ['range', read()],
    ['range at a former revision', read(ALL, 7)],
    ['sorted range', { type: 'read', range: ALL, options: { ...options, sortBy: Field.Created } }],
    ['transaction', transaction([put('a', 'x'.repeat(2000))], [absent('z')])],
    ['range delete', transaction([{ type: 'delete', range: ALL }])],
  ])('an ordered %s', (_, request) => {
    const [warm, cold] = [false, true].map((isCold) => {
      const cluster = ordered(SMALL_BLOCKS);
      for (const [at, key] of [...KEYS, ...KEYS].entries()) {
        cluster.run(1, asked(transaction([put(key, String(at).repeat(1100))])));
      }
      if (isCold) cool(cluster);
      const result = answerOf(
        cluster,
        1,
        typeof request === 'function'
          ? Operation.of({ ...request(cluster), context: asked(read()).context })
          : asked(request),
      );
      expect([result?.code, blockedIn(cluster)]).toEqual([Code.Ok, []]);
      return JSON.stringify([text(result), result?.version, result?.ordered]);
    });
    expect(cold).toBe(warm);
  });

  test('causal reads, writes and gossip', () => {
    const carts = new Carts([1, 2, 3]);
    const session = new Session(carts, 'ann');
    for (const key of KEYS) session.set(1, key, 'old');
    cool(carts.cluster);
    expect(session.get(2, 'a')).toBe('old');
    session.set(1, 'b', 'new');
    expect(blockedIn(carts.cluster)).toEqual([]);
    expect(carts.held('b')).toEqual(['new', 'new', 'new']);
  });
});

test('cached keys are served beside a bounded number of fetches, and late requests are refused', () => {
  const cluster = cool(threeServers());
  cluster.run(1, cluster.set('hot', '1'));
  const { held } = holdFetches(cluster.node(1));
  const requests = Array.from({ length: 500 }, (_, at) =>
    cluster.submit(1, cluster.set(`${at}`, '')),
  );
  expect(held.length).toBeLessThanOrEqual(128);
  cluster.run(1, cluster.set('hot', '2'));
  expect(text(cluster.run(1, cluster.get('hot')))).toBe('2');
  cluster.pass(cluster.get('').timeoutMs + 20);
  expect(cluster.results.get(requests.at(-1)!)?.code).toBe(Code.Unavailable);
});

test('a call waits behind the cold write that it follows (D8)', () => {
  const cluster = cool(threeServers());
  cluster.run(1, cluster.get('hot'));
  const first = cluster.submit(1, cluster.set('cold', '', 1));
  const second = cluster.run(1, Operation.of({ ...cluster.set('hot', '', 2), after: [1] }));
  expect(second?.version).toBe(cluster.results.get(first)!.version + 1);
});

test('requests and logs advance although every fetched row is evicted', () => {
  const cluster = cool(threeServers());
  for (const { store } of cluster.nodes.values()) store.warm = () => false;
  cluster.run(1, cluster.set('a', '1'));
  expect(text(cluster.run(1, cluster.get('a')))).toBe('1');
  cluster.pass(500);
  expect(cluster.node(2).store.get(0, 'a')).toBeDefined();
});

test('a secondary whose fetches fall behind holds back its acknowledgements', () => {
  const cluster = cool(threeServers());
  const { release } = holdFetches(cluster.node(2));
  for (let at = 0; at < 300; at += 1) cluster.submit(1, cluster.set(`${at}`, ''));
  cluster.settle();
  expect(cluster.results.size).toBe(256);
  release();
  cluster.settle();
  expect([cluster.results.size, blockedIn(cluster)]).toEqual([300, []]);
});
