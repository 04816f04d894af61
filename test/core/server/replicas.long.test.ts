// Logs with several buckets, and what servers do when these get other logs.
import { describe, expect, test } from '@jest/globals';

import { bucketInPool } from '../../../src/core/view/key-location.js';
import type { LogId, Ordinal } from '../../../src/core/common/ids.js';
import { Heartbeat, type ReplicaMeta } from '../../../src/core/protocol/messages.js';
import { ConditionKind } from '../../../src/core/common/operation.js';
import { Code } from '../../../src/core/common/codes.js';
import { type LogRow, MemberState, type View } from '../../../src/core/view/view.js';
import { Cluster, entriesIn, MapStore, recover, text } from '../cluster.js';
import { following, LOG, rowOf, viewOf, withBuckets } from '../views.js';

const ALL = [1, 2, 3];
const BUCKETS = [0, 1, 2, 3];
const KEYS = Array.from({ length: 12 }, (_, at) => `key${at}`);

function bucketOf(key: string): number {
  return bucketInPool(key, { bucketCount: BUCKETS.length, policy: 'ring' });
}

/** The log of all buckets, and those that follow it: two with two buckets each, then one again. */
const WHOLE = withBuckets(rowOf(1, ALL), BUCKETS);
const HALVES = [withBuckets(rowOf(2, ALL), [0, 2]), withBuckets(rowOf(2, ALL), [1, 3])].map(
  (row, at): LogRow => ({ ...row, log: LOG + 10 + at }),
);
const AGAIN: LogRow = { ...withBuckets(rowOf(4, ALL), BUCKETS), log: LOG + 20 };

/** Gives all logs another replica set. */
function heldBy(
  epoch: number,
  rows: readonly LogRow[],
  replicas: readonly Ordinal[],
  target: readonly Ordinal[] = ALL,
): LogRow[] {
  return rows.map((row) => ({ ...row, epoch, replicas, target }));
}

/** The view that gives the buckets of former logs to new ones. */
function ending(epoch: number, former: readonly LogRow[], next: readonly LogRow[]): View {
  return viewOf(
    epoch,
    following(
      former,
      next.map((row) => ({ ...row, epoch })),
    ),
    ALL,
  );
}

/** Three servers with one log, and a value for each key. */
function filled(): Cluster {
  const cluster = new Cluster(ALL);
  cluster.adopt(viewOf(1, WHOLE, ALL));
  // Past the grace that a process waits after its start.
  cluster.pass(1000);
  for (const key of KEYS) expect(cluster.run(1, cluster.set(key, key))?.code).toBe(Code.Ok);
  return cluster;
}

/** New logs that have begun, as the server's last heartbeat names them. */
function begunAt(cluster: Cluster, server: Ordinal): LogId[] {
  const beats = cluster.node(server).toLeaderMessages.filter((one) => one instanceof Heartbeat);
  return beats.at(-1)?.begun.toSorted() ?? [];
}

/** Gives the buckets of these logs to others, and confirms that in a second view. */
function regroup(
  cluster: Cluster,
  epoch: number,
  former: readonly LogRow[],
  next: readonly LogRow[],
): void {
  cluster.adopt(ending(epoch, former, next));
  cluster.pass(500);
  expect(begunAt(cluster, 1)).toEqual(next.map(({ log }) => log));
  cluster.adopt(
    viewOf(
      epoch + 1,
      next.map((row) => ({ ...row, epoch })),
      ALL,
    ),
  );
  cluster.pass(1000);
}

const divide = (cluster: Cluster): void => regroup(cluster, 2, [WHOLE], HALVES);
const join = (cluster: Cluster): void => regroup(cluster, 4, HALVES, [AGAIN]);

function valuesAt(cluster: Cluster, server: Ordinal): (string | null)[] {
  return KEYS.map((key) => text(cluster.run(server, cluster.get(key))));
}

