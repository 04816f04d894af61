// Which servers clients should use: /readyz and gRPC health follow from it.
import { describe, expect, test } from '@jest/globals';

import type { Problem } from '../../../src/core/reports/problem.js';
import {
  bucketsBehind,
  exclusionOf,
  serviceOf,
  silenceOf,
  StartGate,
} from '../../../src/core/server/readiness.js';
import { MemberState, type View } from '../../../src/core/view/view.js';
import { Cluster } from '../cluster.js';
import { rowOf, viewOf } from '../views.js';

const ALL = [1, 2, 3];
const NONE = { no_primary: 0, comparing_log: 0, no_lease: 0, too_few_replicas: 0, disk_full: 0 };
const UNSERVED = { kind: 'led-buckets-unserved', buckets: 1, led: 1, servers: [] };

/** Three servers with one bucket; server 1 is its primary. */
function begin(view = viewOf(1, rowOf(1, ALL), ALL)): Cluster {
  const cluster = new Cluster(ALL);
  cluster.adopt(view);
  cluster.pass(2000);
  return cluster;
}

function withState(view: View, server: number, state: MemberState): View {
  const member = view.members.get(server)!;
  return { ...view, members: new Map(view.members).set(server, { ...member, state }) };
}

/** Each server's reasons not to be ready. */
function excluded(cluster: Cluster): string[] {
  return ALL.map((server) => exclusionOf(cluster.node(server).machine));
}

function limits(cluster: Cluster): readonly Problem[] {
  return serviceOf(cluster.node(1).machine, cluster.now).limits;
}

function unserved(cluster: Cluster): object[] {
  return ALL.map((server) => serviceOf(cluster.node(server).machine, cluster.now).unserved);
}

test('without a view leader, each server reports the buckets of a dead primary', () => {
  const cluster = begin();
  expect(unserved(cluster)).toEqual([NONE, NONE, NONE]);
  cluster.lost = ({ from, to }) => from === 1 || to === 1;
  cluster.pass(5000);
  const orphaned = { ...NONE, no_primary: 1 };
  expect(unserved(cluster)).toEqual([{ ...NONE, no_lease: 1 }, orphaned, orphaned]);
});

describe('a server is ready', () => {
  test('while it serves what it leads', () => {
    const cluster = begin();
    expect(serviceOf(cluster.node(1).machine, cluster.now)).toEqual({
      led: 1,
      unserved: NONE,
      limits: [],
    });
    expect(excluded(cluster)).toEqual(['', '', '']);
  });

  test('also when the death of another one closes its buckets', () => {
    const cluster = begin();
    cluster.lost = ({ from, to }) => from === 3 || to === 3;
    cluster.pass(5000);
    expect(limits(cluster)).toEqual([{ ...UNSERVED, name: 'no_lease', servers: [3] }]);
    expect(excluded(cluster)).toEqual(['', '', '']);
    const silence = ALL.map((server) => silenceOf(cluster.node(server).machine, cluster.now));
    expect(silence).toEqual([[], [], [{ kind: 'peers-unheard', servers: [1] }]]);
  });

  test('and reports nothing as closed while its replicas answer too late for a lease', () => {
    const cluster = begin();
    cluster.lost = ({ from, to }) => from === 3 || to === 3;
    cluster.pass(2 * cluster.node(1).machine.view.parameters.leaseMs);
    expect(serviceOf(cluster.node(1).machine, cluster.now)).toMatchObject({
      unserved: NONE,
      limits: [],
    });
  });

  test('also with too few copies for writes', () => {
    const cluster = begin(viewOf(1, rowOf(1, [1], ALL, 2), ALL));
    expect(limits(cluster)[0]).toEqual({ ...UNSERVED, name: 'too_few_replicas' });
    expect(unserved(cluster)).toEqual(ALL.map(() => ({ ...NONE, too_few_replicas: 1 })));
  });

  test('also with a full disk: reads and deletes continue', () => {
    const cluster = begin();
    cluster.node(1).machine.diskSpace.note(1, true);
    expect(limits(cluster)[0]).toEqual({ ...UNSERVED, name: 'disk_full', servers: [1] });
    expect(unserved(cluster)[0]).toEqual({ ...NONE, disk_full: 1 });
  });
});

describe('the next server may stop when all are ready (M3):', () => {
  const FOUR = [1, 2, 3, 4];
  const whole = viewOf(1, rowOf(1, ALL, ALL, 2), ALL);
  const lacking = viewOf(2, rowOf(2, [1, 2], ALL, 2), ALL);

  /** Returns the obstacle of a server with compared logs, after it has had these views. */
  function obstacleAfter(self: number, ...views: View[]): string | undefined {
    const { machine } = begin().node(1);
    const { running, lease, diskSpace } = machine;
    const facts = {
      self,
      running,
      lease,
      diskSpace,
      held: () => machine.held(),
      integrity: machine.integrity,
    };
    const gate = new StartGate();
    return views.map((view) => gate.obstacle({ ...facts, view })).at(-1);
  }

  test('a new server waits for the copies of a dead one, and the others stay ready', () => {
    const view = withState(viewOf(1, rowOf(1, [1, 2], ALL, 2), FOUR), 3, MemberState.Down);
    expect([1, 2, 4].map((server) => obstacleAfter(server, view))).toEqual([
      '',
      '',
      'it started, and 1 buckets (groups of keys) still need a copy, ' +
        'so it is not yet safe to stop another server',
    ]);
  });

  test('a server that restarts during a move waits for the copy that replaces its own', () => {
    const view = viewOf(1, { ...rowOf(1, [1, 2], [1, 2, 4], 2), before: ALL }, FOUR);
    expect(obstacleAfter(3, view)).toMatch(/need a copy/);
  });

  test('a running server waits for its copies again only if it was down or slow', () => {
    expect(obstacleAfter(3, whole, lacking)).toBe('');
    const down = withState(lacking, 3, MemberState.Down);
    expect(obstacleAfter(3, whole, down, lacking)).toMatch(/catch up/);
    const slowness = { epoch: 2, reporter: 1, lagMs: 200, othersMs: 1, strikes: 1, endedAtMs: 0 };
    const members = new Map(lacking.members).set(3, { ...lacking.members.get(3)!, slowness });
    expect(obstacleAfter(3, whole, { ...lacking, members })).toMatch(/^it is slow/);
  });
});

describe('a server is not ready', () => {
  test('when the view has it as down', () => {
    const cluster = begin(withState(viewOf(1, rowOf(1, [1, 2]), ALL), 3, MemberState.Down));
    expect(excluded(cluster)).toEqual([
      '',
      '',
      expect.stringMatching(/the view leader considers this server down: .* at host:3/),
    ]);
  });

  test('while it catches up with a copy that is missed, not with one that only moves', () => {
    const behind = (view: View): number => {
      const cluster = new Cluster(ALL);
      cluster.lost = () => true;
      cluster.adopt(view);
      return bucketsBehind(cluster.node(3).machine);
    };
    expect(behind(viewOf(1, rowOf(1, [1, 2], ALL), ALL))).toBe(1);
    expect(behind(viewOf(1, rowOf(1, [1, 2], [1, 3]), ALL))).toBe(0);
    // Nothing can be copied from a primary that is down.
    const view = withState(viewOf(1, rowOf(1, [1], ALL), ALL), 1, MemberState.Down);
    expect(behind(view)).toBe(0);
  });
});

test('a new server is not ready before it has its first view (M3)', () => {
  const { machine } = new Cluster(ALL).node(1);
  expect(new StartGate().obstacle(machine)).toBe(
    'it started, and has not yet received the cluster configuration',
  );
});
