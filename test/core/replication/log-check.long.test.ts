// A replica proves what it holds after a start, before it leads or acknowledges (D2).
import { describe, expect, test } from '@jest/globals';

import { type Reconfigure } from '../../../src/core/protocol/messages.js';
import { NOBODY } from '../../../src/core/common/ids.js';
import { Code } from '../../../src/core/common/codes.js';
import { DEFAULT_SERVER_SETTINGS } from '../../../src/core/protocol/server-context.js';
import { Cluster, type Node, text } from '../cluster.js';
import { rowOf, viewOf } from '../views.js';
import { founded, LeaderHarness } from '../leader-harness.js';

const ALL = [1, 2, 3];

function three(): Cluster {
  const cluster = new Cluster(ALL);
  cluster.adopt(viewOf(1, rowOf(1, ALL), ALL));
  cluster.pass(1000);
  return cluster;
}

/** The last record with entries is gone from the disk, and what follows it. */
function loseTail({ log }: Node, records = 1): void {
  for (let left = records; left > 0; left -= 1) {
    log.length = log.findLastIndex(({ type }) => type === 'entries');
  }
}

function evictions({ toLeaderMessages }: Node): Reconfigure[] {
  return toLeaderMessages.filter((message): message is Reconfigure => {
    return message.type === 'reconfigure' && message.evict !== NOBODY;
  });
}