describe('a log with several buckets', () => {
  test('takes what arrives together as one run and one message', () => {
    const cluster = filled();
    expect(new Set(KEYS.map(bucketOf)).size).toBe(BUCKETS.length);
    const before = cluster.node(2).log.length;
    const requests = KEYS.map((key) => cluster.submit(1, cluster.set(key, 'together')));
    cluster.endBatch();
    expect(cluster.packets.map(({ message }) => message.type)).toEqual(['prepare', 'prepare']);
    cluster.settle();
    expect(cluster.node(2).log).toHaveLength(before + 1);
    for (const request of requests) expect(cluster.results.get(request)?.code).toBe(Code.Ok);
  });

  test('keeps records apart by bucket, and scans them together', () => {
    const cluster = filled();
    for (const bucket of BUCKETS) {
      const stored = KEYS.filter((key) => cluster.node(1).store.get(bucket, key) !== undefined);
      expect(stored).toEqual(KEYS.filter((key) => bucketOf(key) === bucket));
      const page = cluster.run(1, cluster.scan(bucket));
      expect(page?.records.map(({ key }) => key)).toEqual(KEYS.toSorted());
      expect(page?.bucket).toBe(bucket);
    }
  });

  test('needs no votes for a commit over its buckets', () => {
    const cluster = filled();
    const { None: condition } = ConditionKind;
    const value = new Uint8Array([1]);
    const writes = KEYS.map((key) => ({ key, value, condition, ifVersion: 0 }));
    const result = cluster.run(1, cluster.setr(writes));
    expect(result).toMatchObject({ code: Code.Ok, participants: 1 });
    const versions = KEYS.map((key) => cluster.run(1, cluster.get(key))?.version);
    expect(new Set(versions)).toEqual(new Set([result?.version]));
  });
});

describe('buckets that get other logs', () => {
  test('keep their records and answered requests, through a division and a joining (D4)', () => {
    const cluster = filled();
    const first = cluster.run(1, cluster.set('key3', 'once', 1000));
    cluster.run(1, cluster.set('key3', 'later'));
    for (const change of [divide, join]) {
      change(cluster);
      expect(cluster.run(1, cluster.set('key3', 'once', 1000))?.version).toBe(first?.version);
      expect(valuesAt(cluster, 1)).toEqual(KEYS.map((key) => (key === 'key3' ? 'later' : key)));
    }
  });

  test('write to the new log only', () => {
    const cluster = filled();
    const { log } = cluster.node(1);
    const before = entriesIn(log, WHOLE.log).length;
    divide(cluster);
    const own = HALVES.find(({ buckets }) => buckets.includes(bucketOf('key3')))!;
    expect(cluster.run(1, cluster.set('key3', 'own'))?.code).toBe(Code.Ok);
    expect(entriesIn(log, own.log)).toHaveLength(1);
    // The End entry.
    expect(entriesIn(log, WHOLE.log)).toHaveLength(before + 1);
  });

  test('give versions that grow, whichever log they had before', () => {
    const cluster = filled();
    divide(cluster);
    for (let time = 0; time < 50; time += 1) cluster.run(1, cluster.set('key0', 'often'));
    const highest = cluster.run(1, cluster.get('key0'))?.version ?? 0;
    join(cluster);
    const [other] = KEYS.filter((key) => bucketOf(key) % 2 !== bucketOf('key0') % 2);
    expect(cluster.run(1, cluster.set(other!, 'new'))?.version).toBeGreaterThan(highest);
  });

  test('are the same on servers that were killed before it, or after', () => {
    const cluster = filled();
    cluster.adopt(ending(2, [WHOLE], HALVES));
    cluster.restart(2, 2);
    cluster.pass(500);
    cluster.adopt(viewOf(3, HALVES, ALL));
    cluster.pass(1000);
    cluster.restart(3, 2);
    cluster.register();
    cluster.pass(1000);
    // Each of them leads in turn.
    for (const [epoch, leader, others] of [[4, 2, [1, 3]] as const, [5, 3, [1, 2]] as const]) {
      cluster.adopt(viewOf(epoch, heldBy(epoch, HALVES, [leader, ...others]), ALL));
      cluster.pass(1000);
      expect(valuesAt(cluster, leader)).toEqual(KEYS);
    }
  });

  test('are copied again by a server that was not in sync', () => {
    const cluster = filled();
    cluster.lost = ({ from, to }) => from === 3 || to === 3;
    const two = heldBy(2, [WHOLE], [1, 2]);
    cluster.adopt(viewOf(2, two, ALL), [1, 2]);
    cluster.run(1, cluster.set('key5', 'unseen'));
    cluster.adopt(ending(3, two, heldBy(3, HALVES, [1, 2])), [1, 2]);
    cluster.pass(500);
    expect(begunAt(cluster, 1)).toHaveLength(2);
    cluster.lost = () => false;
    cluster.adopt(viewOf(4, heldBy(4, HALVES, [1, 2]), ALL));
    cluster.pass(3000);
    const { log, store } = cluster.node(3);
    expect(log).toContainEqual({ type: 'regrouped', former: [WHOLE.log], successors: [] });
    expect(store.buckets).toEqual(cluster.node(1).store.buckets);
  });
});

