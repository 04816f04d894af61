// Q1: a namespace at its quota accepts only writes that free space.
import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { ConditionKind, Operation } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { only, type Step } from '../../../src/core/common/ordered.js';
import {
  namespaceSizes,
  ReportedSizes,
  sizeIn,
} from '../../../src/core/protocol/namespace-sizes.js';
import { FIRST_ORDERED } from '../../../src/core/view/namespace.js';
import type { View } from '../../../src/core/view/view.js';
import { Cluster } from '../cluster.js';
import { founded } from '../leader-harness.js';
import { answerOf, ALL, asked, ordered, put, stateOf, transaction } from '../ordered/namespace.js';
import { rowOf, viewOf, viewOfTwo, withBuckets } from '../views.js';

const SERVERS = [1, 2, 3];
const QUOTA = 10_000;
const VALUE = 'v'.repeat(100);
const KEYS = Array.from({ length: 400 }, (_, at) => `key ${at}`);

function write(key: string, text: string | null) {
  const value = text === null ? null : Buffer.from(text);
  return { key, value, condition: ConditionKind.None, ifVersion: 0 };
}

function limited(view: View): View {
  return { ...view, parameters: { ...view.parameters, defaultMaxBytes: QUOTA } };
}

function started(view = viewOf(1, rowOf(1, SERVERS), SERVERS)): Cluster {
  const cluster = new Cluster(SERVERS);
  cluster.adopt(limited(view));
  cluster.pass(1100);
  return cluster;
}

/** Submits all operations at once, and returns the codes of their answers. */
function codesOf(cluster: Cluster, operations: readonly Operation[], at = 1) {
  const requests = operations.map((operation) => cluster.submit(at, operation));
  cluster.pass(1000);
  return new Set(requests.map((request) => cluster.results.get(request)?.code));
}

function fill(cluster: Cluster): void {
  const sets = KEYS.map((key) => cluster.set(key, VALUE));
  expect(codesOf(cluster, sets)).toEqual(new Set([Code.Ok, Code.QuotaExceeded]));
}

function sizesOf(cluster: Cluster) {
  const { machine } = cluster.node(1);
  const buckets = Array.from(machine.held().values()).flatMap(({ state }) => state.buckets);
  return namespaceSizes(machine.view, (one) => sizeIn(machine, one, buckets));
}

function storedBytes(cluster: Cluster): number {
  return sizesOf(cluster)[0]!.bytes;
}

