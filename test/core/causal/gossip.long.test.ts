import { expect, test } from '@jest/globals';

import { CausalBucket } from '../../../src/core/causal/bucket.js';
import { CausalGossip } from '../../../src/core/causal/gossip.js';
import { Carts, Session, viewOfCarts } from './carts.js';

test('a lost push is repeated while its bucket is written every 40 ms (D5)', () => {
  const carts = new Carts([1, 2]);
  const anna = new Session(carts, 'anna');
  const { cluster } = carts;
  const acks: typeof cluster.packets = [];
  const { lost } = cluster;
  cluster.lost = (packet) => {
    if (packet.from === 2 && packet.message.type === 'causalAck') acks.push(packet);
    return lost(packet);
  };
  anna.set(1, 'busy', 'first');
  cluster.pass(40);
  carts.cut(2);
  anna.set(1, 'lost', 'value');
  cluster.pass(40);
  carts.reconnect(2);
  // An acknowledgement of fewer writes ends the batch, so that later pushes follow the gap.
  cluster.packets.push(acks.at(-1)!);
  for (let at = 0; at < 15; at += 1) {
    anna.set(1, 'busy', `${at}`);
    cluster.pass(40);
  }
  expect(anna.get(2, 'lost')).toBe('value');
});

test('a server that leaves a bucket for the second time hands on its new writes (D5)', () => {
  const all = [1, 2];
  const carts = new Carts(all);
  const { cluster } = carts;
  const anna = new Session(carts, 'anna');
  anna.set(2, 'key', 'old');
  cluster.adopt(viewOfCarts(2, [1], [1], all));
  cluster.pass(500);
  carts.cut(2);
  cluster.adopt(viewOfCarts(3, all));
  anna.set(2, 'key', 'new');
  cluster.adopt(viewOfCarts(4, [1], [1], all));
  cluster.pass(2000);
  carts.heal();
  expect(anna.get(1, 'key')).toBe('new');
});

/** Returns the bytes of the keys that server 1 remembers for gossip. */
function rememberedKeyBytes({ cluster }: Carts): number {
  const bucket = cluster.node(1).machine.causal['buckets'].get(0)!;
  const own: { key: string }[] = bucket['own'];
  return own.reduce((sum, { key }) => sum + key.length, 0);
}

test('a server remembers a write until every holder has acknowledged it', () => {
  const carts = new Carts([1, 2, 3]);
  carts.cut(3);
  new Session(carts, 'anna').set(1, 'key', 'value');
  carts.cluster.pass(1000);
  expect(rememberedKeyBytes(carts)).toBeGreaterThan(0);
  carts.heal();
  expect(rememberedKeyBytes(carts)).toBe(0);
});

test('the only holder of a bucket remembers no write', () => {
  const carts = new Carts([1]);
  new Session(carts, 'anna').set(1, 'key', 'value');
  carts.cluster.pass(1000);
  expect([carts.held('key'), rememberedKeyBytes(carts)]).toEqual([['value'], 0]);
});

test('remembered writes have a bound in bytes, and a holder gets the forgotten ones (D5)', () => {
  const carts = new Carts([1, 2]);
  const anna = new Session(carts, 'anna');
  carts.cut(2);
  anna.set(1, 'first', 'value');
  const key = 'k'.repeat(4096);
  // Just over 128 MiB. The older half is dropped.
  for (let at = 0; at < 32_500; at += 1) anna.set(1, key, 'value');
  carts.cluster.pass(1000);
  expect(rememberedKeyBytes(carts)).toBeLessThan(65 * 2 ** 20);
  carts.heal();
  expect(carts.held('first')).toEqual(['value', 'value']);
});

test('one bucket remembers as many writes as many buckets would, so a large tag needs no comparison', () => {
  const bucket = new CausalBucket(0, 1);
  for (let number = 1; number <= 100_000; number += 1)
    bucket['remember']({ number, key: 'k' } as never);
  expect(bucket['own'].length).toBe(100_000);
});

test('beyond the bound, a bucket with few remembered writes keeps them for its next push', () => {
  const buckets = [2 ** 27, 1].map((keyBytes, id) => {
    const bucket = new CausalBucket(id, 1);
    bucket['remember']({ number: id + 1, key: 'k'.repeat(keyBytes) } as never);
    return bucket;
  });
  const { view } = new Carts([1, 2]).cluster.node(1).machine;
  const host = { self: 1, view: { ...view, rows: [view.rows[0], view.rows[0]] } } as never;
  const unused = null as never;
  new CausalGossip(host, new Map(buckets.entries()), unused, unused)['forgetWrites']();
  expect(buckets.map(({ rememberedBytes }) => rememberedBytes > 0)).toEqual([false, true]);
});
