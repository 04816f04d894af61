import { describe, expect, test } from '@jest/globals';

import { DEFAULT_BUCKETS } from '../../../src/core/common/limits.js';
import { causalStore } from '../../../src/core/protocol/causal-record.js';
import { bucketOf } from '../../../src/core/view/key-location.js';
import { keyIn } from '../../../src/core/view/namespace.js';
import { ProtobufWriter } from '../../../src/wire/protobuf-writer.js';
import { writePeerMessage } from '../../../src/wire/peer-codec.js';
import { rowOf, viewOf, withBuckets } from '../views.js';
import { Carts, Session, viewOfCarts, withDown } from './carts.js';

const KEYS = 700;
const KEY_BYTES = 3000;
/** A part of half a MiB may end with a record of one MiB. */
const MOST_BYTES = 1.6 * 1024 * 1024;

function keyOf(number: number): string {
  return `${number}`.padStart(6, '0').padEnd(KEY_BYTES, 'k');
}

/** Writes at server 1 and restarts it, so that only a comparison brings the keys to server 2. */
function writeUnsent(carts: Carts, keys: readonly string[]): Session {
  const anna = new Session(carts, 'anna');
  carts.cut(2);
  for (const key of keys) anna.set(1, key, 'value');
  carts.cluster.pass(100);
  carts.cluster.restart(1, 2);
  return anna;
}

describe('the comparison of a causal bucket', () => {
  test('takes many small messages, however many records there are (U3)', () => {
    const carts = new Carts([1, 2], [3]);
    const { cluster } = carts;
    const anna = new Session(carts, 'anna');
    for (let key = 0; key < KEYS; key += 1) anna.set(1, keyOf(key), `${key}`);
    cluster.pass(1000);
    // What was written before a start is not remembered one by one: only a comparison brings it.
    for (const server of [1, 2]) cluster.restart(server, 2);
    const ben = new Session(carts, 'ben');
    cluster.pass(1100);
    ben.delete(2, keyOf(7));
    const out = new ProtobufWriter();
    const sizes = new Map<string, number>();
    const { lost } = cluster;
    cluster.lost = (packet) => {
      const { message } = packet;
      writePeerMessage(out, message);
      sizes.set(message.type, Math.max(out.take().length, sizes.get(message.type) ?? 0));
      return lost(packet);
    };
    cluster.adopt(viewOfCarts(2, [1, 2], [1, 2, 3]));
    cluster.pass(5000);
    cluster.adopt(viewOfCarts(3, [1, 2, 3]));
    cluster.pass(1000);
    for (const key of [0, 8, KEYS - 1]) expect(ben.get(3, keyOf(key))).toBe(`${key}`);
    expect(ben.get(3, keyOf(7))).toBeNull();
    const counts = [1, 2, 3].map((server) => {
      const buckets = Array.from(cluster.node(server).store.buckets.values());
      return buckets.reduce((sum, records) => sum + records.size, 0);
    });
    expect(counts).toEqual([KEYS - 1, KEYS - 1, KEYS - 1]);
    expect(sizes.get('causalStamps')).toBeGreaterThan(0);
    expect(Array.from(sizes).filter(([, bytes]) => bytes > MOST_BYTES)).toEqual([]);
  });

  test.each([1200, 2500])('ends although each answer takes %d ms', (delayMs) => {
    const carts = new Carts([1], [2]);
    const { cluster } = carts;
    new Session(carts, 'anna').set(1, 'k', 'v');
    // After a restart only a comparison brings the write.
    cluster.restart(1, 2);
    const dueMs = new Map<(typeof cluster.packets)[number], number>();
    cluster.lost = (packet) => {
      const isAnswer = ['causalStamps', 'causalRecords'].includes(packet.message.type);
      if (!isAnswer || dueMs.delete(packet)) return false;
      dueMs.set(packet, cluster.now + delayMs);
      return true;
    };
    cluster.adopt(viewOfCarts(2, [1], [1, 2]));
    for (let step = 0; step < 1000; step += 1) {
      for (const [packet, atMs] of dueMs) if (atMs <= cluster.now) cluster.packets.push(packet);
      cluster.pass(20);
    }
    expect(cluster.node(1).toLeaderMessages).toContainEqual(
      expect.objectContaining({ type: 'reconfigure', admit: 2 }),
    );
  });

  test('has large ranges if no other one runs', () => {
    const row = withBuckets(rowOf(1, [1, 2]), Array.from(Array(DEFAULT_BUCKETS).keys()));
    const view = { ...viewOf(1, row, [1, 2]), namespaces: viewOfCarts(1, [1]).namespaces };
    const carts = new Carts([1, 2], [], view);
    const keys: string[] = [];
    for (let at = 0; keys.length < 50; at += 1) {
      const key = `${at}`.padEnd(200, 'k');
      if (bucketOf(keyIn(1, key), view) === 0) keys.push(key);
    }
    const anna = writeUnsent(carts, keys);
    const ranges = new Set<string>();
    carts.cluster.lost = ({ message }) => {
      if (message.type === 'causalDigest') ranges.add(message.after);
      return false;
    };
    carts.heal();
    expect(ranges.size).toBe(2);
    for (const key of keys) expect(anna.get(2, key)).toBe('value');
  });

  test('ends when the view shows the other server as down', () => {
    const carts = new Carts([1, 2, 3]);
    const { cluster } = carts;
    const anna = writeUnsent(carts, ['key']);
    cluster.lost = ({ to, message }) => to === 2 && message.type === 'causalStamps';
    cluster.pass(500);
    cluster.lost = ({ from, to }) => from === 1 || to === 1;
    cluster.adopt(withDown(viewOfCarts(2, [2, 3], [1, 2, 3]), 1), [2, 3]);
    cluster.pass(2500);
    expect(anna.get(2, 'key')).toBe('value');
  });

  test('ignores records for a part that it has not requested yet', () => {
    const carts = new Carts([1, 2]);
    const { cluster } = carts;
    const anna = writeUnsent(carts, ['key']);
    cluster.lost = ({ from, to, message }) => {
      if (message.type !== 'causalStamps') return false;
      const { bucket, round } = message;
      const early = {
        type: 'causalRecords',
        bucket,
        round,
        part: 0,
        keys: 1,
        isRefused: false,
        records: [],
      } as const;
      const node = cluster.node(to);
      for (const one of [message, early]) node.machine.peer(from, one, cluster.now, node);
      return true;
    };
    carts.heal();
    expect(anna.get(2, 'key')).toBe('value');
  });
});

test('a comparison ends however long the other server reads, which reads heads once (M1)', () => {
  const carts = new Carts([1, 2]);
  const { cluster } = carts;
  writeUnsent(carts, ['k']);
  const node = cluster.node(1);
  const scan = node.scan.bind(node);
  const reads: (() => void)[] = [];
  node.scan = (token, request) => {
    expect(request).toMatchObject({ isHead: true });
    reads.push(() => scan(token, request));
  };
  carts.reconnect(2);
  cluster.register();
  const rounds = new Set<number>();
  let answers = 0;
  cluster.lost = ({ from, message }) => {
    if (from === 2 && message.type === 'causalDigest') rounds.add(message.round);
    if (from === 1 && message.type === 'causalStamps') answers += 1;
    return false;
  };
  // Each read takes half a minute.
  for (let read = 0; read < 3; read += 1) {
    cluster.pass(30_000);
    for (const finish of reads.splice(0)) finish();
    cluster.settle();
  }
  expect(cluster.node(2).store.counts(causalStore(0)).records).toBe(1);
  expect([rounds.size, answers]).toEqual([1, 1]);
});
