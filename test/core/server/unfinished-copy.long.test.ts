// After an accepted loss, a log of which only an unfinished copy is left begins empty (D6).
import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { Heartbeat, type HeldCopy } from '../../../src/core/protocol/messages.js';
import type { LogRow } from '../../../src/core/view/view.js';
import { type Cluster, Node, text, threeServers } from '../cluster.js';
import { following, LOG, rowOf, viewOf } from '../views.js';

const SERVERS = [1, 2, 3];
const KEYS = ['a', 'b', 'c'];
const FOUNDED = 9;

function adopt(cluster: Cluster, row: LogRow, to?: number[]): void {
  const { namespaces } = Array.from(cluster.nodes.values())[0]!.machine.view;
  cluster.adopt({ ...viewOf(row.epoch, row, SERVERS), namespaces }, to);
}

/** Server 1 is away while `write` runs, and returns. No page of a backfill reaches it. */
function fallBehind(cluster: Cluster, log: number, write: () => void): void {
  for (const node of cluster.nodes.values()) node.forgets = true;
  cluster.lost = ({ from, to }) => from === 1 || to === 1;
  const row = rowOf(3, [2, 3], SERVERS);
  adopt(cluster, row, [2, 3]);
  cluster.pass(1500);
  write();
  if (log !== LOG) adopt(cluster, following([row], [{ ...row, log, epoch: 4 }])[0]!, [2, 3]);
  cluster.pass(500);
  // In the case of another log, it does not even get a snapshot.
  const missed = log === LOG ? 'copyPage' : 'snapshotChunk';
  cluster.lost = ({ message }) => message.type === missed;
  adopt(cluster, { ...row, log, epoch: 5 });
  cluster.pass(2000);
}

function behind(log: number): Cluster {
  const cluster = threeServers();
  for (const key of KEYS) cluster.run(1, cluster.set(key, key));
  fallBehind(cluster, log, () => cluster.run(2, cluster.set('b', 'lost')));
  return cluster;
}

/** Servers 2 and 3 are lost. Returns the row that leaves the log to server 1. */
function lose(cluster: Cluster, log: number): LogRow {
  for (const server of [2, 3]) cluster.nodes.delete(server);
  cluster.lost = () => false;
  return { ...rowOf(FOUNDED, [1], [1], 1), log, founded: FOUNDED };
}

/** Like `Cluster.restart`, but the records stay, as they do once they are written back. */
function restart(cluster: Cluster, incarnation: number, node = cluster.node(1)): void {
  cluster.nodes.set(1, new Node(cluster, 1, incarnation, node, node.store));
  cluster.register();
}

function reported(cluster: Cluster): readonly HeldCopy[] | undefined {
  return cluster.node(1).toLeaderMessages.findLast((one) => one instanceof Heartbeat)?.copies;
}

function valuesOf(cluster: Cluster, server = 1): (string | null)[] {
  return KEYS.map((key) => text(cluster.run(server, cluster.get(key))));
}

describe.each([
  ['a partial copy', LOG],
  ['records of a log whose end was missed', LOG + 1],
])('%s', (_, log) => {
  test('is reported as unfinished', () => {
    const unfinished = { log, ballot: 0, last: 0, commitPoint: 0, records: 3, exact: false };
    expect(reported(behind(log))).toEqual([unfinished]);
  });

  test.each([0, 1, 2, 3, 50])('is never served, with a crash after %i steps', (steps) => {
    const cluster = behind(log);
    cluster.deliver(viewOf(FOUNDED, lose(cluster, log), SERVERS), 1);
    for (let step = 0; step < steps; step += 1) cluster.step();
    restart(cluster, 2);
    adopt(cluster, { ...lose(cluster, log), epoch: FOUNDED + 2 });
    cluster.pass(5000);
    expect(cluster.run(1, cluster.set('a', 'new'))?.code).toBe(Code.Ok);
    restart(cluster, 3);
    cluster.pass(5000);
    expect(valuesOf(cluster)).toEqual(['new', null, null]);
  });
});
