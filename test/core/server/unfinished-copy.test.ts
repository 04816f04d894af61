// After an accepted loss, a log continues from an unfinished copy if there is no other (D6, M2).
import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import type { OrderedRequest } from '../../../src/core/common/ordered.js';
import { leaseRow, Row, spareRow } from '../../../src/core/ordered/rows.js';
import { Heartbeat, type HeldCopy } from '../../../src/core/protocol/messages.js';
import type { LogRow } from '../../../src/core/view/view.js';
import { type Cluster, Node, text, threeServers } from '../cluster.js';
import {
  ALL,
  asked,
  keysOf,
  ordered,
  PREFIX,
  put,
  read,
  settled,
  transaction,
} from '../ordered/namespace.js';
import { following, LOG, rowOf, viewOf } from '../views.js';

const SERVERS = [1, 2, 3];
const KEYS = ['a', 'b', 'c'];
const FOUNDED = 9;
/** Versions are as high as after earlier losses. */
const FLOOR = 2 ** 34;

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
  const { view } = cluster.node(1).machine;
  cluster.adopt({ ...view, epoch: 2, parameters: { ...view.parameters, versionFloor: FLOOR } });
  for (const key of KEYS) cluster.run(1, cluster.set(key, key));
  fallBehind(cluster, log, () => cluster.run(2, cluster.set('b', 'lost')));
  return cluster;
}

/** Servers 2 and 3 are lost. Returns the row that leaves the log to server 1. */
function lose(cluster: Cluster, log: number): LogRow {
  for (const server of [2, 3]) cluster.nodes.delete(server);
  cluster.lost = () => false;
  return { ...rowOf(FOUNDED, [1], [1, 2], 1), log, founded: FOUNDED };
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

  test('is served, gets higher versions, and is copied to a learner', () => {
    const cluster = behind(log);
    const row = lose(cluster, log);
    cluster.node(1).forgets = false;
    cluster.nodes.set(2, new Node(cluster, 2, 2));
    adopt(cluster, row);
    cluster.pass(5000);
    expect(valuesOf(cluster)).toEqual(KEYS);
    expect(cluster.run(1, cluster.set('d', 'd'))?.version).toBeGreaterThan(FLOOR + 2 ** 32);
    cluster.pass(500);
    expect(cluster.node(1).toLeaderMessages).toContainEqual(expect.objectContaining({ admit: 2 }));
    expect(cluster.node(2).store.buckets).toEqual(cluster.node(1).store.buckets);
  });

  test('does not apply a retry of a write that its records have (D4)', () => {
    const cluster = threeServers();
    const add = Object.assign(cluster.add('n', 1), { firstEpoch: 1 });
    expect(cluster.run(1, add)?.code).toBe(Code.Ok);
    fallBehind(cluster, log, () => cluster.run(2, cluster.set('b', 'lost')));
    adopt(cluster, lose(cluster, log));
    cluster.pass(5000);
    expect(cluster.run(1, add)?.code).toBe(log === LOG ? Code.Ok : Code.StaleEpoch);
    expect(text(cluster.run(1, cluster.get('n')))).toBe('1');
  });

  test.each([0, 1, 2, 3, 4])('survives a crash after %i steps, and later views', (steps) => {
    const cluster = behind(log);
    const row = { ...lose(cluster, log), target: [1] };
    cluster.deliver(viewOf(FOUNDED, row, SERVERS), 1);
    for (let step = 0; step < steps; step += 1) cluster.step();
    restart(cluster, 2);
    adopt(cluster, { ...row, epoch: FOUNDED + 2 });
    cluster.pass(5000);
    expect(cluster.run(1, cluster.set('a', 'new'))?.code).toBe(Code.Ok);
    restart(cluster, 3);
    cluster.pass(5000);
    expect(valuesOf(cluster)).toEqual(['new', 'b', 'c']);
  });

  test('is kept if its log is to end at once', () => {
    const cluster = behind(log);
    const row = lose(cluster, log);
    adopt(cluster, following([row], [{ ...row, log: LOG + 2, epoch: FOUNDED + 1 }])[0]!);
    cluster.pass(5000);
    expect(Array.from(cluster.node(1).machine.held().keys())).toEqual([LOG + 2]);
    expect(valuesOf(cluster)).toEqual(KEYS);
  });

  test('is not trusted on an old disk, if no loss was accepted', () => {
    const cluster = behind(log);
    adopt(cluster, { ...lose(cluster, log), founded: 0 });
    expect(cluster.node(1).store.counts(0).records).toBe(0);
  });

  test('gives way to a learner that is ahead of an old disk', () => {
    const cluster = behind(log);
    const row = { ...rowOf(FOUNDED, [2], [1, 2], 1), log, founded: FOUNDED };
    cluster.nodes.delete(3);
    cluster.node(2).forgets = false;
    cluster.lost = ({ from, to }) => from === 1 || to === 1;
    adopt(cluster, row, [2]);
    cluster.pass(2000);
    // Server 1 has become the only replica since, and returns with its disk from before the loss.
    adopt(cluster, { ...row, epoch: FOUNDED + 2, replicas: [1] }, [2]);
    cluster.lost = () => false;
    restart(cluster, 2);
    cluster.pass(5000);
    const handover = expect.objectContaining({ admit: 2, evict: 1 });
    expect(cluster.node(1).toLeaderMessages).toContainEqual(handover);
  });
});

