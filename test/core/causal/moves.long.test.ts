import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { STEPS } from '../../../src/core/common/session-context.js';
import type { View } from '../../../src/core/view/view.js';
import { rowOf, viewOf, withBuckets } from '../views.js';
import { Carts, Session, viewOfCarts } from './carts.js';

test('causal records count in previews, and as moved to a new replica only (V4)', () => {
  const carts = new Carts([1, 2], [3]);
  const { cluster } = carts;
  const anna = new Session(carts, 'anna');
  for (let at = 0; at < 7; at += 1) anna.set(1 + (at % 2), `k${at}`, 'x');
  cluster.pass(500);
  cluster.adopt(viewOfCarts(2, [1, 2], [1, 2, 3]));
  cluster.pass(3000);
  const sent = cluster.node(1).toLeaderMessages;
  const proposal = () => sent.findLast((message) => message.type === 'reconfigure');
  const beats = sent.filter((message) => message.type === 'heartbeat');
  expect(beats.flatMap(({ census }) => census).at(-1)).toMatchObject({ records: 7 });
  expect(beats.at(-1)?.transfers).toMatchObject([{ to: 3, recordsPlanned: 7, recordsSent: 7 }]);
  expect(proposal()).toMatchObject({ admit: 3, recordsSent: 7, recordsTaken: 7 });
  // Server 2 is away for a moment.
  cluster.adopt(viewOfCarts(3, [1, 3], [1, 2, 3]));
  cluster.pass(3000);
  expect(proposal()).toMatchObject({ admit: 2, recordsSent: 0 });
});

test('a server that has left keeps a bucket until the holders have its writes (D5)', () => {
  const carts = new Carts([1, 2, 3]);
  carts.cut(3);
  const anna = new Session(carts, 'anna');
  anna.set(3, 'key', 'value');
  carts.cluster.adopt(viewOfCarts(2, [1, 2], [1, 2], [1, 2, 3]));
  carts.cluster.pass(3000);
  carts.heal();
  expect([anna.get(1, 'key'), anna.get(2, 'key')]).toEqual(['value', 'value']);
  expect(carts.cluster.node(3).store.buckets.size).toBe(0);
});

/** Returns the view with server 3 draining, or drained if `lastWrite` is given. */
function withDrain(view: View, lastWrite?: number): View {
  const emptied = lastWrite === undefined ? undefined : { lastWrite };
  const member = { ...view.members.get(3)!, drained: true, emptied };
  return { ...view, members: new Map(view.members).set(3, member) };
}

test('a draining server reports the holders that lack its writes, also after a crash (D5)', () => {
  const carts = new Carts([1, 2, 3]);
  const { cluster } = carts;
  const awaited = () =>
    cluster.node(3).toLeaderMessages.findLast((one) => one.type === 'heartbeat')?.handsOverTo;
  carts.cut(2);
  new Session(carts, 'anna').set(3, 'key', 'value');
  cluster.adopt(withDrain(viewOfCarts(2, [1, 2], [1, 2], [1, 2, 3])));
  cluster.restart(3, 2);
  cluster.pass(3000);
  expect(awaited()).toEqual([2]);
  carts.heal();
  expect(awaited()).toEqual([]);
});

test('no session waits for a drained server that is gone, whatever a holder has missed (D5)', () => {
  const carts = new Carts([1, 2, 3]);
  const { cluster } = carts;
  const anna = new Session(carts, 'anna');
  // Her write was to another bucket, and server 3 forgets this one, which is empty.
  anna.context = { ...anna.context, epoch: 1, seen: new Map([[3, 2 ** 52]]) };
  carts.cut(3);
  cluster.adopt(withDrain(viewOfCarts(2, [1, 2], [1, 2], [1, 2, 3])));
  cluster.pass(3000);
  expect(anna.ask(1, 'key')).toBeUndefined();
  cluster.adopt(withDrain(viewOfCarts(4, [1, 2], [1, 2], [1, 2, 3]), 2 ** 52));
  cluster.restart(2, 2);
  cluster.pass(3000);
  expect(anna.ask(1, 'key')).toMatchObject({ code: Code.Ok });
  anna.set(2, 'key', 'value');
  expect(anna.get(2, 'key')).toBe('value');
});

