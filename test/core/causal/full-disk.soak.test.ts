// A holder whose disk is full stores a bounded amount, and all deletes of its keys.
import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { DamagedBucket } from '../../../src/core/protocol/outbox.js';
import { recordWireBytes, causalStore } from '../../../src/core/protocol/causal-record.js';
import { keyIn } from '../../../src/core/view/namespace.js';
import { MemberState } from '../../../src/core/view/view.js';
import { Carts, Session, viewOfCarts, withDown } from './carts.js';

const MiB = 1024 * 1024;
const VALUE = 'v'.repeat(100_000);
/** The budget, and one message. */
const MOST_BYTES = 4.7 * MiB;

function keysOf(prefix: string, count: number): string[] {
  return Array.from({ length: count }, (_, at) => `${prefix}${1000 + at}`);
}

const NEW = keysOf('new', 120);
/** These come after the new keys, so a comparison must pass all values to reach them. */
const OLD = keysOf('old', 20);

function storedBytes({ cluster }: Carts, server: number): number {
  const records = cluster.node(server).store.buckets.get(causalStore(0))?.values() ?? [];
  return Array.from(records).reduce((sum, { value }) => sum + value.length, 0);
}

function storedKeys({ cluster }: Carts, server: number): string[] {
  return Array.from(cluster.node(server).store.buckets.get(causalStore(0))?.keys() ?? []);
}

function fill({ cluster }: Carts, server: number, isFull = true): void {
  cluster.node(server).machine.diskSpace.note(server, isFull);
}

/** Server 3 has the old keys, has missed the new ones, and returns with a full disk. */
function farBehind(isRestarted = false, keys = NEW): { carts: Carts; anna: Session } {
  const carts = new Carts([1, 2, 3]);
  const anna = new Session(carts, 'anna');
  for (const key of OLD) anna.set(1, key, VALUE);
  carts.cluster.pass(1000);
  carts.cut(3);
  for (const key of keys) anna.set(1, key, VALUE);
  carts.cluster.pass(1000);
  // After a restart only a comparison brings the writes.
  if (isRestarted) carts.cluster.restart(1, 2);
  fill(carts, 3);
  carts.heal();
  carts.cluster.pass(5000);
  return { carts, anna };
}

function oldKeysAt(carts: Carts, server: number): string[] {
  return OLD.filter((key) => new Session(carts, 'reader').get(server, key) !== null);
}

describe.each([
  ['gossip', false],
  ['comparisons', true],
])('a full holder that is far behind with %s', (_, isRestarted) => {
  test('stores a bounded amount, and the rest when it has space', () => {
    const { carts } = farBehind(isRestarted);
    expect(storedBytes(carts, 3)).toBeLessThan(OLD.length * VALUE.length + MOST_BYTES);
    fill(carts, 3, false);
    carts.cluster.pass(5000);
    expect(storedBytes(carts, 3)).toBe(storedBytes(carts, 1));
  });

  test('receives deletes, and is complete when the missing values are deleted', () => {
    const { carts, anna } = farBehind(isRestarted);
    for (const key of OLD) anna.delete(1, key);
    carts.cluster.pass(8000);
    expect(oldKeysAt(carts, 3)).toEqual([]);
    for (const key of NEW) anna.delete(2, key);
    carts.cluster.pass(15_000);
    // Tombstones go only when all holders have the same vector.
    expect([1, 2, 3].map((server) => storedBytes(carts, server))).toEqual([0, 0, 0]);
  });

  test('accepts deletes, and forwards reads of what it lacks', () => {
    const { carts, anna } = farBehind(isRestarted);
    expect(anna.get(3, NEW.at(-1)!)).toBe(VALUE);
    for (const key of OLD) anna.delete(3, key);
    carts.cluster.pass(1000);
    expect([1, 2, 3].flatMap((server) => oldKeysAt(carts, server))).toEqual([]);
  });

  test('is not sent the values again and again, and logs nothing', () => {
    const { carts } = farBehind(isRestarted);
    const { cluster } = carts;
    const logged = (): number[] =>
      [1, 2, 3].map(
        (server) => cluster.node(server).log.filter(({ type }) => type === 'causal').length,
      );
    const before = logged();
    let sentBytes = 0;
    cluster.lost = ({ message }) => {
      if (message.type === 'causalPush' || message.type === 'causalRecords') {
        for (const record of message.records) sentBytes += recordWireBytes(record);
      }
      return false;
    };
    cluster.pass(20_000);
    expect(sentBytes).toBe(0);
    expect(logged()).toEqual(before);
  });
});

