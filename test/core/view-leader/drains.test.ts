import { describe, expect, test } from '@jest/globals';

import type { Problem } from '../../../src/core/reports/problem.js';
import { Mode } from '../../../src/core/view/namespace.js';
import { isDrained } from '../../../src/core/view/view.js';
import { founded, type LeaderHarness } from '../leader-harness.js';

/** Returns a cluster whose server 4 has left all buckets, and still has writes for server 2. */
function draining(mode: Mode = Mode.Causal): LeaderHarness {
  const harness = founded(4);
  harness.leader.namespaces.create('carts', mode, 0, 0, null, false);
  harness.handsOverTo.set(4, [2]);
  harness.operator.drain('id 4', false);
  harness.finish();
  return harness;
}

/** Lets moves end, and returns 'drained', or what the drain of server 4 waits for. */
function outcome(harness: LeaderHarness): Problem | 'drained' | null {
  harness.finish();
  const { member, drainWaitsFor } = harness.leader.status(harness.now).members[3]!;
  return isDrained(member) ? 'drained' : drainWaitsFor;
}

function successor(harness: LeaderHarness): LeaderHarness {
  const next = harness.restart();
  for (const server of [1, 2, 3]) next.register(server);
  return next;
}

describe('a drain (D5)', () => {
  test('waits for the hand-over, reported under the present view', () => {
    const harness = draining();
    const waitsFor = { kind: 'drain-hands-over', server: 4, servers: [2] };
    expect(outcome(harness)).toEqual(waitsFor);
    const { viewChange } = harness.leader.status(harness.now);
    expect(viewChange).toMatchObject({ phase: 'dropping', waitsFor });
    harness.handsOverTo.clear();
    harness.behind.add(4);
    expect(outcome(harness)).toEqual({ kind: 'drain-unconfirmed', server: 4 });
    harness.behind.clear();
    expect(outcome(harness)).toBe('drained');
  });

  test('waits for a server that is down only if it may have causal writes', () => {
    const [causal, strong] = [draining(), draining(Mode.Strong)];
    for (const harness of [causal, strong]) harness.kill(4);
    expect(outcome(strong)).toBe('drained');
    const waitsFor = { kind: 'drained-has-writes', server: 4 } as const;
    expect(outcome(causal)).toEqual(waitsFor);
    expect(causal.remedies([waitsFor])).toEqual(['kvs-client server remove 4']);
    expect(outcome(successor(causal))).toEqual(waitsFor);
    expect(causal.operator.remove('id 4', false)).toHaveProperty('mayHaveCausalWrites');
  });

  test('does not end because a server with the last intact copy of a record goes down (M2)', () => {
    const harness = draining(Mode.Strong);
    harness.keptForDamage = (server) => (server === 4 ? [...harness.view.logs.keys()] : []);
    harness.pass(500);
    harness.kill(4);
    expect(outcome(harness)).toEqual({ kind: 'drained-has-records', server: 4 });
  });

  test('that has ended is not undone with the rest of its view change', () => {
    const harness = founded(6, { replicaCount: 1, minInSync: 1 });
    harness.finish();
    harness.operator.change(['id 1', 'id 2', 'id 3', 'id 5']);
    for (let round = 0; round < 10; round += 1) {
      for (const row of harness.logs()) if (row.replicas.includes(4)) harness.admit(row);
      harness.pass(500);
    }
    harness.operator.steer({ cancel: true });
    expect(outcome(harness)).toBe('drained');
    expect(harness.view.members.get(6)?.drained).toBe(false);
  });

  test('stays ended until the server runs and gets buckets', () => {
    const first = draining();
    first.handsOverTo.clear();
    first.finish();
    first.register(4, { incarnation: 2 });
    const harness = successor(first);
    expect(outcome(harness)).toBe('drained');
    harness.operator.drain('id 4', true);
    harness.finish();
    expect(harness.operator.remove('id 4', false, true)).not.toHaveProperty('mayHaveCausalWrites');
    harness.register(4, { incarnation: 3 });
    harness.finish();
    expect(harness.view.members.get(4)).not.toHaveProperty('emptied');
  });
});
