// Keys of ordered namespaces that a transaction on any keys (`setr`) writes with a lease.
import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import type { Key } from '../../../src/core/common/ids.js';
import {
  ConditionKind,
  type ConditionalWrite,
  type Operation,
  type Result,
} from '../../../src/core/common/operation.js';
import type { OrderedRequest } from '../../../src/core/common/ordered.js';
import { NO_CONTEXT } from '../../../src/core/common/session-context.js';
import { bucketOf } from '../../../src/core/view/key-location.js';
import { FIRST_ORDERED, keyIn } from '../../../src/core/view/namespace.js';
import type { Cluster } from '../cluster.js';
import { ALL, asked, keysOf, PREFIX, put, read, transaction } from '../ordered/namespace.js';
import { spread, value, write } from './two-logs.js';

const LEASE = 7;

/** Numbers of requests that no `setr` has. */
let numbers = 5000;

/** An ordered namespace beside the one of the lock. */
class Space {
  /** `others`: written in the same transactions. */
  constructor(
    readonly cluster: Cluster,
    private readonly prefix: Key,
    private readonly token: number,
    private readonly others: readonly ConditionalWrite[],
  ) {}

  submit(request: OrderedRequest): number {
    const operation = asked(request, (numbers += 1));
    return this.cluster.submit(1, Object.assign(operation, { key: this.prefix }));
  }

  ask(request: OrderedRequest): Result | undefined {
    return this.after(300, this.submit(request));
  }

  after(ms: number, request: number): Result | undefined {
    this.cluster.pass(ms);
    return this.cluster.results.get(request);
  }

  /** Returns a write under the lock that gives the keys the lease. */
  leased(...keys: readonly Key[]): Operation {
    const { cluster, others, prefix, token } = this;
    const condition = ConditionKind.IfHeld;
    const lock = { key: `${PREFIX}lock`, value: null, condition, ifVersion: token };
    const own = keys.map((key) => ({ ...write(prefix + key), lease: LEASE }));
    const setr = cluster.setr([lock, ...own, ...others]);
    return Object.assign(setr, { context: { ...NO_CONTEXT, epoch: 1 } });
  }

  /** Returns the keys that each transaction changed. */
  changes(): string[][] {
    const watch = { type: 'changes', range: ALL, after: 0, waitMs: 10, previous: false } as const;
    const { changes = [] } = this.ask(watch)?.ordered ?? {};
    return changes.map(({ versions }) => versions.map(({ key, lease }) => `${key} ${lease}`));
  }
}

/**
 * 'here': in the log of the lock, as all that is written. 'home': the same, but another log votes,
 * too. 'far': in another log.
 */
type Place = 'here' | 'home' | 'far';

function spaceIn(place: Place): Space {
  const { cluster, far } = spread();
  const { view } = cluster.node(1).machine;
  const isOfLock = (key: Key): boolean => bucketOf(key, view) === bucketOf(PREFIX, view);
  const candidates = Array.from({ length: 20 }, (_, at) => FIRST_ORDERED + 1 + at);
  const number = candidates.find((one) => isOfLock(keyIn(one, '')) === (place !== 'far'))!;
  const second = { ...view.namespaces.get(FIRST_ORDERED)!, number, name: 'other' };
  const namespaces = new Map([...view.namespaces, [number, second]]);
  cluster.adopt({ ...view, epoch: view.epoch + 1, namespaces });
  cluster.pass(1000);
  const taken = cluster.run(1, asked(transaction([put('lock', 'holder')]), (numbers += 1)));
  const others = place === 'home' ? [write(far)] : [];
  return new Space(cluster, keyIn(number, ''), taken?.ordered?.revision ?? 0, others);
}

