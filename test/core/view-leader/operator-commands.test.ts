import { describe, expect, test } from '@jest/globals';

import { GIVEN_UP } from '../../../src/core/view-leader/registration.js';
import { learnersOf, MemberState, type View } from '../../../src/core/view/view.js';
import { founded } from '../leader-harness.js';

describe('drain', () => {
  test('a drained server is to hold nothing, and serves until others do', () => {
    const harness = founded(4);
    const { rows } = harness.view;
    expect(harness.operator.drain('id 2', false)).toEqual({ ok: true, buckets: 24 });
    harness.pass(500);
    expect(harness.view.rows.some(({ target }) => target.includes(2))).toBe(false);
    const holders = (some: View['rows']): string[] =>
      some.map(({ replicas }) => replicas.toSorted().join());
    expect(holders(harness.view.rows)).toEqual(holders(rows));
    for (let round = 0; round < 4; round += 1) {
      harness.admitAll();
      harness.pass(500);
    }
    expect(harness.view.rows.some(({ replicas }) => replicas.includes(2))).toBe(false);
    expect(harness.view.rows.every(({ replicas }) => replicas.length === 3)).toBe(true);
    // A restart changes nothing about it.
    harness.register(2, { incarnation: 2 });
    harness.pass(1000);
    expect(harness.view.rows.some(({ target }) => target.includes(2))).toBe(false);
  });

  test('undone, it gets its share again', () => {
    const harness = founded(4);
    harness.operator.drain('id 2', false);
    harness.pass(500);
    harness.operator.drain('id 2', true);
    harness.finish();
    expect(harness.view.rows.filter(({ replicas }) => replicas.includes(2))).toHaveLength(24);
  });

  test('is refused when no other server could take over', () => {
    const harness = founded(1);
    expect(harness.operator.drain('id 1', false)).toMatchObject({ code: 'NO_SERVERS' });
    expect(harness.operator.drain('id 9', false)).toMatchObject({
      code: 'UNKNOWN_SERVER',
    });
  });
});

test('draining leaves enough replicas for writes', () => {
  const harness = founded(2);
  const refused = harness.operator.drain('id 1', false);
  expect(refused).toMatchObject({ ok: false, code: 'TOO_FEW_SERVERS' });
  // One that nobody can replace after all stays in the sets.
  const three = founded(3);
  three.alive.delete(3);
  three.pass(5000);
  expect(three.operator.drain('id 1', false)).toMatchObject({ ok: true });
  expect(three.operator.remove('id 3', false)).toMatchObject({ ok: true });
  three.pass(40_000);
  expect(three.view.rows.every(({ target }) => target.length === 1)).toBe(true);
  expect(three.view.rows.every(({ replicas, floor }) => replicas.length >= floor)).toBe(true);
});

describe('a server that was given up', () => {
  const withoutFourth = (acceptLoss: boolean): ReturnType<typeof founded> => {
    const harness = founded(4);
    harness.alive.delete(4);
    harness.pass(5000);
    expect(harness.operator.remove('id 4', acceptLoss)).toMatchObject({ ok: true, lost: 0 });
    harness.pass(500);
    return harness;
  };

  test.each([true, false])(
    'a removed server cannot rejoin, and is ignored; loss accepted: %s',
    (accepts) => {
      const harness = withoutFourth(accepts);
      expect(harness.operator.drain('id 4', true)).toMatchObject({ code: GIVEN_UP });
      const { rows } = harness.view;
      expect(harness.view.members.get(4)?.givenUp).toBeGreaterThan(0);
      const answer = harness.register(4, { incarnation: 2 });
      expect(answer).toMatchObject({ ok: false, code: GIVEN_UP });
      expect(answer.ok ? '' : answer.message).toMatch(/data is kept.*a new data directory/);
      harness.beat(4, 1);
      expect(harness.sent.at(-1)).toMatchObject({ to: 4, message: { code: 'REGISTER_AGAIN' } });
      harness.pass(1000);
      expect(harness.state(4)).toBe(MemberState.Replaced);
      expect(harness.view.rows).toEqual(rows);
    },
  );

  test('stays so when it is removed again, and over a restart of the view leader', () => {
    const harness = withoutFourth(true);
    const { givenUp } = harness.view.members.get(4)!;
    harness.operator.remove('id 4', true);
    harness.pass(500);
    expect(harness.view.members.get(4)?.givenUp).toBe(givenUp);
    expect(harness.restart().register(4, { incarnation: 3 })).toMatchObject({ code: GIVEN_UP });
  });
});

describe('a rebalance', () => {
  test('that is paused says so; the rate that an operator set outlives the view leader', () => {
    const harness = founded(3);
    harness.operator.steer({ paused: true });
    harness.leader.clusterSettings.change({ rebalanceRateBytes: 5 }, false);
    harness.register(4);
    harness.pass(1000);
    const { viewChange } = harness.leader.status(harness.now);
    expect(viewChange).toMatchObject({ phase: 'moving', paused: true, rateBytes: 5 });
    expect(viewChange.waitsFor).toEqual({ kind: 'rebalance-paused', buckets: expect.any(Number) });
    const again = harness.restart();
    again.pass(100);
    expect(again.view.parameters).toMatchObject({ rebalancePaused: true, rebalanceRateBytes: 5 });
  });
});

describe('a preview', () => {
  test('says what a join would move, and is right', () => {
    const harness = founded(3);
    const answer = harness.leader.operator.preview({ added: 1, without: [], only: null });
    if (!answer.ok) throw new Error(answer.message);
    const { moves, loads, replicasLeast } = answer.preview;
    expect(moves.reduce((sum, { replicas }) => sum + replicas, 0)).toBe(24);
    expect(replicasLeast).toBe(24);
    expect(loads.map(({ replicasAfter }) => replicasAfter)).toEqual([24, 24, 24, 24]);
    const { epoch } = harness.view;
    harness.register(4);
    harness.pass(1000);
    const planned = harness.view.rows.flatMap((row) => learnersOf(row));
    expect(planned).toHaveLength(24);
    expect(harness.view.epoch).toBeGreaterThan(epoch);
  });

  test('of something impossible says why', () => {
    const harness = founded(2);
    const all = { added: 0, without: ['id 1', 'id 2'], only: null };
    expect(harness.leader.operator.preview(all)).toMatchObject({ ok: false, code: 'NO_SERVERS' });
    const nobody = { added: 0, without: ['nobody'], only: null };
    expect(harness.leader.operator.preview(nobody)).toMatchObject({
      ok: false,
      code: 'UNKNOWN_SERVER',
    });
  });
});

test('cancelling does not keep a new server from getting the missing copies', () => {
  const harness = founded(3);
  harness.alive.delete(3);
  harness.pass(5000);
  harness.operator.remove('id 3', false);
  harness.pass(1000);
  expect(harness.view.rows.every(({ target }) => target.length === 2)).toBe(true);
  harness.register(4);
  harness.pass(100);
  harness.operator.steer({ cancel: true });
  harness.pass(1000);
  expect(harness.view.rows.every(({ target }) => target.length === 3)).toBe(true);
});
