// Updates of one key that wait for their turn at the primary.
import { expect, jest, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { ConditionKind, type Operation } from '../../../src/core/common/operation.js';
import { NO_CONTEXT } from '../../../src/core/common/session-context.js';
import { toBytes } from '../../../src/tools/checkers/history.js';
import { type Cluster, text, threeServers } from '../cluster.js';
import { ordered, PREFIX } from '../ordered/namespace.js';
import { two, write as writeOf } from '../transactions/two-logs.js';
import { as } from '../users.js';
import { rowOf, viewOf } from '../views.js';

const IN_ORDERED = { key: `${PREFIX}k`, context: { ...NO_CONTEXT, epoch: 2 } };

function queue(cluster: Cluster, count: number, more: Partial<Operation> = {}): number[] {
  const get = () => as('', cluster.get('k'), { isQueued: true, ...more });
  return Array.from({ length: count }, () => cluster.submit(1, get()));
}

function answered({ results }: Cluster, requests: readonly number[]): number {
  return requests.filter((request) => results.has(request)).length;
}

function setIf(cluster: Cluster, value: string, version: number): Operation {
  return cluster.setIf('k', value, version);
}

function setrIf(cluster: Cluster, value: string, ifVersion: number): Operation {
  const condition = ifVersion === 0 ? ConditionKind.IfAbsent : ConditionKind.IfVersion;
  return cluster.setr([{ key: 'k', value: toBytes(value), condition, ifVersion }]);
}

test.each([
  ['a set', setIf, {}],
  ['a setr', setrIf, {}],
  ['a set of an ordered key', setIf, IN_ORDERED],
])('300 updates with %s need one attempt each, in their order', (_, write, place) => {
  const cluster = ordered();
  const requests = queue(cluster, 300, place);
  for (const [at, request] of requests.entries()) {
    expect(answered(cluster, requests)).toBe(at + 1);
    const read = cluster.results.get(request)!;
    expect(Number(text(read))).toBe(at);
    const operation = as('', write(cluster, String(at + 1), read.version), place);
    expect(cluster.run(1, operation)?.code).toBe(Code.Ok);
  }
});

test.each([
  ['coordinates', 'a', 1],
  ['takes part in', 'b', 2],
])('a log that %s a distributed commit admits one update after it', (_, key, server) => {
  const cluster = two();
  const get = () => as('', cluster.get(key), { isQueued: true });
  const requests = Array.from({ length: 300 }, () => cluster.submit(server, get()));
  const route = jest.spyOn(cluster.node(server).machine.requests, 'route');
  for (let count = 1; count <= 10; count += 1) {
    expect(cluster.run(1, cluster.setr([writeOf('a'), writeOf('b')]))?.code).toBe(Code.Ok);
    cluster.pass(20);
    expect(answered(cluster, requests)).toBe(count + 1);
  }
  expect(route.mock.calls.length).toBeLessThan(requests.length);
});

test('turns without a write admit ever more updates, and are forgotten', () => {
  const cluster = threeServers();
  const requests = queue(cluster, 300);
  for (const count of [17, 273, 300]) {
    cluster.pass(260);
    expect(answered(cluster, requests)).toBe(count);
  }
  cluster.pass(300);
  expect(answered(cluster, queue(cluster, 2))).toBe(1);
});

test('other reads, other keys and writes do not wait, and a refused write ends no turn', () => {
  const cluster = threeServers();
  const requests = queue(cluster, 3);
  expect(cluster.run(1, cluster.get('k'))?.code).toBe(Code.Ok);
  expect(answered(cluster, queue(cluster, 1, { key: 'other' }))).toBe(1);
  expect(cluster.run(1, setrIf(cluster, 'v', 7))?.code).toBe(Code.ConditionNotMet);
  expect(answered(cluster, requests)).toBe(1);
  expect(cluster.run(1, cluster.set('k', 'v'))?.code).toBe(Code.Ok);
  expect(answered(cluster, requests)).toBe(2);
});

test('updates that decline to write get their value in time, although others end each turn', () => {
  const cluster = threeServers();
  const requests = queue(cluster, 300, { timeoutMs: 2000 });
  for (let at = 0; at < 20; at += 1) {
    cluster.run(1, cluster.set('k', 'v'));
    cluster.pass(100);
  }
  expect(requests.map((one) => cluster.results.get(one)?.code)).toEqual(Array(300).fill(Code.Ok));
});

test('at most 1,024 keys of a log have turns', () => {
  const cluster = threeServers();
  for (let at = 0; at < 1024; at += 1) queue(cluster, 1, { key: `other${at}` });
  expect(answered(cluster, queue(cluster, 3))).toBe(3);
});

test('the next primary answers the updates that waited', () => {
  const cluster = threeServers();
  const requests = queue(cluster, 10);
  cluster.adopt(viewOf(2, rowOf(2, [2, 3, 1]), [1, 2, 3]));
  cluster.pass(2000);
  expect(requests.map((one) => cluster.results.get(one)?.code)).toEqual(Array(10).fill(Code.Ok));
});
