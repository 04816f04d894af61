// Servers that report to the view leader and cannot be reached (V5, D6).
import { describe, expect, test } from '@jest/globals';

import type { Heartbeat } from '../../../src/core/protocol/messages.js';
import { type LogRow, MemberState } from '../../../src/core/view/view.js';
import { Cluster } from '../cluster.js';
import { rowOf, viewOf } from '../views.js';
import { founded, LeaderHarness } from '../leader-harness.js';

/** The port of `server` refuses connections: it hears no server, and its primaries do not hear it. */
function deafen(harness: LeaderHarness, server: number): void {
  harness.refusing.add(server);
  for (const other of harness.alive.keys()) {
    if (other !== server) harness.unheard.set(other, [server]);
  }
  harness.unheard.set(
    server,
    Array.from(harness.alive.keys()).filter((other) => other !== server),
  );
}

/** It answers again. */
function heal(harness: LeaderHarness, server: number): void {
  harness.refusing.delete(server);
  harness.unheard.clear();
}

function holds(harness: LeaderHarness, server: number): boolean {
  return harness.view.rows.some(({ replicas }) => replicas.includes(server));
}

describe('a server whose port refuses connections', () => {
  test('leaves the write path soon, and comes back when its port answers', () => {
    const harness = founded(4);
    deafen(harness, 2);
    harness.pass(1500);
    expect(harness.state(2)).toBe(MemberState.Down);
    expect(holds(harness, 2)).toBe(false);
    expect(harness.view.rows.every(({ replicas }) => replicas.length >= 2)).toBe(true);
    expect(harness.problem('server-unreachable')).toMatchObject({
      server: 2,
      isOut: true,
      why: 'connection refused',
    });
    const { epoch } = harness.view;
    harness.pass(10_000);
    expect(harness.view.epoch).toBe(epoch);

    heal(harness, 2);
    harness.pass(500);
    expect(harness.state(2)).toBe(MemberState.Up);
    harness.admitAll();
    harness.pass(500);
    expect(harness.view.rows.every(({ replicas }) => replicas.length === 3)).toBe(true);
    expect(harness.problems).toEqual([]);
  });

  test('receives the reason, for its log, now and then', () => {
    const harness = founded(4);
    deafen(harness, 2);
    harness.pass(12_000);
    const notices = harness.sent.filter(({ message }) => message.type === 'notice');
    expect(notices).toHaveLength(2);
    expect(notices[0]).toMatchObject({
      to: 2,
      message: { message: expect.stringMatching(/cannot connect to this server at host:2/) },
    });
  });

  test.each([1, 2])('is the one that leaves a set of two: server %d', (deaf) => {
    const harness = new LeaderHarness(null, { replicaCount: 2 });
    harness.register(1);
    harness.register(2);
    harness.pass(1000);
    deafen(harness, deaf);
    harness.pass(1500);
    const other = 3 - deaf;
    expect(harness.view.rows.map(({ replicas }) => replicas.join())).toEqual(
      harness.view.rows.map(() => String(other)),
    );
  });

  test('is replaced in the end, and gets data again when it can be reached', () => {
    const harness = founded(4);
    deafen(harness, 2);
    harness.pass(33_000);
    expect(harness.state(2)).toBe(MemberState.Replaced);
    expect(harness.view.rows.some(({ target }) => target.includes(2))).toBe(false);
    // No other server works with it any more.
    harness.unheard.clear();
    harness.pass(10_000);
    expect(harness.state(2)).toBe(MemberState.Replaced);
    heal(harness, 2);
    harness.pass(1000);
    expect(harness.view.rows.some(({ target }) => target.includes(2))).toBe(true);
  });

  test('keeps what only it has, and the status says so (D6)', () => {
    const harness = new LeaderHarness(null, { replicaCount: 1, minInSync: 1 });
    for (const server of [1, 2, 3]) harness.register(server);
    harness.pass(1000);
    const { rows } = harness.view;
    harness.refusing.add(2);
    harness.pass(8000);
    expect(harness.view.rows).toEqual(rows);
    expect(harness.problem('server-unreachable')).toMatchObject({
      server: 2,
      isOut: false,
      allBuckets: 32,
    });
    expect(harness.problem('server-unreachable')?.buckets).toBeGreaterThan(0);
  });

  test('stays out when another view leader process takes over', () => {
    const harness = founded(4);
    deafen(harness, 2);
    harness.pass(3000);
    const again = harness.restart();
    for (const server of [1, 2, 3, 4]) again.register(server, { clusterId: 'cluster' });
    deafen(again, 2);
    again.pass(3000);
    expect(again.state(2)).toBe(MemberState.Down);
    expect(holds(again, 2)).toBe(false);
  });
});

