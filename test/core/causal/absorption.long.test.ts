// Version vectors and contexts drop removed servers, and still protect sessions and deletes (D5).
import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { ABSORBED } from '../../../src/core/common/version-vector.js';
import { Mode } from '../../../src/core/view/namespace.js';
import { MemberState, type View } from '../../../src/core/view/view.js';
import { Node } from '../cluster.js';
import { founded } from '../leader-harness.js';
import { Carts, Session, viewOfCarts } from './carts.js';

const REMOVAL = 2;

/** Returns a view in which server 3 is removed, and servers 1 and 2 hold the bucket. */
function withoutThird(epoch: number, absorbedEpoch = 0, target = [1, 2]): View {
  const view = viewOfCarts(epoch, [1, 2], target, [...target, 3]);
  const removed = { ...view.members.get(3)!, state: MemberState.Replaced, givenUp: REMOVAL };
  const parameters = { ...view.parameters, absorbedEpoch };
  return { ...view, parameters, members: new Map(view.members).set(3, removed) };
}

function removeThird({ cluster }: Carts): void {
  cluster.nodes.delete(3);
  cluster.adopt(withoutThird(REMOVAL));
  cluster.pass(4000);
}

function reportedBy({ cluster }: Carts, server: number): number | undefined {
  const sent = cluster.node(server).toLeaderMessages;
  return sent.findLast((one) => one.type === 'heartbeat')?.absorbedEpoch;
}

function absorb(carts: Carts): void {
  removeThird(carts);
  expect([reportedBy(carts, 1), reportedBy(carts, 2)]).toEqual([REMOVAL, REMOVAL]);
  carts.cluster.adopt(withoutThird(3, REMOVAL));
  carts.cluster.pass(1100);
}

/** Returns a function that starts the server from its present disk. */
function diskOf({ cluster }: Carts, server: number): () => void {
  const log = cluster.node(server).log.slice();
  return () => {
    cluster.node(server).log = log;
    cluster.restart(server, 2);
  };
}

test('a holder absorbs a removed server only when it has what the other holders have of it', () => {
  const carts = new Carts([1, 2, 3]);
  carts.cut(2);
  const anna = new Session(carts, 'anna');
  anna.set(3, 'key', 'value');
  carts.cluster.pass(500);
  removeThird(carts);
  expect([reportedBy(carts, 1), reportedBy(carts, 2)]).toEqual([0, 0]);
  carts.heal();
  carts.cluster.pass(3000);
  expect([reportedBy(carts, 1), reportedBy(carts, 2)]).toEqual([REMOVAL, REMOVAL]);
  expect(anna.get(2, 'key')).toBe('value');
});

test('vectors and contexts drop an absorbed server, and a replica that is cut off serves', () => {
  const carts = new Carts([1, 2, 3]);
  const anna = new Session(carts, 'anna');
  anna.set(3, 'key', 'value');
  carts.cluster.pass(500);
  absorb(carts);
  expect(anna.get(1, 'key')).toBe('value');
  expect(anna.context.seen).toEqual(new Map([[ABSORBED, REMOVAL]]));
  expect(carts.cluster.node(1).machine.causal.known(0).has(3)).toBe(false);
  carts.cut(2);
  carts.cluster.restart(2, 2);
  carts.cluster.pass(1500);
  expect(anna.get(2, 'key')).toBe('value');
  expect(anna.set(2, 'key', 'next')?.code).toBe(Code.Ok);
});

test('an old disk serves no such session until it has the writes, and revives no delete', () => {
  const carts = new Carts([1, 2, 3]);
  const { cluster } = carts;
  const anna = new Session(carts, 'anna');
  anna.set(3, 'deleted', 'value');
  cluster.pass(500);
  const goBack = diskOf(carts, 2);
  anna.delete(3, 'deleted');
  anna.set(3, 'key', 'value');
  cluster.pass(4000);
  absorb(carts);
  expect(anna.get(1, 'key')).toBe('value');
  carts.cut(2);
  goBack();
  cluster.adopt(withoutThird(3, REMOVAL));
  cluster.pass(1500);
  expect(anna.ask(2, 'key')).toBeUndefined();
  carts.heal();
  cluster.pass(3000);
  expect([anna.get(2, 'key'), anna.get(1, 'deleted'), anna.get(2, 'deleted')]).toEqual([
    'value',
    null,
    null,
  ]);
});

