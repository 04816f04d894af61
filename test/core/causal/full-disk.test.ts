// A holder whose disk is full stores a bounded amount, all deletes of its keys, and all repairs.
import { afterAll, beforeAll, describe, expect, jest, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { bytesOf, causalHalf } from '../../../src/core/protocol/causal-record.js';
import { DEFAULT_SERVER_SETTINGS } from '../../../src/core/protocol/server-context.js';
import { keyIn } from '../../../src/core/view/namespace.js';
import { Carts, Session, viewOfCarts } from './carts.js';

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
  const records = cluster.node(server).store.buckets.get(causalHalf(0))?.values() ?? [];
  return Array.from(records).reduce((sum, { value }) => sum + value.length, 0);
}

function storedKeys({ cluster }: Carts, server: number): string[] {
  return Array.from(cluster.node(server).store.buckets.get(causalHalf(0))?.keys() ?? []);
}

function fill({ cluster }: Carts, server: number, isFull = true): void {
  cluster.node(server).machine.room.note(server, isFull);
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

  test('repairs a damaged value', () => {
    const { carts } = farBehind(isRestarted);
    const { cluster } = carts;
    cluster.node(3).store.damaged.add(keyIn(1, OLD[0]!));
    new Session(carts, 'reader').get(3, OLD[0]!);
    cluster.pass(12_000);
    expect(cluster.node(3).alarms.map(({ kind }) => kind)).toEqual(['damaged', 'repaired']);
    carts.cut(3);
    expect(oldKeysAt(carts, 3)).toEqual(OLD);
    expect(storedBytes(carts, 3)).toBeLessThan(OLD.length * VALUE.length + MOST_BYTES);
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
        for (const record of message.records) sentBytes += bytesOf(record);
      }
      return false;
    };
    cluster.pass(20_000);
    expect(sentBytes).toBe(0);
    expect(logged()).toEqual(before);
  });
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

test.each([
  ['before', 0],
  ['after', 30_000],
])('expired values free their space while a holder is behind; full %s the expiry', (_, waitMs) => {
  const carts = new Carts([1, 2, 3]);
  const anna = new Session(carts, 'anna');
  carts.cut(3);
  for (const key of NEW) anna.set(1, key, VALUE);
  for (const key of OLD) anna.set(1, key, VALUE, 15_000);
  carts.cluster.pass(waitMs);
  fill(carts, 3);
  carts.heal();
  carts.cluster.pass(35_000);
  const mostBytes = (NEW.length + 1) * VALUE.length;
  for (const server of [1, 2]) expect(storedBytes(carts, server)).toBeLessThan(mostBytes);
  carts.cluster.restart(1, 2);
  expect(storedBytes(carts, 1)).toBeLessThan(mostBytes);
  fill(carts, 3, false);
  carts.cluster.pass(15_000);
  expect([1, 2, 3].map((server) => storedKeys(carts, server).length)).toEqual([120, 120, 120]);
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

describe('tombstones of keys that a full holder does not have', () => {
  const ABSENT = keysOf('absent', 2000);
  const LAST = ABSENT.at(-1)!;
  /** The budget with these chunks, and one push. All tombstones are twice as large. */
  const MOST_TOMBSTONE_BYTES = 60_000;
  beforeAll(() => void jest.replaceProperty(DEFAULT_SERVER_SETTINGS, 'chunkBytes', 512));
  afterAll(() => void jest.restoreAllMocks());

  /** Server 3 has the key `kept`, and returns with a full disk after many deletes. */
  function afterDeletes(meanwhile: (carts: Carts, anna: Session) => void = () => undefined): Carts {
    const carts = new Carts([1, 2, 3]);
    const anna = new Session(carts, 'anna');
    anna.set(1, 'kept', 'v');
    carts.cluster.pass(1000);
    carts.cut(3);
    meanwhile(carts, anna);
    for (const key of [...ABSENT, 'kept']) anna.delete(1, key);
    fill(carts, 3);
    carts.cluster.register();
    return carts;
  }

  function loggedBytes({ cluster }: Carts): number {
    const { log } = cluster.node(3);
    const records = log.flatMap((one) => (one.type === 'causal' ? one.change.records : []));
    return records.reduce((sum, one) => sum + (one.value === null ? bytesOf(one) : 0), 0);
  }

  test('are bounded while it lacks values, and deletes of its keys still arrive', () => {
    const carts = afterDeletes((_, anna) => {
      for (const key of NEW.slice(0, 20)) anna.set(1, key, VALUE);
    });
    carts.heal();
    carts.cluster.pass(12_000);
    expect(loggedBytes(carts)).toBeLessThan(MOST_TOMBSTONE_BYTES);
    expect(carts.held('kept')).toEqual([null, null, null]);
    fill(carts, 3, false);
    carts.cluster.pass(15_000);
    expect([1, 2, 3].map((server) => storedKeys(carts, server).length)).toEqual([20, 20, 20]);
  });

  test('are not needed to catch up, and a late copy is refused, also after a restart', () => {
    const carts = afterDeletes();
    const ben = new Session(carts, 'ben');
    // Only the tombstone of this key, which server 3 never stores, has a later clock.
    carts.cluster.pass(10);
    const late = ben.write('late', 'v');
    ben.send(1, late);
    ben.delete(1, 'late');
    carts.heal();
    carts.cluster.pass(20_000);
    expect(loggedBytes(carts)).toBeLessThan(MOST_TOMBSTONE_BYTES);
    expect([1, 2, 3].flatMap((server) => storedKeys(carts, server))).toEqual([]);
    carts.cluster.restart(3, 2);
    carts.cluster.pass(3000);
    expect(new Session(carts, 'relay').send(3, late, true)?.code).toBe(Code.StaleClock);
  });

  test('are needed while another holder may have an earlier write', () => {
    const carts = afterDeletes((all) => {
      all.cut(2);
      new Session(all, 'ben').set(2, LAST, 'earlier');
      all.cluster.pass(10);
    });
    carts.reconnect(1, 3);
    carts.cluster.pass(20_000);
    fill(carts, 3, false);
    carts.heal();
    carts.cluster.pass(20_000);
    expect(carts.held(LAST)).toEqual([null, null, null]);
  });

  test('come from clients within the same bound, and then go to another replica', () => {
    const carts = new Carts([1, 2, 3]);
    const anna = new Session(carts, 'anna');
    anna.set(3, 'kept', 'v');
    carts.cut(2);
    fill(carts, 3);
    // Server 2 is away, so no tombstone is removed.
    expect(ABSENT.filter((key) => anna.delete(3, key)?.code !== Code.Ok)).toEqual([]);
    carts.cluster.pass(8000);
    expect(loggedBytes(carts)).toBeLessThan(MOST_TOMBSTONE_BYTES);
    expect(anna.delete(3, 'kept')?.code).toBe(Code.Ok);
  });

  test('are refused without another replica, until earlier ones are removed', () => {
    const carts = new Carts([1]);
    const anna = new Session(carts, 'anna');
    fill(carts, 1);
    const codes = ABSENT.map((key) => anna.delete(1, key)?.code);
    expect(new Set(codes)).toEqual(new Set([Code.Ok, Code.DiskFull]));
    carts.cluster.pass(3000);
    expect(anna.delete(1, LAST)?.code).toBe(Code.Ok);
  });
});