describe('a server that only the view leader cannot reach', () => {
  test('is kept, and the status says so', () => {
    const harness = founded(4);
    const before = harness.view;
    harness.refusing.add(2);
    harness.pass(20_000);
    expect(harness.view).toBe(before);
    expect(harness.problem('server-unreachable')).toMatchObject({ server: 2, isOut: false });
  });

  test('comes back after a restart as before', () => {
    const harness = founded(4);
    harness.refusing.add(2);
    harness.alive.delete(2);
    harness.pass(3000);
    expect(harness.state(2)).toBe(MemberState.Down);
    // The others say so as long as it was away.
    for (const other of [1, 3, 4]) harness.unheard.set(other, [2]);
    harness.pass(3000);
    harness.register(2, { incarnation: 2 });
    harness.unheard.clear();
    harness.pass(10_000);
    expect(harness.state(2)).toBe(MemberState.Up);
  });

  test('is kept when one of its links is cut, too', () => {
    const harness = founded(4);
    harness.refusing.add(2);
    harness.unheard.set(2, [1]);
    harness.pass(10_000);
    expect(harness.state(2)).toBe(MemberState.Up);
    expect(holds(harness, 2)).toBe(true);
  });
});

describe('a new server that cannot be reached', () => {
  test('is given no data, and receives the reason; it gets some when it can be', () => {
    const harness = founded(3);
    harness.refusing.add(4);
    harness.register(4);
    harness.pass(5000);
    expect(harness.view.rows.some(({ target }) => target.includes(4))).toBe(false);
    expect(harness.problem('server-unreachable')).toMatchObject({ server: 4, isOut: true });
    expect(harness.sent.at(-1)).toMatchObject({ to: 4, message: { type: 'notice' } });
    harness.refusing.delete(4);
    harness.pass(1000);
    expect(harness.view.rows.some(({ target }) => target.includes(4))).toBe(true);
    expect(harness.problems).toEqual([]);
  });

  test('founds no cluster', () => {
    const harness = new LeaderHarness();
    for (const server of [1, 2]) {
      harness.refusing.add(server);
      harness.register(server);
    }
    harness.pass(5000);
    expect(harness.view.rows).toEqual([]);
    harness.register(3);
    harness.pass(1000);
    expect(harness.view.rows.every(({ target }) => target.join() === '3')).toBe(true);
  });

  test('is taken all the same by a view leader that reaches no server', () => {
    const harness = founded(3);
    for (const server of [1, 2, 3, 4]) harness.refusing.add(server);
    harness.pass(6000);
    harness.register(4);
    harness.pass(3000);
    expect(harness.view.rows.some(({ target }) => target.includes(4))).toBe(true);
  });
});

test('a cut link leaves a set to one server only at a heartbeat of that server (D2)', () => {
  const harness = founded(2, { minInSync: 1 });
  const { leader } = harness;
  const sets = (): string[] => {
    leader.flush(harness.now, harness.now, harness);
    return harness.view.rows.map(({ replicas }) => replicas.join());
  };
  harness.unheard.set(1, [2]);
  harness.unheard.set(2, [1]);
  for (let round = 0; round < 200; round += 1) {
    harness.now += 50;
    for (const server of [1, 2]) harness.beat(server, 1);
    const before = sets();
    // Both servers may have died since their heartbeats.
    leader.tick(harness.now, harness.now);
    expect(sets()).toEqual(before);
  }
  expect(sets().filter((set) => set.includes(','))).toEqual([]);
});

