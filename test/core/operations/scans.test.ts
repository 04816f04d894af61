// Reads of whole buckets at the primary.
import { describe, expect, jest, test } from '@jest/globals';

import { ConditionKind, Operation, type Result } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { Code } from '../../../src/core/common/codes.js';
import { bucketOf } from '../../../src/core/view/key-location.js';
import { Carts, Session, viewOfCarts } from '../causal/carts.js';
import { Cluster, type Node } from '../cluster.js';
import { keyIn } from '../../../src/core/view/namespace.js';
import { LOG, rowOf, viewOf, viewOfTwo, withBuckets } from '../views.js';

/** Two buckets with different primaries. `a` is in bucket 0, `b` in bucket 1. */
function two(): Cluster {
  const cluster = new Cluster([1, 2, 3]);
  cluster.adopt(viewOfTwo());
  cluster.pass(300);
  return cluster;
}

function operation(kind: OperationKind, bucket: number, limit = 0): Operation {
  return Operation.of({ kind, key: '', bucket, limit, timeoutMs: 5000 });
}

const scan = (bucket: number): Operation => operation(OperationKind.ScanLog, bucket, 100);

function valuesOf(result: Result | undefined): string[] | undefined {
  return result?.records.map(({ value }) => Buffer.from(value).toString());
}

function write(key: string, text: string) {
  const value = new TextEncoder().encode(text);
  return { key, value, condition: ConditionKind.None, ifVersion: 0 };
}

describe('a scan', () => {
  test('is refused if its page has no space for a record', () => {
    expect(two().run(1, operation(OperationKind.ScanLog, 0, 0))?.code).toBe(Code.Invalid);
  });

  test('has every transaction whose client knew the outcome', () => {
    const cluster = two();
    cluster.lost = ({ message }) => message.type === 'decide';
    const transaction = cluster.run(1, cluster.setr([write('a', 'told'), write('b', 'told')]));
    expect(transaction?.code).toBe(Code.Ok);
    // The participant does not know the outcome yet.
    const request = cluster.submit(2, scan(1));
    cluster.settle();
    expect(cluster.results.has(request)).toBe(false);
    cluster.lost = () => false;
    cluster.pass(1000);
    expect(valuesOf(cluster.results.get(request))).toEqual(['told']);
  });

  test('does not wait for transactions that follow each other without a gap', () => {
    const cluster = two();
    const { intents } = cluster.node(2).machine['primaryOf'](LOG + 1)!.state;
    cluster.lost = ({ message }) => message.type === 'decide';
    const first = cluster.submit(1, cluster.setr([write('a', 'x'), write('b', 'x')]));
    cluster.settle();
    expect(cluster.results.get(first)?.code).toBe(Code.Ok);
    const request = cluster.submit(2, scan(1));
    cluster.settle();
    // Another one is undecided all the time from now on, as the server sees it.
    const [entry] = intents.values();
    intents.set('later', entry!);
    cluster.lost = () => false;
    cluster.pass(1000);
    expect(intents.has('later')).toBe(true);
    expect(cluster.results.get(request)?.code).toBe(Code.Ok);
  });
});

/** Counts the pages that the server reads from now on. */
function pagesOf(node: Node): () => number {
  let pages = 0;
  const scanPage = node.scan.bind(node);
  node.scan = (...page) => {
    pages += 1;
    scanPage(...page);
  };
  return () => pages;
}

describe('a scan for one record reads few pages', () => {
  test('when many records are before its prefix', () => {
    const cluster = two();
    for (let index = 0; index < 100; index += 1) cluster.run(1, cluster.set(`a${index}`, 'x'));
    const pages = pagesOf(cluster.node(1));
    const one = Object.assign(operation(OperationKind.ScanLog, 0, 1), { prefix: 'zz' });
    expect(cluster.run(1, one)).toMatchObject({ code: Code.Ok, records: [], more: false });
    expect(pages()).toBe(1);
    const [first, second] = ['a', 'a1'].map((key) =>
      cluster.run(1, Object.assign(operation(OperationKind.ScanLog, 0, 1), { key, prefix: 'a' })),
    );
    expect([first?.records.length, second?.records.length, first?.more]).toEqual([1, 1, true]);
    expect(second!.records[0]!.key > 'a1').toBe(true);
  });

  test('when many deleted records of a causal namespace are before it', () => {
    const carts = new Carts([1]);
    const anna = new Session(carts, 'anna');
    for (let index = 100; index < 200; index += 1) {
      anna.set(1, `k${index}`, 'x');
      anna.delete(1, `k${index}`);
    }
    for (const key of ['m', 'n', 'o']) anna.set(1, key, key);
    const pages = pagesOf(carts.cluster.node(1));
    const [key, prefix] = ['', ''].map((start) => keyIn(1, start));
    const one = Object.assign(operation(OperationKind.ScanLog, 0, 1), {
      key,
      prefix,
      context: anna.context,
    });
    const result = carts.cluster.run(1, one);
    expect(valuesOf(result)).toEqual(['m']);
    expect(result?.more).toBe(true);
    expect(pages()).toBe(2);
  });

  test('and is refused when its client has stopped waiting', () => {
    const carts = new Carts([1]);
    const anna = new Session(carts, 'anna');
    for (const key of 'klmnopqrst') {
      anna.set(1, key, key);
      anna.delete(1, key);
    }
    const one = Object.assign(operation(OperationKind.ScanLog, 0, 1), {
      key: keyIn(1, ''),
      context: anna.context,
      timeoutMs: 0,
    });
    expect(carts.cluster.run(1, one)).toMatchObject({ code: Code.Unavailable });
  });
});

