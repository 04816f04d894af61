// A primary reports the logs in which writes wait and nothing is committed (U4).
import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { ConditionKind, Operation } from '../../../src/core/common/operation.js';
import type { CommitStall } from '../../../src/core/protocol/commit-stall.js';
import { bucketOf } from '../../../src/core/view/key-location.js';
import { Cluster, threeServers } from '../cluster.js';
import { two, write } from '../transactions/two-logs.js';
import { following, rowOf, viewOf, withBuckets } from '../views.js';

const ALL = [1, 2, 3];

/** Returns what each heartbeat of server 1 has reported. */
function reports(cluster: Cluster): (CommitStall | null)[] {
  return cluster.node(1).toLeaderMessages.flatMap((one) => {
    return one.type === 'heartbeat' ? [one.stall] : [];
  });
}

function hasReported(cluster: Cluster): boolean {
  return reports(cluster).some((stall) => stall !== null);
}

/** Loses the entries for these servers. Beacons still arrive, so the primary keeps its lease. */
function loseEntries(cluster: Cluster, ...servers: number[]): void {
  cluster.lost = ({ to, message }) => message.type === 'prepare' && servers.includes(to);
}

/** Returns three servers whose scrub logs no entries, so that only the test does. */
function open(): Cluster {
  const cluster = threeServers();
  Object.assign(cluster.node(1).machine.settings, { digestEveryMs: Infinity });
  return cluster;
}

/** Returns a cluster whose log parks all writes, because it has too few replicas. */
function closed(): Cluster {
  const cluster = new Cluster(ALL);
  cluster.adopt(viewOf(1, rowOf(1, [1], [1], 2), ALL));
  cluster.pass(1000);
  return cluster;
}

describe('a stall is reported', () => {
  test.each([[[3]], [[2, 3]]])('while entries do not reach servers %j', (awaited) => {
    const cluster = open();
    loseEntries(cluster, ...awaited);
    cluster.run(1, cluster.set('k', 'v'));
    cluster.pass(9000);
    expect(hasReported(cluster)).toBe(false);
    cluster.pass(3000);
    expect(cluster.run(1, cluster.get('k'))?.code).toBe(Code.Ok);
    expect(reports(cluster).at(-1)).toMatchObject({ buckets: [0], awaited });
    expect(reports(cluster).at(-1)!.ms / 1000).toBeCloseTo(11.6, 0);
    loseEntries(cluster);
    cluster.pass(3000);
    expect(reports(cluster).at(-1)).toBeNull();
  });

  test('across new epochs, and only for the buckets of that log', () => {
    const cluster = new Cluster(ALL);
    const other = withBuckets(rowOf(1, [1, 2]), [1]);
    cluster.adopt(viewOf(1, [rowOf(1, ALL), other], ALL));
    cluster.pass(1000);
    loseEntries(cluster, 3);
    cluster.run(1, cluster.set('a', 'v'));
    for (let epoch = 2; epoch < 6; epoch += 1) {
      cluster.adopt(viewOf(epoch, [rowOf(epoch, ALL), other], ALL));
      cluster.pass(3000);
    }
    expect(reports(cluster).at(-1)).toMatchObject({ buckets: [0], awaited: [3] });
  });

  test('while a log that is being split waits for its comparison after a start', () => {
    const cluster = new Cluster(ALL);
    const whole = [withBuckets(rowOf(1, ALL), [0, 1])];
    cluster.adopt(viewOf(1, whole, ALL));
    cluster.pass(1000);
    cluster.lost = () => true;
    cluster.restart(1, 2);
    const halves = [0, 1].map((bucket) => ({
      ...withBuckets(rowOf(2, ALL), [bucket]),
      log: 7 + bucket,
    }));
    cluster.adopt(viewOf(2, following(whole, halves), ALL));
    for (let round = 0; round < 4; round += 1) {
      cluster.submit(1, cluster.set('b', 'v'));
      cluster.pass(4000);
    }
    expect(cluster.node(1).machine.stalls.present).toMatchObject({ buckets: [0, 1] });
  });

  test('by a primary whose own disk is stuck, although it sends no heartbeats', () => {
    const cluster = open();
    cluster.node(1).stuck = true;
    cluster.run(1, cluster.set('k', 'v'));
    cluster.pass(12_000);
    expect(cluster.node(1).machine.stalls.present).toMatchObject({ awaited: [1] });
  });

  test('while writes time out one after the other before they are logged', () => {
    const cluster = closed();
    for (let round = 0; round < 3; round += 1) {
      // Each times out after 5 s, so none waits during a part of this time.
      cluster.pass(4000);
      expect(hasReported(cluster)).toBe(false);
      cluster.run(1, cluster.set('k', 'v'));
      cluster.pass(3000);
    }
    expect(reports(cluster).at(-1)).toMatchObject({ buckets: [0], awaited: [] });
    cluster.pass(3000);
    expect(reports(cluster).at(-1)).toBeNull();

    // The next write that is logged does not continue the former wait.
    cluster.adopt(viewOf(2, rowOf(2, [1], [1], 1), ALL));
    cluster.node(1).stuck = true;
    cluster.run(1, cluster.set('k', 'v'));
    cluster.pass(1000);
    expect(cluster.node(1).machine.stalls.present).toBeNull();
  });
});