describe.each([4, 5])('a link between two of %d servers that stays cut', (servers) => {
  const pairs = [1, 2, 3, 4].flatMap((one) => [1, 2, 3, 4].slice(one).map((other) => [one, other]));

  /** True if the two ends exchange beacons for this log. */
  const spans = ({ replicas, target }: LogRow, ends: readonly number[]): boolean =>
    ends.includes(replicas[0]!) && ends.every((end) => target.includes(end));

  /** Returns the ends that lead a log. They report the link only while they exchange beacons. */
  function passCut(harness: LeaderHarness, ends: readonly number[], forMs: number): number[] {
    const [one = 0, other = 0] = ends;
    for (let ms = 0; ms < forMs; ms += 100) {
      const arePeers = harness.logs().some((row) => spans(row, ends));
      harness.unheard.set(one, arePeers ? [other] : []).set(other, arePeers ? [one] : []);
      for (const row of harness.logs()) if (!spans(row, ends)) harness.admit(row);
      harness.pass(100);
    }
    return ends.filter((end) => harness.logs().some(({ replicas }) => replicas[0] === end));
  }

  test.each(pairs)('leaves one of %d and %d as a primary, if they report it', (...ends) => {
    const harness = founded(servers);
    const primaries = (): unknown[] => harness.view.rows.map(({ replicas }) => replicas[0]);
    const planned = primaries();
    // Among five servers, some exchange no beacons, so no server reports their link.
    const isReported = servers === 4 || harness.logs().some((row) => spans(row, ends));
    expect(passCut(harness, ends, 4000)).toHaveLength(isReported ? 1 : 2);
    const { epoch } = harness.view;
    passCut(harness, ends, 10_000);
    expect(harness.view.epoch).toBe(epoch);
    expect(harness.view.rows.every(({ replicas }) => replicas.length >= 2)).toBe(true);

    harness.unheard.clear();
    harness.finish();
    expect(primaries()).toEqual(planned);
  });
});

test('a server reports a cut link although epochs come more often than every two leases', () => {
  const cluster = new Cluster([1, 2, 3]);
  const view = (epoch: number): ReturnType<typeof viewOf> => ({
    ...viewOf(epoch, rowOf(1, [1, 2, 3]), [1, 2, 3]),
    epoch,
  });
  cluster.adopt(view(1));
  cluster.pass(2000);
  const unheard = (server: number): readonly number[] => {
    const beats = cluster.node(server).toLeaderMessages;
    return (beats.findLast(({ type }) => type === 'heartbeat') as Heartbeat).unheard;
  };
  expect([unheard(1), unheard(2), unheard(3)]).toEqual([[], [], []]);
  cluster.lost = ({ from, to }) => from + to === 4;
  for (let epoch = 2; epoch < 12; epoch += 1) {
    cluster.adopt(view(epoch));
    cluster.pass(500);
  }
  expect([unheard(1), unheard(2), unheard(3)]).toEqual([[3], [], [1]]);
});

test('stalls of the view leader do not keep an unreachable server from being replaced', () => {
  const harness = founded(4);
  deafen(harness, 2);
  for (let round = 0; round < 5; round += 1) {
    harness.pass(10_000);
    harness.stall(2000);
  }
  harness.pass(100);
  expect(harness.state(2)).toBe(MemberState.Replaced);
});

describe.each([1, 2])('server %d of a set of two reports the other one as slow', (reporter) => {
  const other = 3 - reporter;

  /** Returns the replica sets after `forMs`. */
  function setsAfterReport(harness: LeaderHarness, forMs: number): Set<string> {
    const evidence = { lagMs: 80, othersMs: 2, keptUpMs: 0 };
    const report = { server: other, epoch: harness.view.epoch, ...evidence };
    harness.leader.step(reporter, { type: 'paceReport', ...report }, harness.now, harness);
    harness.pass(forMs);
    return new Set(harness.view.rows.map(({ replicas }) => replicas.join()));
  }

  const pair = (): LeaderHarness => founded(2, { replicaCount: 2, minInSync: 1, slowAfterMs: 40 });

  test('and continues alone at once', () => {
    expect(setsAfterReport(pair(), 50)).toEqual(new Set([String(reporter)]));
  });

  test('and leaves the set itself if it is deaf', () => {
    const harness = pair();
    deafen(harness, reporter);
    expect(setsAfterReport(harness, 3000)).toEqual(new Set([String(other)]));
  });
});