describe('without the view leader (V3)', () => {
  const CHANGES = [
    { name: 'division', before: () => undefined, view: ending(2, [WHOLE], HALVES) },
    { name: 'joining', before: divide, view: ending(4, HALVES, [AGAIN]) },
  ];

  function writesAll(cluster: Cluster, server = 1): void {
    const codes = KEYS.map((key) => cluster.run(server, cluster.set(key, 'new'))?.code);
    expect(new Set(codes)).toEqual(new Set([Code.Ok]));
  }

  test.each(CHANGES)('a $name ends, whichever single server has its view', ({ before, view }) => {
    for (const server of ALL) {
      const cluster = filled();
      before(cluster);
      cluster.adopt(view, [server]);
      cluster.pass(2000);
      expect(begunAt(cluster, 1)).toEqual(Array.from(view.logs.keys()));
      expect(valuesAt(cluster, 1)).toEqual(KEYS);
      writesAll(cluster);
    }
  });

  test.each(CHANGES)('a $name ends, whichever servers restart in it', ({ before, view }) => {
    const [first = 0] = view.logs.keys();
    // The servers restart before the end is committed, or before all of them know that it is.
    for (const isLost of [() => true, (log: LogId) => log >= first]) {
      for (const servers of [[1], [3], ALL]) {
        const cluster = filled();
        before(cluster);
        cluster.lost = ({ to, message }) => to === 3 && 'log' in message && isLost(message.log);
        cluster.adopt(view);
        cluster.pass(300);
        for (const server of servers) cluster.restart(server, 2);
        cluster.lost = () => false;
        cluster.pass(3000);
        expect(valuesAt(cluster, 1)).toEqual(KEYS);
        writesAll(cluster);
      }
    }
  });

  test('a new primary that has not seen the end committed learns that from a secondary', () => {
    const cluster = filled();
    const [first] = HALVES as [LogRow];
    cluster.lost = ({ to, message }) => to === 2 && 'log' in message && message.log >= first.log;
    cluster.adopt(ending(2, [WHOLE], HALVES));
    cluster.pass(300);
    cluster.nodes.delete(1);
    cluster.lost = () => false;
    cluster.adopt(ending(3, [WHOLE], heldBy(3, HALVES, [2, 3])));
    cluster.pass(3000);
    expect(valuesAt(cluster, 2)).toEqual(KEYS);
    writesAll(cluster, 2);
  });

  test('a view reaches a server that shares no log with those that have it', () => {
    const cluster = new Cluster([...ALL, 4]);
    cluster.adopt(viewOf(1, WHOLE, [...ALL, 4]));
    cluster.adopt(viewOf(2, WHOLE, [...ALL, 4]), [4]);
    cluster.pass(2000);
    expect(ALL.map((server) => cluster.node(server).machine.view.epoch)).toEqual([2, 2, 2]);
  });

  test('a client is served whose view no server has received', () => {
    const cluster = filled();
    const write = () => Object.assign(cluster.set('key0', 'new'), { bucketEpoch: 2 });
    cluster.submit(1, write());
    cluster.pass(2000);
    expect(cluster.run(1, write())?.code).toBe(Code.Ok);
  });

  test('writes continue when a proposed learner restarts', () => {
    const cluster = new Cluster(ALL);
    cluster.adopt(viewOf(1, heldBy(1, [WHOLE], [1, 2]), ALL));
    cluster.pass(2000);
    expect(cluster.node(1).toLeaderMessages).toContainEqual(expect.objectContaining({ admit: 3 }));
    cluster.restart(3, 2);
    cluster.pass(2000);
    writesAll(cluster);
  });

  test('writes continue when the primary restarts, and only one of two learners was proposed', () => {
    const servers = [...ALL, 4];
    const cluster = new Cluster(servers);
    cluster.lost = ({ to }) => to === 4;
    cluster.adopt(viewOf(1, heldBy(1, [WHOLE], [1, 2], servers), servers));
    cluster.pass(2000);
    writesAll(cluster);
    cluster.restart(1, 2);
    cluster.lost = () => false;
    cluster.pass(3000);
    writesAll(cluster);
  });
});