describe('behind a transaction', () => {
  function stalls(cluster: Cluster): (CommitStall | null)[] {
    return ALL.map((server) => cluster.node(server).machine.stalls.present);
  }

  /** `a` is in the log of server 1, `b` in that of server 2. The first key selects the coordinator. */
  function submit(cluster: Cluster, keys: string, timeoutMs = 3000): number {
    const operation = cluster.setr(Array.from(keys, (key) => write(key)));
    return cluster.submit(1, Object.assign(operation, { timeoutMs }));
  }

  /** Drops the decisions of groups by the number of their first member. */
  function loseDecisions(cluster: Cluster, isLost: (number: number) => boolean): void {
    const numbers = new Map<string, number>();
    cluster.lost = ({ message }) => {
      if (message.type === 'voteRequest')
        numbers.set(message.group, message.members[0]!.clientSequence);
      return message.type === 'decide' && isLost(numbers.get(message.group)!);
    };
  }

  // With `ba`, the stalled log commits the aborts.
  test.each(['ab', 'ba'])('that is stuck, commits of %s that time out are a stall', (keys) => {
    const cluster = two();
    loseDecisions(cluster, (number) => number === 1);
    submit(cluster, 'ab');
    cluster.settle();
    for (let round = 0; round < 3; round += 1) {
      expect(stalls(cluster)).toEqual([null, null, null]);
      const request = submit(cluster, keys);
      cluster.pass(4000);
      expect(cluster.results.get(request)?.code).toBe(Code.Unavailable);
    }
    expect(stalls(cluster)).toMatchObject([null, { buckets: [1], awaited: [1] }, null]);
    cluster.lost = () => false;
    cluster.pass(1000);
    expect(stalls(cluster)).toEqual([null, null, null]);
  });

  test('that waits in a queue of another log which moves, there is no stall', () => {
    const cluster = two();
    const own = Array.from('cdefghijklmnopqrstuvwxyz').filter((key) => {
      return bucketOf(key, cluster.node(1).machine.view) === 0;
    });
    // Each holds `b` for 3 s, until its decision arrives.
    let decided = 0;
    loseDecisions(cluster, (number) => number > decided);
    const queue = own.slice(0, 6).map((key) => {
      // The condition keeps them from sharing the lock.
      const operation = cluster.setr([write(key, ConditionKind.IfAbsent), write('b')]);
      return cluster.submit(1, Object.assign(operation, { timeoutMs: 60_000 }));
    });
    cluster.pass(100);
    // The first has an intent for `a` all the time, and the second waits for that.
    const behind = [submit(cluster, 'ba', 60_000)];
    cluster.pass(100);
    behind.push(submit(cluster, 'ab', 60_000));
    while (decided < 9) {
      if (decided === 5) expect(behind.filter((one) => cluster.results.has(one))).toEqual([]);
      for (let step = 0; step < 15; step += 1) {
        cluster.pass(200);
        expect(stalls(cluster)).toEqual([null, null, null]);
      }
      decided += 1;
    }
    const codes = [...queue, ...behind].map((request) => cluster.results.get(request)?.code);
    expect(new Set(codes)).toEqual(new Set([Code.Ok]));
  });

  test('that waits for 12 s, the coordinator does not send its writes again', () => {
    const cluster = two();
    const own = Array.from('cdefgh').find((key) => {
      return bucketOf(key, cluster.node(1).machine.view) === 0;
    })!;
    let requests = 0;
    cluster.lost = ({ message, to }) => {
      if (message.type === 'voteRequest' && to === 1) requests += 1;
      return message.type === 'decide';
    };
    cluster.submit(1, cluster.setr([write(own, ConditionKind.IfAbsent), write('b')]));
    cluster.pass(100);
    // It gets an intent for `a`, and waits for `b`.
    submit(cluster, 'ba', 60_000);
    cluster.pass(1000);
    cluster.pass(12_000);
    expect(requests).toBe(1);
  });

  test('a pause of the participant is no stall', () => {
    const cluster = two();
    cluster.lost = ({ message }) => message.type === 'decide';
    submit(cluster, 'ab');
    cluster.pass(1000);
    cluster.now += 60_000;
    cluster.pass(1000);
    expect(stalls(cluster)).toEqual([null, null, null]);
  });
});

