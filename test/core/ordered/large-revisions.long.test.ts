// Revisions with range tombstones behave like small ones (O1, W1, L1), beside a model.
import { afterEach, expect, jest, test } from '@jest/globals';

import { deletedKeysOf } from '../../../src/client/ordered/deleted-keys.js';
import { Code } from '../../../src/core/common/codes.js';
import type { Key } from '../../../src/core/common/ids.js';
import {
  HOLD_MS,
  isInRange,
  type KeyRange,
  only,
  type OrderedRequest,
  PLAIN_READ,
  type Step,
} from '../../../src/core/common/ordered.js';
import { Row } from '../../../src/core/ordered/rows.js';
import { Prng } from '../../../src/tools/checkers/prng.js';
import { sweep } from '../../support/suite.js';
import type { Cluster } from '../cluster.js';
import { rowOf, viewOf } from '../views.js';
import {
  ALL,
  answerOf,
  asked,
  holdSweeps,
  keysOf,
  PREFIX,
  put,
  read,
  settled,
  stateOf,
  transaction,
  withSmallPages,
} from './namespace.js';

const KEYS = Array.from({ length: 60 }, (_, at) => `k${10 + at}`);
const LEASES = [7, -(2n ** 63n)];

afterEach(() => {
  jest.restoreAllMocks();
});

const grant = (lease: number | bigint, ttlMs = 1e9) => ({ type: 'grant', lease, ttlMs }) as const;

/** Resolves to the keys that a watcher sees deleted by a revision. */
async function deletedBy(cluster: Cluster, at: number, revision: number): Promise<Key[]> {
  const ask = async (request: OrderedRequest) => {
    const result = answerOf(cluster, at, asked(request))!;
    expect(result.detail).toBe('');
    return result;
  };
  const watch = { type: 'changes', range: ALL, waitMs: 0, previous: false } as const;
  const [change] = (await ask({ ...watch, after: revision - 1 })).ordered!.changes;
  const keys = change!.versions.flatMap(({ key, value }) => (value === null ? key : []));
  for await (const { versions } of deletedKeysOf(change!, false, ask)) {
    keys.push(...versions.map(({ key }) => key));
  }
  return keys;
}

class Model {
  /** The leases of the keys after each transaction. */
  readonly states: ReadonlyMap<Key, number | bigint>[] = [new Map(), new Map()];
  readonly cluster = withSmallPages(LEASES.map((lease) => grant(lease)));
  /** Ends the hold of the sweeps. */
  release: (() => void) | null = null;
  primary = 1;
  private epoch = 2;

  constructor(private readonly random: Prng) {}

  put(): void {
    const { random } = this;
    const lease = random.pick([0, ...LEASES]);
    const keys = KEYS.filter(() => random.chance(0.4));
    const steps = keys.map((key) => put(key, 'v'.repeat(random.pick([0, 9, 1025])), lease));
    this.change(transaction(steps), (now) => keys.forEach((key) => now.set(key, lease)));
  }

  delete(): void {
    const range = this.range();
    this.change(transaction([{ type: 'delete', range, countOnly: true }]), (now) => {
      for (const key of now.keys()) if (isInRange(key, range)) now.delete(key);
    });
  }

  revoke(): void {
    const lease = this.random.pick(LEASES);
    this.change({ type: 'revoke', lease }, (now) => {
      for (const [key, own] of now) if (own === lease) now.delete(key);
    });
    if (this.random.chance(0.5)) this.read();
    this.ask(grant(lease));
  }

  compact(): void {
    const revision = this.states.length - this.random.whole(1, 2);
    if (revision > stateOf(this.cluster).compacted) this.ask({ type: 'compact', revision });
    this.cluster.pass(1200);
  }

  failOver(): void {
    const { namespaces } = this.cluster.node(1).machine.view;
    const epoch = (this.epoch += 1);
    this.primary = (this.primary % 3) + 1;
    const replicas = [this.primary, ...[1, 2, 3].filter((one) => one !== this.primary)];
    this.cluster.adopt({ ...viewOf(epoch, rowOf(epoch, replicas), [1, 2, 3]), namespaces });
    this.cluster.pass(1500);
  }

  /** Lists a range in pages, each with the number of keys that are left. */
  read(): void {
    const [revision, whole] = [this.past(), this.range()];
    const left = [...this.states[revision]!.keys()]
      .filter((key) => isInRange(key, whole))
      .toSorted();
    const options = { ...PLAIN_READ, revision, limit: 20, withTotal: true };
    for (let range = whole; left.length > 0 || range === whole;) {
      const result = this.ask({ type: 'read', range, options });
      expect(result.ordered!.results[0]!.count).toBe(left.length);
      expect(keysOf(result)).toEqual(left.splice(0, 20));
      range = { ...whole, start: `${keysOf(result).at(-1)}\0` };
    }
  }

  async watch(): Promise<void> {
    const revision = this.past();
    if (revision === 1) return;
    const wanted = [...this.states[revision - 1]!.keys()].filter((key) => {
      return !this.states[revision]!.has(key);
    });
    expect(await deletedBy(this.cluster, this.primary, revision)).toEqual(wanted.toSorted());
  }

  private past(): number {
    this.cluster.pass(300);
    const oldest = Math.max(1, stateOf(this.cluster).compacted);
    return this.random.chance(0.4) ? oldest : this.random.whole(oldest, this.states.length - 1);
  }

