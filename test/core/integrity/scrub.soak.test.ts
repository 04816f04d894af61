import { afterEach, describe, expect, jest, test } from '@jest/globals';

import { type DigestReport, Heartbeat } from '../../../src/core/protocol/messages.js';
import { Code } from '../../../src/core/common/codes.js';
import { NO_CONTEXT } from '../../../src/core/common/session-context.js';
import { keyIn, Mode } from '../../../src/core/view/namespace.js';
import {
  ChangePhase,
  MemberState,
  NO_CHANGE,
  tableOf,
  type View,
} from '../../../src/core/view/view.js';
import type { BucketId } from '../../../src/core/common/ids.js';
import { causalStore, isCausalStore } from '../../../src/core/protocol/causal-record.js';
import type { DigestOptions, RecordCounts } from '../../../src/core/protocol/outbox.js';
import { Cluster, Node, text } from '../cluster.js';
import { LOG, rowOf, viewOf } from '../views.js';

/** Three servers that hold one bucket, with some keys. */
function three(): Cluster {
  const cluster = new Cluster([1, 2, 3]);
  cluster.adopt(viewOf(1, rowOf(1, [1, 2, 3]), [1, 2, 3]));
  cluster.pass(200);
  for (const key of ['a', 'b', 'c']) cluster.run(1, cluster.set(key, key));
  cluster.pass(300);
  return cluster;
}

/** Lets time pass with a read every 5 s, so that the scrub does not rest. */
function passInUse(cluster: Cluster, ms: number): void {
  for (let passed = 0; passed < ms; passed += 5000) {
    cluster.run(1, cluster.get('a'));
    cluster.pass(5000);
  }
}

function lastBeat(cluster: Cluster, server: number): Heartbeat | undefined {
  const beats = cluster.node(server).toLeaderMessages.filter((one) => one instanceof Heartbeat);
  return beats.at(-1);
}

describe('comparison of replicas', () => {
  test('of equal ones is silent', () => {
    const cluster = three();
    cluster.pass(60_000);
    for (const server of [1, 2, 3]) expect(cluster.node(server).alarms).toEqual([]);
  });

  test('waits 100 s for a replica, on which at most 16 digests pile up', () => {
    const cluster = three();
    const secondary = jest.spyOn(cluster.node(2), 'digest').mockImplementation(() => undefined);
    passInUse(cluster, 120_000);
    expect(secondary).toHaveBeenCalledTimes(2);
    const log = { buckets: [0], blurredUpTo: 0, isPartial: false };
    const { lastDigest } = cluster.node(2).machine.held().get(LOG)!.state;
    for (let at = 0; at < 20; at += 1) {
      cluster.node(2).machine.integrity.onDigestEntry(log, lastDigest!);
    }
    expect(secondary).toHaveBeenCalledTimes(16);
  });

  test('of unused data rests for nine rounds, and resumes with the next operation (D7)', () => {
    const cluster = three();
    const digest = jest.spyOn(cluster.node(3), 'digest');
    cluster.pass(25_000);
    expect(digest).toHaveBeenCalledTimes(2);
    cluster.pass(90_000);
    expect(digest).toHaveBeenCalledTimes(2);
    cluster.pass(10_000);
    expect(digest).toHaveBeenCalledTimes(3);
    cluster.run(1, cluster.get('a'));
    // The interval, and the time until a secondary learns of the commit.
    cluster.pass(10_500);
    expect(digest).toHaveBeenCalledTimes(4);
  });

  test('names the bucket, the server and the entry where records differ (D7)', () => {
    const cluster = three();
    cluster.node(3).store.remove(0, 'b');
    cluster.pass(60_000);
    const [alarm, ...more] = cluster.node(1).alarms;
    expect(alarm).toMatchObject({ kind: 'differs', bucket: 0, server: 3 });
    expect(alarm?.sequence).toBeGreaterThan(3);
    expect(more).toEqual([]);
    expect(lastBeat(cluster, 1)?.differences).toMatchObject([{ bucket: 0, server: 3 }]);
    // Written again, they are equal: the alarm ends.
    cluster.run(1, cluster.set('b', 'again'));
    cluster.pass(60_000);
    expect(lastBeat(cluster, 1)?.differences).toEqual([]);
    expect(cluster.node(1).alarms.slice(1)).toMatchObject([{ kind: 'agrees', server: 3 }]);
  });

  test('passes over a learner that knows sooner than its primary that it is in sync', () => {
    const cluster = three();
    const { machine, alarms } = cluster.node(1);
    const held: DigestReport[] = [];
    cluster.lost = ({ message }) => message.type === 'digestReport' && held.push(message) > 0;
    while (held.length < 2) cluster.pass(100);
    const newer = { ...held[0]!, digest: 'newer' };
    machine.peer(4, newer, cluster.now, cluster.node(1));
    machine.peer(3, held[0]!, cluster.now, cluster.node(1));
    machine.peer(2, newer, cluster.now, cluster.node(1));
    expect(alarms.map(({ server }) => server)).toEqual([2]);
  });
});

