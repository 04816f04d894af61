// Times to live in the namespace `default`, and how an expire changes them.
import { expect, jest, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { ConditionKind, type Operation } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { withExpiry } from '../../../src/core/records/stored-value.js';
import { Right } from '../../../src/core/view/access.js';
import { type Cluster, entriesIn, text, threeServers } from '../cluster.js';
import { write } from '../transactions/two-logs.js';
import { as, setUsers } from '../users.js';
import { rowOf, viewOf } from '../views.js';

function expire(cluster: Cluster, key: string, ttlMs: number): Operation {
  return as('', cluster.delete(key), { kind: OperationKind.Expire, ttlMs });
}

function setFor(cluster: Cluster, key: string, ttlMs: number): void {
  expect(cluster.run(1, as('', cluster.set(key, 'v'), { ttlMs }))?.code).toBe(Code.Ok);
}

function failOver(cluster: Cluster): void {
  cluster.adopt(viewOf(2, rowOf(2, [2, 3, 1]), [1, 2, 3]));
  cluster.pass(1000);
}

test('a value without expiry is stored as it is, and no sweep reads it', () => {
  const cluster = threeServers();
  const scan = jest.spyOn(cluster.node(1), 'scan');
  const set = cluster.set('k', 'some value');
  cluster.run(1, set);
  cluster.pass(3000);
  expect(cluster.node(1).store.get(0, 'k')?.value).toBe(set.value);
  expect(scan).not.toHaveBeenCalled();
});

test('a value that looks like one with a stamp is returned whole, and does not expire', () => {
  const cluster = threeServers();
  const value = withExpiry(Uint8Array.of(7), 1);
  cluster.run(1, as('', cluster.set('k', ''), { value }));
  expect(cluster.run(1, cluster.get('k'))).toMatchObject({ value, ttlMs: 0 });
  cluster.run(1, expire(cluster, 'k', 5000));
  cluster.run(1, expire(cluster, 'k', 0));
  expect(cluster.run(1, cluster.get('k'))).toMatchObject({ value, ttlMs: 0 });
});

test('the next primary deletes an expired value that no client reads', () => {
  const cluster = threeServers();
  setFor(cluster, 'k', 2000);
  failOver(cluster);
  expect(cluster.node(2).store.get(0, 'k')).toBeDefined();
  cluster.pass(3000);
  expect(cluster.node(2).store.get(0, 'k')).toBeUndefined();
});

test('an expire sets and removes a time to live, and never brings a value back', () => {
  const cluster = threeServers();
  setFor(cluster, 'k', 100);
  const { found, version } = cluster.run(1, expire(cluster, 'k', 0))!;
  cluster.pass(300);
  expect(found).toBe(true);
  expect(cluster.run(1, cluster.get('k'))).toMatchObject({ version, ttlMs: 0 });
  cluster.run(1, expire(cluster, 'k', 10));
  const ttl = cluster.run(1, as('', cluster.get('k'), { keysOnly: true }));
  expect([ttl?.ttlMs, text(ttl)]).toEqual([10, '']);
  cluster.now += 10;
  expect(cluster.run(1, expire(cluster, 'k', 0))).toMatchObject({ code: Code.Ok, found: false });
  expect(text(cluster.run(1, cluster.get('k')))).toBeNull();
});

test('retries get their first answers after a failover, and change nothing (D4)', () => {
  const cluster = threeServers();
  setFor(cluster, 'k', 0);
  const add = as('', cluster.add('n', 1), { ttlMs: 60_000 });
  expect(cluster.run(1, add)?.ttlMs).toBe(60_000);
  const late = [expire(cluster, 'k', 100), expire(cluster, 'absent', 100)];
  const first = late.map((one) => cluster.run(1, one)!);
  expect(first.map(({ found }) => found)).toEqual([true, false]);
  for (const key of ['k', 'absent']) setFor(cluster, key, 0);
  failOver(cluster);
  for (const [at, { found, version }] of first.entries()) {
    expect(cluster.run(2, late[at]!)).toMatchObject({ found, version });
    expect(cluster.run(2, cluster.get(late[at]!.key))).toMatchObject({ found: true, ttlMs: 0 });
  }
  const again = cluster.run(2, add);
  expect([text(again), again?.ttlMs]).toEqual(['1', 59_000]);
});

test('a scan does not miss a key whose expire commits after its former end', () => {
  const cluster = threeServers();
  setFor(cluster, 'k', 10);
  cluster.lost = ({ message }) => message.type === 'prepareAck';
  cluster.run(1, expire(cluster, 'k', 0));
  cluster.now += 10;
  const scan = cluster.submit(1, cluster.scan(0));
  cluster.settle();
  cluster.lost = () => false;
  cluster.pass(1000);
  expect(cluster.results.get(scan)?.records).toHaveLength(1);
});

test('an expire needs only the permission to write, and shows no value (S2)', () => {
  const cluster = threeServers();
  setFor(cluster, 'k', 0);
  const grant = { namespace: 0, prefix: '' };
  setUsers(cluster, {
    ann: [{ ...grant, right: Right.Write }],
    bob: [{ ...grant, right: Right.Read }],
  });
  expect(cluster.run(1, as('bob', expire(cluster, 'k', 1)))?.code).toBe(Code.NotAllowed);
  expect(cluster.run(1, as('ann', expire(cluster, 'k', 1)))).toMatchObject({
    found: true,
    value: null,
  });
});

test('small requests do not fill the memory with large uncommitted values (R2)', () => {
  const cluster = threeServers();
  cluster.run(1, cluster.set('k', 'x'.repeat(2 ** 20)));
  cluster.lost = ({ message }) => message.type === 'prepareAck';
  const sent = Array.from({ length: 20 }, () => cluster.submit(1, expire(cluster, 'k', 60_000)));
  cluster.settle();
  expect(entriesIn(cluster.node(1).log).length).toBeLessThan(11);
  cluster.lost = () => false;
  cluster.pass(1000);
  expect(sent.every((one) => cluster.results.get(one)?.found)).toBe(true);
});

test('a setr can be an expire, as under a lock', () => {
  const cluster = threeServers();
  const kept = { ...write('k', ConditionKind.KeepsValue), ttlMs: 500 };
  expect(cluster.run(1, cluster.setr([kept]))?.code).toBe(Code.ConditionNotMet);
  setFor(cluster, 'k', 0);
  expect(cluster.run(1, cluster.setr([kept, write('other')]))?.code).toBe(Code.Invalid);
  expect(cluster.run(1, cluster.setr([kept]))?.code).toBe(Code.Ok);
  const read = cluster.run(1, cluster.get('k'));
  expect([text(read), read?.ttlMs]).toEqual(['v', 500]);
});
