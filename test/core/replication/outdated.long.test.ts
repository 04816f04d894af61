// Servers whose disks return older neither serve nor destroy what others have (D2).
import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { joined, lacks, termOf } from '../../../src/core/view/terms.js';
import type { LogRow, View } from '../../../src/core/view/view.js';
import { Cluster, type Packet, text } from '../cluster.js';
import { LOG, rowOf, viewOf } from '../views.js';

const ALL = [1, 2, 3];

function view(epoch: number, row: LogRow, members = ALL): View {
  const plain = viewOf(epoch, row, members);
  return { ...plain, parameters: { ...plain.parameters, protocol: 2 } };
}

function reportOf(cluster: Cluster, server: number) {
  return cluster.node(server).toLeaderMessages.findLast((one) => one.type === 'heartbeat')!;
}

/** Three servers write "old" and "new". Then all restart, and these lack the second write. */
function restored(...servers: number[]) {
  const cluster = new Cluster(ALL);
  cluster.adopt(view(1, rowOf(1, ALL)));
  cluster.pass(1000);
  cluster.run(1, cluster.set('k', 'old'));
  const snapshots = servers.map((server) => [...cluster.node(server).log]);
  cluster.run(1, cluster.set('k', 'new'));
  cluster.pass(1000);
  const [mark] = reportOf(cluster, 1).marks;
  for (const [at, server] of servers.entries()) cluster.node(server).log = snapshots[at]!;
  cluster.lost = () => true;
  for (const server of ALL) cluster.restart(server, 2);
  cluster.settle();
  return { cluster, mark };
}

function without(cluster: Cluster, absent: number): void {
  cluster.lost = ({ from, to }) => from === absent || to === absent;
}

describe('a copy that lacks the mark', () => {
  test.each([[[1, 2]], [[1]]])('does not serve in the set %j, after any time or start', (set) => {
    const { cluster, mark } = restored(1, 2);
    without(cluster, 3);
    for (const incarnation of [3, 4]) {
      cluster.adopt(view(incarnation, { ...rowOf(2, set, ALL), mark }), [1, 2]);
      cluster.pass(25_000);
      const read = cluster.submit(1, cluster.get('k'));
      cluster.pass(1000);
      expect(cluster.results.get(read)?.code).not.toBe(Code.Ok);
      expect(reportOf(cluster, 1)).toMatchObject({ outdated: [LOG], marks: [] });
      cluster.restart(1, incarnation);
    }
  });

  test('serves when it has fetched the entries from a sound replica', () => {
    const { cluster, mark } = restored(1, 2);
    cluster.lost = () => false;
    cluster.adopt(view(2, { ...rowOf(1, ALL), mark }));
    cluster.pass(2000);
    expect(text(cluster.run(1, cluster.get('k')))).toBe('new');
    expect(reportOf(cluster, 2).outdated).toEqual([]);
  });

  test('stops serving when the mark arrives, although it has written more since', () => {
    const { cluster, mark } = restored(...ALL);
    cluster.lost = () => false;
    cluster.pass(2000);
    for (const value of ['a', 'b'])
      expect(cluster.run(1, cluster.set('l', value))?.code).toBe(Code.Ok);
    cluster.adopt(view(2, { ...rowOf(1, ALL), mark }));
    cluster.pass(1000);
    expect(ALL.map((server) => reportOf(cluster, server).outdated)).toEqual([[LOG], [LOG], [LOG]]);
  });
});

describe('a server with a write that the replicas lack', () => {
  function diverged(): Cluster {
    const { cluster } = restored(1, 2);
    without(cluster, 3);
    cluster.adopt(view(2, rowOf(2, [1, 2], ALL)), [1, 2]);
    cluster.pass(2000);
    expect(text(cluster.run(1, cluster.get('k')))).toBe('old');
    for (const value of ['a', 'b']) cluster.run(1, cluster.set('l', value));
    cluster.lost = () => false;
    return cluster;
  }

  function expectKept(cluster: Cluster): void {
    cluster.pass(3000);
    expect(reportOf(cluster, 3).keptBuckets).toBe(1);
    expect(Buffer.from(cluster.node(3).store.get(0, 'k')!.value).toString()).toContain('new');
    expect(cluster.run(1, cluster.set('m', 'v'))?.code).toBe(Code.Ok);
  }

  test('keeps its copy as a learner, also without the entries and after a start', () => {
    const cluster = diverged();
    for (const node of cluster.nodes.values()) node.forgets = true;
    cluster.register();
    expectKept(cluster);
    cluster.restart(3, 3);
    cluster.register();
    expectKept(cluster);
  });

  test('keeps its copy after it was replaced', () => {
    const cluster = diverged();
    cluster.adopt(view(3, rowOf(3, [1, 2])));
    cluster.pass(20_000);
    expectKept(cluster);
  });

  test('keeps its copy of a log that others have succeeded', () => {
    const cluster = diverged();
    const next = { ...rowOf(3, [1, 2], ALL), log: LOG + 1 };
    const ending = [{ log: LOG, buckets: [0], target: ALL }];
    cluster.adopt(view(3, { ...next, ending }), [1, 2]);
    cluster.pass(1000);
    cluster.adopt(view(4, next));
    expectKept(cluster);
  });

  test('is copied again when an operator has given the write up', () => {
    const cluster = diverged();
    cluster.register();
    expectKept(cluster);
    const plain = view(3, rowOf(3, [1, 2], ALL));
    const members = new Map(plain.members).set(3, { ...plain.members.get(3)!, resumedIn: 3 });
    cluster.adopt({ ...plain, members });
    cluster.pass(3000);
    expect(reportOf(cluster, 3).keptBuckets).toBe(0);
    expect(cluster.node(3).store.buckets).toEqual(cluster.node(1).store.buckets);
  });
});

