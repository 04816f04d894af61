// Each row of an ordered namespace is lost in turn. Every request gets the answer that it gets
// without the loss, or fails with DAMAGED if it needs that row (D7).
import { expect, test } from '@jest/globals';

import { Code } from '../../../../src/core/common/codes.js';
import { Operation, type Result } from '../../../../src/core/common/operation.js';
import { OperationKind } from '../../../../src/core/common/operation-kinds.js';
import {
  only,
  type OrderedRequest,
  PLAIN_READ,
  type Step,
} from '../../../../src/core/common/ordered.js';
import {
  blockRow,
  deletedRow,
  leaseRow,
  Row,
  valueRow,
} from '../../../../src/core/ordered/rows.js';
import type { Cluster } from '../../cluster.js';
import {
  ALL,
  asked,
  holdSweeps,
  loseRows,
  PREFIX,
  put,
  read,
  transaction,
  withSmallPages,
} from '../namespace.js';

const LARGE = 'x'.repeat(2000);

const under = (start: string) => ({ start, end: `${start}~` });
const removal = (start: string) =>
  transaction([{ type: 'delete', range: under(start), countOnly: true }]);
const fill = (start: string, count: number, lease = 0) =>
  transaction(Array.from({ length: count }, (_, at) => put(start + at, '1', lease)));
const counting = (range = ALL): OrderedRequest => ({
  type: 'read',
  range,
  options: { ...PLAIN_READ, countOnly: true },
});
const watch = (key: string): OrderedRequest => ({
  type: 'changes',
  range: only(key),
  after: 1,
  waitMs: 0,
  previous: false,
});
const blind = (key: string): Step => ({ ...put(key, 'new'), countOnly: true }) as Step;

/** The revisions 2 to 13. The sweep of `s` is open, and `s1` is newer than it. */
const HISTORY: OrderedRequest[] = [
  { type: 'grant', lease: 7, ttlMs: 1e9 },
  { type: 'grant', lease: 8, ttlMs: 1e9 },
  transaction([put('big', LARGE), put('a', '')]),
  transaction([put('big', LARGE), put('gone', '')]),
  transaction([{ type: 'delete', range: only('gone') }]),
  fill('l', 2, 7),
  fill('e', 2, 8),
  fill('r', 2),
  fill('c', 2),
  fill('s', 5),
  fill('t', 5),
  transaction([put('z', LARGE)]),
  removal('s'),
  transaction([put('s1', 'newer')]),
];
const BLOCKS = [2, 3, 11].map(blockRow);
/** Every request needs these. */
const STATE = [blockRow(11), Row.state, Row.rangeTombstone];

interface Case {
  readonly name: string;
  /** A key to get, or a request. */
  readonly asks: string | OrderedRequest;
  /** The beginnings of the rows without which it may fail. */
  readonly needs?: readonly string[];
}

const CASES: Case[] = [
  { name: 'get', asks: 'a', needs: ['a'] },
  { name: 'get of a leased key', asks: 'l0', needs: ['l0', leaseRow(7)] },
  { name: 'get of a hidden key', asks: 's2', needs: ['s2'] },
  { name: 'read of a deleted key', asks: read(only('gone')) },
  { name: 'range', asks: read(under('r')), needs: ['r0', 'r1'] },
  { name: 'range up to a limit', asks: read(ALL, 0, 1), needs: ['a', 'big'] },
  { name: 'range of a large value', asks: read(under('b')), needs: ['big', valueRow('big', 3)] },
  { name: 'range of hidden keys', asks: read(under('s')), needs: ['s1'] },
  { name: 'count', asks: counting(), needs: [...'abcelrstz'] },
  { name: 'count of a part', asks: counting(under('d')) },
  { name: 'count from a key on', asks: counting({ start: 'r0', end: '' }), needs: [...'rstz'] },
  {
    name: 'former revision',
    asks: read(under('g'), 3),
    needs: [deletedRow('gone'), ...BLOCKS],
  },
  { name: 'watch', asks: watch('a'), needs: [...BLOCKS] },
  {
    name: 'watch of a large value',
    asks: watch('big'),
    needs: [valueRow('big', 2), ...BLOCKS],
  },
  {
    name: 'time to live',
    asks: { type: 'timeToLive', lease: 7, withKeys: true },
    needs: [leaseRow(7)],
  },
  { name: 'renew', asks: { type: 'renew', leases: [7] }, needs: [leaseRow(7)] },
  { name: 'leases', asks: { type: 'leases', after: 0 }, needs: [Row.lease] },
  { name: 'grant', asks: { type: 'grant', lease: 9, ttlMs: 1e9 } },
  {
    name: 'add',
    asks: transaction([{ type: 'add', key: 'l1', amount: 1 }]),
    needs: ['l1', leaseRow(7)],
  },
  { name: 'put', asks: transaction([blind('a')]), needs: ['a'] },
  { name: 'put of a hidden key', asks: transaction([put('s3', '')]), needs: ['s3'] },
  { name: 'range delete', asks: removal('r'), needs: ['r'] },
  { name: 'clear', asks: transaction([{ type: 'clear', range: under('c') }]), needs: ['c'] },
  { name: 'cleared range', asks: read(under('c')), needs: ['c'] },
  { name: 'compact', asks: { type: 'compact', revision: 5 } },
];

function outcomeOf(cluster: Cluster, { asks: request }: Case): Result | undefined {
  const operation =
    typeof request === 'string'
      ? Operation.of({
          ...asked(read()),
          kind: OperationKind.Get,
          key: PREFIX + request,
          ordered: null,
        })
      : asked(request);
  const number = cluster.submit(2, operation);
  cluster.settle();
  for (let ms = 0; ms < 5000 && !cluster.results.has(number); ms += 100) cluster.pass(100);
  return cluster.results.get(number);
}

/** Returns what does not depend on revisions and times. */
function shown(result: Result | undefined): unknown {
  const { code, value, ordered: answer } = result ?? {};
  const { results = [], leases = [], changes = [] } = answer ?? {};
  return {
    code,
    value,
    keys: results.map(({ versions }) => versions.map(({ key }) => key)),
    count: results.at(-1)?.count,
    leases: leases.map(({ lease, held }) => [lease, held]),
    change: changes[0]?.revision,
  };
}

function namesIn(cluster: Cluster): string[] {
  const keys = Array.from(cluster.node(2).store.buckets.get(0)!.keys());
  return keys.map((key) => key.slice(PREFIX.length)).toSorted();
}

function run(lost: readonly string[]) {
  const release = holdSweeps();
  try {
    const cluster = loseRows(withSmallPages(HISTORY), lost);
    const rows = namesIn(cluster);
    return { rows, results: CASES.map((one) => outcomeOf(cluster, one)) };
  } finally {
    release();
  }
}

const whole = run([]);

test('without a loss, every request succeeds, and the namespace has every kind of row', () => {
  expect(whole.results.map((result) => result?.code)).toEqual(whole.results.map(() => Code.Ok));
  const kinds = Object.values(Row).filter(
    (kind) => !whole.rows.some((name) => name.startsWith(kind)),
  );
  expect(kinds).toEqual([Row.restore, Row.backup]);
});

test.each(whole.rows)('only what needs %j fails', (lost) => {
  const { results } = run([lost]);
  for (const [at, { name, needs = [] }] of CASES.entries()) {
    const result = results[at];
    if (result?.code === Code.Damaged && [...STATE, ...needs].some((row) => lost.startsWith(row))) {
      expect(result.detail).toMatch('of namespace ordered is damaged');
    } else expect([name, shown(result)]).toEqual([name, shown(whole.results[at])]);
  }
});
