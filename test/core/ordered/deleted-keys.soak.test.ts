// Reads at former revisions in ranges with many deleted keys, such as the index of a queue.
import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import type { Key } from '../../../src/core/common/ids.js';
import { Operation } from '../../../src/core/common/operation.js';
import {
  isInRange,
  only,
  PLAIN_READ,
  type ReadOptions,
  type Step,
} from '../../../src/core/common/ordered.js';
import { Prng } from '../../../src/tools/checkers/prng.js';
import { sweep } from '../../support/suite.js';
import type { Cluster } from '../cluster.js';
import {
  ALL,
  answerOf,
  asked,
  keysOf,
  ordered,
  put,
  settled,
  stateOf,
  transaction,
} from './namespace.js';

const JOBS = { start: 'job/', end: 'job0' };
const FINISHED = 10_000;

const deleteOf = (key: Key): Step => ({ type: 'delete', range: only(key) });
const jobOf = (at: number): Key => `job/${String(at).padStart(5, '0')}`;
const readOf = (options: Partial<ReadOptions>, range = JOBS) =>
  asked({ type: 'read', range, options: { ...PLAIN_READ, ...options } });

/** The jobs from `FINISHED` on wait, up to the next 5. `rows` counts the rows that are read. */
function usedQueue() {
  const cluster = ordered();
  // A delete of more keys logs a range tombstone.
  Object.assign(cluster.node(1).machine.settings, { deletedAtOnce: 3 });
  const run = (steps: readonly Step[]) => settled(cluster, asked(transaction(steps)));
  run([put('job/~', 'v')]);
  for (let from = 0; from < FINISHED; from += 250) {
    const names = Array.from({ length: 250 }, (_, at) => jobOf(from + at));
    run(names.map((name) => put(name, 'v')));
    run(names.map(deleteOf));
  }
  const waiting = [0, 1, 2, 3, 4].map((at) => jobOf(FINISHED + at));
  run([deleteOf('job/~'), ...waiting.map((name) => put(name, 'v'))]);
  const { store } = cluster.node(1);
  const scan = store.scan.bind(store);
  let rows = 0;
  store.scan = (...parts) => {
    const found = scan(...parts);
    rows += found.records.length;
    return found;
  };
  return { cluster, run, waiting, rows: () => rows };
}

test.each([{}, { isReverse: true }, { countOnly: true }])(
  'a read with %j at a recent revision passes few of the finished jobs',
  (options) => {
    const { cluster, run, waiting, rows } = usedQueue();
    const { revision } = stateOf(cluster);
    for (const key of waiting.slice(0, 2)) run([deleteOf(key)]);
    const result = answerOf(cluster, 1, readOf({ ...options, revision }));
    if ('countOnly' in options) expect(result?.ordered?.results[0]?.count).toBe(5);
    else expect(keysOf(result)).toEqual('isReverse' in options ? waiting.toReversed() : waiting);
    expect(rows()).toBeLessThan(FINISHED / 10);
  },
);

test('a read finds the jobs that a range tombstone has deleted since its revision', () => {
  const { cluster, run, waiting } = usedQueue();
  // The transaction lists the first keys, so these come before the finished jobs.
  const first = [1, 2, 3, 4].map((at) => `job/!${at}`);
  run(first.map((key) => put(key, 'v')));
  const { revision } = stateOf(cluster);
  run([{ type: 'delete', range: JOBS }]);
  cluster.pass(500);
  expect(stateOf(cluster).parts).toBeGreaterThan(0);
  expect(keysOf(answerOf(cluster, 1, readOf({ revision })))).toEqual([...first, ...waiting]);
});

test('the retry of a claim passes few of the finished jobs', () => {
  const { cluster, run, waiting, rows } = usedQueue();
  const claim = asked(
    transaction([deleteOf(waiting[0]!), { type: 'read', range: JOBS, options: PLAIN_READ }]),
  );
  const first = answerOf(cluster, 1, claim);
  run([deleteOf(waiting[1]!)]);
  expect(first?.ordered?.results[1]?.versions).toHaveLength(4);
  expect(answerOf(cluster, 1, claim)?.ordered?.results).toEqual(first?.ordered?.results);
  expect(rows()).toBeLessThan(FINISHED / 10);
});

test.each([{}, { countOnly: true }])(
  'a read with %j stops among deleted keys at its timeout, and its retry is right',
  (options) => {
    const { cluster, run, rows } = usedQueue();
    // The history does not name the keys of a range tombstone, so the read cannot skip any.
    run([{ type: 'delete', range: JOBS }]);
    cluster.pass(500);
    const operation = readOf({ ...options, revision: 2 });
    const request = cluster.submit(1, Operation.of({ ...operation, timeoutMs: 1 }));
    cluster.step();
    cluster.pass(100);
    expect(cluster.results.get(request)?.code).toBe(Code.Unavailable);
    expect(rows()).toBeLessThan(FINISHED / 10);
    expect(answerOf(cluster, 1, operation)?.ordered?.results[0]?.count).toBe(1);
  },
);

