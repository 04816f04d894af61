// Adds and checks in a setr, within a log and across logs (D3, D4).
import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { toDecimal } from '../../../src/core/common/decimal.js';
import {
  ConditionKind,
  type ConditionalWrite,
  type Result,
} from '../../../src/core/common/operation.js';
import { NO_CONTEXT } from '../../../src/core/common/session-context.js';
import { membersOf } from '../../../src/core/protocol/entry.js';
import { storesSteps } from '../../../src/core/protocol/outbox.js';
import {
  DEDUP_LIMITS,
  inheritedRows,
  RequestResults,
} from '../../../src/core/protocol/request-results.js';
import { Right } from '../../../src/core/view/access.js';
import { bucketOf } from '../../../src/core/view/key-location.js';
import { type Cluster, entriesIn, text } from '../cluster.js';
import { as, both, setUsers } from '../users.js';
import { LOG, viewOfTwo } from '../views.js';
import { two, write } from './two-logs.js';

const VIEW = viewOfTwo();
const FINALIZED = { ...VIEW, epoch: 2, parameters: { ...VIEW.parameters, protocol: 2 } };
const KEYS = Array.from({ length: 400 }, (_, at) => `key-${at}`);
const [NEAR, FAR] = [0, 1].map((at) => KEYS.filter((key) => bucketOf(key, VIEW) === at)) as [
  string[],
  string[],
];

function start(): Cluster {
  const cluster = two();
  cluster.adopt(FINALIZED);
  cluster.pass(1000);
  return cluster;
}

function add(key: string, amount: number, more: Partial<ConditionalWrite> = {}): ConditionalWrite {
  return { key, value: toDecimal(amount), condition: ConditionKind.Add, ifVersion: 0, ...more };
}

function take(key: string, amount = 1): ConditionalWrite {
  return add(key, -amount, { condition: ConditionKind.IfNotNegative });
}

function check(key: string, ifVersion: number): ConditionalWrite {
  return { key, value: null, condition: ConditionKind.Check, ifVersion };
}

function valueOf(cluster: Cluster, key: string): string | null {
  return text(cluster.run(3, cluster.get(key)));
}

/** Submits the transactions together. */
function runAll(cluster: Cluster, all: ConditionalWrite[][]): Result[] {
  const requests = all.map((steps) => cluster.submit(1, cluster.setr(steps)));
  cluster.pass(500);
  return requests.map((request) => cluster.results.get(request)!);
}

function refusalOf(result: Result | undefined): unknown[] {
  return [result?.code, result?.records[0]?.key];
}

