// A write heals a lost key, but what the key was before stays unknown (O1, D7).
import { expect, test } from '@jest/globals';

import { deletedKeysOf } from '../../../../src/client/ordered/deleted-keys.js';
import { Code } from '../../../../src/core/common/codes.js';
import { Operation } from '../../../../src/core/common/operation.js';
import { OperationKind } from '../../../../src/core/common/operation-kinds.js';
import {
  HOLD_MS,
  only,
  type OrderedRequest,
  PLAIN_READ,
  type Step,
} from '../../../../src/core/common/ordered.js';
import { deletedRow } from '../../../../src/core/ordered/rows.js';
import type { Cluster } from '../../cluster.js';
import {
  ALL,
  asked,
  holdSweeps,
  keysOf,
  loseRows,
  PREFIX,
  put,
  read,
  transaction,
  withSmallPages,
} from '../namespace.js';

const FIVE = transaction(Array.from('abcde', (key) => put(key, '')));
const OTHER = transaction([put('z', 'x'.repeat(2000))]);
const deleting = (range = ALL) => transaction([{ type: 'delete', range, countOnly: true }]);
const plain = (kind: OperationKind): Operation =>
  Operation.of({ ...asked(FIVE), kind, key: `${PREFIX}c`, value: Uint8Array.of(1), ordered: null });
const watch = (after: number, previous: boolean): OrderedRequest => {
  return { type: 'changes', range: ALL, after, waitMs: 0, previous };
};

function ask(cluster: Cluster, request: OrderedRequest | Operation) {
  const number = cluster.submit(2, request instanceof Operation ? request : asked(request));
  cluster.pass(1200);
  return cluster.results.get(number)!;
}

function countAt(cluster: Cluster, revision: number) {
  const options = { ...PLAIN_READ, countOnly: true, revision };
  const { code, ordered } = ask(cluster, { type: 'read', range: ALL, options });
  return code === Code.Ok ? ordered!.results[0]!.count : 'refused';
}

test.each<[string, () => Operation]>([
  ['set', () => plain(OperationKind.Set)],
  ['delete', () => plain(OperationKind.Delete)],
  ['put', () => asked(transaction([{ ...put('c', ''), countOnly: true } as Step]))],
  ['delete step', () => asked(deleting(only('c')))],
  ['clear', () => asked(transaction([{ type: 'clear', range: ALL }]))],
  ['large delete', () => asked(deleting())],
])('after a %s of a lost key, only reads of its earlier revisions fail', (_, heal) => {
  const cluster = loseRows(withSmallPages([FIVE, OTHER]), ['c']);
  const operation = heal();
  const first = ask(cluster, operation);
  expect(first).toMatchObject({ code: Code.Ok, version: 4 });
  const { code, found, previous, ordered } = first;
  expect(ask(cluster, operation)).toMatchObject({ code, found, previous, ordered });
  for (const range of [only('c'), ALL]) {
    for (const revision of [2, 3]) {
      const { code: refusal, detail } = ask(cluster, read(range, revision));
      expect([refusal, detail]).toEqual([Code.Damaged, expect.stringMatching('key "c"')]);
    }
    expect(ask(cluster, read(range, 4)).code).toBe(Code.Ok);
  }
  expect(keysOf(ask(cluster, read({ start: 'd', end: '' }, 2)))).toEqual(['d', 'e']);
  expect([2, 3].map((revision) => countAt(cluster, revision))).toEqual(['refused', 6]);
  cluster.pass(6000);
  expect(cluster.node(2).machine.repair.damaged).toEqual([]);
});

test('a key that is written over its lost deletion is not absent before that deletion', () => {
  const cluster = loseRows(withSmallPages([FIVE, deleting(only('c'))]), [deletedRow('c')]);
  ask(cluster, plain(OperationKind.Set));
  expect(ask(cluster, read(only('c'), 2)).code).toBe(Code.Damaged);
  expect(keysOf(ask(cluster, read(ALL, 3)))).toEqual(['a', 'b', 'd', 'e']);
  expect(countAt(cluster, 4)).toBe(5);
});

test('a lost deletion is not forgotten with an earlier deletion of its key', () => {
  const again = transaction([put('c', 'x'.repeat(2000))]);
  const history = [FIVE, deleting(only('c')), again, deleting(only('c'))];
  const cluster = loseRows(withSmallPages(history), [deletedRow('c')]);
  // Until then, the new primary removes no history.
  cluster.pass(HOLD_MS);
  expect(ask(cluster, read(only('c'), 4)).code).toBe(Code.Damaged);
  ask(cluster, { type: 'compact', revision: 4 });
  expect(ask(cluster, read(only('c'), 4)).code).toBe(Code.Damaged);
  ask(cluster, { type: 'compact', revision: 5 });
  expect(cluster.node(2).store.get(0, PREFIX + deletedRow('c'))).toBeUndefined();
});

test('a watcher is not told that a healed key had no previous value', () => {
  const cluster = loseRows(withSmallPages([FIVE]), ['c']);
  ask(cluster, plain(OperationKind.Set));
  const previous = [{ key: 'c', value: null }];
  expect(ask(cluster, watch(2, true)).ordered?.changes).toMatchObject([{ previous }]);
});

test.each([true, false])(
  'a watcher gets a lost key of a large delete; held: %j',
  async (isHeld) => {
    const cluster = loseRows(withSmallPages([FIVE]), ['c']);
    const release = isHeld ? holdSweeps() : () => undefined;
    try {
      expect(ask(cluster, deleting()).ordered?.results).toMatchObject([{ count: 5 }]);
      const { changes } = ask(cluster, watch(2, false)).ordered!;
      expect(changes).toHaveLength(1);
      const keys = changes[0]!.versions.map(({ key }) => key);
      const pages = deletedKeysOf(changes[0]!, false, (one) => Promise.resolve(ask(cluster, one)));
      for await (const { versions } of pages) keys.push(...versions.map(({ key }) => key));
      expect(keys).toEqual(Array.from('abcde'));
    } finally {
      release();
    }
  },
);

test.each([plain(OperationKind.Set), asked(transaction([put('c', '')]))])(
  'the retry of a write whose key was lost since is not told that it has failed',
  (write) => {
    const before = withSmallPages([FIVE]);
    before.run(1, write);
    const cluster = loseRows(before, ['c']);
    ask(cluster, plain(OperationKind.Delete));
    expect(ask(cluster, write).code).toBe(Code.AlreadyResolved);
  },
);
