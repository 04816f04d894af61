// Transactions that change a key in several steps, and show each step to their watchers.
import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import {
  type Change,
  only,
  type OrderedRequest,
  PLAIN_READ,
  type RestorePart,
  type Step,
} from '../../../src/core/common/ordered.js';
import type { Cluster } from '../cluster.js';
import {
  ALL,
  answerOf,
  asked,
  loseRows,
  ordered,
  put,
  read,
  settled,
  transaction,
} from '../ordered/namespace.js';

const LARGE = 'x'.repeat(5000);
/** Revisions 2 to 5. */
const HISTORY = [
  [put('a', LARGE)],
  [put('b', LARGE), remove('b')],
  [remove('a'), put('a', 'again')],
  [put('a', LARGE), put('c', 'c'), remove('a')],
];
const EVENTS = ['a 5000', 'b 5000, b deleted', 'a deleted, a 5', 'a 5000, c 1, a deleted'];
const STATES = ['a 5000', 'a 5000', 'a 5', 'c 1'];

function remove(key: string): Step {
  return { type: 'delete', range: only(key) };
}

function written(): Cluster {
  const cluster = ordered();
  for (const steps of HISTORY) {
    const request = { ...transaction(steps), isStepwise: true } as OrderedRequest;
    expect(settled(cluster, asked(request))?.code).toBe(Code.Ok);
    // From the first count on, the primary keeps it up to date.
    expect(countOf(cluster, 1)).toBe(1);
  }
  return cluster;
}

function countOf(cluster: Cluster, at: number): number | undefined {
  const options = { ...PLAIN_READ, countOnly: true };
  const result = answerOf(cluster, at, asked({ type: 'read', range: ALL, options }));
  return result?.ordered?.results[0]?.count;
}

function textOf({ versions }: Pick<Change, 'versions'>): string {
  return versions.map(({ key, value }) => `${key} ${value?.length ?? 'deleted'}`).join(', ');
}

function changesAfter(cluster: Cluster, at: number, after: number): readonly Change[] {
  const watch = { type: 'changes', range: ALL, after, waitMs: 10, previous: true } as const;
  return answerOf(cluster, at, asked(watch))!.ordered!.changes;
}

function stateAt(cluster: Cluster, at: number, revision: number): string {
  return textOf(answerOf(cluster, at, asked(read(ALL, revision)))!.ordered!.results[0]!);
}

test('watchers receive each step, and reads see only the last one, also at the next primary', () => {
  const cluster = written();
  for (const primary of [1, 2]) {
    if (primary === 2) loseRows(cluster, []);
    expect(changesAfter(cluster, primary, 1).map(textOf)).toEqual(EVENTS);
    expect([2, 3, 4, 5].map((revision) => stateAt(cluster, primary, revision))).toEqual(STATES);
    expect(countOf(cluster, primary)).toBe(1);
  }
});

test.each([3, 4, 5])('a compaction at revision %i keeps its steps', (revision) => {
  const cluster = written();
  settled(cluster, asked({ type: 'compact', revision }));
  cluster.pass(3000);
  loseRows(cluster, []);
  expect(changesAfter(cluster, 2, revision - 1).map(textOf)).toEqual(EVENTS.slice(revision - 2));
  expect(stateAt(cluster, 2, revision)).toBe(STATES[revision - 2]);
});

test.each([2, 3, 4, 5])('a restore from revision %i on keeps the steps', (oldest) => {
  const source = written();
  const keys = settled(source, asked(read(ALL, oldest)))!.ordered!.results[0]!.versions;
  const changes = changesAfter(source, 1, oldest - 1);
  const cluster = ordered();
  const empty: RestorePart = {
    backup: 1,
    oldest,
    keys: [],
    changes: [],
    leases: [],
    isLast: false,
  };
  for (const part of [{ keys }, { changes }, { isLast: true }]) {
    expect(cluster.run(1, asked({ type: 'restore', ...empty, ...part }))?.code).toBe(Code.Ok);
  }
  loseRows(cluster, []);
  expect(changesAfter(cluster, 2, oldest - 1).map(textOf)).toEqual(EVENTS.slice(oldest - 2));
  expect(stateAt(cluster, 2, 5)).toBe(STATES.at(-1));
});