describe('a scan of a log', () => {
  const BUCKETS = [0, 1, 2, 3];
  const view = {
    ...viewOf(1, withBuckets(rowOf(1, [1, 2]), BUCKETS), [1, 2]),
    namespaces: viewOfCarts(1, [1]).namespaces,
  };
  const scanLog = (parts: Partial<Operation>): Operation =>
    Object.assign(operation(OperationKind.ScanLog, 0, 100), parts);

  test('reads backwards, and sees later writes in one read of all buckets', () => {
    const { cluster } = new Carts([1, 2], [], view);
    for (const key of ['a', 'a\0', 'ab', 'b', 'c', 'd']) cluster.run(1, cluster.set(key, key));
    const back = scanLog({ isReverse: true, key: 'd' });
    expect(valuesOf(cluster.run(1, back))).toEqual(['c', 'b', 'ab', 'a\0', 'a']);
    const pages = pagesOf(cluster.node(1));
    cluster.run(1, cluster.set('bb', 'new'));
    expect(valuesOf(cluster.run(1, back))).toEqual(['c', 'new', 'b', 'ab', 'a\0', 'a']);
    expect(pages()).toBe(1);
  });

  test('in a causal namespace waits for what the session has seen in any bucket', () => {
    const carts = new Carts([1, 2], [], view);
    const { cluster } = carts;
    const anna = new Session(carts, 'anna');
    const keys = Array.from('abcdefghijklmnop');
    cluster.lost = ({ message }) => 'bucket' in message && message.bucket === 2;
    for (const key of keys) anna.set(1, key, key);
    const key = keyIn(1, '');
    const requests = BUCKETS.map((bucket) =>
      cluster.submit(2, scanLog({ bucket, key, prefix: key, context: anna.context })),
    );
    cluster.pass(300);
    expect(requests.filter((request) => cluster.results.has(request))).toEqual([]);
    cluster.lost = () => false;
    cluster.pass(3000);
    for (const request of requests) expect(valuesOf(cluster.results.get(request))).toEqual(keys);
  });
});

describe('a log with many records', () => {
  const view = viewOf(1, withBuckets(rowOf(1, [1]), [0, 1, 2, 3]), [1]);
  const keys = Array.from({ length: 20_000 }, (_, at) => `key ${100_000 + at}`);

  function filled(count: number): Cluster {
    const cluster = new Cluster([1]);
    cluster.adopt(view);
    cluster.pass(300);
    for (const key of keys.slice(0, count)) {
      cluster.node(1).store.put(bucketOf(key, view), { key, value: new Uint8Array(), version: 1 });
    }
    return cluster;
  }

  test('is counted in steps, each of which covers all its buckets', () => {
    const cluster = filled(keys.length);
    const countFrom = (key: string): Result | undefined =>
      cluster.run(1, Object.assign(operation(OperationKind.Count, 0, 0), { key }));
    const first = countFrom('')!;
    expect(first).toMatchObject({
      more: true,
      log: LOG,
      records: [{ key: keys[first.count - 1] }],
    });
    const rest = countFrom(`${first.records[0]!.key}\0`);
    expect(rest).toMatchObject({ more: false, count: keys.length - first.count });
  });

  test('ends a step of a count early if the server is slow, unless the range has ended', () => {
    const cluster = filled(3000);
    const slowCount = (key: string): Result | undefined => {
      const count = Object.assign(operation(OperationKind.Count, 0, 0), { key });
      const request = cluster.submit(1, count);
      cluster.now += 100;
      cluster.settle();
      return cluster.results.get(request);
    };
    expect(slowCount('')).toMatchObject({ more: true, records: [{ key: keys[2047] }] });
    expect(slowCount(keys[2048]!)).toMatchObject({ more: false, count: 3000 - 2048 });
  });

  test('reads only the keys near one that expires', () => {
    const cluster = filled(5000);
    const expire = (key: string): void => {
      cluster.run(1, Object.assign(cluster.set(key, 'x'), { ttlMs: 1000 }));
      cluster.pass(3000);
      expect(cluster.node(1).store.get(bucketOf(key, view), key)).toBeUndefined();
    };
    // The first sweep reads all keys.
    expire(keys[10]!);
    const scans = jest.spyOn(cluster.node(1), 'scan');
    expire(keys[2500]!);
    const isRead = (key: string): boolean =>
      scans.mock.calls.some(([, { start, end }]) => key >= start && key < end);
    expect(keys.slice(0, 5000).filter(isRead)).toHaveLength(1024);
    for (const at of [0, 1024, 1025, 4999]) expire(keys[at]!);
  });
});
