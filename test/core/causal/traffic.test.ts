// Causal traffic follows the servers and the written buckets, not the number of buckets.
import { expect, test } from '@jest/globals';

import { DEFAULT_BUCKETS } from '../../../src/core/common/limits.js';
import { isCausal } from '../../../src/core/protocol/causal-messages.js';
import type { View } from '../../../src/core/view/view.js';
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
