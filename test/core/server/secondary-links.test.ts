// Secondaries need a link to each other once their primary stops (M3).
import { expect, test } from '@jest/globals';

import { LinkGate, StartGate } from '../../../src/core/server/readiness.js';
import { neededLink } from '../../../src/core/view/ok-to-stop.js';
import { Cluster } from '../cluster.js';
import { founded } from '../leader-harness.js';
import { rowOf, viewOf } from '../views.js';

const FIVE = [1, 2, 3, 4, 5];

/** Servers 2 and 4 are the secondaries, and no neighbours in the ring of beacons. */
function begin(lost: Cluster['lost'] = () => false): Cluster {
  const cluster = new Cluster(FIVE);
  cluster.lost = lost;
  cluster.adopt(viewOf(1, rowOf(1, [1, 2, 4]), FIVE));
  cluster.pass(1000);
  return cluster;
}

function reportOf(cluster: Cluster, server: number) {
  return cluster.node(server).toLeaderMessages.findLast((one) => one.type === 'heartbeat')!;
}

test('without their primary, two secondaries with a cut link are too few for writes', () => {
  const harness = founded(3);
  const [primary = 0, one = 0, other = 0] = harness.view.rows[0]!.replicas;
  harness.kill(primary);
  harness.unheard.set(one, [other]).set(other, [one]);
  harness.pass(5000);
  const row = harness.view.rows[0]!;
  expect(row.replicas.length).toBeLessThan(row.floor);
});

test('heartbeats show a cut link between secondaries, but not as a reason for a failover', () => {
  const cluster = begin();
  expect(reportOf(cluster, 2).heard).toContain(4);
  expect(reportOf(cluster, 4).heard).toContain(2);
  cluster.lost = ({ from, to }) => from === 2 && to === 4;
  cluster.pass(2000);
  expect(reportOf(cluster, 4).heard).not.toContain(2);
  expect(FIVE.flatMap((server) => reportOf(cluster, server).unheard)).toEqual([]);
  cluster.lost = () => false;
  cluster.pass(1000);
  expect(reportOf(cluster, 4).heard).toContain(2);
});

test('only secondaries of one log send probes, and a new primary does not wait for them', () => {
  const links = new Set<string>();
  const cluster = begin(({ from, to, message }) => {
    if (message.type === 'beacon' && message.isProbe) links.add(`${from} ${to}`);
    return false;
  });
  expect(links).toEqual(new Set(['2 4', '4 2']));
  const { lease } = cluster.node(2).machine;
  expect(lease.waits([4], 2, cluster.now, 800).over(lease, cluster.now)).toBe(true);
});

test('a secondary that has started is not ready until it hears the other one', () => {
  const cluster = begin(({ from, to }) => from === 2 && to === 4);
  const obstacle = (): string => new StartGate().obstacle(cluster.node(4).machine);
  expect(obstacle()).toBe('it started, and servers 2 and 4 cannot reach each other');
  cluster.lost = () => false;
  cluster.pass(600);
  expect(obstacle()).toBe('');
});

test.each([
  [
    'is not ready',
    [2],
    true,
    'servers 2 and 4 cannot reach each other, so it is not safe to stop their primary',
  ],
  ['stays ready without a view leader', [2], false, ''],
  ['stays ready if its primary is silent, too', [1, 2], true, ''],
])('a running secondary that does not hear the other one %s', (_, cut, hasLeader, why) => {
  const cluster = begin();
  const gate = new LinkGate();
  const after = (ms: number): string => {
    cluster.pass(ms);
    return gate.obstacle(cluster.node(4).machine, cluster.now, hasLeader);
  };
  cluster.lost = ({ from, to }) => cut.includes(from) && to === 4;
  expect([after(3500), after(3500)]).toEqual(['', why]);
  cluster.lost = () => false;
  expect(after(600)).toBe('');
});

test('the status names the secondaries that a server has not reported as heard', () => {
  const harness = founded(3);
  const [, one, other] = harness.view.rows[0]!.replicas;
  const unheard = () =>
    harness.leader.status(harness.now).members.find(({ member }) => member.ordinal === one)!
      .unheardSecondaries;
  expect(unheard()).toContain(other);
  harness.heard.set(one!, [other!]);
  harness.pass(500);
  expect(unheard()).not.toContain(other);
});

test.each([
  ['the primary of three', [1, 2, 3], 1, [2, 3]],
  ['one of its ends', [1, 2, 3], 2, null],
  ['the primary of four, which have a copy to spare', [1, 2, 3, 4], 1, null],
])('with a cut link, stopping %s', (_, replicas, stopped, link) => {
  const misses = (one: number, other: number): boolean => one === 3 && other === 2;
  expect(neededLink(rowOf(1, replicas), new Set(replicas), [stopped], misses)).toEqual(link);
});