/** Sorted. Some are close to the text that `justBefore` returns for others. */
const KEYS = ['\0', 'a\xff', 'b', '\xff']
  .flatMap((start) => [start, ...Array.from({ length: 500 }, (_, at) => start + jobOf(at))])
  .toSorted();

/** The keys of each revision, with their values. */
class Model {
  readonly states: ReadonlyMap<Key, string>[] = [new Map(), new Map()];
  private readonly open = new Map<number, readonly Step[]>();
  private changes = 0;

  constructor(
    private readonly cluster: Cluster,
    private readonly random: Prng,
  ) {}

  submit(steps: readonly Step[]): void {
    // The first step makes sure that there is a new revision.
    const all = [put('~', String((this.changes += 1))), ...steps];
    this.open.set(this.cluster.submit(1, asked(transaction(all))), all);
  }

  /** Writes or deletes a few neighbouring keys. */
  change(): void {
    const { random } = this;
    const first = random.whole(0, KEYS.length - 8);
    const keys = KEYS.slice(first, first + random.pick([1, 1, 7]));
    const range = { start: keys[0]!, end: KEYS[first + 7]! };
    const present = random.pick([KEYS[0]!, ...this.states.at(-1)!.keys()]);
    if (random.chance(0.4) && present !== '~') this.submit([deleteOf(present)]);
    else if (random.chance(0.1) && !isInRange('~', range)) this.submit([{ type: 'delete', range }]);
    else this.submit(keys.map((key) => put(key, String(this.changes))));
  }

  settle(): void {
    const { cluster, states } = this;
    cluster.pass(200);
    const revisionOf = (request: number) => cluster.results.get(request)!.ordered!.revision;
    for (const request of [...this.open.keys()].toSorted((a, b) => revisionOf(a) - revisionOf(b))) {
      const state = new Map(states.at(-1));
      for (const step of this.open.get(request)!) {
        if (step.type === 'put') state.set(step.key, Buffer.from(step.value).toString());
        if (step.type !== 'delete') continue;
        for (const key of state.keys()) if (isInRange(key, step.range)) state.delete(key);
      }
      expect(states.push(state) - 1).toBe(revisionOf(request));
    }
    this.open.clear();
  }
}

test.each(Array.from({ length: sweep(10) }, (_, at) => at + 1))(
  'reads among deleted keys find the keys of their revision while those change, seed %i',
  (seed) => {
    const [cluster, random] = [ordered(), new Prng(seed)];
    // A delete of more keys logs a range tombstone.
    Object.assign(cluster.node(1).machine.settings, { deletedAtOnce: 3 });
    const model = new Model(cluster, random);
    for (let from = 0; from < KEYS.length; from += 250) {
      const keys = KEYS.slice(from, from + 250);
      model.submit(keys.map((key) => put(key, 'first')));
      model.settle();
      model.submit(keys.filter(() => !random.chance(0.003)).map(deleteOf));
      model.settle();
    }
    for (let round = 0; round < 40; round += 1) {
      const newest = model.states.length - 1;
      const revision = Math.max(2, newest - random.pick([0, 1, 3, 10, 30]));
      const [start, end] = [random.pick(KEYS), random.pick(KEYS)].toSorted() as [Key, Key];
      const range = random.chance(0.5) ? ALL : { start, end: `${end}\0` };
      const [isReverse, limit] = [random.chance(0.5), random.pick([1, 5, 1000])];
      const listing = cluster.submit(1, readOf({ revision, isReverse, limit }, range));
      const count = cluster.submit(1, readOf({ revision, countOnly: true }, range));
      for (let steps = random.pick([1, 10, 30]); steps > 0; steps -= 1) {
        if (random.chance(0.2)) model.change();
        cluster.step();
      }
      model.settle();
      const wanted = [...model.states[revision]!]
        .filter(([key]) => isInRange(key, range))
        .toSorted(([one], [other]) => (one < other !== isReverse ? -1 : 1));
      const resultOf = (request: number) => cluster.results.get(request)?.ordered?.results[0];
      const found = resultOf(listing)?.versions.map(({ key, value }) => {
        return [key, Buffer.from(value!).toString()];
      });
      expect([round, found]).toEqual([round, wanted.slice(0, limit)]);
      expect([round, resultOf(count)?.count]).toEqual([round, wanted.length]);
    }
  },
);
