import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { Cluster, entriesIn, threeServers } from '../cluster.js';
import { LOG, viewOfTwo } from '../views.js';

function twoLogs(): Cluster {
  const cluster = new Cluster([1, 2, 3]);
  cluster.adopt(viewOfTwo());
  cluster.pass(1000);
  return cluster;
}

/** Submits writes one by one while none can commit. Returns the sizes of the logged batches. */
function batchesOf(cluster: Cluster, isSaturated: boolean, writes: number): number[] {
  const node = cluster.node(1);
  const before = node.log.length;
  node.machine.isSaturated = isSaturated;
  const requests = Array.from({ length: writes }, () => {
    const request = cluster.submit(1, cluster.set('a', 'v'));
    cluster.endBatch();
    return request;
  });
  cluster.settle();
  expect(requests.filter((one) => cluster.results.get(one)?.code !== Code.Ok)).toEqual([]);
  return node.log.slice(before).flatMap((one) => (one.type === 'entries' ? one.run.length : []));
}

test('a saturated server with several logs gathers writes until the previous ones commit', () => {
  expect(batchesOf(twoLogs(), true, 4)).toEqual([1, 3]);
});

test('a full batch does not wait', () => {
  expect(batchesOf(twoLogs(), true, 300)).toEqual([1, 256, 43]);
});

test('with CPU time left, or with one log, each write leaves at once', () => {
  expect(batchesOf(twoLogs(), false, 4)).toEqual([1, 1, 1, 1]);
  expect(batchesOf(threeServers(), true, 4)).toEqual([1, 1, 1, 1]);
});

test('a tick ends the wait for a commit', () => {
  const cluster = twoLogs();
  cluster.node(1).machine.isSaturated = true;
  cluster.node(3).stuck = true;
  for (const value of ['v', 'w']) cluster.run(1, cluster.set('a', value));
  expect(entriesIn(cluster.node(1).log, LOG)).toHaveLength(1);
  cluster.pass(100);
  expect(entriesIn(cluster.node(1).log, LOG)).toHaveLength(2);
});