describe('a walk over more records than one step reads', () => {
  const KEYS = Array.from('abcdefghij');
  type Step = DigestOptions & { server: number; isCausal: boolean };

  afterEach(() => void jest.restoreAllMocks());

  /** Servers with ten keys, of which each reads as many in a step as `records` has for it. */
  function walking(...records: number[]): { cluster: Cluster; steps: Step[] } {
    const servers = records.map((_, at) => at + 1);
    const cluster = new Cluster(servers);
    cluster.adopt(viewOf(1, rowOf(1, servers), servers));
    cluster.pass(200);
    for (const key of KEYS) cluster.run(1, cluster.set(key, key));
    cluster.pass(300);
    const steps: Step[] = [];
    const { digest } = Node.prototype;
    jest.spyOn(Node.prototype, 'digest').mockImplementation(function (this: Node, ...call) {
      const [token, buckets, options] = call;
      steps.push({ ...options, server: this.ordinal, isCausal: isCausalStore(buckets[0]!) });
      const share = options.records / this.machine.settings.digestLimits.records;
      const most = share * records[this.ordinal - 1]!;
      digest.call(this, token, buckets, { ...options, records: most });
    });
    return { cluster, steps };
  }

  function rangesOf(steps: readonly Step[], server: number): string[] {
    const own = steps.filter((one) => one.server === server && one.purpose === 'scrub');
    return own.map(({ start, end }) => `${start}-${end}`.replaceAll('\0', '+'));
  }

  test('reads each record once, and no step may take more than half a minute (D7)', () => {
    const { cluster, steps } = walking(3, 3, 3);
    cluster.pass(19_000);
    expect(rangesOf(steps, 3)).toEqual(['-', 'c+-', 'f+-', 'i+-']);
    expect(steps.filter(({ ms, bytes }) => ms > 30_000 || bytes > 2 ** 26)).toEqual([]);
    expect(cluster.node(1).alarms).toEqual([]);
  });

  test('repeats a step up to the end of a slow replica, and raises no false alarm (D7)', () => {
    const { cluster, steps } = walking(8, 8, 4);
    cluster.pass(19_000);
    expect(rangesOf(steps, 3)).toEqual(['-', '-d+', 'd+-', 'd+-h+', 'h+-']);
    expect(steps.filter(({ ms }) => ms > 30_000)).toEqual([]);
    expect(cluster.node(1).alarms).toEqual([]);
  });

  test.each(KEYS)('finds that a replica lacks key %s, with one alarm until it is back', (key) => {
    const { cluster } = walking(3, 2, 3);
    const kinds = () => cluster.node(1).alarms.map(({ kind, server }) => `${kind} ${server}`);
    cluster.node(3).store.remove(0, key);
    passInUse(cluster, 40_000);
    expect(kinds()).toEqual(['differs 3']);
    cluster.run(1, cluster.set(key, 'again'));
    passInUse(cluster, 25_000);
    expect(kinds()).toEqual(['differs 3', 'agrees 3']);
  });

  test('finds a difference in a range that gains keys between all steps (D7)', () => {
    const { cluster, steps } = walking(3, 3, 3);
    const [primary, , lacking] = [1, 2, 3].map((server) => cluster.node(server));
    lacking!.store.remove(0, 'b');
    const digest = primary!.digest.bind(primary);
    // Stands for writes that are committed before each entry. Replica 3 lacks one in each range.
    let next = 999;
    primary!.digest = (...call) => {
      for (const servers of next > 900
        ? [
            [1, 2],
            [1, 2, 3],
            [1, 2, 3],
          ]
        : []) {
        const record = { key: `A${next--}`, value: new Uint8Array(1), version: 1 };
        for (const server of servers) cluster.node(server).store.put(0, record);
      }
      digest(...call);
    };
    cluster.pass(19_000);
    expect(rangesOf(steps, 3).filter((range) => range.startsWith('-'))).toHaveLength(2);
    expect(primary!.alarms.map(({ kind, server }) => `${kind} ${server}`)).toEqual(['differs 3']);
  });

  test('finds and repairs damage in the last step on a slow secondary (D7)', () => {
    const { cluster } = walking(8, 8, 3);
    cluster.node(3).store.damaged.add('j');
    cluster.pass(25_000);
    expect(cluster.node(3).alarms.map(({ kind }) => kind)).toEqual(['damaged', 'repaired']);
  });

  test('continues with the causal records, which it does not compare', () => {
    const { cluster, steps } = walking(3, 3);
    const record = (key: string) => ({ key, value: new Uint8Array(1), version: 1 });
    for (const server of [1, 2]) {
      const keys = server === 1 ? 'uvwx' : 'wxyz';
      for (const key of keys) cluster.node(server).store.put(causalStore(0), record(key));
    }
    cluster.pass(19_000);
    const causal = steps.filter(({ isCausal }) => isCausal);
    expect(rangesOf(causal, 2)).toEqual(['-', 'w+-', 'z+-']);
    expect(cluster.node(1).alarms).toEqual([]);
  });

  test('resumes at its last step on the next primary (D7)', () => {
    const { cluster, steps } = walking(3, 3, 3);
    cluster.lost = ({ message }) => message.type === 'digestReport' && message.end > 'g';
    cluster.pass(19_000);
    expect(rangesOf(steps.splice(0), 3)).toEqual(['-', 'c+-', 'f+-']);
    cluster.lost = () => false;
    cluster.adopt(viewOf(2, rowOf(2, [2, 3]), [1, 2, 3]));
    cluster.pass(10_000);
    expect(rangesOf(steps, 3).slice(0, 3)).toEqual(['f+-', 'i+-', '-']);
  });

  test('reaches the last key of an only copy whose server restarts after every step (D7)', () => {
    const { cluster, steps } = walking(3);
    for (let life = 2; cluster.node(1).alarms.length === 0 && life < 7; life += 1) {
      cluster.restart(1, life);
      const view = viewOf(life, rowOf(life, [1]), [1]);
      const members = new Map([[1, { ...view.members.get(1)!, incarnation: life }]]);
      cluster.adopt({ ...view, members });
      const node = cluster.node(1);
      node.store.damaged.add('j');
      // The process repeats one step, and begins the next one.
      node.digest = jest.fn<Node['digest']>().mockImplementationOnce(node.digest.bind(node));
      cluster.pass(12_000);
    }
    expect(rangesOf(steps, 1)).toEqual(['-', 'c+-', 'f+-', 'i+-']);
    expect(cluster.node(1).alarms.map(({ kind }) => kind)).toEqual(['damaged', 'lost']);
  });
});