describe('a message that later writes have overtaken is no evidence', () => {
  /** Server 3 learns in epoch 2. Messages to it of this type are also kept, to arrive again. */
  function learning(type: string) {
    const cluster = new Cluster(ALL);
    const late: Packet[] = [];
    cluster.lost = (sent) => {
      if (sent.message.type === type && sent.to === 3) late.push(sent);
      return false;
    };
    cluster.adopt(view(1, rowOf(1, ALL)));
    cluster.pass(1000);
    const learn = (epoch: number): void => {
      cluster.adopt(view(epoch, rowOf(epoch, [1, 2], ALL)));
      cluster.pass(1000);
      for (const value of ['a', 'b']) cluster.run(1, cluster.set('k', value));
      cluster.pass(1000);
    };
    const expectNoEvidence = (): void => {
      expect(late).not.toEqual([]);
      for (const { from, message } of late.splice(0)) cluster.node(from).send(3, message);
      cluster.pass(1000);
      expect(reportOf(cluster, 3).keptBuckets).toBe(0);
    };
    learn(2);
    return { cluster, learn, expectNoEvidence };
  }

  test('a probe', () => {
    learning('learnProbe').expectNoEvidence();
  });

  test('an answer to a former request for terms', () => {
    const { cluster, learn, expectNoEvidence } = learning('termsAnswer');
    const replace = (epoch: number): void => {
      cluster.adopt(view(epoch, rowOf(epoch, [1, 2])));
      cluster.pass(25_000);
    };
    replace(3);
    learn(4);
    cluster.lost = ({ message }) => message.type === 'termsRequest';
    replace(5);
    expectNoEvidence();
  });
});

test('a server whose last entry was never committed keeps nothing', () => {
  const cluster = new Cluster(ALL);
  cluster.adopt(view(1, rowOf(1, ALL)));
  cluster.pass(1000);
  cluster.run(1, cluster.set('k', 'a'));
  without(cluster, 1);
  cluster.run(1, cluster.set('k', 'b'));
  cluster.pass(1000);
  for (const server of ALL) cluster.restart(server, 2);
  cluster.adopt(view(2, rowOf(2, [2, 3], ALL)), [2, 3]);
  cluster.pass(2000);
  cluster.lost = () => false;
  cluster.register();
  cluster.pass(3000);
  expect(reportOf(cluster, 1).keptBuckets).toBe(0);
  expect(cluster.node(1).store.buckets).toEqual(cluster.node(2).store.buckets);
});

describe('terms', () => {
  const terms = [termOf(1, 10, 5), { ...termOf(1, 30, 9), beganMs: 700 }];

  test.each([
    ['an entry of an earlier term', termOf(1, 10, 5), false],
    ['an entry beyond the end of its term', termOf(1, 10, 6), true],
    ['a term that they skip', termOf(1, 20, 6), true],
    ['a later term', termOf(1, 40, 7), true],
    ['a ballot that was repeated', { ...termOf(1, 30, 7), beganMs: 2100 }, true],
    ['a term that they have forgotten', termOf(1, 5, 2), false],
  ])('lack %s: %j, %s', (_, term, isLacking) => {
    expect(lacks(terms, term)).toBe(isLacking);
  });

  test('of merged logs judge nothing that one of these has forgotten', () => {
    const merged = joined([terms, [termOf(2, 25, 100)]]);
    expect(lacks(merged, termOf(2, 20, 50))).toBe(false);
    expect(lacks(merged, termOf(2, 25, 101))).toBe(true);
  });
});
