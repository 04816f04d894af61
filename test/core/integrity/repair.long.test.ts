// Damage is handled by the record (D7, M2).
import { describe, expect, jest, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { CHUNKS_WHILE_FULL } from '../../../src/core/common/full-disks.js';
import { ConditionKind, type Operation, type Result } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { blockRow, leaseRow, valueRow } from '../../../src/core/ordered/rows.js';
import { DamagedBucket, damageMark, isDamageMark } from '../../../src/core/protocol/outbox.js';
import { repairOf } from '../../../src/core/server/readiness.js';
import { type Cluster, Node, text, threeServers } from '../cluster.js';
import { asked, ordered, PREFIX, put, transaction } from '../ordered/namespace.js';
import { LOG, rowOf, viewOf } from '../views.js';

const ALL = [1, 2, 3];

/** Three servers on which each key has itself as its value. `damaged`: the keys on each server. */
function withDamage(...damaged: string[]): Cluster {
  const cluster = threeServers();
  for (const key of 'abcd') cluster.run(1, cluster.set(key, key));
  cluster.pass(300);
  for (const [at, keys] of damaged.entries()) {
    for (const key of keys) cluster.node(at + 1).store.damaged.add(key);
  }
  return cluster;
}

function answer(cluster: Cluster, operation: Operation, at = 1): Result | undefined {
  const request = cluster.submit(at, operation);
  cluster.pass(1500);
  return cluster.results.get(request);
}

/** The values of a server, with `?` for a damaged one. */
function held(cluster: Cluster, server: number): string {
  const { records } = cluster.node(server).store.page(0, '', Infinity);
  return records.map((one) => (isDamageMark(one) ? '?' : Buffer.from(one.value))).join('');
}

function finds(cluster: Cluster, server: number, key?: string): void {
  cluster.node(server).machine.integrity.note(new DamagedBucket(0, 'damaged', key));
}

/** Keeps the pages that are sent from now on. The result delivers them. */
function delayPages(cluster: Cluster): () => void {
  const pages: Cluster['packets'] = [];
  cluster.lost = (packet) => packet.message.type === 'copyPage' && pages.push(packet) > 0;
  return () => {
    expect(pages).not.toEqual([]);
    cluster.lost = () => false;
    cluster.packets.push(...pages);
    cluster.pass(1000);
  };
}

/** Server 4 begins to replace server 3. The logs keep nothing, so it needs the records. */
function beginMove(cluster: Cluster): void {
  if (!cluster.nodes.has(4)) cluster.nodes.set(4, new Node(cluster, 4, 1));
  for (const node of cluster.nodes.values()) node.forgets = true;
  cluster.adopt(viewOf(5, rowOf(5, ALL, [1, 2, 4]), [...ALL, 4]));
  cluster.pass(2000);
}

function isProposed(cluster: Cluster, learner: number): boolean {
  const sent = cluster.node(1).toLeaderMessages;
  return sent.some((message) => message.type === 'reconfigure' && message.admit === learner);
}

describe('a record with one intact copy', () => {
  test('is served, and the scrub repairs all replicas', () => {
    const cluster = withDamage('ab', 'bc', 'ac');
    for (const key of 'abc') expect(text(answer(cluster, cluster.get(key)))).toBe(key);
    cluster.pass(20_000);
    for (const server of ALL) {
      expect(held(cluster, server)).toBe('abcd');
      const kinds = cluster.node(server).alarms.map(({ kind }) => kind);
      expect(new Set(kinds)).toEqual(new Set(['damaged', 'repaired']));
      expect(cluster.node(server).machine.integrity.damaged).toEqual([]);
    }
  });

  test('is repaired on a full disk only within its budget', () => {
    const cluster = withDamage('a');
    const { diskSpace, settings } = cluster.node(1).machine;
    diskSpace.note(1, true);
    diskSpace.admits(1, CHUNKS_WHILE_FULL * settings.chunkBytes - 1);
    expect(text(answer(cluster, cluster.get('a')))).toBe('a');
    cluster.node(1).store.damaged.add('b');
    answer(cluster, cluster.get('b'));
    expect(held(cluster, 1)).toBe('a?cd');
    diskSpace.note(1, false);
    cluster.pass(1000);
    expect(held(cluster, 1)).toBe('abcd');
  });

  test('leads to the repair of the others that no read has met', () => {
    const cluster = withDamage('abcd');
    answer(cluster, cluster.get('a'));
    expect(held(cluster, 1)).toBe('abcd');
  });

  test('waits for its replica, while other keys are served, and is served after a failover', () => {
    const cluster = withDamage('a', 'a');
    cluster.lost = ({ from, message }) => from === 3 && message.type === 'copyPage';
    const read = cluster.submit(1, cluster.get('a'));
    expect(text(answer(cluster, cluster.get('b')))).toBe('b');
    expect(cluster.results.has(read)).toBe(false);
    cluster.lost = () => false;
    cluster.adopt(viewOf(2, rowOf(2, [2, 3, 1]), ALL));
    cluster.pass(3000);
    expect(text(cluster.results.get(read))).toBe('a');
  });

  test('comes from a learner that follows the log', () => {
    const cluster = withDamage('a', 'a');
    cluster.adopt(viewOf(2, rowOf(2, [1, 2], ALL), ALL));
    cluster.pass(1000);
    expect(text(answer(cluster, cluster.get('a')))).toBe('a');
  });

  test('does not undo a delete that was committed while the copy was under way', () => {
    const cluster = withDamage('', 'a');
    const deliver = delayPages(cluster);
    finds(cluster, 2, 'a');
    cluster.settle();
    cluster.run(1, cluster.delete('a'));
    cluster.pass(240);
    deliver();
    expect(held(cluster, 2)).toBe('bcd');
  });

  test('is not installed before the entries that its donor has applied', () => {
    const cluster = withDamage('', 'a');
    cluster.run(1, cluster.set('a', 'A'));
    finds(cluster, 2, 'a');
    cluster.settle();
    expect(held(cluster, 2)).toBe('?bcd');
    cluster.pass(1000);
    expect(held(cluster, 2)).toBe('Abcd');
  });

  test('is fetched again if it is a block of the history that has grown meanwhile', () => {
    const cluster = ordered();
    const block = PREFIX + blockRow(2);
    cluster.run(1, asked(transaction([put('a', '1')])));
    cluster.pass(300);
    cluster.node(1).store.damaged.add(block);
    const deliver = delayPages(cluster);
    finds(cluster, 1, block);
    cluster.settle();
    expect(cluster.run(1, asked(transaction([put('a', '2')])))?.code).toBe(Code.Ok);
    deliver();
    expect(cluster.node(1).store.get(0, block)).toEqual(cluster.node(2).store.get(0, block));
  });

  test('that is a lease still ends after a failover', () => {
    const cluster = ordered();
    cluster.run(1, asked({ type: 'grant', lease: 7, ttlMs: 2000 }));
    cluster.pass(300);
    const { store, machine } = cluster.node(2);
    store.damaged.add(PREFIX + leaseRow(7));
    cluster.adopt({ ...viewOf(3, rowOf(3, [2, 3, 1]), ALL), namespaces: machine.view.namespaces });
    cluster.pass(5000);
    expect(store.get(0, PREFIX + leaseRow(7))).toBeUndefined();
  });
});

describe('a record without an intact copy', () => {
  test('fails by its name; a scan marks it, and a count has it', () => {
    const cluster = withDamage('b', 'b', 'b');
    const { code, detail } = answer(cluster, cluster.get('b'))!;
    expect(code).toBe(Code.Damaged);
    expect(detail).toMatch(/^key "b" of namespace default is damaged/);
    expect(cluster.node(1).alarms).toMatchObject([{ kind: 'damaged' }, { kind: 'lost', detail }]);
    const { records } = answer(cluster, cluster.scan(0))!;
    expect(records.map(isDamageMark)).toEqual([false, true, false, false]);
    const count = Object.assign(cluster.scan(0), { kind: OperationKind.Count });
    expect(answer(cluster, count)?.count).toBe(4);
    expect(answer(cluster, cluster.setIf('b', 'B', 1))?.code).toBe(Code.Damaged);
  });

  test.each<[string, (cluster: Cluster) => Operation, string]>([
    ['set', (cluster) => cluster.set('b', 'B'), 'aBcd'],
    ['delete', (cluster) => cluster.delete('b'), 'acd'],
    ['clear', (cluster) => Object.assign(cluster.delete(''), { kind: OperationKind.Clear }), ''],
  ])('is healed by a %s', (_, operation, values) => {
    const cluster = withDamage('b', 'b', 'b');
    expect(answer(cluster, operation(cluster))?.code).toBe(Code.Ok);
    cluster.pass(11_000);
    for (const server of ALL) {
      expect(held(cluster, server)).toBe(values);
      expect(cluster.node(server).machine.integrity.damaged).toEqual([]);
    }
  });

  test.each([
    ['a hashed key', 'k', 'k'],
    ['a large ordered value', `${PREFIX}k`, PREFIX + valueRow('k', 2)],
  ])('of %s is replaced by a restore, unless an application was first (B1)', (_, key, row) => {
    for (const isHealed of [false, true]) {
      const cluster = ordered();
      const { context } = asked(transaction([]));
      const send = (operation: Operation, condition: ConditionKind = ConditionKind.None) =>
        answer(cluster, Object.assign(operation, { context, condition }));
      const restore = (value: string) => send(cluster.set(key, value), ConditionKind.IfMissing);
      expect(restore('v'.repeat(2000))?.code).toBe(Code.Ok);
      expect(restore('saved')?.code).toBe(Code.ConditionNotMet);
      for (const server of ALL) cluster.node(server).store.damaged.add(row);
      if (isHealed) {
        expect(send(cluster.get(key))?.code).toBe(Code.Damaged);
        send(cluster.set(key, 'own'));
      }
      expect(restore('saved')?.code).toBe(isHealed ? Code.ConditionNotMet : Code.Ok);
      expect(text(send(cluster.get(key)))).toBe(isHealed ? 'own' : 'saved');
    }
  });

  test('comes back with a replica that returns', () => {
    const cluster = withDamage('a', 'a');
    cluster.adopt(viewOf(2, rowOf(2, [1, 2], ALL), ALL));
    cluster.lost = ({ to }) => to === 3;
    expect(answer(cluster, cluster.get('a'))?.code).toBe(Code.Damaged);
    cluster.lost = () => false;
    cluster.pass(6000);
    expect(held(cluster, 1)).toBe('abcd');
  });
});

describe('a move', () => {
  test('ends although each donor has damage, and a lost record does not become absent', () => {
    const cluster = withDamage('abd', 'bcd', 'acd');
    beginMove(cluster);
    expect(held(cluster, 4)).toBe('abc?');
    expect(isProposed(cluster, 4)).toBe(true);
  });

  test('does not end before the only intact copy is asked for, also after a restart', () => {
    const cluster = withDamage('', 'a', 'a');
    cluster.lost = ({ from, message }) => from === 1 && message.type === 'copyPage';
    beginMove(cluster);
    expect(held(cluster, 4)).toBe('?bcd');
    cluster.restart(4, 2);
    cluster.register();
    cluster.pass(2000);
    expect(isProposed(cluster, 4)).toBe(false);
    cluster.lost = () => false;
    cluster.pass(15_000);
    expect(held(cluster, 4)).toBe('abcd');
    expect(isProposed(cluster, 4)).toBe(true);
  });

  test('takes a page from another donor if a key in it is damaged', () => {
    const cluster = withDamage();
    for (const server of [2, 3]) {
      // The key `b` has become one that is outside of the range.
      const { store } = cluster.node(server);
      const scan = store.scan.bind(store);
      const damage = [new DamagedBucket(0, 'damaged', 'x')];
      store.scan = (request) => {
        const page = scan(request);
        if (request.isBulk !== true || request.start !== '') return page;
        const [a, , c] = page.records;
        return { records: [a!, damageMark('x'), c!], more: true, damage };
      };
    }
    beginMove(cluster);
    expect(held(cluster, 4)).toBe('abcd');
  });

  test("keeps the learner's record if it has the fingerprint of the damaged one", () => {
    const cluster = withDamage();
    const learner = new Node(cluster, 4, 1);
    cluster.nodes.set(4, learner);
    learner.store.put(0, cluster.node(1).store.get(0, 'a')!);
    learner.store.put(0, { ...cluster.node(1).store.get(0, 'b')!, version: 99 });
    for (const { store } of ALL.map((server) => cluster.node(server))) {
      store.damaged.add('a').add('b');
    }
    beginMove(cluster);
    expect(held(cluster, 4)).toBe('a?cd');
  });
});

describe('a copy that is no longer wanted (M2)', () => {
  const FOUR = [...ALL, 4];

  function lastBeat(cluster: Cluster, server: number): unknown {
    return cluster.node(server).toLeaderMessages.findLast(({ type }) => type === 'heartbeat');
  }

  /** Server 3 is cut off, and misses a write of `b`. Then `a` and `b` are damaged on the others. */
  function withoutThird(): Cluster {
    const cluster = withDamage();
    cluster.lost = ({ from, to }) => from === 3 || to === 3;
    cluster.adopt(viewOf(2, rowOf(2, [1, 2]), ALL), [1, 2]);
    cluster.run(1, cluster.set('b', 'B'));
    cluster.pass(300);
    for (const server of [1, 2]) cluster.node(server).store.damaged.add('a').add('b');
    return cluster;
  }

  test('stays in a set that shrinks until the others have read and repaired theirs', () => {
    const cluster = withDamage('a', 'a');
    cluster.lost = ({ message }) => message.type === 'copyPage';
    cluster.adopt(viewOf(2, rowOf(1, ALL, [1, 2]), ALL));
    cluster.pass(3000);
    expect(lastBeat(cluster, 3)).toMatchObject({ unreleased: [LOG] });
    cluster.lost = () => false;
    cluster.pass(6000);
    expect(lastBeat(cluster, 3)).toMatchObject({ unreleased: [] });
    expect([held(cluster, 1), held(cluster, 2)]).toEqual(['abcd', 'abcd']);
  });

  test('waits for a pass that a restart has interrupted', () => {
    const cluster = withDamage();
    cluster.node(1).digest = () => undefined;
    cluster.adopt(viewOf(2, rowOf(1, ALL, [1]), ALL));
    cluster.pass(1000);
    expect(cluster.node(3).machine.integrity.release.unreleased).toEqual([LOG]);
    restartWith(cluster, [1], 'a');
    cluster.register();
    cluster.pass(4000);
    expect([held(cluster, 1), cluster.node(3).machine.integrity.release.unreleased]).toEqual([
      'abcd',
      [],
    ]);
  });

  test('is kept for a lost key only after the other damage is repaired, with one pass', () => {
    const cluster = withDamage('ab', 'ab', 'a');
    const digest = jest.spyOn(cluster.node(2), 'digest');
    const deliver = delayPages(cluster);
    cluster.adopt(viewOf(2, rowOf(1, ALL, [1, 2]), ALL));
    cluster.pass(1000);
    expect(lastBeat(cluster, 3)).toMatchObject({ unreleased: [LOG], keptForDamage: [] });
    deliver();
    cluster.pass(10_000);
    expect(lastBeat(cluster, 3)).toMatchObject({ keptForDamage: [LOG] });
    expect(held(cluster, 2)).toBe('?bcd');
    expect(digest.mock.calls.filter((call) => call[2].purpose === 'release')).toHaveLength(1);
  });

  test('waits for all parts of the read, whose progress the heartbeats report', () => {
    const cluster = withDamage();
    const node = cluster.node(2);
    const parts: (() => void)[] = [];
    const digest = node.digest.bind(node);
    node.digest = (token, buckets, options) => {
      parts.push(() => digest(token, buckets, { ...options, records: 3 }));
    };
    cluster.adopt(viewOf(2, rowOf(1, ALL, [1, 2]), ALL));
    for (const recordsChecked of [0, 3]) {
      cluster.pass(1000);
      expect(lastBeat(cluster, 2)).toMatchObject({ recordsChecked, recordsToCheck: 4 });
      expect(lastBeat(cluster, 3)).toMatchObject({ unreleased: [LOG] });
      parts.shift()!();
    }
    cluster.pass(1000);
    expect(lastBeat(cluster, 2)).toMatchObject({ recordsChecked: 0, recordsToCheck: 0 });
    expect(lastBeat(cluster, 3)).toMatchObject({ unreleased: [] });
  });

  test('waits for the read of a server that was to leave, and takes its place', () => {
    const cluster = withDamage('a', '', 'a');
    cluster.lost = ({ message }) => message.type === 'releaseRequest';
    cluster.adopt(viewOf(2, rowOf(1, ALL, [1, 2]), ALL));
    cluster.lost = () => false;
    cluster.adopt(viewOf(3, rowOf(1, ALL, [1, 3]), ALL));
    const digest = jest.spyOn(cluster.node(3), 'digest');
    cluster.pass(3000);
    expect(digest).toHaveBeenCalled();
    expect(lastBeat(cluster, 2)).toMatchObject({ unreleased: [] });
    expect([held(cluster, 1), held(cluster, 3)]).toEqual(['abcd', 'abcd']);
  });

  test.each([[[]], [ALL]])(
    'costs no read if it was in the target only until a move ended (%j)',
    (before) => {
      const cluster = withDamage();
      cluster.nodes.set(4, new Node(cluster, 4, 1));
      for (const node of cluster.nodes.values()) node.forgets = true;
      const digests = FOUR.map((server) => jest.spyOn(cluster.node(server), 'digest'));
      cluster.adopt(viewOf(2, { ...rowOf(2, [1, 2], [1, 2, 4]), before: ALL }, FOUR));
      cluster.adopt(viewOf(3, { ...rowOf(2, [1, 2], [1, 2, 4, 3]), before: ALL }, FOUR));
      cluster.pass(2000);
      cluster.adopt(viewOf(4, { ...rowOf(4, [1, 2, 4], [1, 2, 4, 3]), before }, FOUR));
      cluster.adopt(viewOf(5, rowOf(4, [1, 2, 4]), FOUR));
      cluster.pass(1000);
      expect(held(cluster, 3)).toBe('');
      expect(digests.flatMap(({ mock }) => mock.calls)).toEqual([]);
    },
  );

  test('waits for the read of the others after their restart', () => {
    const cluster = withoutThird();
    for (const server of [1, 2]) {
      cluster.restart(server, 2);
      // The replay of the whole log has written the record again.
      cluster.node(server).store.damaged.add('a');
    }
    cluster.lost = () => false;
    cluster.register();
    cluster.pass(25_000);
    expect(ALL.map((server) => held(cluster, server))).toEqual(['aBcd', 'aBcd', '']);
  });

  test('gives the others its records that are still current, before it is deleted', () => {
    const cluster = withoutThird();
    cluster.lost = () => false;
    cluster.register();
    cluster.pass(3000);
    expect(ALL.map((server) => held(cluster, server))).toEqual(['a?cd', 'a?cd', 'abcd']);
    cluster.run(1, cluster.delete('b'));
    cluster.pass(7000);
    expect(ALL.map((server) => held(cluster, server))).toEqual(['acd', 'acd', '']);
  });

  test('stays, also after restarts, while a key is lost whose checksum is destroyed', () => {
    const cluster = withDamage();
    cluster.lost = ({ from, to }) => from === 3 || to === 3;
    cluster.adopt(viewOf(2, rowOf(2, [1, 2]), ALL), [1, 2]);
    for (const life of [2, 3]) {
      cluster.lost = ({ message }) => message.type === 'releaseRequest';
      for (const server of [1, 2]) cluster.restart(server, life);
      cluster.register();
      cluster.pass(1000);
      // The replay of the whole log has written the record again.
      for (const server of [1, 2]) cluster.node(server).store.put(0, damageMark('a', 7));
      cluster.lost = () => false;
      cluster.pass(25_000);
      expect(ALL.map((server) => held(cluster, server))).toEqual(['?bcd', '?bcd', 'abcd']);
      expect(lastBeat(cluster, 3)).toMatchObject({ keptForDamage: [LOG] });
    }
    cluster.run(1, cluster.set('a', 'A'));
    cluster.pass(7000);
    expect(ALL.map((server) => held(cluster, server))).toEqual(['Abcd', 'Abcd', '']);
    expect(lastBeat(cluster, 3)).toMatchObject({ unreleased: [], keptForDamage: [] });
  });

  /** Restarts servers whose stores keep their damage, as after a checkpoint. */
  function restartWith(cluster: Cluster, servers: number[], keys: Iterable<string>): void {
    for (const server of servers) {
      cluster.restart(server, 2);
      for (const key of keys) cluster.node(server).store.damaged.add(key);
    }
  }

  test('is asked for a key that was lost before a restart', () => {
    const cluster = withDamage();
    cluster.nodes.set(4, new Node(cluster, 4, 1));
    for (const node of cluster.nodes.values()) node.forgets = true;
    cluster.lost = ({ from, to }) => from === 3 || to === 3;
    // No read is due, because a new copy takes the place.
    cluster.adopt(viewOf(2, rowOf(2, [1, 2], [1, 2, 4]), FOUR), [1, 2, 4]);
    cluster.pass(2000);
    cluster.adopt(viewOf(3, rowOf(3, [1, 2, 4]), FOUR), [1, 2, 4]);
    for (const server of [1, 2, 4]) cluster.node(server).store.damaged.add('c');
    expect(answer(cluster, cluster.get('c'))?.code).toBe(Code.Damaged);
    restartWith(cluster, [1], 'c');
    cluster.lost = () => false;
    cluster.register();
    cluster.pass(25_000);
    expect([held(cluster, 1), held(cluster, 3)]).toEqual(['abcd', '']);
  });

  test('stays while a successor has damage, also if it has the same damage', () => {
    const cluster = withDamage('c', 'c');
    cluster.lost = ({ from, to }) => from === 3 || to === 3;
    cluster.adopt(viewOf(2, rowOf(2, [1]), ALL), [1, 2]);
    cluster.pass(5000);
    expect(held(cluster, 2)).toBe('ab?d');
    restartWith(cluster, [1], 'c');
    cluster.lost = () => false;
    cluster.register();
    cluster.pass(7000);
    expect(ALL.map((server) => held(cluster, server))).toEqual(['abcd', '', '']);
  });

  test('stays while the others cannot fetch from it', () => {
    const cluster = withDamage('a', 'a');
    cluster.lost = ({ from, message }) => from === 3 && message.type === 'copyPage';
    cluster.adopt(viewOf(2, rowOf(2, [1, 2]), ALL));
    cluster.pass(10_000);
    expect(held(cluster, 3)).toBe('abcd');
  });

  test('repairs a successor that has copied the record as lost', () => {
    const cluster = withoutThird();
    cluster.nodes.set(4, new Node(cluster, 4, 1));
    for (const node of cluster.nodes.values()) node.forgets = true;
    cluster.adopt(viewOf(3, rowOf(2, [1, 2], [4]), FOUR), [1, 2, 4]);
    cluster.pass(5000);
    expect(held(cluster, 4)).toBe('??cd');
    cluster.adopt(viewOf(4, rowOf(4, [4]), FOUR), [1, 2, 4]);
    cluster.pass(5000);
    expect([held(cluster, 1), held(cluster, 2)]).toEqual(['??cd', '??cd']);
    cluster.lost = () => false;
    cluster.register();
    cluster.pass(25_000);
    expect([held(cluster, 3), held(cluster, 4)]).toEqual(['abcd', 'a?cd']);
  });

  test('does not bring back a block of the history that has grown since', () => {
    const cluster = ordered();
    const block = PREFIX + blockRow(2);
    const { namespaces } = cluster.node(1).machine.view;
    cluster.run(1, asked(transaction([put('a', '1')])));
    cluster.pass(300);
    cluster.lost = ({ from, to }) => from === 3 || to === 3;
    cluster.adopt({ ...viewOf(3, rowOf(3, [1, 2]), ALL), namespaces }, [1, 2]);
    for (const server of [1, 2]) cluster.node(server).store.damaged.add(block);
    expect(cluster.run(1, asked(transaction([put('a', '2')])))?.code).toBe(Code.Ok);
    cluster.pass(300);
    cluster.lost = () => false;
    cluster.register();
    cluster.pass(3000);
    expect(lastBeat(cluster, 3)).toMatchObject({ keptForDamage: [LOG] });
    expect(() => cluster.node(1).store.get(0, block)).toThrow(DamagedBucket);
  });

  test.each([[], [3], [4], [1, 3, 4]].map((servers) => [servers]))(
    'costs no further read if a new copy takes its place, with restarts of %j (M1)',
    (restarted) => {
      const cluster = withDamage();
      cluster.nodes.set(4, new Node(cluster, 4, 1));
      for (const node of cluster.nodes.values()) node.forgets = true;
      cluster.adopt(viewOf(2, rowOf(2, ALL, [1, 2, 4]), FOUR));
      cluster.pass(2000);
      cluster.lost = ({ message }) => message.type === 'releaseRequest';
      cluster.adopt(viewOf(3, rowOf(3, [1, 2, 4]), FOUR));
      for (const server of restarted) cluster.restart(server, 2);
      cluster.register();
      expect(held(cluster, 3)).toBe('abcd');
      const digests = FOUR.map((server) => jest.spyOn(cluster.node(server), 'digest'));
      cluster.lost = () => false;
      cluster.pass(500);
      expect(cluster.node(3).machine.integrity.release.unreleased).toEqual([]);
      expect(digests.flatMap(({ mock }) => mock.calls)).toEqual([]);
    },
  );
});

test('a server is not ready while it repairs, but a lost key does not count (M3)', () => {
  const cluster = withDamage('ab', 'ab', 'b');
  const { machine } = cluster.node(1);
  const deliver = delayPages(cluster);
  finds(cluster, 1, 'a');
  cluster.pass(300);
  expect(repairOf(machine)).toMatch('fetches damaged records');
  expect(cluster.node(1).toLeaderMessages.at(-1)).toMatchObject({ isRepairing: true });
  deliver();
  cluster.pass(6000);
  expect([held(cluster, 1), repairOf(machine)]).toEqual(['a?cd', '']);
});

describe('rows that have vanished', () => {
  test('come back from any replica, and no replica loses one that only it has', () => {
    const cluster = withDamage();
    for (const [at, keys] of ['ab', 'bc', 'ac'].entries()) {
      for (const key of keys) cluster.node(at + 1).store.remove(0, key);
      finds(cluster, at + 1);
    }
    expect(text(answer(cluster, cluster.get('a')))).toBe('a');
    expect(ALL.map((server) => held(cluster, server))).toEqual(['abcd', 'abcd', 'abcd']);
  });

  test('come back to a secondary while an ordered namespace is written', () => {
    const cluster = ordered();
    cluster.run(1, asked(transaction([put('a', '1')])));
    cluster.pass(300);
    const { store, machine } = cluster.node(2);
    store.remove(0, `${PREFIX}a`);
    finds(cluster, 2);
    for (let round = 0; round < 20 && !machine.integrity.repair.isIdle; round += 1) {
      const pages: Cluster['packets'] = [];
      cluster.lost = (packet) => packet.message.type === 'copyPage' && pages.push(packet) > 0;
      cluster.pass(100);
      for (const value of 'xy') cluster.run(1, asked(transaction([put('b', value)])));
      cluster.lost = () => false;
      cluster.packets.push(...pages);
      cluster.step();
    }
    expect(machine.integrity.repair.isIdle).toBe(true);
    expect(store.get(0, `${PREFIX}a`)).toBeDefined();
  });

  test('because the damage is in the key come back, and the false key goes', () => {
    const cluster = withDamage();
    const { store } = cluster.node(2);
    store.put(0, { ...store.get(0, 'a')!, key: 'q' });
    store.remove(0, 'a');
    store.damaged.add('q');
    cluster.pass(20_000);
    expect(held(cluster, 2)).toBe('abcd');
  });
});
