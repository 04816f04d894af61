// Transactions of an ordered namespace as parts of a `setr`.
import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { type ConditionalWrite, ConditionKind } from '../../../src/core/common/operation.js';
import type { Comparison } from '../../../src/core/common/ordered.js';
import { NO_CONTEXT } from '../../../src/core/common/session-context.js';
import { fixedWritesOf, readsFor } from '../../../src/core/ordered/fixed-writes.js';
import { mayCarryOut, Right } from '../../../src/core/view/access.js';
import { FIRST_ORDERED } from '../../../src/core/view/namespace.js';
import type { Cluster } from '../cluster.js';
import {
  absent,
  ALL,
  answerOf,
  asked,
  keysOf,
  PREFIX,
  put,
  read,
  transaction,
} from '../ordered/namespace.js';
import { spread, value, write } from './two-logs.js';

const context = { ...NO_CONTEXT, epoch: 1 };
const EMPTY_RANGE = { ...absent(''), range: { start: 'r/', end: 'r0' } };

function setr(cluster: Cluster, writes: readonly ConditionalWrite[]) {
  return Object.assign(cluster.setr([...writes]), { context });
}

function guard(key: string): ConditionalWrite {
  return { key, value: null, condition: ConditionKind.IfUnchanged, ifVersion: 0 };
}

describe.each(['near', 'far'] as const)('fixed writes that the %s log decides', (log) => {
  test.each<[string, Comparison, string | null, Code]>([
    ['an unrelated key', absent('if'), 'other', Code.Ok],
    ['a compared key', absent('if'), 'if', Code.ConditionNotMet],
    ['a replaced key', absent('if'), 'new', Code.ConditionNotMet],
    ['a new key of a compared range', EMPTY_RANGE, 'r/1', Code.ConditionNotMet],
    ['no key', EMPTY_RANGE, null, Code.Ok],
  ])('when %s is written after the read', (_, condition, between, code) => {
    const { cluster, [log]: first } = spread();
    answerOf(cluster, 1, asked(transaction([put('kept', '1')]), 1001));
    const request = {
      type: 'transact',
      conditions: [condition, { ...absent('kept'), number: 1 }],
      success: [put('new', '1')],
      failure: [{ type: 'read', range: ALL }],
    } as const;
    const answer = answerOf(cluster, 1, asked(readsFor(request)))!.ordered!;
    const { writes } = fixedWritesOf(request, answer);
    if (between !== null) answerOf(cluster, 1, asked(transaction([put(between, '2')]), 1002));
    const stored = writes.map((one) => ({ ...one, key: PREFIX + one.key }));
    expect(answerOf(cluster, 1, setr(cluster, [write(first), ...stored]))?.code).toBe(code);
    const keys = ['kept', between, code === Code.Ok ? 'new' : null].filter((key) => key !== null);
    expect(keysOf(answerOf(cluster, 1, asked(read())))).toEqual(keys.toSorted());
  });
});

test('the conditions of fixed writes are refused in other places', () => {
  const { cluster } = spread();
  const own = write(`${PREFIX}own`);
  for (const operation of [
    setr(cluster, [write('a'), guard(PREFIX)]),
    setr(cluster, [write('ab'), guard('a')]),
    setr(cluster, [own, { ...guard(PREFIX), value }]),
    setr(cluster, [write('a', ConditionKind.IfVersionAnew)]),
    Object.assign(cluster.set('a', 'x', 1000), { condition: ConditionKind.IfUnchanged }),
  ]) {
    expect(cluster.run(1, operation)?.code).toBe(Code.Invalid);
  }
});

test('a guard needs the right to read its key', () => {
  const { cluster } = spread();
  const grants = [
    { namespace: FIRST_ORDERED, prefix: 'own', right: Right.Write },
    { namespace: FIRST_ORDERED, prefix: 'shown', right: Right.Read },
  ];
  const ann = { name: 'ann', isAdmin: false, grants, tokens: [] };
  const allowed = ['', 'shown', 'secret'].filter((key) => {
    const operation = setr(cluster, [write(`${PREFIX}own`), guard(PREFIX + key)]);
    return mayCarryOut(new Map([['ann', ann]]), 'ann', operation);
  });
  expect(allowed).toEqual(['', 'shown']);
});
