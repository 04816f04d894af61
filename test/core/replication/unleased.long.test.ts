// Secondaries that answer later than a lease lasts delay reads, and make none fail.
import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { ConditionKind, type Operation, type Result } from '../../../src/core/common/operation.js';
import { Heartbeat } from '../../../src/core/protocol/messages.js';
import { type Cluster, text } from '../cluster.js';
import { ALL, asked, keysOf, ordered, put, read, transaction } from '../ordered/namespace.js';
import { write } from '../transactions/two-logs.js';

const STEP_MS = 20;

/** Delays all messages to server 1, the primary. Returns a function that lets time pass. */
function delay(cluster: Cluster, delayMs: number): (ms: number) => void {
  const held: { readonly dueMs: number; readonly packet: Cluster['packets'][number] }[] = [];
  cluster.lost = (packet) => {
    if (packet.to === 1) held.push({ dueMs: cluster.now + delayMs, packet });
    return packet.to === 1;
  };
  return (ms) => {
    for (let passed = 0; passed < ms; passed += STEP_MS) {
      cluster.pass(STEP_MS);
      while (held[0] !== undefined && held[0].dueMs <= cluster.now) {
        const { from, message } = held.shift()!.packet;
        cluster.node(1).machine.peer(from, message, cluster.now, cluster.node(1));
      }
      cluster.settle();
    }
  };
}

describe.each([750, 2000])('with secondaries that are %i ms late', (delayMs) => {
  function late() {
    const cluster = ordered();
    cluster.run(1, cluster.set('k', 'v'));
    cluster.run(1, asked({ type: 'grant', lease: 7, ttlMs: 10_000 }, 101));
    cluster.run(1, asked(transaction([put('a', 'x', 7)]), 102));
    const pass = delay(cluster, delayMs);
    pass(3000);
    const answerTo = (operation: Operation, trips = 1): Result | undefined => {
      const request = cluster.submit(1, operation);
      pass(trips * delayMs + 200);
      return cluster.results.get(request);
    };
    return { cluster, pass, answerTo };
  }

  test('every kind of read takes one round trip', () => {
    const { cluster, pass } = late();
    expect(cluster.node(1).machine.servesReads(0, cluster.now)).toBe(false);
    const reads = [
      cluster.get('k'),
      cluster.confirmedGet('k'),
      cluster.getr(['k', 'other']),
      cluster.scan(0),
      asked(read()),
      asked(read(ALL, 1)),
      asked(transaction([])),
      asked({ type: 'changes', range: ALL, after: 0, waitMs: 50, previous: false }),
      asked({ type: 'changes', range: ALL, after: 1, waitMs: 50, previous: false }),
      asked({ type: 'leases', after: 0 }),
      asked({ type: 'timeToLive', lease: 7, withKeys: false }),
    ].map((operation) => cluster.submit(1, operation));
    const unmet = cluster.submit(1, cluster.setIf('k', 'w', 999));
    pass(delayMs - 100);
    expect([...reads, unmet].filter((request) => cluster.results.has(request))).toEqual([]);
    pass(400);
    const codes = reads.map((request) => cluster.results.get(request)?.code);
    expect(codes).toEqual(reads.map(() => Code.Ok));
    expect(text(cluster.results.get(reads[0]!))).toBe('v');
    expect(cluster.results.get(unmet)?.code).toBe(Code.ConditionNotMet);
  });

  test('a transaction learns that its condition is not met', () => {
    const { cluster, answerTo } = late();
    const unmet = cluster.setr([write('k', ConditionKind.IfAbsent), write('other')]);
    expect(answerTo(unmet, 2)?.code).toBe(Code.ConditionNotMet);
  });

  test('a lease is renewed, and ends when it is not', () => {
    const { pass, answerTo } = late();
    const renewed = answerTo(asked({ type: 'renew', leases: [7] }), 2);
    expect(renewed?.ordered?.leases).toMatchObject([{ lease: 7, ttlMs: 10_000 }]);
    expect(keysOf(answerTo(asked(read())))).toHaveLength(1);
    pass(15_000);
    expect(answerTo(asked(read()))?.code).toBe(Code.Ok);
    expect(keysOf(answerTo(asked(read())))).toEqual([]);
  });

  test('no link is reported as cut', () => {
    const { cluster, pass } = late();
    pass(1000);
    const beats = cluster.node(1).toLeaderMessages.filter((one) => one instanceof Heartbeat);
    expect(beats.at(-1)?.unheard).toEqual([]);
  });
});
