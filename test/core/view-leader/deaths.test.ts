// When a server counts as down: at once if it is dead, and late if all are overloaded.
import { describe, expect, test } from '@jest/globals';

import { Prng } from '../../../src/tools/checkers/prng.js';
import { MemberState } from '../../../src/core/view/view.js';
import { founded, type LeaderHarness } from '../leader-harness.js';

const { Up, Down } = MemberState;

function sizesOf(harness: LeaderHarness): number[] {
  return Array.from(new Set(harness.logs().map(({ replicas }) => replicas.length)));
}

/** Stops the heartbeats of a server. Returns the time until it is down, ms. */
function silence(harness: LeaderHarness, server: number): number {
  const { now } = harness;
  harness.alive.delete(server);
  while (harness.state(server) === Up && harness.now - now < 20_000) harness.pass(50);
  return harness.now - now;
}

describe('a killed server', () => {
  test.each([3, 7])('of %i leaves its replica sets with the next tick', (servers) => {
    const harness = founded(servers);
    const { epoch } = harness.view;
    harness.kill(2);
    harness.pass(50);
    expect(harness.state(2)).toBe(Down);
    expect(harness.logs().flatMap(({ replicas }) => replicas)).not.toContain(2);
    expect(harness.view.epoch).toBe(epoch + 1);
  });

  test('leaves a set to one server only after that one has outlived it for a while', () => {
    const harness = founded(2);
    harness.kill(2);
    harness.pass(200);
    expect(sizesOf(harness)).toEqual([2]);
    harness.pass(100);
    expect(sizesOf(harness)).toEqual([1]);
  });

  test('stays while another replica does not answer, which may have been killed with it', () => {
    const harness = founded(3);
    const { view } = harness;
    for (const server of [2, 3]) harness.alive.delete(server);
    harness.frozen.add(2).add(3);
    harness.kill(1);
    harness.pass(300);
    harness.kill(2);
    harness.pass(300);
    harness.kill(3);
    harness.pass(5000);
    expect(harness.view).toBe(view);
  });

  test('is found at once by a view leader that has just started', () => {
    const harness = founded(3).restart();
    harness.refusing.add(3);
    for (const server of [1, 2]) harness.register(server);
    harness.pass(100);
    expect(harness.state(3)).toBe(Down);
  });

  test('has its time to come back while the whole cluster starts', () => {
    const harness = founded(3).restart();
    const logs = harness.logs().map(({ log }) => log);
    harness.refusing.add(1).add(2).add(3);
    harness.pass(1000);
    for (const server of [1, 2]) {
      harness.refusing.delete(server);
      harness.unverified.set(server, logs);
      harness.register(server, { incarnation: 2 });
      harness.pass(1000);
    }
    expect(harness.state(3)).toBe(Up);
  });
});

describe('a server whose heartbeat stream ends', () => {
  test('stays up if its port accepts connections', () => {
    const harness = founded(3);
    harness.alive.delete(2);
    harness.leader.liveness.onStreamEnded(2, harness.now);
    harness.pass(900);
    expect(harness.state(2)).toBe(Up);
  });

  test('stays up if its port refused connections before, too', () => {
    const harness = founded(3);
    harness.refusing.add(2);
    harness.pass(10_000);
    harness.kill(2);
    harness.pass(900);
    expect(harness.state(2)).toBe(Up);
  });
});

describe('overload', () => {
  /** Each heartbeat is late by a random time, 200 ms on average and sometimes more than 1 s. */
  function overload(harness: LeaderHarness, forMs: number): void {
    const random = new Prng(1);
    const dueMs = new Map([1, 2, 3].map((server) => [server, harness.now]));
    harness.alive.clear();
    for (const endMs = harness.now + forMs; harness.now < endMs; harness.pass(50)) {
      for (const [server, atMs] of dueMs) {
        if (harness.now < atMs) continue;
        harness.beat(server, 1);
        const lateMs = -200 * Math.log(1 - random.between(0, 1));
        harness.lateMs.set(server, lateMs);
        dueMs.set(server, harness.now + 250 + lateMs);
      }
    }
    harness.lateMs.clear();
    for (const server of dueMs.keys()) harness.alive.set(server, 1);
    harness.pass(50);
  }

  test('of ten minutes changes hardly any view, and is forgotten afterwards', () => {
    const harness = founded(3);
    const { epoch } = harness.view;
    overload(harness, 600_000);
    expect(harness.view.epoch - epoch).toBeLessThanOrEqual(4);
    harness.pass(240_000);
    expect(silence(harness, 2)).toBeLessThanOrEqual(1100);
  });

  test('does not delay the verdict on a killed server, and bounds that on a silent one', () => {
    const [killed, silent] = [founded(3), founded(3)];
    for (const harness of [killed, silent]) overload(harness, 30_000);
    killed.kill(2);
    expect(silence(killed, 2)).toBe(50);
    expect(silence(silent, 2)).toBeLessThanOrEqual(5000);
  });

  test('is not concluded from a network that is cut again and again', () => {
    const harness = founded(3);
    for (let cut = 0; cut < 5; cut += 1) {
      expect(silence(harness, 2)).toBe(1000);
      harness.alive.set(2, 1);
      harness.pass(1000);
    }
  });
});