/** `first` is in the coordinator's log. The steps use `key`, and `other` has a plain write. */
describe.each([
  ['one log', { first: NEAR[0]!, key: NEAR[1]!, others: NEAR.slice(2) }],
  ["the coordinator's log", { first: NEAR[0]!, key: NEAR[1]!, others: FAR }],
  ["a participant's log", { first: NEAR[0]!, key: FAR[0]!, others: NEAR.slice(2) }],
])('in %s', (_, { first, key, others }) => {
  const other = others[0]!;
  const around = (step: ConditionalWrite) => [write(first), step, write(other)];

  test('a retry gets the sums in the order of the steps, also after a restart', () => {
    const cluster = start();
    cluster.run(1, cluster.set(key, '10'));
    const operation = cluster.setr([add(first, -3), add(key, 5), add(other, 2 ** 53 - 1)]);
    const sums = [-3, 15, 2 ** 53 - 1];
    expect(cluster.run(1, operation)?.sums).toEqual(sums);
    expect(cluster.run(1, operation)?.sums).toEqual(sums);
    cluster.pass(500);
    cluster.restart(1, 2);
    cluster.pass(3000);
    expect(cluster.run(1, operation)?.sums).toEqual(sums);
    expect([first, key, other].map((one) => valueOf(cluster, one))).toEqual(sums.map(String));
  });

  test.each([
    ['a negative sum', '1', take(key, 2), Code.ConditionNotMet],
    ['a value that is no number', 'many', add(key, 1), Code.CannotAdd],
    ['another version', '1', check(key, 99), Code.ConditionNotMet],
    ['a key that should be absent', '1', check(key, 0), Code.ConditionNotMet],
  ])('%s refuses the whole transaction, and names its key', (_case, stored, step, code) => {
    const cluster = start();
    cluster.run(1, cluster.set(key, stored));
    expect(refusalOf(cluster.run(1, cluster.setr(around(step))))).toEqual([code, key]);
    expect([first, key, other].map((one) => valueOf(cluster, one))).toEqual([null, stored, null]);
  });

  test('a check changes neither its key nor the number of deleted keys', () => {
    const cluster = start();
    const { version } = cluster.run(1, cluster.set(key, 'kept'))!;
    const result = cluster.run(1, cluster.setr(around(check(key, version))));
    expect(result).toMatchObject({ code: Code.Ok, count: 0, sums: [] });
    expect(cluster.run(3, cluster.get(key))).toMatchObject({ found: true, version });
  });

  test('only the add that creates a key sets its time to live, and an expired one counts as 0', () => {
    const cluster = start();
    const living = (ttlMs: number) => [add(first, 1), add(key, 1, { ttlMs }), add(other, 1)];
    const results = runAll(cluster, [living(2000), living(60_000)]);
    expect(results.map(({ sums }) => sums[1])).toEqual([1, 2]);
    cluster.pass(2000);
    expect(cluster.run(1, cluster.setr(living(2000)))?.sums).toEqual([3, 1, 3]);
  });

  test('40 buyers get 25 items, though every third has no money', () => {
    const cluster = start();
    cluster.run(1, cluster.set(key, '25'));
    const buyers = others.slice(0, 40);
    for (const buyer of buyers.filter((_buyer, at) => at % 3 > 0)) {
      cluster.run(1, cluster.set(buyer, '1'));
    }
    const results = runAll(
      cluster,
      buyers.map((buyer) => [add(first, 1), take(key), take(buyer)]),
    );
    const sold = results.filter(({ code }) => code === Code.Ok);
    expect(sold.toSorted((a, b) => a.version - b.version).map(({ sums }) => sums)).toEqual(
      Array.from({ length: 25 }, (_sum, at) => [at + 1, 24 - at, 0]),
    );
    const codes = results.map(({ code }) => code).filter((code) => code !== Code.Ok);
    expect(codes).toEqual(Array(15).fill(Code.ConditionNotMet));
    expect([valueOf(cluster, first), valueOf(cluster, key)]).toEqual(['25', '0']);
  });

  test('an add is not refused because of an earlier one that aborts', () => {
    const cluster = start();
    cluster.run(1, cluster.set(key, '1'));
    const results = runAll(cluster, [
      [add(first, 1), take(key), take(others[0]!)],
      [add(first, 1), take(key), add(others[1]!, 1)],
    ]);
    expect(results.map(({ code }) => code)).toEqual([Code.ConditionNotMet, Code.Ok]);
    expect(results[1]!.sums).toEqual([1, 0, 1]);
  });
});

test.each([
  ['adds', add('b', 1)],
  ['checks', check('b', 0)],
])('%s of one key share a group, with four messages', (_, step) => {
  const cluster = start();
  const sent: string[] = [];
  cluster.lost = ({ message }) => 'group' in message && sent.push(message.type) < 0;
  const all = NEAR.slice(0, 30).map((key) => [write(key, ConditionKind.IfAbsent), step]);
  expect(runAll(cluster, all).map(({ code }) => code)).toEqual(Array(30).fill(Code.Ok));
  expect(sent).toEqual(['voteRequest', 'vote', 'decide', 'decideAck']);
});

test('only transactions that use a key in the same way share a group', () => {
  const cluster = start();
  const steps = [add('b', 1), check('b', 0), { ...write('b'), value: toDecimal(7) }, add('b', 1)];
  runAll(
    cluster,
    steps.map((step, at) => [write(NEAR[at]!), step]),
  );
  const sizes = entriesIn(cluster.node(1).log, LOG).flatMap((one) => membersOf(one).length || []);
  expect(sizes).toEqual([2, 1, 1]);
});

test.each([false, true])('a checked key is locked until the decision; restart: %s', (restarts) => {
  const cluster = start();
  cluster.lost = ({ message }) => message.type === 'vote' || message.type === 'decisionQuery';
  const transaction = cluster.submit(
    1,
    as('', cluster.setr([write('a'), check('b', 0)]), { timeoutMs: 20_000 }),
  );
  cluster.pass(100);
  if (restarts) cluster.restart(2, 2);
  cluster.pass(2000);
  const writer = cluster.submit(2, cluster.set('b', 'new'));
  cluster.pass(100);
  expect(cluster.results.has(writer)).toBe(false);
  cluster.lost = () => false;
  cluster.pass(1500);
  const [checked, written] = [transaction, writer].map((one) => cluster.results.get(one)!);
  expect([checked!.code, written!.code]).toEqual([Code.Ok, Code.Ok]);
  expect(written!.version).toBeGreaterThan(checked!.version);
});

