// A server whose disk is full takes no more data, and gives back what it has.
import { describe, expect, test } from '@jest/globals';

import { NO_CONTEXT } from '../../../src/core/common/session-context.js';
import { keyIn, Mode } from '../../../src/core/view/namespace.js';
import { Code } from '../../../src/core/common/codes.js';
import { Cluster, text } from '../cluster.js';
import { rowOf, viewOf } from '../views.js';
import { founded } from '../leader-harness.js';

const ALL = [1, 2, 3];

function fill(cluster: Cluster, server: number, isFull = true): void {
  const { machine } = cluster.node(server);
  machine.room.note(server, isFull);
  cluster.pass(1000);
}

describe('while the disk of a server is full', () => {
  test.each([1, 2])('server %d refuses writes, and takes reads and deletes', (server) => {
    const cluster = new Cluster(ALL);
    cluster.adopt(viewOf(1, rowOf(1, ALL), ALL));
    cluster.pass(1000);
    cluster.run(1, cluster.set('k', 'a'));
    fill(cluster, server);
    const refused = cluster.run(1, cluster.set('k', 'b'));
    expect(refused?.code).toBe(Code.DiskFull);
    expect(refused?.detail).toBe(`the disk of server ${server} is nearly full`);
    expect(text(cluster.run(1, cluster.get('k')))).toBe('a');
    expect(cluster.run(1, cluster.delete('k'))?.code).toBe(Code.Ok);
    fill(cluster, server, false);
    expect(cluster.run(1, cluster.set('k', 'c'))?.code).toBe(Code.Ok);
  });

  test('a new replica gets nothing, and does not keep others from writing', () => {
    const cluster = new Cluster(ALL);
    cluster.adopt(viewOf(1, rowOf(1, [1, 2]), ALL));
    cluster.pass(1000);
    fill(cluster, 3);
    cluster.adopt(viewOf(2, rowOf(1, [1, 2], ALL), ALL));
    cluster.pass(1000);
    for (const key of ['a', 'b', 'c']) {
      expect(cluster.run(1, cluster.set(key, 'v'))?.code).toBe(Code.Ok);
    }
    cluster.pass(5000);
    expect(cluster.node(3).store.counts(0).records).toBe(0);
    fill(cluster, 3, false);
    cluster.pass(5000);
    expect(cluster.node(3).store.counts(0).records).toBe(3);
  });

  test('one that was away gets what it lacks, and does not end the writes of the others', () => {
    const cluster = new Cluster(ALL);
    cluster.adopt(viewOf(1, rowOf(1, ALL), ALL));
    cluster.pass(1000);
    cluster.run(1, cluster.set('a', 'v'));
    fill(cluster, 3);
    cluster.adopt(viewOf(2, rowOf(2, [1, 2], ALL), ALL));
    const proposed = (): boolean =>
      cluster.node(1).toLeaderMessages.some((one) => one.type === 'reconfigure');
    for (const key of ['b', 'c']) {
      expect(cluster.run(1, cluster.set(key, 'v'))?.code).toBe(Code.Ok);
      cluster.pass(1000);
    }
    expect(cluster.node(3).store.counts(0).records).toBe(3);
    expect(proposed()).toBe(false);
    fill(cluster, 3, false);
    expect(proposed()).toBe(true);
  });

  test('causal writes are refused by every replica', () => {
    const cluster = new Cluster(ALL);
    const notes = { number: 1, name: 'notes', mode: Mode.Causal, replicas: 0, pool: 0 };
    const namespaces = new Map([[1, { ...notes, ttlMs: 0, deleted: false }]]);
    cluster.adopt({ ...viewOf(1, rowOf(1, ALL), ALL), namespaces });
    cluster.pass(2000);
    const write = { ...cluster.set(keyIn(1, 'k'), 'v'), context: NO_CONTEXT };
    expect(cluster.run(3, write)?.code).toBe(Code.Ok);
    fill(cluster, 2);
    for (const server of ALL) {
      const again = { ...cluster.set(keyIn(1, 'k'), 'w'), context: NO_CONTEXT };
      expect(cluster.run(server, again)?.code).toBe(Code.DiskFull);
      const removal = { ...cluster.delete(keyIn(1, 'k')), context: NO_CONTEXT };
      expect(cluster.run(server, removal)?.code).toBe(Code.Ok);
    }
  });

  test('a new one gets no buckets, and another one takes those of a dead server', () => {
    const harness = founded(4);
    harness.full.add(5);
    harness.register(5);
    harness.pass(2000);
    const holders = (): Set<number> =>
      new Set(harness.view.rows.flatMap(({ replicas, target }) => [...replicas, ...target]));
    expect(holders()).toEqual(new Set([1, 2, 3, 4]));
    harness.full.delete(5);
    harness.pass(2000);
    expect(holders()).toEqual(new Set([1, 2, 3, 4, 5]));
  });

  test('the status names it, and says what to do', () => {
    const harness = founded(3);
    harness.full.add(2);
    harness.pass(1000);
    const warnings = harness.leader.status(harness.now).warnings.join();
    expect(warnings).toContain('the disk of server id 2 is nearly full');
    expect(warnings).toContain('free up disk space, or delete records');
  });
});