test('a learner gets the writes of an absorbed server', () => {
  const carts = new Carts([1, 2, 3]);
  const { cluster } = carts;
  const anna = new Session(carts, 'anna');
  anna.set(3, 'key', 'value');
  anna.delete(3, 'later');
  cluster.pass(4000);
  absorb(carts);
  cluster.nodes.set(4, new Node(cluster, 4, 1));
  cluster.adopt(withoutThird(4, REMOVAL, [1, 2, 4]));
  cluster.pass(5000);
  const next = withoutThird(5, REMOVAL, [1, 2, 4]);
  cluster.adopt({
    ...viewOfCarts(5, [1, 2, 4]),
    members: next.members,
    parameters: next.parameters,
  });
  expect([anna.get(4, 'key'), anna.get(1, 'key')]).toEqual(['value', 'value']);
});

test('a learner absorbs no server while another holder waits for a former one', () => {
  const all = [1, 2, 3, 4, 5];
  const carts = new Carts(all);
  const { cluster } = carts;
  cluster.pass(2000);
  cluster.adopt(viewOfCarts(2, [1, 2, 3, 4], [1, 2, 3, 4], all));
  cluster.pass(8000);
  // Servers 3 and 4 are cut off together, so both have the write. Only server 3 is removed.
  cluster.isCut = (from, to) => [3, 4].includes(from) !== [3, 4].includes(to);
  const anna = new Session(carts, 'anna');
  anna.set(3, 'key', 'value');
  cluster.pass(500);
  cluster.nodes.delete(3);
  const viewIn = (epoch: number, rowEpoch: number, target: number[], givenUp = 4): View => {
    const view = viewOfCarts(rowEpoch, [1, 2], target, all);
    const third = { ...view.members.get(3)!, state: MemberState.Replaced, givenUp };
    return { ...view, epoch, members: new Map(view.members).set(3, third) };
  };
  cluster.adopt(viewIn(3, 3, [1, 2], 0), [1, 2, 5]);
  cluster.pass(2000);
  cluster.adopt(viewIn(4, 3, [1, 2]), [1, 2, 5]);
  cluster.pass(3000);
  // The learner is one view ahead, so it does not learn from the answers that server 4 has left.
  const [joined, later] = [viewIn(5, 3, [1, 2, 5]), viewIn(6, 6, [1, 2, 5])];
  cluster.adopt(joined, [1, 2]);
  cluster.deliver(joined, 5);
  cluster.adopt(later, [5]);
  cluster.adopt(later, [1, 2]);
  cluster.pass(8000);
  cluster.isCut = () => false;
  cluster.adopt(viewIn(7, 6, [1, 2, 5]));
  cluster.pass(15_000);
  expect([anna.get(1, 'key'), anna.get(2, 'key')]).toEqual(['value', 'value']);
  expect([1, 2, 5].map((server) => reportedBy(carts, server))).toEqual([4, 4, 4]);
});

test('a session cannot claim an absorption that the view does not have (S2)', () => {
  const carts = new Carts([1, 2, 3]);
  removeThird(carts);
  const eve = new Session(carts, 'eve');
  eve.context = { ...eve.context, seen: new Map([[ABSORBED, REMOVAL]]) };
  expect(eve.set(1, 'key', 'value')?.code).toBe(Code.Unavailable);
});

test('the view has an absorption only when every holder has reported it', () => {
  const harness = founded(4);
  harness.leader.namespaces.create('carts', Mode.Causal, 0, 0);
  harness.kill(4);
  harness.pass(3000);
  harness.operator.remove('id 4', true, false);
  harness.finish();
  const { givenUp } = harness.view.members.get(4)!;
  for (const server of [1, 2, 3]) {
    expect(harness.view.parameters.absorbedEpoch).toBeUndefined();
    harness.absorbed.set(server, givenUp);
    harness.pass(200);
  }
  expect(harness.view.parameters.absorbedEpoch).toBe(givenUp);
});