type Group = readonly BucketId[];

/** One server whose buckets have this size. Returns the groups that it checks in 1,000 s. */
function checked(size: RecordCounts, change = (view: View) => view, incarnation = 1): Group[] {
  const cluster = new Cluster([1]);
  cluster.restart(1, incarnation);
  const buckets = Array.from({ length: 64 }, (_, bucket) => bucket);
  const first = viewOf(1, { ...rowOf(1, [1]), buckets }, [1]);
  const view = { ...first, parameters: { ...first.parameters, bucketCount: 64 } };
  const members = new Map([[1, { ...view.members.get(1)!, incarnation }]]);
  cluster.adopt({ ...view, members });
  cluster.pass(200);
  cluster.adopt(change({ ...view, members, epoch: 2 }));
  const node = cluster.node(1);
  const digested: Group[] = [];
  node.store.counts = (bucket) => (isCausalStore(bucket) ? { records: 0, bytes: 0 } : size);
  const digest = node.digest.bind(node);
  node.digest = (token, group, options) => {
    digested.push(group);
    digest(token, group, options);
  };
  passInUse(cluster, 1_000_000);
  return digested;
}

/** Begins a view change in which server 2, in this state, is to get a copy. */
function moving(state: MemberState, rebalancePaused: boolean): (view: View) => View {
  return (view) => ({
    ...view,
    ...tableOf([{ ...view.logs.get(LOG)!, target: [2] }]),
    change: { ...NO_CHANGE, phase: ChangePhase.Move },
    members: new Map(view.members).set(2, { ...view.members.get(1)!, ordinal: 2, state }),
    parameters: { ...view.parameters, rebalancePaused },
  });
}

