import { expect, test } from '@jest/globals';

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
