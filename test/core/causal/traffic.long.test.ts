// Causal traffic follows the servers and the written buckets, not the number of buckets.
import { describe, expect, test } from '@jest/globals';

import { DEFAULT_BUCKETS } from '../../../src/core/common/limits.js';
import { isCausal } from '../../../src/core/protocol/causal-messages.js';
import type { ReplicaMeta } from '../../../src/core/protocol/messages.js';
import type { Recovered } from '../../../src/core/server/log-replay.js';
import type { View } from '../../../src/core/view/view.js';
import { type Cluster, recover } from '../cluster.js';
import { rowOf, viewOf, withBuckets } from '../views.js';
import { Carts, Session, viewOfCarts, withDown } from './carts.js';

const THREE = [1, 2, 3];
const FOUR = [1, 2, 3, 4];

function viewWith(count: number, epoch: number, target = THREE): View {
  const row = withBuckets(rowOf(epoch, THREE, target), Array.from(Array(count).keys()));
  return { ...viewOf(epoch, row, FOUR), namespaces: viewOfCarts(epoch, THREE).namespaces };
}

/** Returns the types of the causal messages that are sent in the 3 s after an event. */
function sentAfter({ cluster }: Carts, event: () => unknown = () => undefined): string[] {
  const types: string[] = [];
  const { lost } = cluster;
  cluster.lost = (packet) => {
    if (isCausal(packet.message)) types.push(packet.message.type);
    return lost(packet);
  };
  event();
  cluster.pass(3000);
  cluster.lost = lost;
  return types;
}

function messagesWith(buckets: number): Record<string, number> {
  const carts = new Carts(THREE, [4], { ...viewWith(buckets, 1), namespaces: new Map() });
  const { cluster } = carts;
  const count = (event?: () => unknown): number => sentAfter(carts, event).length;
  const restart = (incarnation: number): void => {
    cluster.restart(2, incarnation);
    cluster.register();
  };
  return {
    create: count(() => cluster.adopt(viewWith(buckets, 2))),
    write: count(() => new Session(carts, 'anna').set(1, 'key', 'value')),
    idle: count(),
    restart: count(() => restart(2)),
    join: count(() => cluster.adopt(viewWith(buckets, 3, FOUR))),
    cut: count(() => carts.cut(3)),
    restartBesideCut: count(() => restart(3)),
    heal: count(() => carts.reconnect(3)),
  };
}

function writeMany(carts: Carts): Session {
  const anna = new Session(carts, 'anna');
  for (let at = 0; at < 500; at += 1) anna.set(1, `key ${at}`, 'value');
  return anna;
}

test('unused buckets cost no causal messages (D5)', () => {
  expect(messagesWith(DEFAULT_BUCKETS)).toEqual(messagesWith(8));
});

test.each(['link', 'disk'])('only probes and marks are repeated while a %s is stuck', (stuck) => {
  const carts = new Carts(THREE, [4], viewWith(DEFAULT_BUCKETS, 1));
  if (stuck === 'link') carts.cut(3);
  else carts.cluster.node(3).stuck = true;
  const anna = writeMany(carts);
  carts.cluster.pass(6000);
  expect(new Set(sentAfter(carts))).toEqual(new Set(['causalMark', 'causalProbe']));
  carts.cluster.node(3).stuck = false;
  carts.heal();
  for (let at = 0; at < 500; at += 1) expect(anna.get(3, `key ${at}`)).toBe('value');
});

test.each([
  ['drained', { drained: true, emptied: { lastWrite: 0 } }],
  ['given up', { givenUp: 2 }],
])('a server that is %s and down gets no messages, and its disk is forgotten (M1)', (_, left) => {
  const carts = new Carts(THREE, [4], viewWith(8, 1, FOUR));
  const { cluster } = carts;
  const { diskSpace } = cluster.node(1).machine;
  carts.cut(4);
  writeMany(carts);
  cluster.pass(3000);
  diskSpace.note(4, true);
  const view = withDown(viewWith(8, 2), 4);
  const members = new Map(view.members).set(4, { ...view.members.get(4)!, ...left });
  cluster.adopt({ ...view, members }, THREE);
  cluster.pass(1000);
  const types = new Set<string>();
  const { lost } = cluster;
  cluster.lost = (packet) => {
    if (packet.to === 4) types.add(packet.message.type);
    return lost(packet);
  };
  cluster.pass(15_000);
  expect([...types]).toEqual([]);
  expect(diskSpace.isAnyFull).toBe(false);
});

