// Damaged and lost records of causal namespaces (D5, D7).
import { expect, jest, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { Operation } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { DamagedBucket, isDamageMark, type Outbox } from '../../../src/core/protocol/outbox.js';
import { keyIn } from '../../../src/core/view/namespace.js';
import { MemberState, tableOf } from '../../../src/core/view/view.js';
import * as fc from '../../support/properties.js';
import { MapStore, recover } from '../cluster.js';
import { rowOf } from '../views.js';
import { Carts, Session, viewOfCarts } from './carts.js';
import { causalStore } from '../../../src/core/protocol/causal-record.js';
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
  expect(store.buckets.get(causalStore(0))?.delete(keyIn(1, 'k'))).toBe(true);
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
  expect(store.buckets.get(causalStore(0))?.has(KEY)).toBe(false);
  const removal = log.findIndex((one) => one.type === 'causal' && one.change.gone.length > 0);
  expect(removal).toBeGreaterThan(0);
  // A checkpoint came before the removal. The tombstone in it rots.
  const disk = new MapStore();
  const before = recover(log.slice(0, removal), disk, { self: 2 });
  const metas = new Map([
    [causalStore(0), metaOf(before.causal.buckets.get(0)!.meta(0, before.causal.clock))],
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
  expect(reported()).toMatchObject({ damaged: [causalStore(0)] });
  new Session(carts, 'two').set(1, 'k', 'new');
  cluster.pass(10_000);
  expect(carts.held('k')).toEqual(['new', 'new', 'new']);
  expect(reported()).toMatchObject({ damaged: [] });
});

test('a scan marks a lost key that another read has found while its page was under way', () => {
  const carts = new Carts([1]);
  const session = new Session(carts, 'one');
  for (const key of ['k', 'other']) session.set(1, key, 'v');
  carts.cluster.pass(1000);
  const { store, machine } = carts.cluster.node(1);
  store.damaged.add(KEY);
  const scan = store.scan.bind(store);
  store.scan = (request) => {
    const page = scan(request);
    for (const error of page.damage ?? []) machine.integrity.note(error);
    return page;
  };
  const range = { kind: OperationKind.ScanLog, key: keyIn(1, ''), limit: 9 };
  const result = carts.cluster.run(1, Operation.of({ ...session.read('k'), ...range }));
  expect([result?.code, result?.records.map(isDamageMark)]).toEqual([Code.Ok, [true, false]]);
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
  expect(cluster.node(3).store.counts(causalStore(0)).records).toBe(0);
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
  expect(cluster.node(3).machine.integrity.release.keptForDamage).toHaveLength(1);
  session.set(1, 'k', 'again');
  cluster.pass(10_000);
  expect(cluster.node(3).store.counts(causalStore(0)).records).toBe(0);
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
    machine.integrity.note(new DamagedBucket(causalStore(0), 'damaged', KEY));
  }
  cluster.pass(3000);
  for (const server of [1, 2]) {
    const lost = cluster.node(server).store.get(causalStore(0), KEY)!;
    cluster.restart(server, 2);
    // The replay of the whole log has written the record again.
    cluster.node(server).store.put(causalStore(0), lost);
  }
  cluster.lost = () => false;
  cluster.register();
  cluster.pass(20_000);
  expect(cluster.node(3).store.counts(causalStore(0)).records).toBe(0);
  expect(session.get(1, 'k')).toBe('v');
});

test('a bucket of which rows have vanished is counted again after its repair', () => {
  const carts = new Carts([1, 2, 3]);
  new Session(carts, 'one').set(1, 'k', 'v');
  const node = carts.cluster.node(2);
  const digest = jest.spyOn(node as Outbox, 'digest');
  node.machine.integrity.note(new DamagedBucket(causalStore(0), 'a row has vanished'));
  carts.cluster.pass(3000);
  const options = expect.objectContaining({ purpose: 'recount' });
  expect(digest).toHaveBeenCalledWith(expect.any(Number), [causalStore(0)], options);
});

