// Commits over two logs, for tests.
import { expect } from '@jest/globals';

import { ConditionKind, type Operation, type Result } from '../../../src/core/common/operation.js';
import { Code } from '../../../src/core/common/codes.js';
import type { ResourceBounds } from '../../../src/core/common/shares.js';
import { bucketOf } from '../../../src/core/view/key-location.js';
import { FIRST_ORDERED, Mode } from '../../../src/core/view/namespace.js';
import { Cluster } from '../cluster.js';
import { PREFIX } from '../ordered/namespace.js';
import { viewOfTwo } from '../views.js';

export const value = new TextEncoder().encode('x');

export function write(key: string, condition: ConditionKind = ConditionKind.None, ifVersion = 0) {
  return { key, value, condition, ifVersion };
}

/** Three servers, two buckets with different primaries. `a` is in bucket 0, `b` in bucket 1. */
export function two(bounds: ResourceBounds = {}): Cluster {
  const cluster = new Cluster([1, 2, 3], bounds);
  cluster.adopt(viewOfTwo());
  cluster.pass(300);
  return cluster;
}

/** A commit of `writes` that is decided and that bucket 1 cannot finish before acks come again. */
export function resolving(
  cluster: Cluster,
  writes: Parameters<Cluster['setr']>[0],
  as: (operation: Operation) => Operation = (operation) => operation,
): Result | undefined {
  cluster.lost = ({ message }) => message.type === 'decide';
  const result = cluster.run(1, as(cluster.setr(writes)));
  expect(result?.code).toBe(Code.Ok);
  cluster.lost = ({ message, to }) => message.type === 'prepareAck' && to === 2;
  cluster.pass(300);
  return result;
}

/** Three servers with two logs. One of them has an ordered namespace. */
export function spread(): {
  readonly cluster: Cluster;
  readonly near: string;
  readonly far: string;
} {
  const cluster = new Cluster([1, 2, 3]);
  const view = viewOfTwo();
  const history = { ms: 1e12, bytes: 1e12 };
  const settings = { mode: Mode.Strong, ttlMs: 0, replicas: 0, pool: 0, deleted: false, history };
  const space = { number: FIRST_ORDERED, name: 'locks', ...settings };
  cluster.adopt({ ...view, namespaces: new Map([[space.number, space]]) });
  cluster.pass(1000);
  const isNear = (key: string): boolean => bucketOf(key, view) === bucketOf(PREFIX, view);
  const keys = ['a', 'b'];
  return { cluster, near: keys.find(isNear)!, far: keys.find((key) => !isNear(key))! };
}

/** Submits writes of `a` and `b` with the values 0, 1 and so on. They form one group. */
export function contending(
  cluster: Cluster,
  length: number,
): { readonly operations: Operation[]; readonly requests: number[] } {
  const operations = Array.from({ length }, (_, at) => {
    const own = new TextEncoder().encode(String(at));
    return cluster.setr(['a', 'b'].map((key) => ({ ...write(key), value: own })));
  });
  return { operations, requests: operations.map((operation) => cluster.submit(1, operation)) };
}
