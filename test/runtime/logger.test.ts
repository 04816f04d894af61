// Addresses, folding, and problems with their recoveries: "Logs" in docs/monitoring.md.
import { afterEach, beforeEach, expect, jest, test } from '@jest/globals';

import { withAddresses } from '../../src/core/view/server-addresses.js';
import { clock } from '../../src/runtime/clock.js';
import { flushFolded, useAddresses } from '../../src/runtime/logger.js';
import { makeLogger } from '../../src/runtime/make-logger.js';
import { LoggedProblem, ProblemList } from '../../src/runtime/logged-problem.js';
import { rowOf, viewOf } from '../core/views.js';

const ID = '0b9f5c1e-7a41-4c0e-9d35-2f6a8e1b7c90';
const { members: numbered } = viewOf(1, rowOf(1, [1]), [1, 2, 3, 64]);
const members = new Map(numbered).set(3, { ...numbered.get(3)!, id: ID });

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

test.each([
  ['server 1 is down', 'server 1 (host:1) is down'],
  ['server 1: server 2, then server 1', 'server 1 (host:1): server 2 (host:2), then server 1'],
  ['servers 1 and 2 differ', 'servers 1 (host:1) and 2 (host:2) differ'],
  ['servers are down: 1, 2', 'servers are down: 1 (host:1), 2 (host:2)'],
  [`start server ${ID}; or`, `start server ${ID} (host:3); or`],
  [`server 3 (${ID}), 1`, `server 3 (${ID}, host:3), 1 (host:1)`],
  ['server 1 and 2 more', 'server 1 (host:1) and 2 more'],
  ['server 1, 64 buckets', 'server 1 (host:1), 64 buckets'],
  ['server 1 is not at host:1: refused', 'server 1 is not at host:1: refused'],
  ['server 7, and the server 1.2.3.4:5', 'server 7, and the server 1.2.3.4:5'],
])('%s', (text, named) => {
  expect(withAddresses(text, members)).toBe(named);
  expect(withAddresses(named, members)).toBe(named);
});

test('a line has the addresses of its servers, and stays one line', () => {
  const log = makeLogger('info', 'text', 'test');
  useAddresses(log, () => ({ members }));
  log.warn('server 2 says:\nforged');
  expect(lines).toEqual(['warn server 2 (host:2) says:\\nforged']);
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
  const report = (text: string): void => {
    problem.report('info', text);
    problem.report('warn', text, 2000);
    jest.advanceTimersByTime(1000);
  };
  report('brief');
  problem.resolve();
  for (const seconds of [0, 1, 2, 3]) report(`silent for ${seconds} s: start it`);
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
  problems.update([['warn', 'a is nearly full (900 B): delete']]);
  problems.update([['warn', 'a is nearly full (1.0 KiB): delete']]);
  problems.update([['warn', 'a is full: delete', 30_000]]);
  problems.update([]);
  expect(lines).toEqual([
    'warn a is nearly full (900 B): delete',
    'info superseded by another problem (was: a is nearly full (900 B)) seconds=0',
    'warn a is full: delete',
    'info resolved (was: a is full) seconds=0',
  ]);
});

test('a problem that ends just after a worse one began is not resolved', () => {
  const problems = new ProblemList(makeLogger('warn', 'text', 'test'));
  const [few, none] = [
    ['warn', 'too few replicas'],
    ['error', 'no replica', 3000],
  ] as const;
  for (const symptoms of [[few], [few, none], [none]]) {
    problems.update(symptoms);
    jest.advanceTimersByTime(1000);
  }
  expect(lines).toEqual([
    'warn too few replicas',
    'info superseded by another problem (was: too few replicas) seconds=2',
    'error no replica seconds=1',
  ]);
});
