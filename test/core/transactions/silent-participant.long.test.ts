import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { Cluster } from '../cluster.js';
import { rowOf, viewOf, withBuckets } from '../views.js';
import { two, write } from './two-logs.js';

const MIB = 1024 * 1024;

/** Submits commits of large values, and returns what refers to these without keeping them. */
function submitLarge(cluster: Cluster, count: number): WeakRef<Uint8Array>[] {
  return Array.from({ length: count }, () => {
    const value = new Uint8Array(MIB);
    const request = cluster.submit(1, cluster.setr([write('a'), { ...write('b'), value }]));
    cluster.pass(5100);
    expect(cluster.results.get(request)?.code).toBe(Code.Unavailable);
    return new WeakRef(value);
  });
}

test('an aborted commit keeps no values while a participant is silent', async () => {
  const cluster = two();
  // All servers with the other log are gone, but for what they do for this one.
  const types = ['voteRequest', 'decide', 'groupProbe'];
  cluster.lost = ({ message, to }) => to === 2 && types.includes(message.type);
  const values = submitLarge(cluster, 20);
  await new Promise(setImmediate);
  setFlagsFromString('--expose-gc');
  (runInNewContext('gc') as () => void)();
  expect(values.filter((value) => value.deref() !== undefined).length).toBeLessThan(3);
});

test('a vote is requested from the new primary of a participant at once (H1)', () => {
  const all = [1, 2, 3];
  const cluster = new Cluster(all);
  // The log of the coordinator has no replica on the lost server, so its primary continues.
  const own = rowOf(1, [1, 3]);
  cluster.adopt(viewOf(1, [own, withBuckets(rowOf(1, [2, 3, 1]), [1])], all));
  cluster.pass(1000);
  cluster.lost = ({ from, to }) => from === 2 || to === 2;
  const request = cluster.submit(1, cluster.setr([write('a'), write('b')]));
  // The pauses between the requests have grown, and one has just begun.
  cluster.pass(2300);
  cluster.adopt(viewOf(2, [own, withBuckets(rowOf(2, [3, 1]), [1])], all), [1, 3]);
  cluster.pass(100);
  expect(cluster.results.get(request)?.code).toBe(Code.Ok);
});
