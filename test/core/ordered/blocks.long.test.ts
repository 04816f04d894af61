// The history of an ordered namespace in blocks: what they keep, and what they cost.
import { expect, jest, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { only, PLAIN_READ, type Step } from '../../../src/core/common/ordered.js';
import { readPeerRequest, writePeerMessage } from '../../../src/wire/peer-codec.js';
import { ProtobufWriter } from '../../../src/wire/protobuf-writer.js';
import { answerOf, asked, keysOf, ordered, put, read, stateOf, transaction } from './namespace.js';

function deleteOf(key: string): Step {
  return { type: 'delete', range: only(key) };
}

test('a transaction that deletes many keys fits into a message to other servers', () => {
  const cluster = ordered();
  const value = 'x'.repeat(1000);
  for (let round = 0; round < 10; round += 1) {
    const steps = Array.from({ length: 250 }, (_, at) => put(`k${round}/${at}`, value));
    cluster.run(1, asked(transaction(steps)));
  }
  const out = new ProtobufWriter();
  let received = 0;
  cluster.lost = ({ message }) => {
    writePeerMessage(out, message);
    received += readPeerRequest(out.take()).messages.length;
    return false;
  };
  const all: Step = { type: 'delete', range: { start: 'k', end: 'l' } };
  expect(answerOf(cluster, 1, asked(transaction([all])))?.ordered?.revision).toBe(12);
  expect(received).toBeGreaterThan(0);
});

/** A queue with 5,000 finished jobs and a waiting one. `rows` counts the rows that are read. */
function usedQueue() {
  const cluster = ordered();
  for (let from = 0; from < 5000; from += 250) {
    const names = Array.from(
      { length: 250 },
      (_, at) => `job/${String(from + at).padStart(4, '0')}`,
    );
    cluster.run(1, asked(transaction(names.map((name) => put(name, 'v')))));
    cluster.run(1, asked(transaction(names.map(deleteOf))));
  }
  cluster.run(1, asked(transaction([put('job/9999', 'v')])));
  const { store } = cluster.node(1);
  const scan = store.scan.bind(store);
  let rows = 0;
  store.scan = (...parts) => {
    const found = scan(...parts);
    rows += found.records.length;
    return found;
  };
  return { cluster, jobs: { start: 'job/', end: 'job0' }, rows: () => rows };
}

test('a transaction passes over no finished jobs although another key is deleted meanwhile', () => {
  const { cluster, jobs, rows } = usedQueue();
  cluster.run(1, asked(transaction([put('other', 'v')])));
  // The delete commits while the first ranges are read.
  const ranges = [...'abcdefgh'].map((name) => ({ start: `${name}/`, end: `${name}0` }));
  const reads = [...ranges, jobs].map((range): Step => ({
    type: 'read',
    range,
    options: PLAIN_READ,
  }));
  const request = cluster.submit(1, asked(transaction([...reads, put('claim', 'v')])));
  cluster.submit(1, asked(transaction([deleteOf('other')])));
  cluster.pass(100);
  const found = cluster.results.get(request)?.ordered?.results[ranges.length]?.versions;
  expect(found).toMatchObject([{ key: 'job/9999' }]);
  expect(rows()).toBeLessThan(100);
});

test('a read of a queue passes over no finished jobs, and finds them at an old revision', () => {
  const { cluster, jobs, rows } = usedQueue();
  expect(keysOf(answerOf(cluster, 1, asked(read(jobs, 0, 1))))).toEqual(['job/9999']);
  expect(rows()).toBeLessThan(100);
  // After the first transaction, and after the deletion that followed.
  expect(keysOf(answerOf(cluster, 1, asked(read(jobs, 2))))).toHaveLength(250);
  expect(keysOf(answerOf(cluster, 1, asked(read(jobs, 3))))).toEqual([]);
});

test('the history keeps about as many bytes as it may, also of large values', () => {
  const cluster = ordered({ ms: 1e12, bytes: 2 ** 21 });
  const value = 'x'.repeat(2 ** 16);
  const kept: number[] = [];
  for (let at = 1; at <= 60; at += 1) {
    cluster.run(1, asked(transaction([put('a', value)])));
    cluster.pass(1100);
    const { revision, compacted } = stateOf(cluster);
    kept.push(revision - compacted);
  }
  // 2 MiB hold 32 of them.
  expect(Math.min(...kept.slice(40))).toBeGreaterThan(25);
  expect(Math.max(...kept)).toBeLessThan(40);
  expect(answerOf(cluster, 1, asked(read(undefined, 1)))?.code).toBe(Code.Compacted);
});

test('a namespace with few writes keeps its history little longer than it should', () => {
  const ms = 60_000;
  const cluster = ordered({ ms, bytes: 1e12 });
  const writtenMs = [0];
  let oldestMs = 0;
  for (let at = 1; at < 150; at += 1) {
    cluster.run(1, asked(transaction([put('a', String(at))])));
    writtenMs.push(cluster.now);
    cluster.pass(1000);
    const { compacted } = stateOf(cluster);
    oldestMs = Math.max(oldestMs, cluster.now - writtenMs[Math.max(1, compacted - 1)]!);
  }
  expect(oldestMs).toBeGreaterThan(ms);
  expect(oldestMs).toBeLessThan(1.3 * ms);
});

test('one tick removes several megabytes of a history that is too large', () => {
  const bytes = 2 ** 20;
  const cluster = ordered({ ms: 1e12, bytes });
  const steps = Array.from({ length: 250 }, (_, at) => put(`k${at}`, 'x'.repeat(1000)));
  for (let at = 0; at < 12; at += 1) cluster.run(1, asked(transaction(steps)));
  for (let tick = 0; tick < 100 && stateOf(cluster).trimmed === 1; tick += 1) cluster.pass(1);
  expect(stateOf(cluster).historyBytes).toBeLessThanOrEqual(bytes);
});

test('a retry of a transaction with single keys needs no scan', () => {
  const cluster = ordered();
  cluster.run(1, asked(transaction([put('a', '1')])));
  const operation = asked(transaction([put('a', '2'), put('b', '2')]));
  cluster.run(1, operation);
  const page = jest.spyOn(cluster.node(1).store, 'page');
  const { results = [] } = cluster.run(1, operation)?.ordered ?? {};
  expect(results.map(({ versions }) => versions.map(({ modified }) => modified))).toEqual([
    [2],
    [],
  ]);
  expect(page).not.toHaveBeenCalled();
});
