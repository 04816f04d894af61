// A server whose disk is full takes no more data, and gives back what it has.
import { describe, expect, test } from '@jest/globals';

import { NO_CONTEXT } from '../../../src/core/common/session-context.js';
import { keyIn, Mode } from '../../../src/core/view/namespace.js';
import { Code } from '../../../src/core/common/codes.js';
import { DamagedBucket } from '../../../src/core/protocol/outbox.js';
import { Cluster, entriesIn, text, threeServers } from '../cluster.js';
import { rowOf, viewOf } from '../views.js';
import { founded } from '../leader-harness.js';

const ALL = [1, 2, 3];

function fill(cluster: Cluster, server: number, isFull = true): void {
  const { machine } = cluster.node(server);
  machine.diskSpace.note(server, isFull);
  cluster.pass(1000);
}

const LARGE = 'v'.repeat(2 ** 19);
/** Twice as many large values as a full disk takes. */
const KEYS = Array.from({ length: 16 }, (_, at) => `key ${at}`);

function writeLarge(cluster: Cluster): void {
  for (const key of KEYS) expect(cluster.run(1, cluster.set(key, LARGE))?.code).toBe(Code.Ok);
  cluster.pass(1000);
}

/** Lets each read return one entry or record, as a real one is bounded in bytes. */
function withShortReads(cluster: Cluster): Cluster {
  for (const node of cluster.nodes.values()) {
    const scan = node.scan.bind(node);
    node.scan = (token, request) => scan(token, { ...request, records: 1 });
    node.entriesPerRead = 1;
  }
  return cluster;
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

  test.each(['follows', 'was away'])('a learner that %s takes 4 MiB, and the rest later', (how) => {
    const cluster = withShortReads(threeServers());
    const { store, machine } = cluster.node(3);
    fill(cluster, 3);
    cluster.lost = ({ to }) => to === 3 && how === 'was away';
    cluster.adopt(viewOf(2, rowOf(2, [1, 2], ALL), ALL));
    writeLarge(cluster);
    cluster.lost = () => false;
    cluster.pass(5000);
    // Entries that are not applied would keep its log from being truncated.
    for (const { state } of machine.held().values()) expect(state.commitPoint).toBe(state.last);
    cluster.adopt(viewOf(3, rowOf(3, [1, 2], ALL), ALL));
    cluster.pass(5000);
    expect(store.counts(0).records).toBe(8);
    fill(cluster, 3, false);
    cluster.pass(5000);
    expect(store.counts(0).records).toBe(16);
  });

  test('a learner that takes no more values still takes deletes', () => {
    const cluster = threeServers();
    fill(cluster, 3);
    cluster.adopt(viewOf(2, rowOf(2, [1, 2], ALL), ALL));
    for (const key of KEYS.slice(0, 8)) cluster.run(1, cluster.set(key, LARGE));
    for (const key of KEYS.slice(0, 7)) cluster.run(1, cluster.delete(key));
    cluster.pass(1000);
    expect(cluster.node(3).store.counts(0).records).toBe(1);
  });

  test.each([1, 2])(
    'server %d leaves the set if its older disk lacks more than 4 MiB',
    (server) => {
      const cluster = withShortReads(threeServers());
      const older = [...cluster.node(server).log];
      writeLarge(cluster);
      fill(cluster, server);
      cluster.node(server).log = older;
      cluster.restart(server, 2);
      fill(cluster, server);
      expect(entriesIn(cluster.node(server).log).length).toBeLessThanOrEqual(8);
      const eviction = expect.objectContaining({ evict: server });
      expect(cluster.node(1).toLeaderMessages).toContainEqual(eviction);
    },
  );

  test('the repair of a whole bucket waits for free space', () => {
    const cluster = withShortReads(threeServers());
    writeLarge(cluster);
    fill(cluster, 3);
    const { store, machine } = cluster.node(3);
    store.clear(0);
    machine.integrity.note(new DamagedBucket(0, 'rows have vanished'));
    cluster.pass(1000);
    expect(store.counts(0).records).toBe(8);
    fill(cluster, 3, false);
    expect(store.counts(0).records).toBe(16);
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

  test('a learner that has missed deletes loses its place until it has free space', () => {
    const harness = founded(3);
    harness.full.add(3);
    harness.bytes.set(3, 100 * harness.view.rows.length);
    harness.pass(1000);
    harness.kill(3);
    harness.pass(5000);
    harness.refusing.delete(3);
    harness.register(3, { incarnation: 2 });
    const hasPlaceWith = (bytes: number): boolean => {
      const census = harness.view.rows.map((_, bucket) => ({ bucket, records: 1, bytes }));
      for (const server of [1, 2]) harness.census.set(server, census);
      harness.pass(61_000);
      return harness.view.rows.some(({ target }) => target.includes(3));
    };
    expect(hasPlaceWith(100)).toBe(true);
    expect(hasPlaceWith(50)).toBe(false);
    harness.full.delete(3);
    expect(hasPlaceWith(50)).toBe(true);
  });

  test('the status names it, and says what to do', () => {
    const harness = founded(3);
    harness.full.add(2);
    harness.pass(1000);
    expect(harness.problems).toContainEqual({ kind: 'disk-full', server: 2, buckets: 32 });
  });
});
