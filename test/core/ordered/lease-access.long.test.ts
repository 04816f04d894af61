// A lease stands for its keys (S2).
import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import type { Result } from '../../../src/core/common/operation.js';
import type { OrderedRequest } from '../../../src/core/common/ordered.js';
import { NO_CONTEXT } from '../../../src/core/common/session-context.js';
import { Right } from '../../../src/core/view/access.js';
import { FIRST_ORDERED } from '../../../src/core/view/namespace.js';
import type { Cluster } from '../cluster.js';
import { as, both, setUsers, viewWithUsers } from '../users.js';
import {
  answerOf,
  asked,
  keysOf,
  ordered,
  PREFIX,
  put,
  read,
  transaction,
  withSmallPages,
} from './namespace.js';

const lease = 7;
const { NotAllowed, Ok, OutcomeUnknown } = Code;
const USERS = {
  ann: [...both(0, ''), ...both(FIRST_ORDERED, 'a', 'b')],
  bob: both(FIRST_ORDERED, 'a', 'b'),
  eve: [...both(0, ''), ...both(FIRST_ORDERED, 'b', 'e')],
};
const USES: readonly OrderedRequest[] = [
  { type: 'renew', leases: [lease] },
  { type: 'timeToLive', lease, withKeys: false },
  { type: 'timeToLive', lease, withKeys: true },
  { type: 'revoke', lease },
];

function ask(cluster: Cluster, user: string, request: OrderedRequest): Result | undefined {
  return answerOf(cluster, 1, as(user, asked(request)));
}

/** Ann has a lease with these keys. */
function leased(keys: readonly string[], cluster = ordered(), ttlMs = 60_000): Cluster {
  setUsers(cluster, USERS);
  expect(ask(cluster, 'ann', { type: 'grant', lease, ttlMs })?.code).toBe(Ok);
  for (const key of keys) ask(cluster, 'ann', transaction([put(key, '1', lease)]));
  return cluster;
}

function codesOf(cluster: Cluster, user: string): unknown[] {
  return USES.map((use) => ask(cluster, user, use)?.code);
}

describe.each([[['a']], [['a1', 'a2']], [['a', 'b']]])('a lease with the keys %j', (keys) => {
  test('is only for users that may write all of them', () => {
    const cluster = leased(keys);
    expect(codesOf(cluster, 'eve')).toEqual(USES.map(() => NotAllowed));
    expect(keysOf(ask(cluster, '', read()))).toEqual(keys);
    expect(codesOf(cluster, 'bob')).toEqual(USES.map(() => Ok));
    expect(keysOf(ask(cluster, '', read()))).toEqual([]);
    const stored = keys.map((key) => PREFIX + key);
    expect(cluster.node(1).deletions).toMatchObject([
      { cause: 'RevokeLease', user: 'bob', keys: stored, lease },
    ]);
  });

  test('is lost to its owner with the permission, or with a foreign key', () => {
    const cluster = leased(keys);
    setUsers(cluster, { ann: USERS.eve });
    expect(codesOf(cluster, 'ann')).toEqual(USES.map(() => NotAllowed));
    setUsers(cluster, USERS);
    ask(cluster, 'root', transaction([put('foreign', '1', lease)]));
    expect(codesOf(cluster, 'ann')).toEqual(USES.map(() => NotAllowed));
    ask(cluster, 'root', transaction([put('foreign', '1')]));
    expect(codesOf(cluster, 'ann')).toEqual(USES.map(() => Ok));
  });
});

test('a lease without keys is only for its owner', () => {
  const cluster = leased([]);
  expect(codesOf(cluster, 'bob')).toEqual(USES.map(() => NotAllowed));
  expect(codesOf(cluster, 'ann')).toEqual(USES.map(() => Ok));
});

test('the keys of a lease are listed only for a user that may read them', () => {
  const cluster = leased(['a', 'b']);
  setUsers(cluster, {
    ann: USERS.ann.filter((one) => one.right === Right.Write || one.prefix === 'a'),
  });
  const inspect = (withKeys: boolean) =>
    ask(cluster, 'ann', { type: 'timeToLive', lease, withKeys });
  expect([inspect(false)?.code, inspect(true)?.code]).toEqual([Ok, NotAllowed]);
  setUsers(cluster, USERS);
  expect(inspect(true)?.ordered?.leases[0]?.held).toEqual(['a', 'b']);
});