describe('a hashed namespace', () => {
  test('exceeds its quota by at most 1 % and one write, however many are in flight', () => {
    const cluster = started();
    fill(cluster);
    expect(storedBytes(cluster)).toBeGreaterThanOrEqual(QUOTA);
    expect(storedBytes(cluster)).toBeLessThan(1.01 * QUOTA + 120);
    expect(cluster.run(1, cluster.add('sum', 1))).toMatchObject({
      code: Code.QuotaExceeded,
      detail: expect.stringMatching(/^namespace default is full.* its quota is 9.8 KiB$/),
    });
  });

  test('reserves nothing for the entries of a former primary', () => {
    const cluster = started();
    cluster.lost = ({ message }) => message.type === 'prepare';
    cluster.run(1, cluster.set('a', 'v'.repeat(QUOTA)));
    cluster.lost = () => false;
    cluster.adopt(limited(viewOf(2, rowOf(2, [2, 1, 3]), SERVERS)));
    cluster.pass(1000);
    cluster.adopt(limited(viewOf(3, rowOf(3, SERVERS), SERVERS)));
    expect(codesOf(cluster, [cluster.delete('a')])).toEqual(new Set([Code.Ok]));
    expect(codesOf(cluster, [cluster.set('b', 'v')])).toEqual(new Set([Code.Ok]));
  });

  test('never refuses writes that replace values below the quota', () => {
    const cluster = started();
    const sets = KEYS.map((_, at) => cluster.set(KEYS[at % 85]!, VALUE));
    expect(codesOf(cluster, sets)).toEqual(new Set([Code.Ok]));
  });

  test('at its quota accepts what frees space, and then all writes again', () => {
    const cluster = started();
    fill(cluster);
    const like = (fields: Partial<Operation>) =>
      Operation.of({ ...cluster.delete('key 2'), ...fields });
    const mixed = cluster.setr([write('key 1', null), write('new', 'v')]);
    expect(codesOf(cluster, [mixed])).toEqual(new Set([Code.QuotaExceeded]));
    const freeing = [
      like({ kind: OperationKind.Expire, ttlMs: 60_000 }),
      cluster.delete('key 0'),
      cluster.setr([write('key 1', null)]),
      like({ kind: OperationKind.Clear, key: 'key 3', end: 'key 4' }),
    ];
    expect(codesOf(cluster, freeing)).toEqual(new Set([Code.Ok]));
    expect(cluster.run(1, cluster.set('new', VALUE))?.code).toBe(Code.Ok);
  });

  test('accepts writes again when values have expired', () => {
    const cluster = started();
    cluster.run(1, Operation.of({ ...cluster.set('large', 'v'.repeat(QUOTA)), ttlMs: 2000 }));
    expect(cluster.run(1, cluster.set('a', 'v'))?.code).toBe(Code.QuotaExceeded);
    cluster.pass(15_000);
    expect(cluster.run(1, cluster.set('a', 'v'))?.code).toBe(Code.Ok);
  });

  test('answers the retry of the write that filled it (D4)', () => {
    const cluster = started();
    const large = cluster.set('large', 'v'.repeat(QUOTA));
    const { version } = cluster.run(1, large)!;
    expect(cluster.run(1, large)).toMatchObject({ code: Code.Ok, version });
  });
});

describe('over two logs', () => {
  /** Key `b` is in the log of server 2, and fills the namespace. Key `a` is in that of server 1. */
  function filledByB(): Cluster {
    const cluster = started(viewOfTwo());
    expect(cluster.run(2, cluster.set('b', 'v'.repeat(QUOTA)))?.code).toBe(Code.Ok);
    return cluster;
  }

  test('a primary follows the size of the other log at once', () => {
    const cluster = filledByB();
    expect(cluster.run(1, cluster.set('a', 'v'))?.code).toBe(Code.QuotaExceeded);
    cluster.pass(20);
    cluster.run(2, cluster.delete('b'));
    expect(cluster.run(1, cluster.set('a', 'v'))?.code).toBe(Code.Ok);
  });

  test('the part of a setr in another log counts at once', () => {
    const cluster = started(viewOfTwo());
    cluster.run(1, cluster.setr([write('a', 'v'), write('b', 'v'.repeat(QUOTA))]));
    cluster.pass(40);
    expect(cluster.run(1, cluster.set('a', 'v'))?.code).toBe(Code.QuotaExceeded);
  });

  test('a write waits for the size of a log that has not reported yet', () => {
    const cluster = new Cluster(SERVERS);
    cluster.adopt(viewOfTwo());
    cluster.pass(1000);
    cluster.run(2, cluster.set('b', 'v'.repeat(QUOTA)));
    cluster.lost = ({ message }) => message.type === 'sizeReport';
    cluster.adopt({ ...limited(viewOfTwo()), epoch: 2 });
    cluster.lost = () => false;
    expect(codesOf(cluster, [cluster.set('a', 'v')])).toEqual(new Set([Code.QuotaExceeded]));
  });

  test('a lost report is repeated until it is acknowledged, and then no more', () => {
    const cluster = started(viewOfTwo());
    cluster.pass(2000);
    let [isLost, reports] = [true, 0];
    cluster.lost = ({ message }) => message.type === 'sizeReport' && ++reports > 0 && isLost;
    cluster.run(2, cluster.set('b', 'v'.repeat(QUOTA)));
    cluster.pass(3000);
    isLost = false;
    cluster.pass(2000);
    expect(cluster.run(1, cluster.set('a', 'v'))?.code).toBe(Code.QuotaExceeded);
    reports = 0;
    cluster.pass(3000);
    expect(reports).toBe(0);
  });

  test('a server that restarts in the same view gets the sizes again', () => {
    const cluster = filledByB();
    cluster.pass(3000);
    cluster.restart(1, 2);
    cluster.pass(4000);
    expect(cluster.run(1, cluster.set('a', 'v'))?.code).toBe(Code.QuotaExceeded);
  });

  test('the size of a log stays while its reports are lost', () => {
    const cluster = filledByB();
    cluster.lost = ({ message }) => message.type === 'sizeReport';
    cluster.pass(5000);
    expect(cluster.run(1, cluster.set('a', 'v'))?.code).toBe(Code.QuotaExceeded);
  });
});