test('a restarted primary does not wait for a removed server that is still in its target', () => {
  const cluster = filled();
  const alone = (epoch: number, rows: readonly LogRow[]): LogRow[] =>
    heldBy(epoch, rows, [1], [1, 2]).map((row) => ({ ...row, floor: 1 }));
  for (const server of [2, 3]) cluster.nodes.delete(server);
  cluster.adopt(viewOf(2, alone(2, [WHOLE]), ALL));
  cluster.restart(1, 2);
  const view = ending(3, alone(2, [WHOLE]), alone(3, HALVES));
  const removed = { ...view.members.get(2)!, state: MemberState.Replaced };
  cluster.adopt({ ...view, members: new Map(view.members).set(2, removed) });
  cluster.pass(2000);
  expect(valuesAt(cluster, 1)).toEqual(KEYS);
});

describe('after a loss that was accepted (D6)', () => {
  test('a server on which all begins again has nothing to continue from', () => {
    const cluster = new Cluster(ALL);
    cluster.lost = ({ from, to }) => from === 3 || to === 3;
    cluster.adopt(viewOf(1, heldBy(1, [WHOLE], [1, 2]), ALL));
    cluster.pass(1000);
    const refounded = heldBy(4, HALVES, [3], [3]).map((row) => ({ ...row, founded: 4, floor: 1 }));
    cluster.adopt(viewOf(4, refounded, ALL), [3]);
    cluster.pass(2000);
    expect(cluster.run(3, cluster.set('a', 'b'))?.code).toBe(Code.Ok);
  });

  test('the copy that the buckets continued from is kept, if its log was ending', () => {
    const cluster = filled();
    cluster.deliver(ending(2, [WHOLE], HALVES), 2);
    for (const server of [1, 3]) cluster.nodes.delete(server);
    const alone = { replicas: [2], target: [2], floor: 1, founded: 3 };
    cluster.adopt(
      ending(
        3,
        [WHOLE],
        HALVES.map((row) => ({ ...row, ...alone })),
      ),
    );
    cluster.pass(2000);
    cluster.adopt(
      viewOf(
        4,
        HALVES.map((row) => ({ ...row, epoch: 4, ...alone })),
        ALL,
      ),
    );
    cluster.pass(2000);
    expect(valuesAt(cluster, 2)).toEqual(KEYS);
  });

  test('a log that begins empty has the time of the others, with which it may be joined', () => {
    const cluster = new Cluster([1, 2]);
    const [first, second] = HALVES.map((row): LogRow => {
      return { ...row, epoch: 1, replicas: [1], target: [1], floor: 1 };
    }) as [LogRow, LogRow];
    cluster.adopt(viewOf(1, [first, { ...second, replicas: [2], target: [2] }], ALL));
    cluster.pass(60_000);
    cluster.nodes.delete(2);
    cluster.adopt(viewOf(2, [first, { ...second, epoch: 2, founded: 2 }], ALL));
    cluster.pass(2000);
    const { now } = cluster;
    const held = Array.from(cluster.node(1).machine.held().values());
    const [one = 0, other = 0] = held.map(({ state }) => state.clock.at(now));
    expect(Math.abs(one - other)).toBeLessThan(100);
  });

  test('a log that began again is joined with one that did not', () => {
    const cluster = filled();
    divide(cluster);
    // One of the two began anew, from the copies of the same servers.
    const [first, second] = HALVES as [LogRow, LogRow];
    const refounded = { ...second, epoch: 4, founded: 4 };
    cluster.adopt(viewOf(4, [first, refounded], ALL));
    cluster.pass(1000);
    regroup(cluster, 5, [first, refounded], [{ ...AGAIN, founded: 4 }]);
    expect(valuesAt(cluster, 1)).toEqual(KEYS);
  });
});