/** All servers have the value 'old', and then server 3 is away. */
function withOutdatedHolder(): Carts {
  const carts = new Carts([1, 2, 3]);
  new Session(carts, 'one').set(1, 'k', 'old');
  carts.cluster.pass(1000);
  carts.cut(3);
  return carts;
}

function loseOn(carts: Carts, servers: readonly number[]): void {
  for (const server of servers) {
    carts.cluster.node(server).store.damaged.add(KEY);
    new Session(carts, 'r').ask(server, 'k');
  }
  carts.cluster.pass(10_000);
}

/** Returns the value or the code that each server answers with, once it has asked the others. */
function outcomes(carts: Carts, waitMs = 20_000): unknown[] {
  for (let round = 0; round < 2; round += 1) {
    carts.cluster.pass(waitMs);
    for (const server of carts.servers) new Session(carts, 'r').ask(server, 'k');
  }
  return carts.servers.map((server) => {
    const code = new Session(carts, 'r').ask(server, 'k')?.code;
    return code === Code.Ok ? new Session(carts, 'r').get(server, 'k') : code;
  });
}

const ALL_DAMAGED = [Code.Damaged, Code.Damaged, Code.Damaged];

test.each([
  ['that the others had replaced', false, false],
  ['that the others had replaced, after their restart', false, true],
  ['that the others never saw', true, false],
  ['that the others never saw, after their restart', true, true],
])('a holder that returns brings back no earlier write %s (D5, D7)', (_, isOwn, restarts) => {
  const carts = withOutdatedHolder();
  const { cluster } = carts;
  if (isOwn) new Session(carts, 'alone').set(3, 'k', 'earlier');
  cluster.pass(1000);
  new Session(carts, 'two').set(1, 'k', 'new');
  cluster.pass(1000);
  for (const server of restarts ? [1, 2] : []) cluster.restart(server, 2);
  cluster.register();
  cluster.pass(3000);
  loseOn(carts, [1, 2]);
  carts.heal();
  expect(outcomes(carts)).toEqual(ALL_DAMAGED);
  let comparisons = 0;
  cluster.pass(5000);
  cluster.lost = ({ message }) => message.type === 'causalDigest' && ++comparisons < 0;
  cluster.pass(5000);
  expect(comparisons).toBe(0);
  new Session(carts, 'three').set(3, 'k', 'healed');
  expect(outcomes(carts)).toEqual(['healed', 'healed', 'healed']);
});

test('an earlier write does not replace a damaged record that no read has met', () => {
  const carts = withOutdatedHolder();
  new Session(carts, 'alone').set(3, 'k', 'earlier');
  carts.cluster.pass(1000);
  new Session(carts, 'two').set(1, 'k', 'new');
  carts.cluster.pass(1000);
  for (const server of [1, 2]) carts.cluster.node(server).store.damaged.add(KEY);
  carts.heal();
  expect(outcomes(carts)).toEqual(ALL_DAMAGED);
});

test('a write of a holder that was away heals a key, if it is later than the loss', () => {
  const carts = withOutdatedHolder();
  new Session(carts, 'two').set(1, 'k', 'new');
  carts.cluster.pass(1000);
  loseOn(carts, [1, 2]);
  new Session(carts, 'alone').set(3, 'k', 'later');
  carts.heal();
  expect(outcomes(carts)).toEqual(['later', 'later', 'later']);
});

test('a holder that was away repairs a record that has not changed since', () => {
  const carts = withOutdatedHolder();
  new Session(carts, 'two').set(1, 'other', 'v');
  carts.cluster.pass(1000);
  loseOn(carts, [1, 2]);
  carts.heal();
  expect(outcomes(carts)).toEqual(['old', 'old', 'old']);
});

