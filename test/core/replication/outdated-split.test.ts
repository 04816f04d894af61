// A split beside servers that are outdated, or that have left (D2, D6, M1).
import { expect, test } from '@jest/globals';

import { makeBallot } from '../../../src/core/common/ids.js';
import { runningLogs } from '../../../src/core/view/log-layout.js';
import type { LogRow, View } from '../../../src/core/view/view.js';
import { Cluster, text } from '../cluster.js';
import { following, LOG, rowOf, viewOf, withBuckets } from '../views.js';

const ALL = [1, 2, 3];
const WHOLE = withBuckets(rowOf(1, [1, 2], ALL), [0, 1]);

function view(epoch: number, rows: readonly LogRow[]): View {
  const plain = viewOf(epoch, rows, ALL);
  return { ...plain, parameters: { ...plain.parameters, protocol: 2 } };
}

function splitting(epoch: number, row: LogRow): View {
  const parts = [0, 1].map((at) => ({ ...withBuckets(row, [at]), log: LOG + 10 + at }));
  return view(epoch, following([WHOLE], parts));
}

test('replicas that lack the end of a split log wait for an operator, and then serve their copy', () => {
  const cluster = new Cluster(ALL);
  cluster.adopt(view(1, [WHOLE]));
  cluster.pass(1000);
  cluster.run(1, cluster.set('a', 'old'));
  cluster.pass(1000);
  // Only a learner shows that the new logs have begun.
  const position = { after: 0, appliedBallot: 0, last: 0, lastBallot: 0 };
  const message = {
    type: 'tailRequest',
    log: LOG + 11,
    ballot: makeBallot(2, 1),
    ...position,
  } as const;
  const showNewLog = (): void => void cluster.packets.push({ from: 3, to: 2, message });
  cluster.lost = (packet) => packet.message !== message;
  cluster.adopt(splitting(2, rowOf(2, [1, 2])), [2]);
  showNewLog();
  cluster.pass(2000);
  const report = cluster.node(2).toLeaderMessages.findLast((one) => one.type === 'heartbeat');
  expect(report).toMatchObject({ outdated: [LOG + 10, LOG + 11] });

  cluster.lost = () => false;
  cluster.deliver(splitting(3, { ...rowOf(3, [2]), founded: 3 }), 2);
  showNewLog();
  cluster.pass(3000);
  expect(text(cluster.run(2, cluster.get('a')))).toBe('old');
});

test('a log that is being split drops a learner that was removed', () => {
  const { members, ...rest } = splitting(2, rowOf(2, [1, 2]));
  const removed = new Map(members).set(3, { ...members.get(3)!, givenUp: 2 });
  const targets = [members, removed].map((all) => {
    return runningLogs({ ...rest, members: all }, () => false).logs.get(LOG)?.target;
  });
  expect(targets).toEqual([ALL, [1, 2]]);
});
