import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { ChangePhase, MemberState, NO_CHANGE } from '../../../src/core/view/view.js';
import { Node, text, threeServers } from '../cluster.js';
import { LOG, rowOf, viewOf } from '../views.js';

describe('catch-up', () => {
  test('a learner gets a snapshot and the tail, and is proposed when it is in sync', () => {
    const cluster = threeServers();
    for (let index = 0; index < 300; index += 1) cluster.run(1, cluster.set(`k${index}`, 'v'));
    cluster.nodes.set(4, new Node(cluster, 4, 1));
    cluster.adopt(viewOf(2, rowOf(1, [1, 2, 3], [4, 2, 3]), [1, 2, 3, 4]));
    cluster.pass(500);
    const proposals = cluster
      .node(1)
      .toLeaderMessages.filter((message) => message.type === 'reconfigure');
    expect(proposals[0]).toMatchObject({ log: LOG, bucketEpoch: 1, admit: 4, recordsSent: 300 });
    cluster.adopt(viewOf(3, rowOf(3, [4, 2, 3]), [1, 2, 3, 4]));
    expect(text(cluster.run(2, cluster.get('k299')))).toBe('v');
    expect(cluster.run(2, cluster.get('k7'))?.server).toBe(4);
    // The former holder gives its copy up.
    cluster.pass(300);
    expect(cluster.node(1).store.buckets.size).toBe(0);
  });

  test('a learner stops reporting to a primary that was removed (M1)', () => {
    const cluster = threeServers();
    cluster.run(1, cluster.set('k', 'v'));
    cluster.nodes.set(4, new Node(cluster, 4, 1));
    cluster.adopt(viewOf(2, rowOf(1, [1, 2, 3], [1, 2, 3, 4]), [1, 2, 3, 4]));
    cluster.pass(500);
    let reports = 0;
    // The probes of the next primary do not arrive.
    cluster.lost = ({ to, message }) => {
      if (to === 1 && message.type === 'copyProgress') reports += 1;
      return to === 1 || to === 4;
    };
    cluster.pass(500);
    expect(reports).toBeGreaterThan(0);
    const next = viewOf(3, rowOf(3, [2, 3], [2, 3, 4]), [1, 2, 3, 4]);
    const removed = { ...next.members.get(1)!, state: MemberState.Replaced, givenUp: 3 };
    cluster.adopt({ ...next, members: new Map(next.members).set(1, removed) }, [2, 3, 4]);
    reports = 0;
    cluster.pass(2000);
    expect(reports).toBe(0);
  });

  test('one that may be admitted already is not emptied: proposals are voided first (D2)', () => {
    const cluster = threeServers();
    for (const node of cluster.nodes.values()) node.forgets = true;
    for (let index = 0; index < 20; index += 1) cluster.run(1, cluster.set(`k${index}`, 'v'));
    cluster.nodes.set(4, new Node(cluster, 4, 1));
    const moving = viewOf(2, rowOf(1, [1, 2, 3], [4, 2, 3]), [1, 2, 3, 4]);
    cluster.adopt(moving);
    cluster.pass(500);
    // It was proposed. It starts again, and knows less of what is committed than the primary, whose
    // log does not reach back (here it never does).
    const sent = cluster.node(1).toLeaderMessages;
    const proposals = sent.filter((message) => message.type === 'reconfigure');
    expect(proposals.at(-1)).toMatchObject({ admit: 4 });
    cluster.run(1, cluster.set('k0', 'w'));
    cluster.lost = ({ to }) => to === 4;
    cluster.submit(1, cluster.set('k1', 'w'));
    cluster.pass(100);
    const held = cluster.node(4).log.length;
    cluster.restart(4, 2);
    cluster.restart(1, 2);
    cluster.lost = () => false;
    cluster.pass(1500);
    const asked = cluster
      .node(1)
      .toLeaderMessages.filter((message) => message.type === 'reconfigure');
    expect(asked[0]).toMatchObject({ admit: 0, bucketEpoch: 1 });
    expect(cluster.node(4).log.slice(held)).toEqual([]);
    // With the new bucket epoch it gets its snapshot.
    cluster.adopt(viewOf(3, rowOf(3, [1, 2, 3], [4, 2, 3]), [1, 2, 3, 4]));
    cluster.pass(1500);
    const last = cluster
      .node(1)
      .toLeaderMessages.findLast((message) => message.type === 'reconfigure');
    expect(last).toMatchObject({ admit: 4, bucketEpoch: 3 });
  });

  test('what is only to be moved waits while that is counted, or paused', () => {
    const cluster = threeServers();
    for (let index = 0; index < 20; index += 1) cluster.run(1, cluster.set(`k${index}`, 'v'));
    cluster.nodes.set(4, new Node(cluster, 4, 1));
    const moving = viewOf(2, rowOf(1, [1, 2, 3], [4, 2, 3]), [1, 2, 3, 4]);
    const change = { ...NO_CHANGE, number: 2, planned: 2, phase: ChangePhase.Prime };
    cluster.adopt({ ...moving, change });
    cluster.pass(1000);
    const received = (): unknown[] =>
      cluster.node(4).log.filter(({ type }) => type === 'entries' || type === 'installed');
    expect(received()).toEqual([]);
    const vectors = cluster.node(1).toLeaderMessages.filter(({ type }) => type === 'heartbeat');
    const counted = { to: 4, recordsPlanned: 20, recordsSent: 0 };
    expect(vectors.at(-1)).toMatchObject({ epoch: 2, transfers: [counted] });
    const started = { ...moving, epoch: 3, change: { ...change, phase: ChangePhase.Move } };
    const parameters = { ...moving.parameters, rebalancePaused: true };
    cluster.adopt({ ...started, parameters });
    cluster.pass(1000);
    expect(received()).toEqual([]);
    cluster.adopt({ ...started, epoch: 4 });
    cluster.pass(1000);
    const last = cluster.node(1).toLeaderMessages.findLast(({ type }) => type === 'reconfigure');
    expect(last).toMatchObject({ admit: 4, recordsSent: 20, recordsTaken: 20 });
  });

  test('one that counts is caught up although rebalancing is paused: writes wait for it', () => {
    const cluster = threeServers();
    for (let index = 0; index < 20; index += 1) cluster.run(1, cluster.set(`k${index}`, 'v'));
    cluster.nodes.set(4, new Node(cluster, 4, 1));
    const moving = viewOf(2, rowOf(1, [1, 2, 3], [4, 2, 3]), [1, 2, 3, 4]);
    cluster.adopt(moving);
    cluster.pass(500);
    const parameters = { ...moving.parameters, rebalancePaused: true };
    cluster.adopt({ ...moving, epoch: 3, parameters });
    // A restarted primary cannot know whether it proposed the learner.
    cluster.restart(1, 2);
    const request = cluster.submit(1, cluster.set('k', 'b'));
    cluster.pass(3000);
    expect(cluster.results.get(request)?.code).toBe(Code.Ok);
  });

  test('a learner that counts is waited for before anything commits', () => {
    const cluster = threeServers();
    cluster.run(1, cluster.set('k', 'a'));
    cluster.nodes.set(4, new Node(cluster, 4, 1));
    cluster.adopt(viewOf(2, rowOf(1, [1, 2, 3], [4, 2, 3]), [1, 2, 3, 4]));
    cluster.pass(500);
    cluster.lost = ({ to }) => to === 4;
    const request = cluster.submit(1, cluster.set('k', 'b'));
    cluster.pass(300);
    expect(cluster.results.get(request)).toBeUndefined();
  });
});
