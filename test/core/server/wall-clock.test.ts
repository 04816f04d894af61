// One wrong wall clock beside two right ones deletes nothing (TTL).
import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { Operation } from '../../../src/core/common/operation.js';
import { type Cluster, text, threeServers } from '../cluster.js';
import { rowOf, viewOf } from '../views.js';

const DAY_MS = 24 * 3_600_000;

function write(cluster: Cluster, key: string): void {
  const operation = Operation.of({ ...cluster.set(key, 'v'), ttlMs: 60_000 });
  expect(cluster.run(1, operation)?.code).toBe(Code.Ok);
}

function setClock(cluster: Cluster, server: number, errorMs: number): void {
  cluster.wallErrorsMs.set(server, errorMs);
  cluster.suspend(0);
}

function expectTtl(cluster: Cluster, key: string): void {
  const read = cluster.submit(1, cluster.get(key));
  cluster.pass(500);
  expect(Math.abs(cluster.results.get(read)!.ttlMs - 58_000)).toBeLessThan(3000);
}

function isReported(cluster: Cluster, server: number): boolean {
  const { toLeaderMessages } = cluster.node(server);
  return toLeaderMessages.findLast((one) => one.type === 'heartbeat')!.isClockWrong;
}

test.each([DAY_MS, -DAY_MS])('a primary whose clock jumps by %d ms keeps all deadlines', (ms) => {
  const cluster = threeServers();
  write(cluster, 'before');
  setClock(cluster, 1, ms);
  const add = cluster.submit(1, cluster.add('before', 1));
  cluster.pass(1000);
  expect(cluster.results.get(add)?.code).toBe(Code.CannotAdd);
  write(cluster, 'during');
  expect([1, 2, 3].map((server) => isReported(cluster, server))).toEqual([true, false, false]);
  setClock(cluster, 1, 0);
  for (const key of ['before', 'during']) expectTtl(cluster, key);
  expect(isReported(cluster, 1)).toBe(false);
});

test('a primary that starts with a wrong clock deletes nothing', () => {
  const cluster = threeServers();
  write(cluster, 'k');
  cluster.wallErrorsMs.set(1, DAY_MS);
  cluster.restart(1, 2);
  cluster.register();
  cluster.pass(2000);
  expectTtl(cluster, 'k');
});

test('a wrong clock deletes nothing while the third replica is down', () => {
  const cluster = threeServers();
  write(cluster, 'k');
  cluster.nodes.delete(3);
  cluster.adopt(viewOf(2, rowOf(2, [1, 2], [1, 2, 3]), [1, 2, 3]));
  setClock(cluster, 1, DAY_MS);
  cluster.pass(1000);
  expectTtl(cluster, 'k');
});

test.each([
  ['a secondary is a day ahead', [0, DAY_MS, 0], 'v'],
  ['all machines have slept for a day', [DAY_MS, DAY_MS, DAY_MS], null],
])('the primary trusts its clock if %s', (_, errors, value) => {
  const cluster = threeServers();
  write(cluster, 'k');
  for (const [at, ms] of errors.entries()) setClock(cluster, at + 1, ms);
  const read = cluster.submit(1, cluster.get('k'));
  cluster.pass(1000);
  expect(cluster.results.get(read)?.code).toBe(Code.Ok);
  expect([text(cluster.results.get(read)), isReported(cluster, 1)]).toEqual([value, false]);
});