test.each([
  ['is left', false],
  ['is destroyed', true],
])('a write that a lost record hides counts after the repair; checksum %s', (_, isDestroyed) => {
  const carts = withOutdatedHolder();
  const { cluster } = carts;
  new Session(carts, 'alone').set(3, 'k', 'hidden');
  cluster.pass(1000);
  // Server 1 cannot tell whether its damaged record was as late as this write.
  new Session(carts, 'two').set(1, 'other', 'v');
  cluster.pass(1000);
  if (isDestroyed) jest.spyOn(cluster.node(1).store, 'fingerprint').mockReturnValueOnce(0);
  carts.cut(2);
  loseOn(carts, [1]);
  carts.reconnect(3);
  cluster.pass(10_000);
  carts.heal();
  expect(outcomes(carts)).toEqual(['hidden', 'hidden', 'hidden']);
});

test('a holder with all writes repairs a record whose checksum is destroyed, durably', () => {
  const carts = withOutdatedHolder();
  const { cluster } = carts;
  new Session(carts, 'two').set(1, 'k', 'new');
  cluster.pass(1000);
  const { store } = cluster.node(1);
  jest.spyOn(store, 'fingerprint').mockReturnValue(0);
  store.damaged.add(KEY);
  const logged = cluster.node(1).log.length;
  const bucket = recover(cluster.node(1).log, new MapStore(), { self: 1 }).causal.buckets.get(0)!;
  loseOn(carts, [1]);
  expect(new Session(carts, 'r').get(1, 'k')).toBe('new');
  // The disk has the damaged record of the checkpoint, and the log has the repair.
  const disk = new MapStore();
  disk.damaged.add(KEY);
  const metas = new Map([[causalStore(0), metaOf(bucket.meta(0, 2 ** 51))]]);
  const { view } = cluster.node(1).machine;
  recover(cluster.node(1).log.slice(logged), disk, { self: 1, metas, view });
  expect(disk.get(causalStore(0), KEY)).toEqual(store.get(causalStore(0), KEY));
  carts.heal();
  expect(outcomes(carts)).toEqual(['new', 'new', 'new']);
});

test('after any cuts, writes and damage, all holders have the last write or all fail', async () => {
  const step = fc.record({
    kind: fc.constantFrom('set', 'set', 'delete', 'other', 'cut', 'join', 'rot', 'rot', 'wait'),
    server: fc.constantFrom(1, 2, 3),
    isRead: fc.boolean(),
    keepsChecksum: fc.boolean(),
  });
  const property = fc.property(fc.array(step, { minLength: 6, maxLength: 14 }), (steps) => {
    const carts = new Carts([1, 2, 3]);
    const { cluster } = carts;
    let last: string | null = null;
    const hurt = new Set<number>();
    for (const [at, { kind, server, isRead, keepsChecksum }] of steps.entries()) {
      const session = new Session(carts, 'one');
      const { store } = cluster.node(server);
      if (kind === 'cut') carts.cut(server);
      else if (kind === 'join') carts.reconnect(server);
      else if (kind === 'other') session.set(server, 'other', 'v');
      else if (kind === 'set' || kind === 'delete') {
        // A write that meets the damage would wait.
        new Session(carts, 'r').ask(server, 'k');
        last = kind === 'set' ? `${at}` : null;
        expect(session.send(server, session.write('k', last))?.code).toBe(Code.Ok);
      } else if (kind === 'rot' && store.buckets.get(causalStore(0))?.has(KEY) === true) {
        hurt.add(server);
        store.damaged.add(KEY);
        if (!keepsChecksum) jest.spyOn(store, 'fingerprint').mockReturnValueOnce(0);
        if (isRead) session.ask(server, 'k');
      }
      cluster.pass(kind === 'wait' ? 4000 : 100);
    }
    carts.heal();
    const found = outcomes(carts, 8000);
    expect(found).toEqual(
      hurt.size > 0 && found[0] === Code.Damaged ? ALL_DAMAGED : [last, last, last],
    );
  });
  await fc.assert(property, { numRuns: 30 });
});