test.each([
  ['does not wait for a server that has handed over', false, []],
  ['waits for a server that has not handed over', true, [3]],
])('after a crash, a holder %s (D5)', (_, isCut, former) => {
  const carts = new Carts([1, 2, 3]);
  const { cluster } = carts;
  new Session(carts, 'anna').set(3, 'key', 'value');
  if (isCut) carts.cut(3);
  cluster.adopt(viewOfCarts(2, [1, 2], [1, 2], [1, 2, 3]));
  cluster.pass(3000);
  carts.cut(3);
  cluster.restart(1, 2);
  expect([...cluster.node(1).machine['causal']['buckets'].get(0)!.former]).toEqual(former);
});

test('a server that stops waits until the holders know that it has left a bucket (C1)', () => {
  const carts = new Carts([1, 2, 3]);
  const { cluster } = carts;
  const { machine } = cluster.node(3);
  new Session(carts, 'anna').set(3, 'key', 'value');
  cluster.pass(500);
  carts.cut(3);
  cluster.adopt(viewOfCarts(2, [1, 2], [1, 2], [1, 2, 3]));
  cluster.pass(500);
  machine.prepareToStop();
  expect(machine.causal.isNeeded).toBe(true);
  carts.heal();
  expect(machine.causal.isNeeded).toBe(false);
});

test('causal records count as moved after a new primary and a restart of the learner (V4)', () => {
  const carts = new Carts([1, 2], [3]);
  const { cluster } = carts;
  new Session(carts, 'anna').set(1, 'key', 'value');
  cluster.adopt(viewOfCarts(2, [1, 2], [1, 2, 3]));
  cluster.pass(3000);
  cluster.restart(3, 2);
  cluster.adopt(viewOfCarts(3, [2, 1], [1, 2, 3]));
  cluster.pass(3000);
  const proposal = cluster.node(2).toLeaderMessages.findLast(({ type }) => type === 'reconfigure');
  expect(proposal).toMatchObject({ admit: 3, recordsSent: 1 });
});

test('two servers that leave an empty bucket together both forget it', () => {
  const { cluster } = new Carts([1, 2, 3]);
  cluster.adopt(viewOfCarts(2, [1], [1], [1, 2, 3]));
  cluster.pass(5000);
  for (const server of [2, 3])
    expect(cluster.node(server).machine['causal']['buckets'].size).toBe(0);
});

test.each([
  ['does not take it back in the same view', 2, []],
  ['does not take it back in the next view', 3, []],
  ['takes it back after a skipped view, in which it may have returned', 4, [3]],
])('a holder that has released a former one %s (D5)', (_, epoch, awaited) => {
  const carts = new Carts([1, 2, 3]);
  const { cluster } = carts;
  const former = (server: number) => [
    ...cluster.node(server).machine['causal']['buckets'].get(0)!.former,
  ];
  carts.cut(3);
  new Session(carts, 'anna').set(3, 'key', 'value');
  cluster.adopt(viewOfCarts(2, [1, 2], [1, 2], [1, 2, 3]));
  cluster.isCut = (from, to) => from + to === 5;
  cluster.pass(5000);
  expect([former(1), former(2)]).toEqual([[], [3]]);
  // Server 3 could not release it again.
  cluster.isCut = (from, to) => from !== to && (from === 3 || to === 3);
  if (epoch > 2) cluster.adopt(viewOfCarts(epoch, [1, 2], [1, 2], [1, 2, 3]));
  new Session(carts, 'ben').set(1, 'other', 'value');
  cluster.pass(3000);
  expect([former(1), former(2)]).toEqual([awaited, [3]]);
});

test('a replica that returns advances its clock by 5 s, whatever the number of its buckets', () => {
  const all = [1, 2, 3];
  const viewWith = (epoch: number, replicas: readonly number[]) => ({
    ...viewOf(epoch, withBuckets(rowOf(epoch, replicas, all), [0, 1, 2, 3, 4, 5, 6, 7]), all),
    namespaces: viewOfCarts(epoch, all).namespaces,
  });
  const { cluster } = new Carts(all, [], viewWith(1, all));
  cluster.deliver(viewWith(3, [1, 2]), 3);
  const aheadMs = cluster.node(3).machine['causal']['clock'].latest / STEPS - cluster.now;
  expect(Math.round(aheadMs / 1000)).toBe(5);
});