describe('a server that starts again', () => {
  test('as primary with an old disk, takes over what the others have', () => {
    const cluster = three();
    for (const value of ['a', 'b', 'c']) cluster.run(1, cluster.set('k', value));
    loseTail(cluster.node(1), 2);
    cluster.restart(1, 2);
    cluster.pass(2000);
    expect(text(cluster.run(1, cluster.get('k')))).toBe('c');
    expect(cluster.run(1, cluster.set('k', 'd'))?.code).toBe(Code.Ok);
  });

  test('as primary with an old disk, while all others start again, too', () => {
    const cluster = three();
    for (const value of ['a', 'b', 'c']) cluster.run(1, cluster.set('k', value));
    loseTail(cluster.node(1), 3);
    for (const server of ALL) cluster.restart(server, 2);
    cluster.pass(2000);
    expect(text(cluster.run(1, cluster.get('k')))).toBe('c');
  });

  test('without its data, and becomes primary, asks the replica that is left', () => {
    const cluster = three();
    cluster.run(1, cluster.set('k', 'a'));
    cluster.node(2).log.length = 0;
    cluster.nodes.delete(1);
    cluster.restart(2, 2);
    cluster.adopt(viewOf(2, rowOf(2, [2, 3], ALL), ALL));
    cluster.pass(2000);
    expect(text(cluster.run(2, cluster.get('k')))).toBe('a');
  });

  test('as secondary, fetches the entry that its disk lost', () => {
    const cluster = three();
    for (const value of ['a', 'b', 'c']) cluster.run(1, cluster.set('k', value));
    cluster.pass(500);
    const { log } = cluster.node(2);
    log.splice(
      log.findLastIndex(({ type }) => type === 'entries'),
      1,
    );
    cluster.restart(2, 2);
    const write = cluster.submit(1, cluster.set('k', 'd'));
    cluster.pass(1000);
    expect(cluster.results.get(write)?.code).toBe(Code.Ok);
    cluster.nodes.delete(1);
    cluster.adopt(viewOf(2, rowOf(2, [2, 3], ALL), ALL));
    cluster.pass(2000);
    expect(text(cluster.run(2, cluster.get('k')))).toBe('d');
  });

  test('as secondary, fetches what an earlier primary acknowledged, from one that has just begun', () => {
    const cluster = three();
    for (const value of ['a', 'b', 'c']) cluster.run(1, cluster.set('k', value));
    loseTail(cluster.node(3), 2);
    cluster.nodes.delete(1);
    for (const server of [2, 3]) cluster.restart(server, 2);
    cluster.lost = ({ message }) => message.type === 'prepare';
    cluster.adopt(viewOf(2, rowOf(2, [2, 3], ALL), ALL));
    const isVerified = (): boolean => {
      const held = Array.from(cluster.node(3).machine.held().values());
      return held.every(({ state }) => state.verified);
    };
    for (let ms = 0; ms < 2000 && !isVerified(); ms += 1) cluster.pass(1);
    expect(isVerified()).toBe(true);
    cluster.nodes.delete(2);
    cluster.adopt(viewOf(3, rowOf(3, [3], ALL), ALL));
    cluster.pass(5000);
    expect(text(cluster.run(3, cluster.get('k')))).toBe('c');
  });

  test('with an older view, in which it was a learner, fetches what it had as a replica', () => {
    const cluster = new Cluster(ALL);
    cluster.adopt(viewOf(1, rowOf(1, [1, 2], ALL), ALL));
    const { log } = cluster.node(3);
    log.length = log.findLastIndex(({ type }) => type === 'view') + 1;
    const copy = [...log];
    cluster.run(1, cluster.set('k', 'a'));
    cluster.pass(1000);
    cluster.adopt(viewOf(2, rowOf(2, [1, 3], ALL), ALL));
    cluster.pass(1000);
    expect(cluster.run(1, cluster.set('k', 'b'))?.code).toBe(Code.Ok);
    cluster.node(3).log = copy;
    cluster.restart(3, 2);
    expect(cluster.node(3).machine.view.epoch).toBe(1);
    cluster.adopt(viewOf(2, rowOf(2, [1, 3], ALL), ALL), [3]);
    const write = cluster.submit(1, cluster.set('l', 'c'));
    cluster.pass(1000);
    expect(cluster.results.get(write)?.code).toBe(Code.Ok);
    cluster.nodes.delete(1);
    cluster.adopt(viewOf(3, rowOf(3, [3], ALL), ALL));
    cluster.pass(5000);
    expect(text(cluster.run(3, cluster.get('k')))).toBe('b');
  });

  test('as a learner, does not know yet that it was admitted meanwhile, and is to lead', () => {
    const cluster = new Cluster([1, 2]);
    cluster.adopt(viewOf(1, rowOf(1, [1], [2, 1], 1), [1, 2]));
    cluster.pass(1000);
    cluster.run(1, cluster.set('k', 'a'));
    // The view leader has made epoch 2. No server knows it. The disk keeps only the view.
    const { log } = cluster.node(2);
    log.splice(0, log.length, ...log.filter(({ type }) => type === 'view'));
    cluster.restart(2, 2);
    cluster.pass(3000);
    cluster.adopt(viewOf(2, rowOf(2, [2, 1]), [1, 2]));
    cluster.pass(2000);
    expect(text(cluster.run(2, cluster.get('k')))).toBe('a');
  });

  test('leaves the set when no log has the entries any more', () => {
    const cluster = three();
    for (const value of ['a', 'b', 'c']) cluster.run(1, cluster.set('k', value));
    cluster.pass(500);
    for (const node of cluster.nodes.values()) node.forgets = true;
    loseTail(cluster.node(2), 2);
    cluster.restart(2, 2);
    cluster.pass(500);
    expect(evictions(cluster.node(1))[0]).toMatchObject({ evict: 2, admit: NOBODY });
    loseTail(cluster.node(1), 2);
    cluster.restart(1, 2);
    cluster.pass(500);
    expect(evictions(cluster.node(1))[0]).toMatchObject({ evict: 1, admit: NOBODY });
    const read = cluster.submit(1, cluster.get('k'));
    cluster.pass(1000);
    expect(cluster.results.get(read)).toBeUndefined();
  });

  test('after its primary and without the view leader, fetches only what it lacks (V3)', () => {
    const cluster = three();
    cluster.viewWaitMs = DEFAULT_SERVER_SETTINGS.viewWaitMs;
    for (const value of ['a', 'b']) cluster.run(1, cluster.set('k', value));
    cluster.lost = ({ to }) => to === 2;
    cluster.submit(1, cluster.set('k', 'c'));
    cluster.pass(10);
    for (const server of [1, 3]) cluster.restart(server, 2);
    // A checkpoint has cut the committed entries from the log of the primary.
    const primary = cluster.node(1);
    primary.log = primary.log.slice(primary.log.findLastIndex(({ type }) => type === 'entries'));
    cluster.pass(3000);
    cluster.restart(2, 2);
    cluster.lost = () => false;
    cluster.pass(4000);
    expect(evictions(primary)).toEqual([]);
    expect(text(cluster.run(1, cluster.get('k')))).toBe('c');
  });

  test('with all entries, fetches none if a write arrives as its wait for a view ends (V3)', () => {
    const cluster = three();
    cluster.viewWaitMs = DEFAULT_SERVER_SETTINGS.viewWaitMs;
    for (const value of ['a', 'b']) cluster.run(1, cluster.set('k', value));
    const primary = cluster.node(1);
    primary.forgets = true;
    cluster.restart(2, 2);
    cluster.pass(cluster.viewWaitMs - 100);
    // The wait ends between two ticks.
    cluster.now += 100;
    const write = cluster.submit(1, cluster.set('k', 'c'));
    cluster.settle();
    cluster.pass(2000);
    expect(evictions(primary)).toEqual([]);
    expect(cluster.results.get(write)?.code).toBe(Code.Ok);
  });

  test('as the only replica in sync, asks its learners', () => {
    const cluster = three();
    cluster.run(1, cluster.set('k', 'a'));
    cluster.run(1, cluster.set('k', 'b'));
    cluster.adopt(viewOf(2, rowOf(2, [1], ALL, 1), ALL));
    loseTail(cluster.node(1), 2);
    cluster.restart(1, 2);
    cluster.register();
    cluster.pass(5000);
    expect(text(cluster.run(1, cluster.get('k')))).toBe('b');
  });

  test('as the only replica of an old view, waits for the view leader', () => {
    const cluster = new Cluster([1, 2]);
    cluster.adopt(viewOf(1, rowOf(1, [1], [1]), [1]), [1]);
    cluster.pass(1000);
    cluster.run(1, cluster.set('k', 'a'));
    const old = [...cluster.node(1).log];
    cluster.adopt(viewOf(2, rowOf(2, [1], [1, 2], 1), [1, 2]));
    cluster.pass(3000);
    cluster.adopt(viewOf(3, rowOf(3, [1, 2], [1, 2]), [1, 2]));
    cluster.pass(1000);
    expect(cluster.run(1, cluster.set('k', 'b'))?.code).toBe(Code.Ok);
    cluster.node(1).log = old;
    cluster.lost = ({ message }) => message.type === 'viewUpdate';
    cluster.restart(1, 2);
    cluster.pass(60_000);
    const early = cluster.submit(1, cluster.get('k'));
    expect(cluster.results.get(early)?.code).not.toBe(Code.Ok);
    expect(evictions(cluster.node(1))).toHaveLength(0);
    cluster.register();
    cluster.pass(2000);
    // Server 2 has a snapshot instead of the entries that server 1 lacks.
    expect(evictions(cluster.node(1)).length).toBeGreaterThan(0);
  });

  test('serves as primary, although one of its learners cannot be reached', () => {
    const cluster = new Cluster(ALL);
    cluster.lost = ({ from, to }) => from + to === 4;
    cluster.adopt(viewOf(1, rowOf(1, [1, 2], ALL), ALL));
    cluster.pass(1000);
    expect(cluster.run(1, cluster.set('k', 'v'))?.code).toBe(Code.Ok);
    cluster.restart(1, 2);
    cluster.pass(2000);
    expect(text(cluster.run(1, cluster.get('k')))).toBe('v');
  });
});

