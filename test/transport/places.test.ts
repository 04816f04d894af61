import { EventEmitter } from 'node:events';
import type { Socket } from 'node:net';

import { expect, test } from '@jest/globals';

import { Holders, Places } from '../../src/transport/places.js';

function connectTo(places: Places): Socket {
  const socket = Object.assign(new EventEmitter(), {
    destroyed: false,
    destroy: () => (socket.destroyed = true),
  });
  places.add(socket as never);
  return socket as never;
}

test('favoured connections leave half of the free places to new ones', () => {
  const places = new Places(8, 8, (socket) => socket);
  const favoured = Array.from({ length: 8 }, () => connectTo(places));
  for (const socket of favoured) places.favour(socket);
  const others = Array.from({ length: 100 }, () => connectTo(places));
  expect(favoured.filter(({ destroyed }) => !destroyed)).toEqual(favoured.slice(-4));
  expect(others.filter(({ destroyed }) => !destroyed)).toEqual(others.slice(-4));
});

test('a busy connection is examined once, however often an idle one is searched for', () => {
  let looks = 0;
  let idle = -1;
  const holders = new Holders<number>((one) => {
    looks += 1;
    return one === idle;
  });
  for (let one = 0; one < 1000; one += 1) holders.add(one);
  for (let turn = 0; turn < 1000; turn += 1) expect(holders.idlest()).toBeUndefined();
  expect(looks).toBe(1000);
  idle = 500;
  holders.findIdle();
  expect(holders.idlest()).toBe(500);
});

test('the idlest connection is one without a request, and then that with the oldest', () => {
  const holders = new Holders<string>(() => true);
  for (const one of 'abcd') holders.add(one);
  for (const one of 'abda') holders.onRequest(one);
  holders.findIdle();
  let order = '';
  for (let one = holders.idlest(); one !== undefined; one = holders.idlest()) {
    order += one;
    holders.delete(one);
  }
  expect([order, holders.size, holders.recent]).toEqual(['cbda', 0, undefined]);
});
