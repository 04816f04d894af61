// A read at a former revision that has more deleted keys than it can pass before its timeout (R3).
import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { Operation, type Result } from '../../../src/core/common/operation.js';
import { only, PLAIN_READ, type ReadOptions, type Step } from '../../../src/core/common/ordered.js';
import { asked, keysOf, ordered, put, settled, stateOf, transaction } from './namespace.js';

const JOBS = { start: 'job/', end: 'job0' };
const jobOf = (at: number): string => `job/${String(at).padStart(4, '0')}`;

/** A queue with 2,000 finished jobs, and a revision at which it had only `kept`. */
function usedQueue(places = [1, 500, 501, 1400, 1998]) {
  const cluster = ordered();
  const run = (steps: readonly Step[]) => settled(cluster, asked(transaction(steps)));
  const kept = places.map((at) => `${jobOf(at)}+`);
  run(kept.map((key) => put(key, 'v')));
  const { revision } = stateOf(cluster);
  for (let from = 0; from < 2000; from += 250) {
    const keys = Array.from({ length: 250 }, (_, at) => jobOf(from + at));
    run(keys.map((key) => put(key, 'v')));
    run(keys.map((key) => ({ type: 'delete', range: only(key) })));
  }
  // The history does not name the keys of a range tombstone, so the read cannot skip any.
  Object.assign(cluster.node(1).machine.settings, { deletedAtOnce: 3 });
  run([{ type: 'delete', range: JOBS }]);
  cluster.pass(500);

  const { store } = cluster.node(1);
  const scan = store.scan.bind(store);
  // Reading 800 rows takes 1 ms.
  store.scan = (...parts) => {
    const found = scan(...parts);
    cluster.now += found.records.length / 800;
    return found;
  };
  const submit = (options: Partial<ReadOptions>, timeoutMs: number): number => {
    const all = { ...PLAIN_READ, revision, ...options };
    const operation = asked({ type: 'read', range: JOBS, options: all });
    return cluster.submit(1, Operation.of({ ...operation, timeoutMs }));
  };
  const resultOf = (request: number): Result | undefined => {
    for (let step = 0; step < 1000 && !cluster.results.has(request); step += 1) cluster.step();
    return cluster.results.get(request);
  };
  return { cluster, kept, revision, submit, resultOf };
}

test.each([false, true])('the retries of a late read finish it, reverse: %s', (isReverse) => {
  const { kept, revision, submit, resultOf } = usedQueue();
  const attempts = Array.from({ length: 6 }, () => resultOf(submit({ isReverse }, 1)));
  expect(attempts[0]?.code).toBe(Code.Unavailable);
  expect(keysOf(attempts.at(-1))).toEqual(isReverse ? kept.toReversed() : kept);
  // Another revision has keys among those that were passed.
  const later = resultOf(submit({ isReverse, revision: revision + 1 }, 100));
  expect(keysOf(later)).toHaveLength(kept.length + 250);
});

test('the retries of a late read finish it if each page of deleted keys has a key, too', () => {
  const { kept, submit, resultOf } = usedQueue(Array.from({ length: 100 }, (_, at) => 20 * at));
  const attempts = Array.from({ length: 8 }, () => resultOf(submit({}, 1)));
  expect(attempts[0]?.code).toBe(Code.Unavailable);
  expect(keysOf(attempts.at(-1))).toEqual(kept);
});

test.each([{}, { countOnly: true }])(
  'the copies of a slow read with %j pass each key once',
  (options) => {
    const { cluster, kept, submit, resultOf } = usedQueue();
    const beginMs = cluster.now;
    const requests = Array.from({ length: 8 }, () => {
      const request = submit(options, 100);
      for (let step = 0; step < 8; step += 1) cluster.step();
      return request;
    });
    for (const request of requests)
      expect(resultOf(request)?.ordered?.results[0]?.count).toBe(kept.length);
    expect((cluster.now - beginMs) * 800).toBeLessThan(2 * 2000);
  },
);
