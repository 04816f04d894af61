// Transactions that contend with blind writes share their locks (T1).
import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { ConditionKind, type ConditionalWrite } from '../../../src/core/common/operation.js';
import { EntryKind } from '../../../src/core/protocol/entry.js';
import { type Cluster, entriesIn, text } from '../cluster.js';
import { LOG } from '../views.js';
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

function valuesIn(cluster: Cluster): (string | null)[] {
  return ['a', 'b'].map((key) => text(cluster.run(3, cluster.get(key))));
}

test('contenders take one turn together, and each has its own version', () => {
  const cluster = two();
  const { requests } = contending(cluster, 10);
  cluster.settle();
  const versions = requests.map((request) => cluster.results.get(request)!.version);
  expect(versions).toEqual(Array.from(new Set(versions)).toSorted((a, b) => a - b));
  expect(mostIntents(cluster)).toBe(9);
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
});

test.each([false, true])('decisions apply in their order, also after a restart: %s', (restarts) => {
  const cluster = two();
  const { operations } = contending(cluster, 4);
  const late = operations[1]!.clientSequence;
  cluster.lost = ({ message }) => message.type === 'decide' && message.clientSequence === late;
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
  const first = operations[0]!.clientSequence;
  cluster.lost = ({ message }) =>
    message.type === 'decisionQuery' ||
    (message.type === 'vote' && message.clientSequence !== first);
  cluster.pass(300);
  cluster.restart(1, 2);
  cluster.pass(3000);
  cluster.lost = ({ message }) => message.type === 'decisionQuery';
  expect(cluster.run(1, operations[1]!)?.code).toBe(Code.Conflict);
  cluster.lost = () => false;
  cluster.pass(3000);
  expect(valuesIn(cluster)).toEqual(['0', '0']);
});