test('a new epoch compares no records, and earlier marks still count', () => {
  const carts = new Carts(THREE, [4], viewWith(DEFAULT_BUCKETS, 1));
  const anna = writeMany(carts);
  carts.cluster.pass(1000);
  carts.cut(1);
  const sent = sentAfter(carts, () => carts.cluster.adopt(viewWith(DEFAULT_BUCKETS, 2)));
  expect(sent).not.toContain('causalDigest');
  expect(anna.get(2, 'key 0')).toBe('value');
});

test.each([0, 12_000])('the marks of a server that is down for %d ms survive a crash', (ms) => {
  const carts = new Carts(THREE, [4], viewWith(8, 1));
  const { cluster } = carts;
  const anna = writeMany(carts);
  cluster.pass(1000);
  carts.cut(1);
  cluster.adopt(withDown(viewWith(8, 2), 1), [2, 3]);
  cluster.pass(ms);
  cluster.restart(2, 2);
  expect(sentAfter(carts)).not.toContain('causalDigest');
  for (let at = 0; at < 20; at += 1) expect(anna.get(2, `key ${at}`)).toBe('value');
  cluster.pass(12_000);
  const { log } = cluster.node(2);
  const { length } = log;
  cluster.pass(12_000);
  expect(log.slice(length).filter(({ type }) => type === 'causal')).toEqual([]);
});

describe('the marks of a server that has failed survive a crash of all other holders', () => {
  function failed(): { cluster: Cluster; readsAt: (server: number) => (string | null)[] } {
    const carts = new Carts(THREE, [4], viewWith(8, 1));
    const anna = writeMany(carts);
    carts.cluster.pass(20);
    carts.cut(1);
    const readsAt = (server: number) => KEYS.map((key) => anna.get(server, key));
    return { cluster: carts.cluster, readsAt };
  }

  const KEYS = Array.from({ length: 20 }, (_, at) => `key ${at}`);
  const ALL = KEYS.map(() => 'value');
  const DOWN = withDown(viewWith(8, 2), 1);

  test.each(['no view', 'a durable view', 'a later view'])('with %s of the failure', (view) => {
    const { cluster, readsAt } = failed();
    if (view === 'a durable view') cluster.node(2).log.push({ type: 'view', view: DOWN });
    for (const server of [2, 3]) cluster.restart(server, 2);
    if (view !== 'no view') cluster.adopt(DOWN, [2, 3]);
    cluster.pass(1100);
    expect([readsAt(2), readsAt(3)]).toEqual([ALL, ALL]);
  });

  test('in a checkpoint, which has the buckets again only after new marks', () => {
    const { cluster } = failed();
    const { machine, store, log } = cluster.node(2);
    const marksOf = ({ causal }: Recovered) =>
      Array.from(causal.buckets.values(), ({ marked }) => marked.get(1));
    const logged = marksOf(recover(log, store, { self: 2 }));
    expect(logged).toEqual(Array(8).fill(expect.any(Number)));
    const metas = machine.takeDirty() as Map<number, ReplicaMeta>;
    expect(marksOf(recover([], store, { self: 2, metas, view: machine.view }))).toEqual(logged);
    cluster.pass(2000);
    expect(Array.from(machine.takeDirty().values()).filter((one) => one?.causal)).toEqual([]);
  });
});

test('a logged mark does not count for a bucket that the server gets later (D5)', () => {
  const viewOn = (epoch: number, replicas: number[]) =>
    viewOfCarts(epoch, replicas, replicas, THREE);
  const carts = new Carts([1, 2], [3], viewOn(1, [1, 2]));
  const { cluster } = carts;
  const anna = new Session(carts, 'anna');
  anna.set(1, 'key', 'value');
  cluster.pass(1000);
  carts.cut(3);
  cluster.adopt(viewOn(2, THREE));
  cluster.restart(3, 2);
  cluster.pass(1100);
  expect(anna.ask(3, 'key')).toBeUndefined();
});

test('marks that a server sent while it was shown as down survive a clean stop', () => {
  const carts = new Carts(THREE, [4], viewWith(8, 1));
  const { cluster } = carts;
  cluster.adopt(withDown(viewWith(8, 2), 1));
  const anna = writeMany(carts);
  cluster.pass(1000);
  carts.cut(1);
  cluster.adopt(withDown(viewWith(8, 3), 1), [2, 3]);
  cluster.node(2).machine.prepareToStop();
  cluster.restart(2, 2);
  cluster.pass(2000);
  for (let at = 0; at < 20; at += 1) expect(anna.get(2, `key ${at}`)).toBe('value');
});