describe('the pace of comparisons', () => {
  const SMALL = { records: 100, bytes: 10_000 };

  test('is a quarter of the buckets in an interval, and slower with many records or bytes', () => {
    expect(checked(SMALL)).toHaveLength(100);
    expect(checked(SMALL).slice(0, 4).flat()).toEqual([...Array(64).keys()]);
    // 160,000 records are checked, and 480,000 skipped.
    expect(checked({ ...SMALL, records: 10_000 })).toHaveLength(8);
    expect(checked({ ...SMALL, bytes: 40 * 2 ** 20 })).toHaveLength(10);
  });

  test('is slower while data moves, but they do not stop (M1)', () => {
    expect(checked(SMALL, moving(MemberState.Up, false))).toHaveLength(10);
    expect(checked(SMALL, moving(MemberState.Up, true))).toHaveLength(100);
    expect(checked(SMALL, moving(MemberState.Down, false))).toHaveLength(100);
  });

  test('lets a server that often starts again reach all buckets (D7)', () => {
    const large = { ...SMALL, records: 200_000 };
    const lives = Array.from({ length: 13 }, (_, life) => checked(large, undefined, life + 2));
    expect(new Set(lives.flat(2)).size).toBe(64);
  });
});

describe('a damaged record', () => {
  test('of which there is no other copy is replaced by a set, also in a namespace', () => {
    const cluster = new Cluster([1]);
    const settings = { mode: Mode.Strong, ttlMs: 0, replicas: 0, pool: 0, deleted: false };
    const namespaces = new Map([[1, { number: 1, name: 'named', ...settings }]]);
    cluster.adopt({ ...viewOf(1, rowOf(1, [1]), [1]), namespaces });
    cluster.pass(200);
    const key = keyIn(1, 'a');
    const set = () => Object.assign(cluster.set(key, 'value'), { context: NO_CONTEXT });
    cluster.run(1, set());
    cluster.node(1).store.damaged.add(key);
    expect(cluster.run(1, set())?.code).toBe(Code.Ok);
  });

  test('of which there is no other copy is refused, and the others are served (D6)', () => {
    const cluster = new Cluster([1]);
    cluster.adopt(viewOf(1, rowOf(1, [1]), [1]));
    cluster.pass(200);
    for (const key of ['a', 'b']) cluster.run(1, cluster.set(key, key));
    cluster.node(1).store.damaged.add('b');
    expect(cluster.run(1, cluster.get('b'))?.code).toBe(Code.Damaged);
    expect(text(cluster.run(1, cluster.get('a')))).toBe('a');
  });
});