describe('a secondary that the view leader has not registered', () => {
  const DEPOSING = viewOf(2, rowOf(2, [2, 3], ALL), ALL);

  /** Server 2 succeeds server 1, writes, and starts from a disk on which it still follows it. */
  function besideDeposed(): Cluster {
    const cluster = three();
    cluster.run(1, cluster.set('k', 'old'));
    const older = [...cluster.node(2).log];
    // The last answer of server 3 is still valid when server 2 is back.
    cluster.lost = ({ from, to }) => from + to === 3;
    cluster.pass(1000);
    cluster.lost = ({ from, to }) => from === 1 || to === 1;
    cluster.adopt(DEPOSING, [2, 3]);
    cluster.pass(40);
    expect(cluster.run(2, cluster.set('k', 'new'))?.code).toBe(Code.Ok);
    cluster.lost = ({ from, to }) => from === 3 || to === 3;
    cluster.node(2).log = older;
    cluster.restart(2, 2);
    return cluster;
  }

  test('does not count a comparison with a deposed primary', () => {
    const cluster = besideDeposed();
    cluster.pass(3000);
    cluster.lost = () => false;
    cluster.adopt(DEPOSING);
    cluster.pass(3000);
    expect(text(cluster.run(2, cluster.get('k')))).toBe('new');
  });

  test('does not renew the lease of a deposed primary', () => {
    const cluster = besideDeposed();
    const read = cluster.submit(1, cluster.get('k'));
    cluster.pass(3000);
    expect(text(cluster.results.get(read))).toBeNull();
  });

  test.each(['the other secondary', 'the view leader'])('acknowledges once %s answers', (who) => {
    const cluster = three();
    cluster.lost = ({ from, to }) => from + to === 5;
    cluster.restart(2, 2);
    const write = cluster.submit(1, cluster.set('k', 'v'));
    cluster.pass(1000);
    expect(cluster.results.get(write)).toBeUndefined();
    if (who === 'the view leader') cluster.register();
    else cluster.lost = () => false;
    cluster.pass(3000);
    expect(cluster.results.get(write)?.code).toBe(Code.Ok);
  });
});