describe.each(['here', 'home', 'far'] as const)('a lease of a namespace that is %s', (place) => {
  test('has the keys that are written under a lock, and deletes them when it ends (L1)', () => {
    const space = spaceIn(place);
    space.ask({ type: 'grant', lease: LEASE, ttlMs: 60_000 });
    const { cluster } = space;
    expect(space.after(300, cluster.submit(1, space.leased('a', 'b')))?.code).toBe(Code.Ok);
    expect(space.after(300, cluster.submit(1, space.leased('a')))?.code).toBe(Code.Ok);
    const listed = space.ask({ type: 'leases', after: 0 })?.ordered?.leases;
    expect(listed).toMatchObject([{ lease: LEASE, keys: 2 }]);
    expect(space.ask({ type: 'revoke', lease: LEASE })?.code).toBe(Code.Ok);
    expect(keysOf(space.ask(read()))).toEqual([]);
    expect(space.changes()).toEqual([['a 7', 'b 7'], ['a 7'], ['a 0', 'b 0']]);
  });

  test('is not reported as ended while the namespace is being restored', () => {
    const space = spaceIn(place);
    const leases = [{ lease: LEASE, ttlMs: 60_000, owner: '' }];
    const part = { type: 'restore', backup: 1, oldest: 0, keys: [], changes: [] } as const;
    const code = () => space.after(300, space.cluster.submit(1, space.leased('a')))?.code;
    space.ask({ ...part, leases, isLast: false });
    expect(code()).toBe(place === 'here' ? Code.Unavailable : Code.Conflict);
    space.ask({ ...part, leases: [], isLast: true });
    expect(code()).toBe(Code.Ok);
  });

  test('refuses keys once it has ended, or was never granted', () => {
    const space = spaceIn(place);
    const { cluster } = space;
    const refusal = { code: Code.LeaseEnded, detail: expect.stringContaining('has ended') };
    expect(space.after(300, cluster.submit(1, space.leased('a')))).toMatchObject(refusal);
    space.ask({ type: 'grant', lease: LEASE, ttlMs: 500 });
    cluster.pass(1000);
    expect(space.after(300, cluster.submit(1, space.leased('a')))).toMatchObject(refusal);
    expect(space.changes()).toEqual([]);
  });

  test('refuses keys while its end is logged and not committed', () => {
    const space = spaceIn(place);
    const { cluster } = space;
    space.ask({ type: 'grant', lease: LEASE, ttlMs: 60_000 });
    cluster.lost = ({ message }) => message.type === 'prepare';
    const revoked = space.submit({ type: 'revoke', lease: LEASE });
    cluster.pass(50);
    const written = cluster.submit(1, space.leased('a'));
    cluster.pass(100);
    expect(cluster.results.get(written)).toBeUndefined();
    cluster.lost = () => false;
    cluster.pass(5000);
    expect(cluster.results.get(revoked)?.code).toBe(Code.Ok);
    // The client repeats a conflict.
    const code = place === 'here' ? Code.LeaseEnded : Code.Conflict;
    expect(cluster.results.get(written)?.code).toBe(code);
    const again = space.after(300, cluster.submit(1, space.leased('a')));
    expect(again?.code).toBe(Code.LeaseEnded);
    expect(space.changes()).toEqual([]);
  });

  test.each(['revoke', 'time'] as const)('does not end within a transaction: %s', (reason) => {
    const space = spaceIn(place);
    const { cluster } = space;
    const ttlMs = reason === 'time' ? 500 : 60_000;
    space.ask({ type: 'grant', lease: LEASE, ttlMs });
    // All logs wait for the decision, or for its replicas.
    const late = { here: 'prepareAck', home: 'vote', far: 'decide' }[place];
    cluster.lost = ({ message }) => message.type === late;
    const written = cluster.submit(1, space.leased('a'));
    cluster.pass(50);
    if (reason === 'revoke') space.submit({ type: 'revoke', lease: LEASE });
    cluster.pass(1500);
    cluster.lost = () => false;
    cluster.pass(5000);
    expect(cluster.results.get(written)?.code).toBe(Code.Ok);
    expect(space.changes()).toEqual([['a 7'], ['a 0']]);
  });
});

test.each(['here', 'far'] as const)(
  'a lease that is %s gets only as many keys as one entry can delete',
  (place) => {
    const space = spaceIn(place);
    const { cluster } = space;
    space.ask({ type: 'grant', lease: LEASE, ttlMs: 600_000 });
    const long = 'x'.repeat(4000);
    const codes = Array.from({ length: 12 }, (_, round) => {
      const keys = Array.from({ length: 120 }, (__, at) => `${long}${round}-${at}`);
      return space.after(300, cluster.submit(1, space.leased(...keys)))?.code;
    });
    const { Ok, TooLarge } = Code;
    expect(codes).toEqual([...codes.slice(0, -1).map(() => Ok), TooLarge]);
  },
);

test('only a key that is set in an ordered namespace can have a lease', () => {
  const { cluster } = spaceIn('here');
  const context = { ...NO_CONTEXT, epoch: 1 };
  const codeOf = (key: Key, to: typeof value | null): Code | undefined => {
    const setr = cluster.setr([{ ...write(key), value: to, lease: LEASE }]);
    return cluster.run(1, Object.assign(setr, { context }))?.code;
  };
  expect(codeOf('a', value)).toBe(Code.Invalid);
  expect(codeOf(`${PREFIX}a`, null)).toBe(Code.Invalid);
  expect(codeOf(`${PREFIX}a`, value)).toBe(Code.LeaseEnded);
});
