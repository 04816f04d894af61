// The order of the gates, where an answer depends on it.
import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { threeServers } from '../cluster.js';

test('a repeat gets the first result, although the disk has filled since (D4)', () => {
  const cluster = threeServers();
  const set = cluster.set('k', 'a');
  const first = cluster.submit(1, set);
  cluster.node(1).machine.diskSpace.note(1, true);
  const beforeCommit = cluster.submit(1, set);
  cluster.settle();
  const written = { code: Code.Ok, version: cluster.results.get(first)!.version };
  expect(cluster.results.get(beforeCommit)).toMatchObject(written);
  expect(cluster.run(1, set)).toMatchObject(written);
  expect(cluster.run(1, cluster.set('k', 'b'))?.code).toBe(Code.DiskFull);
});