test('the successor of a participant votes with the sums of the intent', () => {
  const cluster = start();
  cluster.lost = ({ message }) => message.type === 'vote';
  const request = cluster.submit(
    1,
    as('', cluster.setr([write('a'), add('b', 4)]), { timeoutMs: 20_000 }),
  );
  cluster.pass(100);
  cluster.restart(2, 2);
  cluster.lost = () => false;
  cluster.pass(3000);
  expect(cluster.results.get(request)?.sums).toEqual([4]);
});

test('a check needs the permission to read, and an add also that to write', () => {
  const cluster = start();
  const only = (prefix: string, right: Right) => ({ namespace: 0, prefix, right });
  setUsers(cluster, { ann: [...both(0, 'own'), only('r', Right.Read), only('w', Right.Write)] });
  const codes = [check('r', 0), check('w', 0), add('r', 1), add('w', 1), add('own/n', 1)].map(
    (step) => cluster.run(1, as('ann', cluster.setr([write('own'), step])))?.code,
  );
  const { Ok, NotAllowed } = Code;
  expect(codes).toEqual([Ok, NotAllowed, NotAllowed, NotAllowed, Ok]);
});

test('a user learns the key of a refusal, and no sum after losing the permission to read', () => {
  const cluster = start();
  const writeOnly = [{ namespace: 0, prefix: '', right: Right.Write }];
  setUsers(cluster, { ann: both(0, ''), bob: writeOnly });
  const unmet = cluster.setr([write('a'), write('b', ConditionKind.IfVersion, 9)]);
  expect(refusalOf(cluster.run(1, as('bob', unmet)))).toEqual([Code.ConditionNotMet, 'b']);
  cluster.lost = ({ message }) => message.type === 'prepareAck';
  const request = cluster.submit(1, as('ann', cluster.setr([add('a', 7)])));
  setUsers(cluster, { ann: writeOnly });
  cluster.lost = () => false;
  cluster.pass(2000);
  expect(cluster.results.get(request)).toMatchObject({ code: Code.OutcomeUnknown, sums: [] });
});

test.each<[string, ConditionalWrite[]]>([
  ['only checks', [check('a', 0)]],
  ['a check with a value', [write('a'), write('b', ConditionKind.Check)]],
  ['an add without a number', [write('a', ConditionKind.Add)]],
  ['an add that deletes', [add('a', 1, { value: null })]],
  ['a check of a written key', [write('a'), check('a', 0)]],
])('%s is invalid', (_, steps) => {
  const cluster = start();
  expect(cluster.run(1, cluster.setr(steps))?.code).toBe(Code.Invalid);
});

describe('before the upgrade is finalized', () => {
  test.each([add('b', 1), check('b', 0)])('the steps are refused', (step) => {
    const cluster = two();
    expect(cluster.run(1, cluster.setr([write('a'), step]))?.code).toBe(Code.IncompatibleBuild);
    expect(cluster.run(1, cluster.setr([write('a'), write('b')]))?.code).toBe(Code.Ok);
    expect(cluster.node(3).log.some(storesSteps)).toBe(false);
  });

  test('the coordinator and a participant wait for the view that a client has', () => {
    const cluster = two();
    const context = { ...NO_CONTEXT, epoch: FINALIZED.epoch };
    const request = cluster.submit(1, as('', cluster.setr([write('a'), add('b', 1)]), { context }));
    for (const server of [1, 2]) {
      cluster.pass(100);
      expect(cluster.node(3).log.some(storesSteps)).toBe(false);
      cluster.adopt(FINALIZED, [server]);
    }
    cluster.pass(100);
    expect(cluster.results.get(request)?.sums).toEqual([1]);
    expect(cluster.node(3).log.some(storesSteps)).toBe(true);
  });
});

describe('the table of results', () => {
  const plain = { version: 1, previous: 0, revision: 0, found: false, committed: true };
  const result = { ...plain, participants: 2, bucket: 0 };

  test('is bounded however many sums its results have', () => {
    const table = new RequestResults();
    const sums = Array(256).fill(1);
    for (let at = 0; at < 20_000; at += 1) table.record(`c${at}`, 1, 0, 0, { ...result, sums });
    const kept = table.rows().flatMap(({ results }) => results).length;
    expect(kept * sums.length).toBeLessThanOrEqual(4 * DEDUP_LIMITS.results);
    expect(table.lookup('c0', 1)).toBe('resolved');
  });

  test("keeps the coordinator's sums when the logs of a transaction are merged", () => {
    const tables = [result, { ...result, sums: [7] }].map((one) => {
      return {
        clockMs: 0,
        rows: [{ client: 'c', floor: 0, atMs: 0, results: [[1, one] as const] }],
      };
    });
    const table = new RequestResults();
    table.load(inheritedRows(new Set([0]), tables, 0));
    expect(table.lookup('c', 1)).toMatchObject({ sums: [7] });
  });
});