test('no bucket counts twice when logs change their primary, split and merge', () => {
  const sizes = new ReportedSizes();
  const report = (from: number, view: View, ...bytes: number[]): number => {
    const all = Array.from(view.logs.keys(), (log, at) => {
      return { log, namespace: 0, records: 1, bytes: bytes[at]! };
    });
    sizes.onReport(from, all, view);
    return sizes.of(0).bytes;
  };
  const whole = (log: number, primary: number): View =>
    viewOf(1, { ...withBuckets(rowOf(1, [primary]), [0, 1]), log }, SERVERS);
  const split = viewOf(
    1,
    [0, 1].map((one) => ({ ...withBuckets(rowOf(1, [2]), [one]), log: 7 + one })),
    SERVERS,
  );
  expect(report(1, whole(5, 1), 100)).toBe(100);
  expect(report(2, whole(5, 2), 110)).toBe(110);
  expect(report(1, whole(5, 2), 999)).toBe(110);
  expect(report(2, split, 70, 50)).toBe(120);
  expect(report(2, whole(9, 2), 130)).toBe(130);
});

test('the history of an ordered namespace counts, and deletes and a compaction free it', () => {
  const cluster = ordered();
  const { view } = cluster.node(1).machine;
  const space = { ...view.namespaces.get(FIRST_ORDERED)!, maxBytes: QUOTA };
  cluster.adopt({ ...view, epoch: 3, namespaces: new Map([[FIRST_ORDERED, space]]) });
  const codeOf = (request: Parameters<typeof asked>[0]) =>
    answerOf(cluster, 1, asked(request))?.code;
  expect(codeOf({ type: 'grant', lease: 5, ttlMs: 600_000 })).toBe(Code.Ok);
  expect(codeOf(transaction([put('leased', VALUE, 5), put('other', VALUE)]))).toBe(Code.Ok);
  const puts = KEYS.map(() => asked(transaction([put('same', VALUE)])));
  expect(codesOf(cluster, puts)).toEqual(new Set([Code.Ok, Code.QuotaExceeded]));
  const { records, bytes } = sizesOf(cluster)[1]!;
  expect(records).toBe(3);
  expect(bytes).toBeLessThan(1.05 * QUOTA);

  expect(codeOf({ type: 'grant', lease: 6, ttlMs: 1000 })).toBe(Code.QuotaExceeded);
  expect(codeOf({ type: 'renew', leases: [5] })).toBe(Code.Ok);
  expect(codeOf({ type: 'revoke', lease: 5 })).toBe(Code.Ok);
  const read = { type: 'read', range: ALL } as const;
  expect(codeOf(transaction([read, { type: 'delete', range: only('other') }]))).toBe(Code.Ok);
  expect(codeOf(transaction([{ type: 'clear', range: ALL }]))).toBe(Code.Ok);
  expect(codeOf(transaction([put('a', 'v')]))).toBe(Code.QuotaExceeded);
  expect(codeOf({ type: 'compact', revision: stateOf(cluster).revision })).toBe(Code.Ok);
  cluster.pass(1100);
  expect(codeOf(transaction([put('a', 'v')]))).toBe(Code.Ok);
  expect(cluster.node(1).machine.quotas.usedBytes(FIRST_ORDERED)).toBeLessThan(500);
});