test('a forbidden lease does not keep others of the same renewal from being renewed', () => {
  const cluster = leased(['a']);
  ask(cluster, 'eve', { type: 'grant', lease: 8, ttlMs: 60_000 });
  const answer = ask(cluster, 'eve', { type: 'renew', leases: [lease, 8] });
  expect(answer?.ordered?.leases).toEqual([{ lease: 8, ttlMs: 60_000 }]);
});

// With 20 keys, the lease ends with a range tombstone.
describe.each([2, 20])('a lease with %d keys', (length) => {
  const keys = Array.from({ length }, (_, at) => `a${10 + at}`);

  test.each([
    ['permission', {}],
    ['token', USERS],
  ])('an accepted revoke completes although its user loses the %s', (_, users) => {
    const cluster = leased(keys, withSmallPages([]));
    setUsers(cluster, USERS, [{ hash: 'ab', expiresMs: 0 }]);
    const request = cluster.submit(1, as('ann', asked({ type: 'revoke', lease })));
    // The view is adopted while the keys are read.
    const node = cluster.node(1);
    const view = viewWithUsers(cluster, users);
    node.machine.peer(0, { type: 'viewUpdate', view, delta: null }, cluster.now, node);
    node.machine.durable({ type: 'adopt', view }, cluster.now, node);
    cluster.pass(200);
    expect(cluster.results.get(request)?.code).toBe(OutcomeUnknown);
    expect(keysOf(ask(cluster, '', read()))).toEqual([]);
  });

  test('an accepted revoke deletes nothing if a foreign key has joined the lease', () => {
    const cluster = leased(keys, withSmallPages([]));
    // Ann may write all committed keys, and no prefix of hers covers the lease.
    ask(cluster, 'ann', transaction([put('b', '1', lease)]));
    cluster.lost = ({ message }) => message.type === 'prepareAck';
    cluster.submit(1, asked(transaction([put('foreign', '1', lease)])));
    const request = cluster.submit(1, as('ann', asked({ type: 'revoke', lease })));
    cluster.pass(40);
    cluster.lost = () => false;
    cluster.pass(1000);
    expect(cluster.results.get(request)?.code).toBe(OutcomeUnknown);
    expect(keysOf(ask(cluster, '', read()))).toEqual([...keys, 'b', 'foreign']);
  });
});

test.each([1, 2, 3])('a logged revocation that waits at server %d is not refused', (at) => {
  const cluster = leased(['a']);
  cluster.lost = ({ message }) => message.type === 'prepareAck';
  const request = cluster.submit(at, as('ann', asked({ type: 'revoke', lease })));
  cluster.pass(40);
  setUsers(cluster, {});
  cluster.lost = () => false;
  cluster.pass(1000);
  expect(keysOf(ask(cluster, '', read()))).toEqual([]);
  expect(cluster.results.get(request)?.code).toBe(OutcomeUnknown);
});

test('no kind of write gives a key the lease of another user', () => {
  const cluster = leased([]);
  const ifNew = { lease, ttlMs: 1000 };
  const codes = (user: string): unknown[] => {
    const steps = [put('b', '1', lease), { type: 'add', key: 'b2', amount: 1, ifNew } as const];
    return steps.map((step, at) => {
      const one = asked(transaction([step]));
      const more = { client: `${user} ${at}`.padEnd(16, '.'), context: NO_CONTEXT };
      return answerOf(cluster, 1, as(user, one, more))?.code;
    });
  };
  expect(codes('eve')).toEqual([NotAllowed, NotAllowed]);
  expect(codes('ann')).toEqual([Ok, Ok]);
});

test('the keys of an expired lease are reported with its owner', () => {
  const cluster = leased(['a'], ordered(), 500);
  cluster.pass(1000);
  expect(cluster.node(1).deletions).toEqual([
    { cause: 'ExpireLease', user: 'ann', keys: [`${PREFIX}a`], revision: 3, lease },
  ]);
});
