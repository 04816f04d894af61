// A hold keeps the history for a large answer (R3), but not at the cost of writes (R2).
import { expect, jest, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { HOLD_MS, only, PLAIN_READ } from '../../../src/core/common/ordered.js';
import { OVERDRAFT } from '../../../src/core/ordered/history-trimmer.js';
import { FIRST_ORDERED } from '../../../src/core/view/namespace.js';
import type { Cluster } from '../cluster.js';
import { rowOf, viewOf } from '../views.js';
import { answerOf, asked, ordered, put, stateOf, transaction } from './namespace.js';

const HISTORY = { ms: 1e12, bytes: 50_000 };

function write(cluster: Cluster): Code | undefined {
  return answerOf(cluster, 1, asked(transaction([put('k', 'v'.repeat(20_000))])))?.code;
}

function renew(cluster: Cluster, at = 1): Code | undefined {
  const options = { ...PLAIN_READ, revision: 2, keysOnly: true, holdsHistory: true };
  return answerOf(cluster, at, asked({ type: 'read', range: only(''), options }))?.code;
}

/** Returns a cluster whose history exceeds its size because of a hold. */
function held(): Cluster {
  const cluster = ordered(HISTORY);
  write(cluster);
  renew(cluster);
  for (let left = 10; left > 0; left -= 1) write(cluster);
  cluster.pass(HOLD_MS - 2000);
  expect(renew(cluster)).toBe(Code.Ok);
  return cluster;
}

test('a new primary waits for renewals as long as a hold lasts, however late it begins', () => {
  const cluster = held();
  const { namespaces } = cluster.node(1).machine.view;
  cluster.lost = () => true;
  cluster.adopt({ ...viewOf(3, rowOf(3, [2, 3, 1]), [1, 2, 3]), namespaces });
  cluster.pass(HOLD_MS);
  cluster.lost = () => false;
  cluster.pass(HOLD_MS - 1000);
  expect(renew(cluster, 2)).toBe(Code.Ok);
  cluster.pass(2 * HOLD_MS + 3000);
  expect(renew(cluster, 2)).toBe(Code.Compacted);
});

test.each([1, 3])('a hold gives way before the disk of server %d is full', (server) => {
  const cluster = held();
  cluster.node(server).machine.diskSpace.note(server, false, true);
  cluster.pass(1000);
  expect(stateOf(cluster).historyBytes).toBeLessThanOrEqual(HISTORY.bytes);
  expect([write(cluster), renew(cluster)]).toEqual([Code.Ok, Code.Compacted]);
});

test('a reader that renews its hold for ever keeps a bounded history', () => {
  const cluster = held();
  const replaced = jest.replaceProperty(OVERDRAFT, 'bytes', HISTORY.bytes);
  cluster.pass(2000);
  replaced.restore();
  expect(stateOf(cluster).historyBytes).toBeLessThanOrEqual(2 * HISTORY.bytes);
  expect(renew(cluster)).toBe(Code.Compacted);
});

test('a hold within the size of the history outlasts a compaction while space is short', () => {
  const cluster = ordered(HISTORY);
  cluster.node(1).machine.diskSpace.note(1, false, true);
  write(cluster);
  renew(cluster);
  write(cluster);
  expect(answerOf(cluster, 1, asked({ type: 'compact', revision: 3 }))?.code).toBe(Code.Ok);
  cluster.pass(2000);
  expect(renew(cluster)).toBe(Code.Ok);
});

test('a hold gives way before the quota refuses a write', () => {
  const cluster = held();
  const { view } = cluster.node(1).machine;
  const space = { ...view.namespaces.get(FIRST_ORDERED)!, maxBytes: 600_000 };
  cluster.adopt({ ...view, epoch: 3, namespaces: new Map([[FIRST_ORDERED, space]]) });
  for (let left = 60; left > 0; left -= 1) expect(write(cluster)).toBe(Code.Ok);
  expect(renew(cluster)).toBe(Code.Compacted);
});
