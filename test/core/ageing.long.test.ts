// No table of a server or the view leader grows with the servers and namespaces that have gone.
import { describe, expect, test } from '@jest/globals';

import { Code } from '../../src/core/common/codes.js';
import { LIMITS } from '../../src/core/common/limits.js';
import type { Operation } from '../../src/core/common/operation.js';
import { causalStore } from '../../src/core/protocol/causal-record.js';
import { GIVEN_UP } from '../../src/core/view-leader/registration.js';
import { poolsOf } from '../../src/core/view/key-location.js';
import {
  FIRST_ORDERED,
  isDeleted,
  KEPT_DELETED,
  keyIn,
  Mode,
  USUAL_HISTORY,
  withDeleted,
} from '../../src/core/view/namespace.js';
import {
  applyDelta,
  isGivenUp,
  KEPT_REMOVED,
  type LogRow,
  type Member,
  MemberState,
  stageOf,
  type View,
} from '../../src/core/view/view.js';
import { entriesOf, growing } from '../support/entries.js';
import { Carts, Session } from './causal/carts.js';
import { type Cluster, Node } from './cluster.js';
import { founded, LeaderHarness } from './leader-harness.js';
import { ALL, asked, ordered, put, read, transaction } from './ordered/namespace.js';
import { rowOf, viewOf } from './views.js';

const TURNS = { warmUp: Math.max(KEPT_REMOVED, KEPT_DELETED) + 4, turns: 12 };

describe('the view leader', () => {
  /** Lets a server join, get data, drain and stop, and removes it. */
  function replace(harness: LeaderHarness, server: number): void {
    expect(harness.register(server)).toMatchObject({ ordinal: server });
    harness.finish();
    harness.operator.drain(`id ${server}`, false);
    harness.finish();
    harness.kill(server);
    harness.pass(3000);
    expect(harness.operator.remove(`id ${server}`, false, false).ok).toBe(true);
    harness.pass(100);
  }

  test('forgets removed servers and ended logs, but admits none of them again (V7)', () => {
    const harness = founded(3);
    const turn = (number: number): void => replace(harness, 4 + number);
    expect(growing(() => entriesOf(harness.leader), turn, TURNS)).toEqual([]);
    const { view } = harness;
    expect(view.members.size).toBe(3 + KEPT_REMOVED);
    const next = 4 + TURNS.warmUp + TURNS.turns;
    expect([3, 4, next - 1, next].map((one) => isGivenUp(view, one))).toEqual([
      false,
      true,
      true,
      false,
    ]);
    const successor = harness.restart();
    expect(successor.register(4, { clusterId: view.clusterId })).toMatchObject({ code: GIVEN_UP });
    expect(successor.register(next)).toMatchObject({ ordinal: next });
  });

  test('removes the oldest retired servers beyond the largest cluster', () => {
    const { view } = founded(3);
    const retired = { state: MemberState.Down, drained: true, emptied: { lastWrite: 0 } };
    const members = new Map(view.members);
    for (let ordinal = 4; ordinal < 4 + LIMITS.servers + 50; ordinal += 1) {
      members.set(ordinal, { ...members.get(1)!, ...retired, ordinal, id: `id ${ordinal}` });
    }
    const harness = new LeaderHarness({ ...view, members });
    for (const server of [1, 2, 3]) harness.register(server);
    harness.pass(3000);
    expect(harness.view.members.size).toBe(3 + LIMITS.servers + KEPT_REMOVED);
    expect([53, 54].map((one) => stageOf(harness.view.members.get(one)))).toEqual([
      'removed',
      'retired',
    ]);
  });

  test('forgets deleted namespaces, but uses no number again (I1)', () => {
    const harness = founded(3);
    const { namespaces } = harness.leader;
    const numbers: number[] = [];
    const createAndDelete = (name: string, replicas: number, isOrdered: boolean): void => {
      const answer = namespaces.create(
        name,
        Mode.Strong,
        0,
        replicas,
        isOrdered ? USUAL_HISTORY : null,
      );
      if (answer.ok) numbers.push(answer.namespace.number);
      harness.pass(50);
      namespaces.delete(name);
    };
    createAndDelete('etcd', 0, true);
    createAndDelete('ordered', 0, true);
    createAndDelete('pooled', 2, false);
    const turn = (number: number): void => createAndDelete(`hashed-${number}`, 0, false);
    expect(growing(() => entriesOf(harness.leader), turn, TURNS)).toEqual([]);
    harness.pass(50);
    const { view } = harness;
    expect(view.namespaces.size).toBe(3 + KEPT_DELETED);
    expect(numbers.filter((number) => !isDeleted(view, number))).toEqual([]);
    expect(poolsOf(view)).toHaveLength(2);
    for (const isOrdered of [false, true]) createAndDelete('new', 0, isOrdered);
    expect(numbers.slice(-2).filter((number) => isDeleted(view, number))).toEqual([]);
    expect(new Set(numbers).size).toBe(3 + TURNS.warmUp + TURNS.turns + 2);
  });
});