describe.each([
  { outdated: [1, 2], present: [2, 3] },
  { outdated: [1, 2], present: [3, 2] },
  { outdated: [2, 1], present: [2, 3] },
  { outdated: [2, 1], present: [3, 2] },
])('an older disk with the set $outdated instead of $present', ({ outdated, present }) => {
  // Server 4 is dead, so the ring of beacons does not lead from server 3 to the others.
  const members = [...ALL, 4];
  const newest = viewOf(3, rowOf(3, present), members);

  /** Server 2 starts from its older disk, and reaches only server 1, which missed two views. */
  function restored(values = ['newer', 'new']): Cluster {
    const cluster = new Cluster(ALL);
    cluster.viewWaitMs = DEFAULT_SERVER_SETTINGS.viewWaitMs;
    cluster.adopt(viewOf(1, rowOf(1, outdated), members));
    cluster.pass(1000);
    cluster.run(2, cluster.set('k', 'old'));
    const older = [...cluster.node(2).log];
    cluster.lost = ({ from, to }) => from === 1 || to === 1;
    cluster.adopt(viewOf(2, rowOf(2, [2], [2, 3]), members), [2, 3]);
    cluster.pass(2000);
    cluster.adopt(newest, [2, 3]);
    cluster.pass(1000);
    for (const value of values) expect(cluster.run(2, cluster.set('k', value))?.code).toBe(Code.Ok);
    cluster.lost = ({ from, to }) => from === 3 || to === 3;
    cluster.node(2).log = older;
    cluster.restart(2, 2);
    return cluster;
  }

  /**
   * Ends the partition, and copies a replica again if a primary requests that. Server 2 keeps its
   * `stray` writes until an operator gives them up.
   */
  function heal(cluster: Cluster, stray = 0): void {
    cluster.lost = () => false;
    cluster.adopt(newest);
    cluster.pass(2000);
    const [request] = present.flatMap((server) => evictions(cluster.node(server)));
    if (request !== undefined) {
      expect(request.evict).toBe(2);
      cluster.adopt(viewOf(4, rowOf(4, [3], present), members));
      cluster.pass(3000);
      expect(cluster.node(2).machine.replicas.kept.evidence).toBe(Math.min(1, stray));
      const plain = viewOf(5, rowOf(5, [3], present), members);
      const resumed = { ...plain.members.get(2)!, resumedIn: 5 };
      cluster.adopt({ ...plain, members: new Map(plain.members).set(2, resumed) });
      cluster.pass(3000);
      cluster.adopt(viewOf(6, rowOf(6, present), members));
      cluster.pass(1000);
    }
    expect(cluster.run(2, cluster.set('later', 'v'))?.code).toBe(Code.Ok);
    cluster.pass(500);
    expect(cluster.node(2).store.buckets).toEqual(cluster.node(3).store.buckets);
  }

  test('serves nothing while the view leader may still answer', () => {
    const cluster = restored();
    const requests = [cluster.get('k'), cluster.set('l', 'v')].map((one) => cluster.submit(2, one));
    cluster.pass(1500);
    expect(requests.filter((one) => cluster.results.has(one))).toEqual([]);
    heal(cluster);
    expect(text(cluster.run(2, cluster.get('k')))).toBe('new');
  });

  test('gets the newer view from a peer in time', () => {
    const cluster = restored();
    cluster.lost = ({ from, to }) => from + to === 4;
    const read = cluster.submit(2, cluster.get('k'));
    cluster.pass(1500);
    expect(cluster.node(2).machine.view.epoch).toBe(newest.epoch);
    expect(text(cluster.results.get(read))).not.toBe('old');
  });

  test.each([0, 1, 9])('harms no sound replica after %d writes of the outdated set', (writes) => {
    const cluster = restored();
    cluster.pass(3000);
    for (let at = 0; at < writes; at += 1) cluster.run(2, cluster.set(`stray ${at}`, 'v'));
    cluster.pass(500);
    heal(cluster, writes);
    expect(text(cluster.run(2, cluster.get('k')))).toBe('new');
  });

  test('ends with equal replicas if only the outdated set has written', () => {
    const cluster = restored([]);
    cluster.pass(3000);
    expect(cluster.run(2, cluster.set('stray', 'v'))?.code).toBe(Code.Ok);
    cluster.pass(500);
    heal(cluster, 1);
  });
});

