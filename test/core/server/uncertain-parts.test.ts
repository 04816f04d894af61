import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { LIMITS } from '../../../src/core/common/limits.js';
import type { Operation } from '../../../src/core/common/operation.js';
import { two } from '../transactions/two-logs.js';

test('a part of a getr that is sent again leaves nothing in memory', () => {
  const cluster = two();
  const node = cluster.node(3);
  const forward = node.forward.bind(node);
  const broken: [number, Operation][] = [];
  // The link to server 2 breaks before the answer comes.
  node.forward = (to, request, operation) => {
    if (to === 2) broken.push([request, operation]);
    else forward(to, request, operation);
  };
  const reads = Array.from({ length: 10 }, () => cluster.submit(3, cluster.getr(['a', 'b'])));
  cluster.settle();
  node.forward = forward;
  for (const [request, operation] of broken) {
    node.machine.submitAgain(request, operation, cluster.now, node);
  }
  cluster.pass(300);
  expect(broken.length).toBe(10);
  expect(reads.map((read) => cluster.results.get(read)?.code)).toEqual(reads.map(() => Code.Ok));
  expect(node.machine.requests['uncertain'].size).toBe(0);
});

test('an operation whose forwards all break is refused because the primary is silent', () => {
  const cluster = two();
  const node = cluster.node(3);
  const broken: Operation[] = [];
  node.forward = (_, __, operation) => broken.push(operation);
  const read = cluster.submit(3, cluster.get('b'));
  for (const operation of broken) node.machine.submitAgain(read, operation, cluster.now, node);
  expect(broken).toHaveLength(LIMITS.hops);
  expect(cluster.results.get(read)?.code).toBe(Code.Unavailable);
});