describe('a server', () => {
  /** Tables that take longer than these tests to reach their bounds. */
  const FILLS_SLOWLY = /\.(lease\.sentMs|numbers|values|young)$/;

  function entriesAt(cluster: Cluster): Map<string, number> {
    const node = cluster.node(1);
    const entries = entriesOf(node.machine, [node, node.store]);
    return new Map(Array.from(entries).filter(([path]) => !FILLS_SLOWLY.test(path)));
  }

  test('forgets deleted ordered namespaces, and deletes their records', () => {
    const cluster = ordered();
    const { machine, store } = cluster.node(1);
    const space = machine.view.namespaces.get(FIRST_ORDERED)!;
    const adopt = (namespaces: View['namespaces']): void =>
      cluster.adopt({ ...machine.view, epoch: machine.view.epoch + 1, namespaces });
    const inSpace = (number: number, operation: Operation): Operation =>
      Object.assign(operation, { key: keyIn(number, ''), resolvedBelow: operation.clientSequence });
    const turn = (at: number): void => {
      const added = { ...space, number: FIRST_ORDERED + 1 + at, name: `ordered-${at}` };
      adopt(new Map(machine.view.namespaces).set(added.number, added));
      const watch = asked({ type: 'changes', range: ALL, after: 0, waitMs: 1000, previous: true });
      cluster.submit(1, inSpace(added.number, watch));
      for (const request of [transaction([put('key', 'value')]), read()]) {
        expect(cluster.run(1, inSpace(added.number, asked(request)))?.code).toBe(Code.Ok);
      }
      cluster.pass(1100);
      adopt(withDeleted(machine.view.namespaces, added));
      cluster.pass(2000);
    };
    expect(growing(() => entriesAt(cluster), turn, TURNS)).toEqual([]);
    expect(store.counts(0).records).toBe(0);
    const late = cluster.run(1, inSpace(FIRST_ORDERED + 1, asked(read())));
    expect(late).toMatchObject({ code: Code.WrongNamespace, detail: 'the namespace was deleted' });
  });

  test('deletes the records of a namespace that it has never seen as deleted', () => {
    const cluster = ordered();
    const { machine, store } = cluster.node(1);
    cluster.run(1, asked(transaction([put('key', 'value')])));
    const later = { ...machine.view.namespaces.get(FIRST_ORDERED)!, number: FIRST_ORDERED + 100 };
    cluster.adopt({ ...machine.view, epoch: 200, namespaces: new Map([[later.number, later]]) });
    cluster.pass(3000);
    expect(store.counts(0).records).toBe(0);
  });

  test('forgets removed servers, and a session still sees their writes (D5)', () => {
    const carts = new Carts([1, 2]);
    const { cluster } = carts;
    const change = (members: Member[], rowIn: (epoch: number) => LogRow): void => {
      const { view } = cluster.node(1).machine;
      const { clusterId, epoch, reason, atMs } = view;
      const epochs = { fromEpoch: epoch, toEpoch: epoch + 1, members, rows: [rowIn(epoch + 1)] };
      // As the view leader does, once the holders have reported it.
      const beats = [1, 2].map((one) =>
        cluster.node(one).toLeaderMessages.findLast((sent) => sent.type === 'heartbeat'),
      );
      const absorbedEpoch = Math.min(...beats.map((beat) => beat!.absorbedEpoch));
      const parameters = absorbedEpoch === 0 ? null : { ...view.parameters, absorbedEpoch };
      const same = { parameters, change: null, namespaces: null, users: null };
      cluster.adopt(applyDelta(view, { clusterId, reason, atMs, ...epochs, ...same })!);
      cluster.pass(2500);
    };
    const anna = new Session(carts, 'anna');
    const turn = (at: number): void => {
      const server = 3 + at;
      const member = viewOf(1, rowOf(1, [server]), [server]).members.get(server)!;
      cluster.nodes.set(server, new Node(cluster, server, 1));
      change([member], (epoch) => rowOf(epoch, [1, 2], [1, 2, server]));
      change([], (epoch) => rowOf(epoch, [1, 2, server]));
      expect(anna.set(server, `key ${at}`, 'value')?.code).toBe(Code.Ok);
      change([], (epoch) => rowOf(epoch, [1, 2]));
      cluster.nodes.delete(server);
      const givenUp = cluster.node(1).machine.view.epoch + 1;
      change([{ ...member, state: MemberState.Replaced, givenUp }], (epoch) =>
        rowOf(epoch, [1, 2]),
      );
    };
    expect(growing(() => entriesAt(cluster), turn, TURNS)).toEqual([]);
    expect(anna.context.seen.size).toBe(2);
    expect([anna.get(1, 'key 0'), anna.get(2, 'key 1')]).toEqual(['value', 'value']);
    expect(anna.delete(2, 'key 0')?.code).toBe(Code.Ok);
    cluster.pass(5000);
    expect(carts.held('key 0')).toEqual([null, null]);
    expect(cluster.node(1).store.counts(causalStore(0)).records).toBe(
      TURNS.warmUp + TURNS.turns - 1,
    );
  });
});