describe('no stall is reported', () => {
  test('for an idle log, also if it could not commit and reads wait', () => {
    const cluster = open();
    cluster.run(1, cluster.set('k', 'v'));
    cluster.lost = ({ to }) => to === 3;
    cluster.pass(2000);
    const read = cluster.submit(1, Operation.of({ ...cluster.get('k'), timeoutMs: 30_000 }));
    cluster.pass(20_000);
    expect(cluster.results.has(read)).toBe(false);
    expect(hasReported(cluster)).toBe(false);
  });

  test('for a log that always has uncommitted entries, and advances', () => {
    const cluster = open();
    const { state } = Array.from(cluster.node(1).machine.primaries)[0]!;
    // The acknowledgements of each write arrive only after the next one is logged.
    let held: Cluster['packets'] = [];
    cluster.lost = (packet) => {
      const { message } = packet;
      return message.type === 'prepareAck' && message.upTo >= state.last && held.push(packet) > 0;
    };
    for (let round = 0; round < 10; round += 1) {
      cluster.submit(1, cluster.set('k', 'v'));
      cluster.packets.push(...held);
      held = [];
      cluster.pass(3000);
      expect(state.last - state.commitPoint).toBe(1);
    }
    expect(hasReported(cluster)).toBe(false);
  });

  test('for writes that always wait, and are answered in time without an entry', () => {
    const cluster = open();
    // Answers to beacons come too late for a lease, so each refusal waits for one of them.
    const late: { atMs: number; packet: Cluster['packets'][number] }[] = [];
    cluster.lost = (packet) => {
      if (packet.message.type !== 'beaconAnswer' || packet === late[0]?.packet) return false;
      return late.push({ atMs: cluster.now + 1000, packet }) > 0;
    };
    for (let step = 0; step < 150; step += 1) {
      cluster.submit(1, cluster.setIf('k', 'v', 99));
      cluster.pass(200);
      while (late.length > 0 && late[0]!.atMs <= cluster.now) {
        cluster.packets.push(late[0]!.packet);
        cluster.settle();
        late.shift();
      }
    }
    const codes = Array.from(cluster.results.values(), ({ code }) => code);
    expect(new Set(codes)).toEqual(new Set([Code.ConditionNotMet]));
    expect(codes.length).toBeLessThan(150);
    expect(hasReported(cluster)).toBe(false);
  });

  test('for the time in which the primary itself was paused', () => {
    const cluster = open();
    loseEntries(cluster, 3);
    cluster.run(1, cluster.set('k', 'v'));
    cluster.pass(1000);
    cluster.now += 60_000;
    cluster.pass(1000);
    expect(hasReported(cluster)).toBe(false);
  });
});
