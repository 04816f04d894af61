// A server that has left a bucket may have writes that a holder lacks. No holder overlooks it (D5).
import { expect, test } from '@jest/globals';

import { MemberState, type View } from '../../../src/core/view/view.js';
import { Carts, Session, viewOfCarts } from './carts.js';

const ALL = [1, 2, 3, 4, 5];

/** Returns a cluster in which servers 3 and 4 are cut off together, and server 5 holds nothing. */
function partitioned(): Carts {
  // Server 5 has held the bucket, so it no longer confirms buckets as after a start.
  const carts = new Carts(ALL);
  carts.cluster.pass(2000);
  carts.cluster.adopt(viewIn(2, [1, 2, 3, 4]));
  carts.cluster.pass(8000);
  carts.cluster.isCut = (from, to) => [3, 4].includes(from) !== [3, 4].includes(to);
  return carts;
}

function viewIn(epoch: number, replicas: number[], target = replicas): View {
  return viewOfCarts(epoch, replicas, target, ALL);
}

/** Returns the view with server 3 removed in epoch 3. */
function withoutThird(view: View): View {
  const third = { ...view.members.get(3)!, state: MemberState.Replaced, givenUp: 3 };
  return { ...view, members: new Map(view.members).set(3, third) };
}

test.each([
  ['of a removed server that only a former holder has', 3, withoutThird],
  ['of a former holder', 4, (view: View) => view],
])('a holder that joined one view ahead waits for a write %s', (_, writer, edit) => {
  const carts = partitioned();
  const { cluster } = carts;
  const anna = new Session(carts, 'anna');
  anna.set(writer, 'key', 'value');
  cluster.pass(500);
  cluster.nodes.delete(3);
  cluster.adopt(edit(viewIn(3, [1, 2])), [1, 2, 5]);
  cluster.pass(3000);
  const [joined, later] = [edit(viewIn(4, [1, 2], [1, 2, 5])), edit(viewIn(5, [1, 2], [1, 2, 5]))];
  const { lost } = cluster;
  const isAhead = (): boolean => cluster.node(5).machine.view.epoch === later.epoch;
  cluster.lost = (packet) => lost(packet) || (packet.to === 5 && !isAhead());
  cluster.adopt(joined, [1, 2]);
  cluster.deliver(joined, 5);
  cluster.adopt(later, [5]);
  cluster.lost = lost;
  cluster.adopt(later, [1, 2]);
  const admitted = edit(viewIn(6, [1, 2, 5]));
  cluster.adopt(admitted, [1, 2, 5]);
  expect(anna.ask(5, 'key')).toBeUndefined();
  cluster.isCut = () => false;
  cluster.adopt(admitted, [4]);
  cluster.pass(4000);
  expect(anna.get(5, 'key')).toBe('value');
});

test('a read does not rely on vectors from before the latest removal', () => {
  const carts = new Carts([1, 2, 3, 4], [5]);
  const { cluster } = carts;
  const link = (...pairs: string[]): void => {
    cluster.isCut = (from, to) => from !== to && !pairs.includes([from, to].toSorted().join());
  };
  cluster.adopt(viewIn(2, [1, 2, 3, 4]));
  link('3,4');
  const anna = new Session(carts, 'anna');
  anna.set(3, 'key', 'value');
  cluster.pass(500);
  cluster.nodes.delete(3);
  link('1,2');
  cluster.adopt(withoutThird(viewIn(3, [1, 2, 4])));
  cluster.pass(3000);
  // Server 2 gets the write from server 4, after its last report to server 1.
  link('2,4');
  cluster.pass(5000);
  cluster.nodes.delete(4);
  const view = withoutThird(viewIn(4, [1, 2]));
  const fourth = { ...view.members.get(4)!, state: MemberState.Replaced, givenUp: 4 };
  cluster.adopt({ ...view, members: new Map(view.members).set(4, fourth) });
  expect(anna.ask(1, 'key')).toBeUndefined();
  link('1,2');
  cluster.pass(4000);
  expect(anna.get(1, 'key')).toBe('value');
});

function isProposed({ cluster }: Carts, learner: number): boolean {
  const sent = cluster.node(1).toLeaderMessages;
  return sent.some((one) => one.type === 'reconfigure' && one.admit === learner);
}

test('a learner is admitted only when it has received the former holders', () => {
  const carts = partitioned();
  const { cluster } = carts;
  const anna = new Session(carts, 'anna');
  anna.set(4, 'key', 'value');
  cluster.adopt(viewIn(3, [1, 2]), [1, 2, 5]);
  const { lost } = cluster;
  cluster.lost = (one) => lost(one) || (one.to === 5 && one.message.type === 'causalAck');
  cluster.adopt(viewIn(4, [1, 2], [1, 2, 5]), [1, 2, 5]);
  cluster.pass(3000);
  expect(isProposed(carts, 5)).toBe(false);
  cluster.lost = lost;
  cluster.pass(3000);
  expect(isProposed(carts, 5)).toBe(true);
  cluster.adopt(viewIn(5, [1, 2, 5]), [1, 2, 5]);
  expect(anna.ask(5, 'key')).toBeUndefined();
});

test('a learner needs the writes of a server that left after the learner came', () => {
  const carts = new Carts([1, 4], [5]);
  const { cluster } = carts;
  const anna = new Session(carts, 'anna');
  anna.set(1, 'other', 'value');
  cluster.adopt(viewIn(2, [1, 4], [1, 4, 5]));
  cluster.pass(3000);
  // The learner could have missed all views in which server 4 held the bucket.
  const { lost } = cluster;
  const carriers = ['causalPush', 'causalRecords'];
  cluster.lost = (one) => lost(one) || (one.to === 5 && carriers.includes(one.message.type));
  anna.set(4, 'key', 'value');
  cluster.pass(500);
  cluster.node(1).toLeaderMessages.length = 0;
  cluster.adopt(viewIn(3, [1], [1, 5]));
  cluster.pass(3000);
  expect(isProposed(carts, 5)).toBe(false);
  cluster.lost = lost;
  cluster.pass(5000);
  expect(isProposed(carts, 5)).toBe(true);
});

test('a replica that has skipped views does not assume that a server never held the bucket', () => {
  const carts = new Carts([1, 2, 3], [4]);
  const { cluster } = carts;
  carts.cut(2);
  cluster.adopt(viewIn(2, [1, 3], [1, 2, 3, 4]), [1, 3, 4]);
  cluster.pass(3000);
  cluster.adopt(viewIn(3, [1, 3, 4], [1, 2, 3, 4]), [1, 3, 4]);
  const anna = new Session(carts, 'anna');
  anna.set(4, 'key', 'value');
  cluster.pass(500);
  cluster.adopt(viewIn(4, [1, 3], [1, 2, 3]));
  cluster.pass(1000);
  carts.reconnect(2);
  expect(anna.get(2, 'key')).toBe('value');
});