test('a replica that is cut off accepts writes although it last knew another disk as full', () => {
  const carts = new Carts([1, 2, 3]);
  const anna = new Session(carts, 'anna');
  anna.set(1, 'old', 'value');
  fill(carts, 3);
  carts.cluster.pass(1000);
  const codeAt = (server: number): Code | undefined => {
    const request = carts.cluster.submit(server, anna.write('new', 'value'));
    carts.cluster.pass(100);
    return carts.cluster.results.get(request)?.code;
  };
  expect(codeAt(1)).toBe(Code.DiskFull);
  carts.cut(1);
  fill(carts, 3, false);
  carts.cluster.adopt(viewOfCarts(2, [2, 3], [1, 2, 3]));
  expect(codeAt(1)).toBe(Code.Ok);
});

test('a full holder that has missed little catches up', () => {
  const { carts } = farBehind(false, NEW.slice(0, 10));
  expect(storedBytes(carts, 3)).toBe(storedBytes(carts, 1));
});

test('a full holder adopts no vector from a comparison that another holder began', () => {
  const { carts } = farBehind();
  const { cluster } = carts;
  cluster.packets.push({ from: 3, to: 1, message: { type: 'causalBehind', bucket: 0 } });
  let parts = 0;
  cluster.lost = ({ from, message }) => {
    if (from === 1 && message.type === 'causalPull' && message.records.length > 0) parts += 1;
    return false;
  };
  cluster.pass(3000);
  expect(parts).toBe(1);
  expect(storedBytes(carts, 3)).toBeLessThan(OLD.length * VALUE.length + MOST_BYTES);
  fill(carts, 3, false);
  cluster.pass(5000);
  expect(storedBytes(carts, 3)).toBe(storedBytes(carts, 1));
});

test('a full holder gets the deletes that only one other holder has', () => {
  const { carts } = farBehind();
  const { cluster } = carts;
  cluster.lost = ({ from, to, message }) => from + to === 3 && message.type.startsWith('causal');
  const ben = new Session(carts, 'ben');
  ben.delete(1, OLD[0]!);
  cluster.lost = ({ from, to, message }) =>
    message.type === 'causalPush' || (from + to === 3 && message.type.startsWith('causal'));
  new Session(carts, 'cleo').delete(2, OLD[1]!);
  cluster.pass(15_000);
  expect(oldKeysAt(carts, 3)).toEqual(OLD.slice(2));
});

test('a full holder that is far behind frees the space of expired values', () => {
  const carts = new Carts([1, 2, 3]);
  const anna = new Session(carts, 'anna');
  carts.cut(3);
  for (const key of NEW) anna.set(1, key, VALUE, 15_000);
  fill(carts, 3);
  carts.heal();
  expect(storedBytes(carts, 3)).toBeGreaterThan(0);
  carts.cluster.pass(35_000);
  expect([1, 2, 3].map((server) => storedBytes(carts, server))).toEqual([0, 0, 0]);
});

test('a full learner is admitted only when it has stored all values', () => {
  const carts = new Carts([1], [2]);
  const { cluster } = carts;
  const anna = new Session(carts, 'anna');
  for (const key of NEW) anna.set(1, key, VALUE);
  fill(carts, 2);
  cluster.adopt(viewOfCarts(2, [1], [1, 2]));
  cluster.pass(15_000);
  const admission = expect.objectContaining({ type: 'reconfigure', admit: 2 });
  expect(storedBytes(carts, 2)).toBeLessThan(MOST_BYTES);
  expect(cluster.node(1).toLeaderMessages).not.toContainEqual(admission);
  fill(carts, 2, false);
  cluster.pass(5000);
  expect(cluster.node(1).toLeaderMessages).toContainEqual(admission);
});

test('a tombstone that arrives before its vector stays, and supersedes a late value', () => {
  const carts = new Carts([1, 2, 3]);
  const { cluster } = carts;
  const anna = new Session(carts, 'anna');
  anna.set(1, 'key', 'first');
  cluster.pass(3000);
  fill(carts, 3);
  carts.cut(2, 3);
  new Session(carts, 'ben').set(2, 'key', 'earlier');
  cluster.pass(10);
  for (const key of NEW.slice(0, 60)) anna.set(1, key, VALUE);
  anna.delete(1, 'key');
  // Without newer vectors of the others, server 3 seems to have all that they have.
  const { lost } = cluster;
  cluster.lost = (packet) =>
    lost(packet) || (packet.to === 3 && packet.message.type === 'causalAck');
  carts.reconnect(3);
  cluster.pass(4000);
  carts.cut(1);
  expect(new Session(carts, 'reader').get(3, 'key')).toBeNull();
  cluster.pass(3000);
  expect(storedKeys(carts, 3)).toContain(keyIn(1, 'key'));

  fill(carts, 3, false);
  carts.reconnect(2);
  cluster.lost = lost;
  cluster.pass(5000);
  expect(new Session(carts, 'reader').get(3, 'key')).toBeNull();
  carts.heal();
  cluster.pass(8000);
  for (const server of [1, 2, 3]) expect(storedKeys(carts, server)).not.toContain(keyIn(1, 'key'));
});

