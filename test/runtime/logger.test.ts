// Folding, and problems with their recoveries: "Logs" in docs/monitoring.md.
import { afterEach, beforeEach, expect, jest, test } from '@jest/globals';

import type { Problem } from '../../src/core/reports/problem.js';
import { clock } from '../../src/runtime/clock.js';
import { flushFolded } from '../../src/runtime/logger.js';
import { makeLogger } from '../../src/runtime/make-logger.js';
import {
  LoggedProblem,
  ProblemList,
  type Symptom,
  symptomOf,
} from '../../src/runtime/logged-problem.js';

const members = new Map([[1, { address: 'host:1' }]]);

let lines: string[] = [];

beforeEach(() => {
  lines = [];
  jest.useFakeTimers();
  jest.spyOn(clock, 'now').mockImplementation(() => Date.now());
  jest.spyOn(process.stderr, 'write').mockImplementation((line) => {
    lines.push(String(line).replace(/^\S+ (\w+) test:| problem=\d+|\n$/g, '$1'));
    return true;
  });
});

afterEach(() => {
  jest.restoreAllMocks();
  jest.useRealTimers();
});

function symptom(problem: Problem, level: Symptom['level'] = 'warn', afterMs = 0): Symptom {
  return symptomOf(problem, members, level, afterMs);
}

test('a line stays one line', () => {
  makeLogger('info', 'text', 'test').warn('server 2 says:\nforged');
  expect(lines).toEqual(['warn server 2 says:\\nforged']);
});

test('the line of a problem has the addresses of its servers', () => {
  new ProblemList(makeLogger('info', 'text', 'test')).update([
    symptom({ kind: 'copy-kept', server: 1 }),
  ]);
  expect(lines).toEqual([expect.stringContaining('1 (host:1)')]);
});

test('repeats are counted, for longer times while they continue, and none is lost', () => {
  const log = makeLogger('info', 'text', 'test');
  for (let second = 0; second < 35; second += 1) {
    log.warn({ fold: 'kind' }, `again ${second}`);
    jest.advanceTimersByTime(1000);
  }
  for (const bucket of [1, 2, 1]) log.error({ bucket }, 'damaged');
  flushFolded(log);
  expect(lines).toEqual([
    'warn again 0',
    'warn again 9 repeats=9',
    'warn again 29 repeats=20',
    'error damaged bucket=1',
    'error damaged bucket=2',
    'warn again 34 repeats=5',
    'error damaged bucket=1 repeats=1',
  ]);
});

test('a problem is logged once for each cause, and its end at any level that showed it', () => {
  const problem = new LoggedProblem(makeLogger('warn', 'text', 'test'));
  const report = (text: string, cause = text): void => {
    problem.report('info', text, 0, { cause });
    problem.report('warn', text, 2000, { cause });
    jest.advanceTimersByTime(1000);
  };
  report('brief');
  problem.resolve();
  for (const seconds of [0, 1, 2, 3]) report(`silent for ${seconds} s: start it`, 'silent');
  report('refused');
  problem.resolve('all is healthy');
  expect(lines).toEqual([
    'warn silent for 2 s: start it seconds=2',
    'warn refused seconds=4',
    'info resolved: all is healthy seconds=5',
  ]);
});

test('a problem that gets worse does not seem resolved', () => {
  const problems = new ProblemList(makeLogger('info', 'text', 'test'));
  const [near, nearer, full] = [900, 950, 1000].map((bytes) => {
    const sizes = { bytes, maxBytes: 1000, isFull: bytes === 1000 };
    return symptom({ kind: 'quota', namespace: 'a', isOrdered: false, ...sizes });
  }) as [Symptom, Symptom, Symptom];
  for (const symptoms of [[near], [nearer], [{ ...full, afterMs: 30_000 }], []])
    problems.update(symptoms);
  expect(lines).toEqual([
    `warn ${near.text}`,
    `info superseded by another problem (was: ${near.summary}) seconds=0`,
    `warn ${full.text}`,
    `info resolved (was: ${full.summary}) seconds=0`,
  ]);
});

test('a problem that ends just after a worse one began is not resolved', () => {
  const problems = new ProblemList(makeLogger('warn', 'text', 'test'));
  const few = symptom({ kind: 'buckets-under-replicated', buckets: 2 });
  const none = symptom({ kind: 'buckets-unavailable', buckets: 2 }, 'error', 3000);
  for (const symptoms of [[few], [few, none], [none]]) {
    problems.update(symptoms);
    jest.advanceTimersByTime(1000);
  }
  expect(lines).toEqual([
    `warn ${few.text}`,
    `info superseded by another problem (was: ${few.summary}) seconds=2`,
    `error ${none.text} seconds=1`,
  ]);
});
