// No user can use up a resource that other users need (R2).
import { readFileSync } from 'node:fs';

import { describe, expect, jest, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { LIMITS } from '../../../src/core/common/limits.js';
import { Operation, Result } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { type KeyRange, only, Relation } from '../../../src/core/common/ordered.js';
import {
  type ResourceBounds,
  type ResourceName,
  RESOURCES,
  Shares,
} from '../../../src/core/common/shares.js';
import { SnapshotReads } from '../../../src/core/hashed/snapshot-reads.js';
import { Leases } from '../../../src/core/ordered/leases/leases.js';
import type { Heartbeat } from '../../../src/core/protocol/messages.js';
import { DEDUP_AGE_MS } from '../../../src/core/protocol/request-results.js';
import { DEFAULT_SERVER_SETTINGS } from '../../../src/core/protocol/server-context.js';
import type { Problem } from '../../../src/core/reports/problem.js';
import { KeyLocks } from '../../../src/core/transactions/key-locks.js';
import { WaitingVotes } from '../../../src/core/transactions/waiting-votes.js';
import { bucketOf } from '../../../src/core/view/key-location.js';
import type { View } from '../../../src/core/view/view.js';
import { clientIdOf } from '../../../src/wire/client-id.js';
import { Carts, Session } from '../causal/carts.js';
import { Cluster } from '../cluster.js';
import { LeaderHarness } from '../leader-harness.js';
import { ALL, absent, asked, ordered, put, read, transaction } from '../ordered/namespace.js';
import { write } from '../transactions/two-logs.js';
import { viewOfTwo } from '../views.js';

const MIB = 1024 * 1024;
const SLICE_BYTES = DEFAULT_SERVER_SETTINGS.sliceBytes;
const USERS = new Map(
  ['ann', 'eve'].map((name) => [name, { name, isAdmin: true, grants: [], tokens: [] }]),
);

/** Returns the operation as a port passes it on for a user. */
function as(identity: string, operation: Operation, client = operation.client): Operation {
  return { ...operation, identity, client: clientIdOf(identity, client) };
}

/** Three servers with the users ann and eve. By default server 1 leads an ordered namespace. */
function clusterWith(bounds: ResourceBounds, view: View = ordered().node(1).machine.view): Cluster {
  const cluster = new Cluster([1, 2, 3], bounds);
  cluster.adopt({ ...view, users: USERS });
  cluster.pass(1000);
  return cluster;
}

/** Makes server 2, which has just restarted, the primary. */
function failOver(cluster: Cluster): void {
  cluster.restart(2, 2);
  cluster.register();
  cluster.pass(1000);
  const { view } = cluster.node(1).machine;
  const epoch = view.epoch + 1;
  const row = { ...view.rows[0]!, epoch, replicas: [2, 1, 3] };
  cluster.adopt({ ...view, epoch, rows: [row], logs: new Map([[row.log, row]]) });
  cluster.pass(2000);
}

function watch(range: KeyRange, after = 0): Operation {
  return asked({ type: 'changes', range, after, waitMs: 60_000, previous: false });
}

function follow(cluster: Cluster, range: KeyRange): Operation {
  const ask = (after: number, epoch: number): Operation => {
    const place = { after, epoch, log: 0, server: 0 };
    const request = { type: 'follow', range, waitMs: 60_000, previous: false, ...place } as const;
    return { ...cluster.get(''), kind: OperationKind.Follow, ordered: request };
  };
  const { epoch, ordered: answer } = cluster.run(1, ask(0, 0))!;
  return ask(answer!.revision, epoch);
}

/** Submits operations of eve to server 1 until one is refused, and returns the refusal. */
function fill(cluster: Cluster, next: (at: number) => Operation): Result {
  for (let at = 0; at < 20_000; at += 1) {
    const result = cluster.results.get(cluster.submit(1, as('eve', next(at), `client ${at}`)));
    if (result !== undefined && result.code !== Code.Ok) return result;
  }
  throw new Error('eve is never refused');
}

function refusalFor(name: ResourceName, limit: number, code: Code = Code.Overloaded) {
  return { code, detail: expect.stringContaining(`limit of ${limit} ${RESOURCES[name].name}`) };
}

/** Returns what `status` warns of after the next heartbeat of server 1. */
function problemsOf(cluster: Cluster): readonly Problem[] {
  cluster.pass(300);
  const beats = cluster.node(1).toLeaderMessages.filter(({ type }) => type === 'heartbeat');
  const harness = new LeaderHarness();
  harness.register(1);
  const beat = beats.at(-1) as Heartbeat;
  harness.leader.step(1, Object.assign(beat, { epoch: 1 }), harness.now, harness);
  return harness.problems;
}

function problemFor(name: ResourceName): Problem {
  return {
    kind: 'shared-resource',
    name: RESOURCES[name].name,
    user: 'eve',
    percent: 100,
    server: 1,
  };
}

const OK = { code: Code.Ok };

/** For each resource, eve takes all that she can get, and ann still works. */
const FILLS: Record<ResourceName, () => void> = {
  operations() {
    const cluster = clusterWith({ operations: MIB });
    cluster.node(2).stuck = true;
    const refusal = fill(cluster, (at) => cluster.set(`k${at}`, 'x'));
    expect(refusal).toMatchObject(refusalFor('operations', MIB / 2));
    const waiting = cluster.submit(1, as('ann', cluster.set('a', 'x')));
    expect(cluster.run(1, as('ann', cluster.get('b')))).toMatchObject(OK);
    expect(problemsOf(cluster)).toContainEqual(problemFor('operations'));
    cluster.node(2).stuck = false;
    cluster.settle();
    expect(cluster.results.get(waiting)).toMatchObject(OK);
    expect(cluster.run(1, as('eve', cluster.get('b')))).toMatchObject(OK);
  },

  collected() {
    const parts: (() => void)[] = [];
    const answered: number[] = [];
    const callbacks: ((result: Result) => void)[] = [];
    const requests = {
      expectResult: (done: (result: Result) => void) => callbacks.push(done) - 1,
      route: (part: number, { key, keysOnly }: Operation) => {
        const value = new Uint8Array(keysOnly ? 0 : MIB);
        const result = Result.of({ code: Code.Ok, records: [{ key, value, version: 1 }] });
        // This server has `a`, and answers it at once.
        if (key === 'a') callbacks[part]!(result);
        else parts.push(() => callbacks[part]!(result));
      },
      answer: (request: number) => answered.push(request),
    };
    const host = { now: 0, view: viewOfTwo(), settings: { bounds: {} }, requests };
    const reads = new SnapshotReads(host as never);
    const getr = (identity: string): Operation => {
      const fields = { identity, reads: { keys: ['a', 'b'], holdMs: 0 }, timeoutMs: 1000 };
      return Operation.of({ kind: OperationKind.GetR, key: 'a', ...fields });
    };
    for (let request = 1; request <= 200; request += 1) reads.start(request, getr('eve'));
    reads.start(0, getr('ann'));
    let mostBytes = 0;
    for (const answer of parts) {
      answer();
      mostBytes = Math.max(mostBytes, reads['shares'].heldBy('eve'));
    }
    expect([answered.length, reads['shares'].total]).toEqual([201, 0]);
    expect(answered.indexOf(0)).toBeLessThan(50);
    expect(mostBytes).toBeLessThan(RESOURCES.collected.bound / 2 + LIMITS.getrBytes);
  },

  watches() {
    const cluster = clusterWith({ watches: MIB });
    const hashed = follow(cluster, only('e'));
    const refusal = fill(cluster, (at) => (at % 2 === 0 ? watch(only(`e${at}`)) : hashed));
    expect(refusal).toMatchObject(refusalFor('watches', MIB / 2));
    expect(problemsOf(cluster)).toContainEqual(problemFor('watches'));
    const waiting = cluster.submit(1, as('ann', watch(only('a'))));
    expect(cluster.run(1, as('eve', asked(transaction([put('a', 'x')]))))).toMatchObject(OK);
    expect(cluster.results.get(waiting)?.ordered?.changes).toHaveLength(1);
  },

  reserve() {
    const cluster = clusterWith({ reserve: MIB });
    const { machine } = cluster.node(1);
    machine.isDiskBehind = true;
    const refusal = fill(cluster, () => cluster.set('k', 'x'));
    expect(refusal).toMatchObject(refusalFor('reserve', MIB / 2));
    expect(cluster.run(1, as('eve', cluster.get('k')))).toMatchObject(OK);
    expect(cluster.run(1, as('ann', cluster.set('a', 'x')))).toMatchObject(OK);
    machine.isDiskBehind = false;
    expect(cluster.run(1, as('eve', cluster.set('k', 'y')))).toMatchObject(OK);
  },

  causalWrites() {
    const carts = new Carts([1, 2, 3]);
    const { cluster } = carts;
    cluster.adopt({ ...cluster.node(1).machine.view, epoch: 2, users: USERS });
    const refusal = fill(cluster, (at) => {
      return new Session(carts, 'eve').write(`k${at}`, 'x'.repeat(MIB));
    });
    expect(refusal).toMatchObject(refusalFor('causalWrites', 8 * MIB));
    expect(cluster.run(1, as('ann', new Session(carts, 'ann').write('a', 'x')))).toMatchObject(OK);
  },

  clientIds() {
    const cluster = clusterWith({});
    const refusal = refusalFor('clientIds', 16_384);
    const set = (server: number, user: string, client: string): Result | undefined =>
      cluster.run(server, as(user, cluster.set('k', 'x'), client));
    expect(fill(cluster, () => cluster.set('k', 'x'))).toMatchObject(refusal);
    expect(problemsOf(cluster)).toContainEqual(problemFor('clientIds'));
    failOver(cluster);
    expect(set(2, 'eve', 'new')).toMatchObject(refusal);
    expect(set(2, 'eve', 'client 5')).toMatchObject(OK);
    // Only refused writes arrive meanwhile.
    for (let passedMs = 0; passedMs < DEDUP_AGE_MS - 50_000; passedMs += 50_000) {
      cluster.now += 50_000;
      cluster.pass(300);
      expect(set(2, 'eve', 'new')).toMatchObject(refusal);
    }
    expect(set(2, 'ann', 'first')).toMatchObject(OK);
    cluster.now += 59_000;
    cluster.pass(300);
    set(2, 'eve', 'new');
    expect(set(2, 'eve', 'new')).toMatchObject(OK);
  },

  prepared() {
    const view = viewOfTwo();
    const cluster = clusterWith({ prepared: 10_000 }, view);
    const keys = Array.from({ length: 100 }, (_, at) => `k${at}`);
    const [near, far] = [0, 1].map((bucket) =>
      keys.filter((key) => bucketOf(key, view) === bucket),
    );
    const setr = (user: string): number => {
      const large = { ...write(far!.pop()!), value: new Uint8Array(3000) };
      const request = cluster.submit(1, as(user, cluster.setr([write(near!.pop()!), large])));
      cluster.settle();
      return request;
    };
    cluster.lost = ({ message }) => message.type === 'decide';
    const requests = ['eve', 'eve', 'eve', 'ann'].map(setr);
    const codes = () => requests.map((request) => cluster.results.get(request)?.code);
    expect(codes()).toEqual([Code.Ok, Code.Ok, undefined, Code.Ok]);
    cluster.lost = () => false;
    cluster.pass(1000);
    expect(codes()).toEqual([Code.Ok, Code.Ok, Code.Ok, Code.Ok]);
  },

  votes() {
    const { machine } = new Cluster([1], { votes: 128 * 1024 }).node(1);
    const votes = new WaitingVotes(machine, new KeyLocks());
    const kept = ['eve', 'ann'].map((user) => {
      const before = votes.size;
      for (let at = 0; at < 200; at += 1) {
        const id = { client: clientIdOf(user, 'c'), clientSequence: at, resolvedBelow: 0 };
        const where = { coordinatorBucket: 0, bucket: 0, log: 0, participants: [] };
        const rest = { writes: [], waitedMs: 0, hasNext: false, mayWait: true };
        const group = { group: user + at, members: [{ ...id, home: 0, writes: 0, deleted: 0 }] };
        votes.add(votes.placeOf({ type: 'voteRequest', ...group, ...where, ...rest }));
      }
      return votes.size - before;
    });
    expect(kept).toEqual([64, 32]);
  },

  pages() {
    const cluster = clusterWith({});
    const node = cluster.node(1);
    const scans = jest.spyOn(node, 'scan').mockImplementation(() => undefined);
    const reads = Array.from({ length: 100 }, () => cluster.submit(1, as('eve', asked(read()))));
    const held = scans.mock.calls.slice();
    scans.mockRestore();
    expect(held).toHaveLength(16);
    expect(cluster.run(1, as('ann', asked(read())))).toMatchObject(OK);
    for (const call of held) node.scan(...call);
    cluster.settle();
    expect(reads.filter((one) => cluster.results.get(one)?.code === Code.Ok)).toHaveLength(100);
  },

  leases() {
    const cluster = clusterWith({ leases: 100 });
    const grant = (lease: number): Operation => asked({ type: 'grant', lease, ttlMs: 60_000 });
    const refusal = refusalFor('leases', 50);
    expect(fill(cluster, (at) => grant(at + 1))).toMatchObject(refusal);
    const add = { type: 'add', key: 'n', amount: 1, ifNew: { lease: 99, ttlMs: 9000 } } as const;
    expect(cluster.run(1, as('eve', asked(transaction([add]))))).toMatchObject(refusal);
    expect(problemsOf(cluster)).toContainEqual(problemFor('leases'));
    failOver(cluster);
    expect(cluster.run(2, as('eve', grant(100)))).toMatchObject(refusal);
    expect(cluster.run(2, as('eve', asked({ type: 'revoke', lease: 1 })))).toMatchObject(OK);
    expect(cluster.run(2, as('eve', grant(100)))).toMatchObject(OK);
    expect(cluster.run(2, as('ann', grant(101)))).toMatchObject(OK);
  },
};

describe.each(Object.keys(RESOURCES) as ResourceName[])('the resource %s', (name) => {
  test('serves one user while another has used up its share', () => {
    expect.hasAssertions();
    FILLS[name]();
  });

  test('has its bound and its share in the documents', () => {
    const [all = '', usual = ''] = ['internals/bounds', 'limits'].map((page) =>
      readFileSync(new URL(`../../../docs/${page}.md`, import.meta.url), 'utf8'),
    );
    const { name: title, bound, share } = RESOURCES[name];
    const amount = title.startsWith('bytes') ? `${bound / MIB} MiB` : bound.toLocaleString('en');
    const row = `| ${title} | ${amount} | 1/${1 / share} |`;
    expect(all.replaceAll(' \\*', '')).toContain(row);
    expect(usual.includes(row)).toBe(usual.includes(`| ${title} |`));
  });
});

test('a renewal is served although the operations of its user have used up their share', () => {
  const cluster = clusterWith({ operations: MIB });
  cluster.run(1, as('eve', asked({ type: 'grant', lease: 7, ttlMs: 60_000 })));
  cluster.node(2).stuck = true;
  expect(fill(cluster, (at) => cluster.set(`k${at}`, 'x'))).toMatchObject({
    code: Code.Overloaded,
  });
  const renewal = cluster.submit(1, as('eve', asked({ type: 'renew', leases: [7] })));
  expect(cluster.results.get(renewal)).toMatchObject(OK);
});

test('without certificates the clients may use a whole bound', () => {
  const shares = Shares.of('votes', { votes: 128 });
  while (shares.hasCapacity('')) shares.add('', 1);
  expect(shares.heldBy('')).toBe(128);
  expect(shares.nearlyFull()).toEqual([{ resource: RESOURCES.votes.name, user: '', percent: 100 }]);
});

test('an operation that is never answered is refused, and gives its part of the share back', () => {
  const cluster = clusterWith({ operations: 1000 });
  cluster.isCut = () => true;
  const lost = cluster.submit(2, as('eve', cluster.get('k')));
  cluster.isCut = () => false;
  const codes = [0, 1, 2].map(() => {
    const result = cluster.run(2, as('eve', cluster.get('k')));
    cluster.now += 120_000;
    cluster.pass(300);
    return result?.code;
  });
  expect([codes[0], codes[2]]).toEqual([Code.Overloaded, Code.Ok]);
  expect(cluster.results.get(lost)?.code).toBe(Code.Unavailable);
});

describe('work that grows with the input of one user', () => {
  const value = 'x'.repeat(MIB / 2);

  test.each(['ordered', 'hashed'])(
    'watches of %s keys are answered in slices, by turns',
    (kind) => {
      const cluster = clusterWith({});
      const asking = kind === 'ordered' ? watch(ALL) : follow(cluster, ALL);
      const ofEve = Array.from({ length: 200 }, () => cluster.submit(1, as('eve', asking)));
      const ofAnn = cluster.submit(1, as('ann', asking));
      const node = cluster.node(1);
      const [answers, flushes] = [jest.spyOn(node, 'answer'), jest.spyOn(node, 'flushIn')];
      const answered: number[] = [];
      flushes.mockImplementation(() => void answered.push(answers.mock.calls.length));
      cluster.run(
        1,
        kind === 'ordered' ? asked(transaction([put('a', value)])) : cluster.set('a', value),
      );
      expect(cluster.results.get(ofAnn)?.ordered?.changes).toHaveLength(1);
      for (let batch = 0; batch < 20; batch += 1) cluster.endBatch();
      const slices = answered.map((count, at) => count - (answered[at - 1] ?? 0));
      // The first batch has the commit and a slice of deferred watches.
      expect(Math.max(...slices)).toBeLessThanOrEqual((2 * SLICE_BYTES) / value.length + 1);
      expect(slices.length).toBeGreaterThan(10);
      expect(ofEve.map((one) => cluster.results.get(one)?.ordered?.changes.length)).toEqual(
        ofEve.map(() => 1),
      );
    },
  );

  test('watches that are behind share a read only as far as its memory goes', () => {
    const cluster = clusterWith({});
    cluster.run(1, asked(transaction([put('a', value)])));
    const node = cluster.node(1);
    const [answers, scans] = [jest.spyOn(node, 'answer'), jest.spyOn(node, 'scan')];
    const ofEve = Array.from({ length: 200 }, () => cluster.submit(1, as('eve', watch(ALL))));
    const ofAnn = cluster.submit(1, as('ann', watch(ALL)));
    cluster.settle();
    const order = answers.mock.calls.map(([request]) => request);
    expect(order.toSorted((left, right) => left - right)).toEqual([...ofEve, ofAnn]);
    expect(order.indexOf(ofAnn)).toBeLessThan(60);
    expect(scans.mock.calls.length).toBeGreaterThan(10);
  });

  test('operations that have waited for a namespace continue in slices, by turns', () => {
    const cluster = clusterWith({});
    const steps = Array.from({ length: 256 }, (_, at) => put(`k${at}`, ''));
    // Because of the write before it, the delete reserves its range until it has read it.
    cluster.submit(1, as('eve', asked(transaction([put('b', '')]))));
    cluster.submit(1, as('eve', asked(transaction([{ type: 'delete', range: ALL }]))));
    const ofEve = Array.from({ length: 60 }, () => {
      return cluster.submit(1, as('eve', asked(transaction(steps))));
    });
    const ofAnn = cluster.submit(1, as('ann', asked(transaction([put('a', 'x')]))));
    cluster.pass(100);
    expect(cluster.results.get(ofAnn)?.version).toBeLessThan(2 + 20);
    expect(ofEve.filter((one) => cluster.results.get(one)?.code === Code.Ok)).toHaveLength(60);
  });

  test('a transaction that writes and compares a large range many times lets others pass', () => {
    const cluster = clusterWith({});
    for (let round = 0; round < 5; round += 1) {
      const steps = Array.from({ length: 256 }, (_, at) => put(`${round}/${at}`, ''));
      cluster.run(1, asked(transaction(steps)));
    }
    const conditions = Array.from({ length: 256 }, () => ({
      ...absent(''),
      range: { start: '0', end: '9' },
      relation: Relation.Greater,
    }));
    const heavy = cluster.submit(1, as('eve', asked(transaction([put('a', '')], conditions))));
    const small = cluster.submit(1, as('ann', asked(transaction([put('b', '')]))));
    while (!cluster.results.has(small)) cluster.step();
    expect(cluster.results.has(heavy)).toBe(false);
    while (!cluster.results.has(heavy)) cluster.step();
    expect(cluster.results.get(heavy)?.ordered?.succeeded).toBe(true);
  });

  test('a lease ends in time while many leases of another user are due', () => {
    const cluster = clusterWith({});
    for (let lease = 1; lease <= 5000; lease += 1) {
      cluster.submit(1, as('eve', asked({ type: 'grant', lease, ttlMs: 500 })));
    }
    cluster.run(1, as('ann', asked({ type: 'grant', lease: 9000, ttlMs: 550 })));
    // Commits take no time here, so only ticks may end leases.
    const commits = jest.spyOn(Leases.prototype, 'onCommitted').mockReturnValue();
    cluster.pass(620);
    commits.mockRestore();
    const ttls = [9000, 5000].map((lease) => {
      return cluster.run(1, asked({ type: 'timeToLive', lease, withKeys: false }))?.ordered
        ?.leases[0]?.ttlMs;
    });
    // The second lease has not ended yet, so the request for it still waits.
    expect(ttls).toEqual([0, undefined]);
  });
});