describe('an ordered namespace in an unfinished copy', () => {
  const LARGE = 'x'.repeat(2000);
  const isRow = (kind: string) => (key: string) => key.startsWith(PREFIX + kind);

  test.each<[string, (key: string) => boolean, string[], string[]]>([
    ['nothing', () => false, ['held', 'large', 'plain'], ['large', 'plain']],
    ['its state', isRow(Row.state), ['held', 'large', 'plain'], ['large', 'plain']],
    ['its history', isRow(Row.block), ['held', 'large', 'plain'], ['large', 'plain']],
    ['the keys of a lease', isRow(Row.held), ['held', 'large', 'plain'], ['large', 'plain']],
    ['a lease', isRow(leaseRow(7)), ['large', 'plain'], ['large', 'plain']],
    ['a large value', isRow(Row.value), ['held', 'plain'], ['plain']],
    ['a key of a lease', isRow('held'), ['large', 'plain'], ['large', 'plain']],
  ])('works if it lacks %s', (_, isMissing, kept, unleased) => {
    const cluster = ordered();
    const ask = (request: OrderedRequest) => settled(cluster, asked(request));
    ask({ type: 'grant', lease: 7, ttlMs: 600_000 });
    for (const step of [put('held', 'v', 7), put('large', LARGE), put('plain', 'v')]) {
      ask(transaction([step]));
    }
    let lost = 0;
    fallBehind(cluster, LOG, () => {
      lost = cluster.run(2, asked(transaction([put('lost', 'v')])))!.ordered!.revision;
    });
    const { store } = cluster.node(1);
    for (const key of store.buckets.get(0)!.keys()) if (isMissing(key)) store.remove(0, key);
    adopt(cluster, lose(cluster, LOG));
    cluster.pass(5000);
    const rows = [Row.state, spareRow(Row.state)].map((name) => store.get(0, PREFIX + name)?.value);
    expect(rows[1]).toEqual(rows[0]);
    // A replay must not bring the former rows back.
    restart(cluster, 2);
    cluster.pass(5000);
    expect(keysOf(ask(read()))).toEqual(kept);
    ask({ type: 'revoke', lease: 7 });
    expect(keysOf(ask(read()))).toEqual(unleased);
    const { revision } = ask(transaction([put('plain', 'new')]))!.ordered!;
    expect(revision).toBeGreaterThan(lost);
    expect(ask(read(ALL, lost - 1))?.code).toBe(Code.Compacted);
    const watch = (after: number) =>
      ask({ type: 'changes', range: ALL, after, waitMs: 0, previous: true });
    expect(watch(lost)?.code).toBe(Code.Compacted);
    expect(watch(revision - 1)?.ordered?.changes).toMatchObject([
      { revision, previous: [{ key: 'plain' }] },
    ]);
    ask({ type: 'compact', revision });
    cluster.pass(2000);
    expect(cluster.node(1).alarms).toEqual([]);
  });
});