describe('tombstones of keys that a full holder never had', () => {
  const ABSENT = keysOf('k'.repeat(4000), 1500);
  const keyBytes = (carts: Carts, server: number): number =>
    storedKeys(carts, server).join('').length;

  /** Server 3 is full. No tombstone can be removed, because server 2 is cut off. */
  function deletedAt(server: number): { carts: Carts; codes: Set<Code | undefined> } {
    const carts = new Carts([1, 2, 3]);
    const anna = new Session(carts, 'anna');
    anna.set(1, 'old', 'value');
    carts.cluster.pass(1000);
    fill(carts, 3);
    carts.cut(2);
    carts.cluster.adopt(withDown(viewOfCarts(2, [1, 2, 3]), 2));
    const requests = ABSENT.map((key) => carts.cluster.submit(server, anna.write(key, null)));
    carts.cluster.pass(3000);
    return { carts, codes: new Set(requests.map((one) => carts.cluster.results.get(one)?.code)) };
  }

  test.each([1, 3])('are bounded if server %d gets the deletes, and delay no other', (server) => {
    const { carts, codes } = deletedAt(server);
    expect(codes).toEqual(new Set([Code.Ok]));
    expect(keyBytes(carts, 3)).toBeLessThan(MOST_BYTES);
    new Session(carts, 'ben').delete(1, 'old');
    carts.cluster.pass(8000);
    expect(new Session(carts, 'reader').ask(3, 'old')).toMatchObject({ found: false });
    expect(keyBytes(carts, 3)).toBeLessThan(MOST_BYTES);
    fill(carts, 3, false);
    carts.heal();
    carts.cluster.pass(8000);
    expect([1, 2, 3].map((one) => storedBytes(carts, one))).toEqual([0, 0, 0]);
  });

  test('are refused by a lone server until earlier ones are removed', () => {
    const carts = new Carts([1]);
    const { cluster } = carts;
    const anna = new Session(carts, 'anna');
    anna.set(1, 'old', 'value');
    fill(carts, 1);
    for (const key of ABSENT) anna.delete(1, key);
    expect(anna.delete(1, 'absent')?.code).toBe(Code.DiskFull);
    expect(anna.delete(1, 'old')?.code).toBe(Code.Ok);
    cluster.pass(3000);
    expect(anna.delete(1, 'absent')?.code).toBe(Code.Ok);
  });
});

test.each(['before', 'after'])('expired values free space on a disk that fills %s', (when) => {
  const carts = new Carts([1, 2, 3]);
  const { cluster } = carts;
  const anna = new Session(carts, 'anna');
  for (const key of OLD) anna.set(1, key, VALUE, 3000);
  cluster.pass(500);
  // No record can be removed before server 2 has this one.
  carts.cut(2);
  anna.set(1, 'stays', 'value');
  if (when === 'before') fill(carts, 3);
  cluster.pass(12_000);
  fill(carts, 3);
  cluster.pass(3000);
  for (const server of [1, 3]) expect(storedBytes(carts, server)).toBeLessThan(VALUE.length);
  // The replay of the values does not bring them back.
  cluster.restart(3, 2);
  expect(storedBytes(carts, 3)).toBeLessThan(VALUE.length);
  cluster.register();
  carts.heal();
  cluster.pass(5000);
  for (const server of [1, 2, 3]) expect(storedKeys(carts, server)).toEqual([keyIn(1, 'stays')]);
});

test.each(['is damaged', 'has vanished'])('a full holder repairs a value that %s', (how) => {
  const { carts } = farBehind();
  const { store, machine, alarms } = carts.cluster.node(3);
  const [name, before] = [OLD[5]!, storedBytes(carts, 3)];
  if (how === 'is damaged') {
    store.damaged.add(keyIn(1, name));
    new Session(carts, 'reader').ask(3, name);
  } else {
    store.remove(causalStore(0), keyIn(1, name));
    machine.integrity.note(new DamagedBucket(causalStore(0), 'a row has vanished'));
  }
  carts.cluster.pass(8000);
  expect(storedBytes(carts, 3)).toBe(before);
  expect(new Session(carts, 'reader').get(3, name)).toBe(VALUE);
  // Another row may have vanished whose key has a later value, which was left out.
  expect(alarms.at(-1)?.kind).toBe(how === 'is damaged' ? 'repaired' : 'damaged');
});

test('expired values free space while their tombstones wait for a replaced server', () => {
  const carts = new Carts([1, 2, 3]);
  const anna = new Session(carts, 'anna');
  for (const key of OLD) anna.set(1, key, VALUE, 3000);
  carts.cut(3);
  const { members: before } = carts.cluster.node(1).machine.view;
  const members = new Map(before).set(3, { ...before.get(3)!, state: MemberState.Replaced });
  carts.cluster.adopt({ ...viewOfCarts(2, [1, 2], [1, 2]), members }, [1, 2]);
  carts.cluster.pass(15_000);
  expect(storedBytes(carts, 1)).toBeLessThan(VALUE.length);
  expect(storedKeys(carts, 1)).toHaveLength(OLD.length);
});
