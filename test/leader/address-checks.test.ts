import { afterEach, beforeEach, expect, test } from '@jest/globals';

import type { Member } from '../../src/core/view/view.js';
import { PLAIN } from '../../src/transport/security/credentials.js';
import { AddressChecks } from '../../src/leader/address-checks.js';
import { PEER_METHODS } from '../../src/transport/methods.js';
import { Listener } from '../../src/transport/listener.js';
import { rowOf, viewOf } from '../core/views.js';

const START = 7;
const EMPTY = { members: new Map<number, Member>() };
const [known] = viewOf(1, rowOf(1, [1]), [1]).members.values();
let listener: Listener;
let address = '';

beforeEach(async () => {
  let asked = 0;
  listener = new Listener([]);
  listener.addService(PEER_METHODS, {
    identify: (_: unknown, done: (error: null, response: unknown) => void) => {
      asked += 1;
      done(null, { id: `there, asked ${asked} times`, start: START });
    },
  });
  address = await listener.listen('127.0.0.1:0');
});
afterEach(() => listener.cut());

function viewWith(...members: Partial<Member>[]): typeof EMPTY {
  return { members: new Map(members.map((one, at) => [at + 1, { ...known!, ...one }])) };
}

/** All members are live. */
function problem(
  server: { readonly id: string; readonly address: string; readonly start: number },
  view: typeof EMPTY,
  isLive = true,
): Promise<string | null> {
  return new AddressChecks(PLAIN).problem(server, { view, isLive: () => isLive }, Infinity);
}

test('the process that registers is found at its address', async () => {
  expect(await problem({ id: 'new', address, start: START }, EMPTY)).toBeNull();
});

test('another process at the address, or none', async () => {
  const other = await problem({ id: 'new', address, start: 8 }, EMPTY);
  expect(other).toMatch(/finds server there.*not this one.*--advertise/);
  listener.cut();
  const none = await problem({ id: 'new', address, start: START }, EMPTY);
  expect(none).toMatch(/cannot connect to this server at .*ECONNREFUSED.*--advertise/);
});

test('a server is not looked for again at the address that it has alone', async () => {
  const self = { id: 'self', address, start: 8 };
  expect(await problem(self, viewWith({ id: 'self', address }))).toBeNull();
  const both = viewWith({ id: 'self', address }, { id: 'other', address });
  expect(await problem(self, both)).toMatch(/asked 1 times/);
});

test('loopback addresses do not mix with others', async () => {
  const far = viewWith({ id: 'far', address: '192.0.2.1:7411' });
  const here = await problem({ id: 'new', address, start: START }, far);
  expect(here).toMatch(/start this one with an address that other machines reach \(--advertise\)/);
  const near = viewWith({ id: 'near', address: '127.0.0.1:7411' });
  const self = { id: 'new', address: '[2001:db8::1]:7411', start: START };
  expect(await problem(self, near)).toMatch(/start server \d+ with an address/);
  // Servers that stopped together come back at other addresses.
  expect(await problem({ id: 'new', address, start: START }, far, false)).toBeNull();
});

test('a member is not refused because the view leader cannot reach its new address', async () => {
  const self = { id: 'self', address, start: START };
  listener.cut();
  const elsewhere = viewWith({ id: 'self', address: '127.0.0.1:1' });
  expect(await problem(self, elsewhere, false)).toBeNull();
  // Another process must not take a live member away from its address.
  expect(await problem(self, elsewhere)).toMatch(/cannot connect to this server/);
});

test('a member is not refused for a failed check of the address that it took over', async () => {
  listener.cut();
  const both = viewWith({ id: 'former', address }, { id: 'self', address });
  expect(await problem({ id: 'self', address, start: START }, both)).toBeNull();
});

test('a server is not refused if another attempt has registered it during the check', async () => {
  listener.cut();
  const leader = { view: viewWith({ id: 'self', address: '127.0.0.1:1' }), isLive: () => true };
  const self = { id: 'self', address, start: START };
  const checking = new AddressChecks(PLAIN).problem(self, leader, Infinity);
  leader.view = viewWith({ id: 'self', address });
  expect(await checking).toBeNull();
});

test('a fault in a call is the answer to that call, and no more (R1)', async () => {
  const faulty = new Listener([]);
  const identify = (): Promise<never> => Promise.reject(new Error('a fault'));
  faulty.addService(PEER_METHODS, { identify });
  const there = await faulty.listen('127.0.0.1:0');
  const found = await problem({ id: 'new', address: there, start: START }, EMPTY);
  faulty.cut();
  expect(found).toMatch(/an internal error occurred .*: a fault/);
});

test('a second process waits while the first sends heartbeats, but cannot be reached (V7)', async () => {
  const view = viewWith({ id: 'self', address: '127.0.0.1:1' });
  const refusal = (heard: number | undefined): Promise<unknown> => {
    const leader = { view, isLive: () => true, heardStart: () => heard };
    return new AddressChecks(PLAIN).refusal(
      { id: 'self', address, start: START },
      leader,
      Infinity,
    );
  };
  expect(await refusal(START + 1)).toMatchObject({ code: 'ADDRESS_REFUSED' });
  expect([await refusal(START), await refusal(undefined)]).toEqual([null, null]);
});