describe('a write', () => {
  test('is not acknowledged by fewer replicas than it needs', () => {
    const cluster = three();
    cluster.lost = () => true;
    const request = cluster.submit(1, cluster.set('k', 'v'));
    cluster.settle();
    cluster.adopt(viewOf(2, rowOf(2, [1], ALL, 2), ALL), [1]);
    cluster.pass(2000);
    expect(cluster.results.get(request)).toBeUndefined();
    // The others are back, and have it.
    cluster.lost = () => false;
    cluster.adopt(viewOf(3, rowOf(3, ALL, ALL, 2), ALL));
    cluster.pass(2000);
    expect(cluster.results.get(request)).toMatchObject({ code: Code.Ok, version: 1 });
  });

  test('has an unknown outcome when they do not come back in time', () => {
    const cluster = three();
    cluster.lost = () => true;
    const request = cluster.submit(1, cluster.set('k', 'v'));
    cluster.settle();
    cluster.adopt(viewOf(2, rowOf(2, [1], ALL, 2), ALL), [1]);
    cluster.pass(10_000);
    expect(cluster.results.get(request)?.code).toBe(Code.OutcomeUnknown);
  });
});

describe('the view leader', () => {
  test('does not do so either when an operator wants the data on that server alone', () => {
    const harness = new LeaderHarness(null, { minInSync: 1 });
    for (const server of ALL) harness.register(server);
    harness.pass(3000);
    harness.unverified.set(1, Array.from(harness.view.logs.keys()));
    harness.alive.set(1, 2);
    harness.register(1, { incarnation: 2 });
    harness.pass(100);
    expect(harness.operator.change(['id 1'])).toMatchObject({ ok: true });
    harness.pass(3000);
    expect(harness.view.rows.filter(({ replicas }) => replicas.join() === '1')).toEqual([]);
    harness.unverified.clear();
    harness.pass(3000);
    expect(harness.view.rows.every(({ replicas }) => replicas.join() === '1')).toBe(true);
  });

  test('never leaves a set to a server that has not compared its log since it started', () => {
    const harness = founded(2);
    const sets = (): string[] => harness.view.rows.map(({ replicas }) => replicas.join());
    const before = sets();
    harness.register(1, { incarnation: 2 });
    harness.unverified.set(1, Array.from(harness.view.logs.keys()));
    harness.alive.delete(2);
    harness.pass(20_000);
    expect(sets()).toEqual(before);
    // It was compared after all: the other one leaves.
    harness.unverified.delete(1);
    harness.pass(1000);
    expect(new Set(sets())).toEqual(new Set(['1']));
  });
});