  private range(): KeyRange {
    const [start = '', end = ''] = [this.random.pick(KEYS), this.random.pick(KEYS)].toSorted();
    return this.random.chance(0.3) ? ALL : { start, end };
  }

  private change(request: OrderedRequest, apply: (now: Map<Key, number | bigint>) => void): void {
    const before = this.states.at(-1)!;
    const now = new Map(before);
    apply(now);
    const hasPut = request.type === 'transact' && request.success[0]?.type === 'put';
    if (hasPut || now.size < before.size) this.states.push(now);
    expect(this.ask(request).ordered!.revision).toBe(this.states.length - 1);
  }

  /** Lets the sweeps continue only if the request waits. */
  private ask(request: OrderedRequest) {
    const { cluster } = this;
    const number = cluster.submit(this.primary, asked(request));
    cluster.pass(100);
    if (!cluster.results.has(number)) {
      this.release?.();
      cluster.pass(500);
      this.release &&= holdSweeps();
    }
    expect(cluster.results.get(number)).toMatchObject({ code: Code.Ok });
    return cluster.results.get(number)!;
  }
}

test.each([1, 2, 3, 4, 5, 6].slice(0, sweep(6)))(
  'large deletes and leases are counted, listed and watched like small ones, seed %i',
  async (seed) => {
    const random = new Prng(seed);
    const model = new Model(random);
    if (seed % 2 === 1) model.release = holdSweeps();
    for (let step = 0; step < 120; step += 1) {
      const writes = ['put', 'put', 'put', 'delete', 'revoke', 'revoke', 'compact'] as const;
      await model[
        random.pick([...writes, 'read', 'read', 'watch', 'watch', 'failOver'] as const)
      ]();
    }
    model.release?.();
    model.put();
    model.cluster.pass(2000);
    const revision = model.states.length - 1;
    answerOf(model.cluster, model.primary, asked({ type: 'compact', revision }));
    model.cluster.pass(HOLD_MS + 500);
    const { records } = model.cluster.node(2).store.page(0, PREFIX, Infinity);
    const rows = (start: string) => records.filter(({ key }) => key.startsWith(PREFIX + start));
    const leases = [...model.states[revision]!.values()];
    expect([Row.deleted, Row.part, Row.held, 'k'].map((start) => rows(start).length)).toEqual([
      0,
      0,
      leases.filter((lease) => lease !== 0).length,
      leases.length,
    ]);
  },
);

/** Every other key has lease 7. */
function withLargeLease(ttlMs?: number): Cluster {
  const steps = KEYS.map((key, at) => put(key, 'v', at % 2 === 0 ? 7 : 0));
  return withSmallPages([grant(7, ttlMs), transaction(steps)]);
}

const OTHERS = KEYS.filter((_, at) => at % 2 === 1);

test('a large lease expires in one revision, and a small one does not wait for its sweep', () => {
  const cluster = withLargeLease(1000);
  settled(cluster, asked(grant(8, 1500)));
  settled(cluster, asked(transaction([put('k11a', '', 8), put('k11b', '', 8)])));
  holdSweeps();
  cluster.pass(2000);
  const result = settled(cluster, asked(read()));
  expect([keysOf(result), result?.ordered?.revision]).toEqual([OTHERS, 5]);
  expect(stateOf(cluster).rangeTombstone).toMatchObject({ isExpiry: true, ranges: [{ lease: 7 }] });
});

test('a read with a hold passes a compaction only if it has begun before', () => {
  const cluster = withLargeLease();
  cluster.pass(HOLD_MS + 500);
  for (const value of ['1', '2', '3']) settled(cluster, asked(transaction([put('k10', value)])));
  const codeAt = (revision: number) => {
    const options = {
      ...PLAIN_READ,
      revision,
      keysOnly: true,
      namesOnly: true,
      holdsHistory: true,
    };
    return settled(cluster, asked({ type: 'read', range: ALL, options }))?.code;
  };
  expect(codeAt(3)).toBe(Code.Ok);
  settled(cluster, asked({ type: 'compact', revision: 5 }));
  cluster.pass(1200);
  expect([codeAt(3), codeAt(2)]).toEqual([Code.Ok, Code.Compacted]);
});

test('a hidden key that one transaction writes twice is swept once', () => {
  const cluster = withLargeLease();
  cluster.pass(HOLD_MS + 500);
  const release = holdSweeps();
  const { revision } = settled(cluster, asked({ type: 'revoke', lease: 7 }))!.ordered!;
  settled(cluster, asked({ type: 'compact', revision }));
  cluster.pass(100);
  const steps = [put('k12', ''), { type: 'delete', range: only('k12') } as const];
  settled(cluster, asked({ ...transaction(steps), isStepwise: true } as OrderedRequest));
  release();
  cluster.pass(3000);
  expect(keysOf(settled(cluster, asked(read())))).toEqual(OTHERS);
});

test('a refusal that depends on a logged write waits for its commit (O1)', () => {
  const cluster = withLargeLease();
  cluster.lost = ({ message }) => message.type === 'prepare';
  cluster.submit(1, asked(transaction([put('a', '')])));
  const steps = [read(only('a'), 99) as Step, put('b', '', 9)];
  const requests = steps.map((step) => cluster.submit(1, asked(transaction([put('c', ''), step]))));
  const codes = () => requests.map((request) => cluster.results.get(request)?.code);
  cluster.pass(100);
  expect(codes()).toEqual([undefined, undefined]);
  cluster.lost = () => false;
  cluster.pass(1000);
  expect(codes()).toEqual([Code.FutureRevision, Code.LeaseEnded]);
});