describe('the replay of a regrouping', () => {
  test.each([
    ['before the log was to end', false],
    ['while the log was ending', true],
  ])('continues from a checkpoint from %s', (_, hasEnd) => {
    const cluster = filled();
    const three = cluster.node(3);
    // The primary does not receive the view.
    cluster.lost = ({ message }) => message.type === 'viewUpdate';
    if (hasEnd) cluster.adopt(ending(2, [WHOLE], HALVES), [3]);
    cluster.pass(500);
    const metas = new Map<number, ReplicaMeta>();
    for (const [id, meta] of three.machine.takeDirty()) if (meta !== null) metas.set(id, meta);
    const { view } = three.machine;
    const since = three.log.length;
    // The server falls out of the set, misses the division, and learns the buckets again.
    cluster.lost = ({ from, to }) => from === 3 || to === 3;
    const two = heldBy(3, [WHOLE], [1, 2]);
    cluster.adopt(ending(3, two, heldBy(3, HALVES, [1, 2])), [1, 2]);
    cluster.pass(1500);
    expect(begunAt(cluster, 1)).toHaveLength(2);
    cluster.lost = () => false;
    cluster.adopt(viewOf(4, heldBy(4, HALVES, [1, 2]), ALL));
    cluster.pass(3000);
    expect(cluster.run(1, cluster.set('key5', 'later'))?.code).toBe(Code.Ok);
    cluster.adopt(viewOf(5, heldBy(5, HALVES, ALL), ALL));
    cluster.pass(500);
    const held = Array.from(three.machine.held(), ([id, { state }]) => [id, state.last]);
    const { logs } = recover(three.log.slice(since), three.store, { self: 3, metas, view });
    expect(Array.from(logs, ([id, { last }]) => [id, last]).toSorted()).toEqual(held.toSorted());
  });

  test('repeats nothing that the checkpoint has', () => {
    const cluster = filled();
    const { log, machine, store } = cluster.node(2);
    divide(cluster);
    cluster.run(1, cluster.set('key0', 'after'));
    cluster.pass(500);
    const metas = new Map<number, ReplicaMeta>();
    for (const [id, meta] of machine.takeDirty()) if (meta !== null) metas.set(id, meta);
    const checkpoint = { self: 2, metas, view: machine.view, end: log.length };
    const { logs } = recover(log, store, checkpoint);
    expect(Array.from(logs.keys()).toSorted()).toEqual(HALVES.map((row) => row.log));
    for (const [id, { last }] of logs) expect(last).toBe(machine.held().get(id)?.state.last);
    expect(store.buckets).toEqual(cluster.node(1).store.buckets);
  });

  test('writes no old entries over records that were copied since', () => {
    const cluster = filled();
    divide(cluster);
    const { log, machine } = cluster.node(2);
    const row = HALVES.find(({ buckets }) => buckets.includes(bucketOf('key0')))!;
    const meta = machine.held().get(row.log)!.state.meta();
    // The log was dropped, and came back with another value.
    const records = [
      ...log,
      { type: 'dropped', log: row.log, buckets: row.buckets } as const,
      { type: 'installed', log: row.log, meta: { ...meta, life: 9 } } as const,
    ];
    const store = new MapStore();
    const bucket = bucketOf('key0');
    store.put(bucket, { key: 'key0', value: new Uint8Array([7]), version: 99 });
    recover(records, store, { self: 2 });
    expect(store.get(bucket, 'key0')?.version).toBe(99);
    const [other] = KEYS.filter((key) => !row.buckets.includes(bucketOf(key)));
    expect(store.get(bucketOf(other!), other!)?.version).toBeGreaterThan(0);
  });
});
