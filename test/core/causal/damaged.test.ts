// Damaged and lost records of causal namespaces (D5, D7).
import { expect, jest, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { DamagedBucket, type Outbox } from '../../../src/core/protocol/outbox.js';
import { keyIn } from '../../../src/core/view/namespace.js';
import { MemberState, tableOf } from '../../../src/core/view/view.js';
import { MapStore, recover } from '../cluster.js';
import { rowOf } from '../views.js';
import { Carts, Session, viewOfCarts } from './carts.js';
import { causalHalf } from '../../../src/core/protocol/causal-record.js';
import { metaOf } from '../../../src/core/causal/bucket.js';

const KEY = keyIn(1, 'k');

test('a write of another server replaces a damaged record, and nothing ends', () => {
  const carts = new Carts([1, 2]);
  new Session(carts, 'one').set(1, 'k', 'old');
  carts.cluster.pass(1000);
  expect(carts.held('k')).toEqual(['old', 'old']);
  carts.cluster.node(2).store.damaged.add(KEY);
  new Session(carts, 'two').set(1, 'k', 'new');
  carts.cluster.pass(1000);
  expect(carts.cluster.node(2).alarms[0]).toMatchObject({ kind: 'damaged', server: 2 });
});

test('a server starts although a record is damaged that its log replaces', () => {
  const carts = new Carts([1, 2]);
  new Session(carts, 'one').set(1, 'k', 'old');
  carts.cluster.pass(1000);
  new Session(carts, 'two').set(1, 'k', 'new');
  carts.cluster.pass(1000);
  const { log, store } = carts.cluster.node(2);
  // The store has the former value on the disk, which is damaged. The log has both.
  store.damaged.add(KEY);
  expect(() => recover(log, store, { self: 2 })).not.toThrow();
});

test('a record that one disk has lost comes back from the other replica', () => {
  const carts = new Carts([1, 2]);
  new Session(carts, 'one').set(1, 'k', 'v');
  carts.cluster.pass(1000);
  expect(carts.held('k')).toEqual(['v', 'v']);
  const { store } = carts.cluster.node(2);
  expect(store.buckets.get(causalHalf(0))?.delete(keyIn(1, 'k'))).toBe(true);
  // Something makes the replicas compare what they hold, such as a restart or a cut link.
  carts.cut(2);
  const other = new Session(carts, 'two');
  for (let at = 0; at < 3; at += 1) other.set(1, `x${at}`, 'v');
  carts.cluster.restart(1, 2);
  carts.cluster.register();
  carts.heal();
  carts.cluster.pass(20_000);
  expect(carts.held('k')).toEqual(['v', 'v']);
});

test('a server starts although a record is damaged that its log removes', () => {
  const carts = new Carts([1, 2]);
  const session = new Session(carts, 'one');
  session.set(1, 'k', 'old');
  session.delete(1, 'k');
  // Its tombstone goes, once both have it.
  carts.cluster.pass(5000);
  const { log, store } = carts.cluster.node(2);
  expect(store.buckets.get(causalHalf(0))?.has(KEY)).toBe(false);
  const removal = log.findIndex((one) => one.type === 'causal' && one.change.gone.length > 0);
  expect(removal).toBeGreaterThan(0);
  // A checkpoint came before the removal. The tombstone in it rots.
  const disk = new MapStore();
  const before = recover(log.slice(0, removal), disk, { self: 2 });
  const metas = new Map([
    [causalHalf(0), metaOf(before.causal.buckets.get(0)!.meta(0, before.causal.clock))],
  ]);
  disk.damaged.add(KEY);
  const { view } = before;
  expect(() => recover(log.slice(removal), disk, { self: 2, metas, view })).not.toThrow();
});

for (const damaged of [false, true])
  test(`a late copy brings no deleted value back; tombstone damaged: ${damaged}`, () => {
    const carts = new Carts([1, 2]);
    const { cluster } = carts;
    const session = new Session(carts, 'one');
    const write = session.write('k', 'old');
    session.send(1, write);
    session.delete(1, 'k');
    cluster.pass(100);
    if (damaged) {
      cluster.node(2).store.damaged.add(keyIn(1, 'k'));
      new Session(carts, 'r').get(2, 'k');
    }
    // The tombstone goes, because both know it. Then the servers do not hear each other for a while.
    cluster.lost = ({ message }) => ['causalDigest', 'causalStamps'].includes(message.type);
    cluster.pass(2500);
    session.send(2, write);
    cluster.lost = () => false;
    cluster.pass(20_000);
    expect(carts.held('k')).toEqual([null, null]);
  });

test('a damaged record of a write that one replica lacks comes back from its writer', () => {
  const carts = new Carts([1, 2, 3]);
  const { cluster } = carts;
  carts.cut(3);
  const session = new Session(carts, 'one');
  session.set(1, 'k', 'v');
  cluster.pass(1000);
  expect(new Session(carts, 'r').get(2, 'k')).toBe('v');
  // Server 1 is away for a while. The record of server 2 rots, which a read finds.
  carts.reconnect(3);
  carts.cut(1);
  const { store } = cluster.node(2);
  store.damaged.add(KEY);
  new Session(carts, 'r').get(2, 'k');
  expect(cluster.node(2).alarms).toHaveLength(1);
  cluster.pass(10_000);
  // It has not seen that the key is absent.
  expect(session.ask(3, 'k')?.found).not.toBe(false);
  carts.heal();
  cluster.pass(20_000);
  expect(carts.held('k')).toEqual(['v', 'v', 'v']);
  expect(session.get(3, 'k')).toBe('v');
});

test('the only good copy stays', () => {
  const carts = new Carts([1, 2, 3]);
  const { cluster } = carts;
  carts.cut(3);
  new Session(carts, 'one').set(1, 'k', 'v');
  cluster.pass(1000);
  carts.reconnect(3);
  carts.cut(1);
  cluster.node(2).store.damaged.add(KEY);
  new Session(carts, 'r').get(2, 'k');
  cluster.pass(10_000);
  carts.heal();
  // Another key is deleted, and its tombstone goes.
  const other = new Session(carts, 'two');
  other.set(1, 'z', 'v');
  other.delete(1, 'z');
  cluster.pass(5000);
  // Something makes the replicas compare what they hold, such as a restart or a cut link.
  carts.cut(3);
  for (let at = 0; at < 3; at += 1) other.set(1, `x${at}`, 'v');
  cluster.restart(1, 2);
  cluster.register();
  carts.heal();
  cluster.pass(20_000);
  expect(carts.held('k')).toEqual(['v', 'v', 'v']);
});

test('a record that is damaged on two replicas comes back from the third', () => {
  const carts = new Carts([1, 2, 3]);
  const { cluster } = carts;
  new Session(carts, 'one').set(1, 'k', 'v');
  cluster.pass(1000);
  for (const server of [1, 2]) {
    cluster.node(server).store.damaged.add(keyIn(1, 'k'));
    new Session(carts, 'r').get(server, 'k');
  }
  cluster.pass(10_000);
  // Reads make the servers look for it again.
  carts.held('k');
  cluster.pass(10_000);
  expect(carts.held('k')).toEqual(['v', 'v', 'v']);
});

test('a record without an intact copy fails by its name, and a write heals it', () => {
  const carts = new Carts([1, 2, 3]);
  const { cluster } = carts;
  for (const key of ['k', 'other']) new Session(carts, 'one').set(1, key, 'v');
  cluster.pass(1000);
  for (const server of carts.servers) cluster.node(server).store.damaged.add(KEY);
  // The first read waits while the other replicas are asked.
  expect(new Session(carts, 'r').ask(1, 'k')).toBeUndefined();
  cluster.pass(10_000);
  const { code, detail } = new Session(carts, 'r').ask(1, 'k')!;
  expect(code).toBe(Code.Damaged);
  expect(detail).toMatch('key "k" of namespace carts is damaged');
  expect(carts.held('other')).toEqual(['v', 'v', 'v']);
  const reported = () => cluster.node(1).toLeaderMessages.findLast((one) => 'damaged' in one);
  expect(reported()).toMatchObject({ damaged: [causalHalf(0)] });
  new Session(carts, 'two').set(1, 'k', 'new');
  cluster.pass(10_000);
  expect(carts.held('k')).toEqual(['new', 'new', 'new']);
  expect(reported()).toMatchObject({ damaged: [] });
});

test('a record without an intact copy is not absent on a new replica', () => {
  const carts = new Carts([1, 2], [3]);
  const { cluster } = carts;
  new Session(carts, 'one').set(1, 'k', 'v');
  cluster.pass(1000);
  for (const server of [1, 2]) cluster.node(server).store.damaged.add(KEY);
  carts.held('k');
  cluster.pass(10_000);
  cluster.adopt(viewOfCarts(2, [1, 2], [1, 2, 3]));
  cluster.pass(10_000);
  cluster.adopt(viewOfCarts(3, [1, 2, 3]));
  cluster.pass(20_000);
  for (const server of [3, 1, 2]) {
    expect(new Session(carts, 'r').ask(server, 'k')?.code).toBe(Code.Damaged);
  }
});

test('a lost record is not absent on a replica that was away when it was written', () => {
  const carts = new Carts([1, 2]);
  const { cluster } = carts;
  carts.cut(2);
  new Session(carts, 'one').set(1, 'k', 'v');
  cluster.pass(1000);
  cluster.node(1).store.damaged.add(KEY);
  new Session(carts, 'r').ask(1, 'k');
  cluster.pass(10_000);
  carts.heal();
  for (const server of [1, 1, 2, 2]) {
    cluster.pass(20_000);
    const { code, found } = new Session(carts, 'r').ask(server, 'k') ?? {};
    expect([code, found]).not.toEqual([Code.Ok, false]);
  }
});

test.each([
  ['on two of them', [1, 2], 'v'],
  ['on all', [1, 2, 3], undefined],
])('restarted holders come to rest, if a record is damaged %s', (_, damaged, value) => {
  const carts = new Carts([1, 2, 3]);
  const { cluster } = carts;
  new Session(carts, 'one').set(3, 'k', 'v');
  cluster.pass(1000);
  // Only comparisons spread these writes, and a damaged holder shows no vector in them.
  cluster.lost = ({ message }) => ['causalPush', 'causalDigest'].includes(message.type);
  for (const server of [1, 2]) new Session(carts, `at ${server}`).set(server, `of ${server}`, 'v');
  for (const server of carts.servers) cluster.restart(server, 2);
  cluster.register();
  cluster.pass(6000);
  for (const server of damaged) {
    cluster.node(server).store.damaged.add(KEY);
    new Session(carts, 'r').ask(server, 'k');
  }
  cluster.lost = ({ message }) => message.type === 'causalPush';
  cluster.pass(20_000);
  const vectors = carts.servers.map((one) => new Map(cluster.node(one).machine.causal.known(0)));
  expect(vectors.slice(1)).toEqual([vectors[0], vectors[0]]);
  if (value !== undefined) expect(carts.held('k')).toEqual([value, value, value]);
  let comparisons = 0;
  cluster.lost = ({ message }) => message.type === 'causalDigest' && ++comparisons < 0;
  cluster.pass(5000);
  expect(comparisons).toBe(0);
});

test('a damaged record fails while the holder of its intact copy is down, and then returns', () => {
  const carts = new Carts([1, 2]);
  const { cluster } = carts;
  new Session(carts, 'one').set(1, 'k', 'v');
  cluster.pass(1000);
  const view = viewOfCarts(2, [1], [1, 2]);
  const down = { ...view.members.get(2)!, state: MemberState.Down };
  carts.cut(2);
  cluster.adopt({ ...view, members: new Map(view.members).set(2, down) });
  cluster.node(1).store.damaged.add(KEY);
  new Session(carts, 'r').ask(1, 'k');
  expect(new Session(carts, 'r').ask(1, 'k')?.code).toBe(Code.Damaged);
  carts.heal();
  cluster.adopt(viewOfCarts(3, [1, 2]));
  cluster.pass(5000);
  expect(carts.held('k')).toEqual(['v', 'v']);
});

test('a server that leaves keeps its records until the others have what they lost (M2)', () => {
  const carts = new Carts([1, 2, 3]);
  const { cluster } = carts;
  new Session(carts, 'one').set(1, 'k', 'v');
  cluster.pass(1000);
  for (const server of [1, 2]) cluster.node(server).store.damaged.add(KEY);
  cluster.adopt({ ...cluster.node(1).machine.view, ...tableOf([rowOf(9, [1, 2])]), epoch: 9 });
  cluster.pass(10_000);
  expect(cluster.node(3).store.counts(causalHalf(0)).records).toBe(0);
  expect(carts.held('k')).toEqual(['v', 'v', 'v']);
});

test('a server that has left repairs a lost record, but not with an earlier write (D5)', () => {
  const carts = new Carts([1, 2, 3]);
  const { cluster } = carts;
  const session = new Session(carts, 'one');
  for (const key of ['k', 'same']) session.set(1, key, 'old');
  cluster.pass(1000);
  cluster.lost = ({ from, to }) => from === 3 || to === 3;
  const view = { ...cluster.node(1).machine.view, ...tableOf([rowOf(9, [1, 2])]), epoch: 9 };
  cluster.adopt(view, [1, 2]);
  session.set(1, 'k', 'new');
  cluster.pass(1000);
  for (const server of [1, 2]) cluster.node(server).store.damaged.add(KEY).add(keyIn(1, 'same'));
  cluster.lost = () => false;
  cluster.register();
  cluster.pass(20_000);
  expect([session.get(1, 'same'), session.ask(1, 'k')?.code]).toEqual(['old', Code.Damaged]);
  // A destroyed checksum would look the same, so the copy stays until the key is written (M2).
  expect(cluster.node(3).machine.release.unproven).toHaveLength(1);
  session.set(1, 'k', 'newer');
  cluster.pass(10_000);
  expect(cluster.node(3).store.counts(causalHalf(0)).records).toBe(0);
});

test('a server that has left repairs a record that was lost before a restart (M2)', () => {
  const carts = new Carts([1, 2, 3]);
  const { cluster } = carts;
  const session = new Session(carts, 'one');
  session.set(1, 'k', 'v');
  cluster.pass(1000);
  cluster.lost = ({ from, to }) => from === 3 || to === 3;
  const view = { ...cluster.node(1).machine.view, ...tableOf([rowOf(9, [1, 2])]), epoch: 9 };
  cluster.adopt(view, [1, 2]);
  for (const server of [1, 2]) {
    const { store, machine } = cluster.node(server);
    store.damaged.add(KEY);
    machine.noteDamage(new DamagedBucket(causalHalf(0), 'damaged', KEY));
  }
  cluster.pass(3000);
  for (const server of [1, 2]) {
    const lost = cluster.node(server).store.get(causalHalf(0), KEY)!;
    cluster.restart(server, 2);
    // The replay of the whole log has written the record again.
    cluster.node(server).store.put(causalHalf(0), lost);
  }
  cluster.lost = () => false;
  cluster.register();
  cluster.pass(20_000);
  expect(cluster.node(3).store.counts(causalHalf(0)).records).toBe(0);
  expect(session.get(1, 'k')).toBe('v');
});

test('a bucket of which rows have vanished is counted again after its repair', () => {
  const carts = new Carts([1, 2, 3]);
  new Session(carts, 'one').set(1, 'k', 'v');
  const node = carts.cluster.node(2);
  const digest = jest.spyOn(node as Outbox, 'digest');
  node.machine.noteDamage(new DamagedBucket(causalHalf(0), 'a row has vanished'));
  carts.cluster.pass(3000);
  expect(digest).toHaveBeenCalledWith(expect.any(Number), [causalHalf(0)], { recounts: true });
});
