import { describe, expect, test } from '@jest/globals';

import { ViewLeader } from '../../../src/core/view-leader/view-leader.js';
import { Mode } from '../../../src/core/view/namespace.js';
import { LEADER_SETTINGS, LeaderHarness } from '../leader-harness.js';

const FORMER = { clusterId: 'former', epoch: 7 };
const LOST = { ok: false, code: 'VIEW_LOST', message: expect.stringContaining('--recover') };

describe('a view leader without a view (I1)', () => {
  test('refuses all servers once one of an existing cluster has registered', () => {
    const harness = new LeaderHarness();
    expect(harness.register(1, FORMER)).toEqual(LOST);
    expect(harness.register(2)).toEqual(LOST);
    harness.pass(60_000);
    expect(harness.published).toEqual([]);
    expect(harness.leader.founding.objection).toEqual(LOST.message);
  });

  test('founds nothing on a new server that came first, also not for a command', () => {
    const harness = new LeaderHarness();
    expect(harness.register(1).ok).toBe(true);
    expect(harness.register(2, FORMER)).toEqual(LOST);
    harness.leader.namespaces.create('carts', Mode.Strong, 0, 2);
    harness.pass(5000);
    expect(harness.view.rows).toEqual([]);
  });

  test('admits a new server only after the others have had time to register', () => {
    const leader = new ViewLeader({ ...LEADER_SETTINGS, foundingDelayMs: 300 }, null, 'new', 1000);
    const server = {
      id: 'a',
      address: 'a:1',
      zone: '',
      machine: '',
      weight: 1,
      incarnation: 1,
      start: 1,
    };
    const request = { ...server, clusterId: '', epoch: 0 };
    expect(leader.registrar.register(request, null, 1299)).toMatchObject({ code: 'TOO_EARLY' });
    expect(leader.registrar.register(request, null, 1300).ok).toBe(true);
  });

  test('that has founded a second cluster names --recover to servers of the first', () => {
    const harness = new LeaderHarness();
    harness.register(1);
    harness.pass(1000);
    expect(harness.register(2, FORMER)).toEqual({ ...LOST, code: 'FOREIGN_CLUSTER' });
    expect(harness.register(3).ok).toBe(true);
  });
});