describe('a transaction that may use the reserve', () => {
  const MIB = 2 ** 20;

  function withQuota(maxBytes: number) {
    const cluster = ordered();
    const { machine } = cluster.node(1);
    const space = { ...machine.view.namespaces.get(FIRST_ORDERED)!, maxBytes };
    cluster.adopt({ ...machine.view, epoch: 3, namespaces: new Map([[FIRST_ORDERED, space]]) });
    /** Writes until the quota refuses that. Returns the size of the namespace. */
    const writeAll = (reservePercent: number, keyAt: (at: number) => string): number => {
      const request = (at: number) => ({
        ...transaction([put(keyAt(at), 'v'.repeat(MIB / 4))]),
        ...(reservePercent > 0 && { reservePercent }),
      });
      for (let at = 0; answerOf(cluster, 1, asked(request(at)))?.code === Code.Ok;) at += 1;
      return usedBytes();
    };
    const usedBytes = (): number => machine.quotas.usedBytes(FIRST_ORDERED)!;
    return { cluster, writeAll, usedBytes };
  }

  test('is accepted until its part of the reserve is in use', () => {
    const { writeAll } = withQuota(MIB);
    const sizes = [0, 50, 100].map((percent) => writeAll(percent, (at) => `${percent} ${at}`));
    expect(sizes.map((bytes) => Math.floor(bytes / MIB))).toEqual([1, 5, 9]);
  });

  test('shortens the history while space is short, which other writes never do', () => {
    const { cluster, writeAll, usedBytes } = withQuota(2 * MIB);
    writeAll(0, () => 'same');
    cluster.pass(8000);
    expect(usedBytes()).toBeGreaterThanOrEqual(2 * MIB);
    writeAll(10, () => 'same');
    const { revision } = stateOf(cluster);
    cluster.pass(3000);
    expect(stateOf(cluster).compacted).toBeLessThan(revision);
    cluster.pass(5000);
    expect(usedBytes()).toBeLessThan(1.5 * MIB);
  });
});

test.each<[string, Step]>([
  ['an expire', { type: 'expire', key: 'k' }],
  ['a put', { type: 'put', key: 'k', value: new Uint8Array(0), lease: 0, keepsValue: true }],
])('the ordered value that %s stores again counts before it is committed', (_, step) => {
  const cluster = ordered();
  const { machine } = cluster.node(1);
  const maxBytes = 100 * QUOTA;
  const space = { ...machine.view.namespaces.get(FIRST_ORDERED)!, maxBytes };
  cluster.adopt({ ...machine.view, epoch: 3, namespaces: new Map([[FIRST_ORDERED, space]]) });
  answerOf(cluster, 1, asked(transaction([put('k', 'v'.repeat(QUOTA))])));
  const writes = KEYS.map(() => asked(transaction([step])));
  expect(codesOf(cluster, writes)).toEqual(new Set([Code.Ok, Code.QuotaExceeded]));
  expect(machine.quotas.usedBytes(FIRST_ORDERED)).toBeLessThan(1.01 * maxBytes + QUOTA);
});

test('a quota can change, and creating the namespace again without one keeps it', () => {
  const { namespaces } = founded(3).leader;
  const create = (maxBytes: number) => namespaces.create('carts', 1, 0, 0, null, false, maxBytes);
  expect(create(100)).toMatchObject({ namespace: { maxBytes: 100 } });
  expect(namespaces.setQuota('carts', 200).ok).toBe(true);
  expect(create(0)).toMatchObject({ namespace: { maxBytes: 200 } });
  expect(create(100)).toMatchObject({ code: 'EXISTS' });
  expect(namespaces.setQuota('carts', 0)).not.toHaveProperty('namespace.maxBytes');
  expect(namespaces.setQuota('absent', 1)).toMatchObject({ code: 'NOT_FOUND' });
  expect(namespaces.setQuota('default', 1).ok).toBe(true);
  expect(namespaces.delete('default')).toMatchObject({ code: 'INVALID' });
});
