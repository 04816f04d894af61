// Updates of several keys read in the order of their age.
import { expect, jest, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { Right } from '../../../src/core/view/access.js';
import { type Cluster, threeServers } from '../cluster.js';
import { two, write } from '../transactions/two-logs.js';
import { as, setUsers } from '../users.js';

function reserve(cluster: Cluster, ticket: number, keys = ['a', 'b'], user = ''): number {
  const more = { ticket, isQueued: true, timeoutMs: 5000 };
  return cluster.submit(1, as(user, cluster.getr(keys), more));
}

function release(cluster: Cluster, ticket: number): void {
  for (const key of ['a', 'b'])
    cluster.run(1, as('', cluster.get(key), { ticket, keysOnly: true }));
}

function answered({ results }: Cluster, requests: readonly number[]): boolean[] {
  return requests.map((request) => results.get(request)?.code === Code.Ok);
}

test.each([
  ['one log', threeServers],
  ['two logs', two],
])('in %s the oldest waiting update reads next, whenever it arrived', (_, start) => {
  const cluster = start();
  const tickets = [1, 5, 3, 4, 2];
  const requests = tickets.map((ticket, at) => {
    const request = reserve(cluster, ticket, at % 2 === 0 ? ['a', 'b'] : ['b', 'a']);
    cluster.settle();
    return request;
  });
  for (let turn = 1; turn <= 5; turn += 1) {
    expect(answered(cluster, requests)).toEqual(tickets.map((ticket) => ticket <= turn));
    expect(cluster.run(1, cluster.setr([write('a'), write('b')]))?.code).toBe(Code.Ok);
    release(cluster, turn);
  }
});

test('a release wakes one of 300 waiting updates', () => {
  const cluster = threeServers();
  for (let ticket = 1; ticket <= 300; ticket += 1) reserve(cluster, ticket);
  const route = jest.spyOn(cluster.node(1).machine.requests, 'route');
  release(cluster, 1);
  expect(route.mock.calls.length).toBeLessThan(5);
});

test('a reservation that is not ended expires, and the waiting ones keep their order', () => {
  const cluster = threeServers();
  const requests = [1, 2, 3].map((ticket) => reserve(cluster, ticket));
  cluster.pass(350);
  expect(answered(cluster, requests)).toEqual([true, true, false]);
  cluster.pass(300);
  expect(answered(cluster, requests)).toEqual([true, true, true]);
});

test('the read of a younger update of one key waits, for at most 500 ms', () => {
  const cluster = threeServers();
  for (let ticket = 2; ticket < 10; ticket += 1) reserve(cluster, ticket);
  const requests = [1, 10].map((ticket) => {
    return cluster.submit(1, as('', cluster.get('a'), { ticket, timeoutMs: 5000 }));
  });
  cluster.pass(400);
  expect(answered(cluster, requests)).toEqual([true, false]);
  cluster.pass(200);
  expect(answered(cluster, requests)).toEqual([true, true]);
});

test('the first read of a younger update of several keys has a conflict', () => {
  const cluster = two();
  reserve(cluster, 2, ['b']);
  cluster.settle();
  const read = (ticket: number) => as('', cluster.getr(['a', 'b']), { ticket, timeoutMs: 5000 });
  expect([1, 3].map((one) => cluster.run(1, read(one))?.code)).toEqual([Code.Ok, Code.Conflict]);
});

test('writes, plain reads and updates of other keys do not wait', () => {
  const cluster = threeServers();
  reserve(cluster, 1);
  const requests = [cluster.set('a', '1'), cluster.get('a'), cluster.getr(['a', 'b'])].map((one) =>
    cluster.submit(1, one),
  );
  requests.push(reserve(cluster, 2, ['c', 'd']));
  cluster.settle();
  expect(answered(cluster, requests)).toEqual([true, true, true, true]);
});

test('a user that may only read a key does not reserve it', () => {
  const cluster = threeServers();
  setUsers(cluster, { eve: [{ namespace: 0, prefix: '', right: Right.Read }] });
  const requests = [reserve(cluster, 1, ['a', 'b'], 'eve'), reserve(cluster, 2)];
  cluster.settle();
  expect(answered(cluster, requests)).toEqual([true, true]);
});

test('a read continues without its turn before its time is over', () => {
  const cluster = threeServers();
  const requests = Array.from({ length: 40 }, (_, at) => reserve(cluster, at + 1));
  cluster.pass(4900);
  expect(answered(cluster, requests)).not.toContain(false);
});
