import { expect, test } from '@jest/globals';

import { cpuLimit } from '../../src/server/cpu-limit.js';
import { CpuLoad, teamsOf } from '../../src/server/cpu-load.js';
import { Cluster } from '../core/cluster.js';
import { founded } from '../core/leader-harness.js';

const make = new Cluster([]);
const READS = Array.from({ length: 9 }, () => make.get('k'));

/** A process whose event loop is active, and which uses a processor, for parts of the time. */
class Process {
  now = 0;
  cpuMs = 0;
  activeMs = 0;
  limit = Infinity;
  operations = READS;
  teams = 1;
  readonly load = new CpuLoad(() => this.teams, {
    cpuMs: () => this.cpuMs,
    activeMs: () => this.activeMs,
    limit: () => this.limit,
  });

  /** Returns whether the process was busy at the end. */
  run(seconds: number, cpu: number, active: number): boolean {
    for (let tick = 0; tick < seconds * 20; tick += 1) {
      this.now += 50;
      this.cpuMs += 50 * cpu;
      this.activeMs += 50 * active;
      for (const operation of this.operations) this.load.onOperation(operation);
      this.load.tick(this.now);
    }
    return this.load.isBusy;
  }
}

test('a process is busy after half a minute of CPU saturation', () => {
  const one = new Process();
  expect(one.run(29, 1, 1)).toBe(false);
  expect(one.run(3, 1, 1)).toBe(true);
  // Others lead a part of its buckets now.
  expect(one.run(600, 0.4, 0.5)).toBe(true);
  expect(one.run(290, 0.04, 0.1)).toBe(true);
  expect(one.run(20, 0.04, 0.1)).toBe(false);
});

test('a pause ends the half minute', () => {
  const one = new Process();
  for (let round = 0; round < 5; round += 1) {
    expect(one.run(20, 1, 1)).toBe(false);
    expect(one.run(2, 0.5, 0.5)).toBe(false);
  }
});

test('neither waiting for a CPU nor work of other threads makes a process busy', () => {
  expect(new Process().run(100, 0.5, 1)).toBe(false);
  expect(new Process().run(100, 3, 0.5)).toBe(false);
});

test('a CPU limit is the capacity, also one that is set later', () => {
  const one = new Process();
  expect(one.run(60, 0.24, 0.5)).toBe(false);
  one.limit = 0.25;
  expect(one.run(34, 0.24, 0.5)).toBe(true);
});

test.each([
  ['writes', [make.set('k', 'v')]],
  ['reads beside transactions', [...READS, make.getr(['a', 'b'])]],
])('%s get no more primaries, and end a sharing', (_, operations) => {
  const one = new Process();
  expect(one.run(32, 1, 1)).toBe(true);
  one.operations = operations;
  expect(one.run(32, 1, 1)).toBe(false);
  expect(one.run(45, 1, 1)).toBe(false);
});

test.each([
  ['reads', READS],
  ['writes', [make.set('k', 'v')]],
  ['transactions', [make.getr(['a', 'b'])]],
])(
  'in overlapping teams, %s get more primaries within seconds, until they fall',
  (_, operations) => {
    const one = Object.assign(new Process(), { teams: 3, operations });
    expect(one.run(60, 0.8, 0.8)).toBe(false);
    expect(one.run(2, 1, 1)).toBe(false);
    expect(one.run(2, 1, 1)).toBe(true);
    // A third of the load remains, and all of it would saturate the process again.
    for (let turn = 0; turn < 40; turn += 1) expect(one.run(10, 0.3, 0.3)).toBe(true);
    expect(one.run(290, 0.2, 0.2)).toBe(true);
    expect(one.run(20, 0.2, 0.2)).toBe(false);
    expect(one.run(60, 0.6, 0.6)).toBe(false);
  },
);

test('a server counts its teams, once they may have common primaries', () => {
  const teams = (servers: number, protocol: number): number =>
    teamsOf(1, founded(servers, { protocol }).view);
  expect([teams(3, 2), teams(4, 2), teams(6, 2), teams(4, 1)]).toEqual([1, 3, 1, 1]);
});

test('getr calls of keys with one hash tag get more primaries', () => {
  const one = new Process();
  one.operations = [make.getr(['{a}1', '{a}2'])];
  expect(one.run(32, 1, 1)).toBe(true);
});

test.each<[string, Record<string, string>, number]>([
  ['', {}, Infinity],
  ['0::/', { 'cpu.max': 'max 100000\n' }, Infinity],
  ['0::/a/b', { 'a/b/cpu.max': '200000 100000\n', 'a/cpu.max': '50000 100000\n' }, 0.5],
  ['1:cpu:/', { 'cpu/cpu.cfs_quota_us': '-1\n', 'cpu/cpu.cfs_period_us': '10000\n' }, Infinity],
  [
    '3:cpuset:/x\n2:cpu,cpuacct:/docker/1\n0::/',
    { 'cpu/cpu.cfs_quota_us': '2500\n', 'cpu/cpu.cfs_period_us': '10000\n' },
    0.25,
  ],
])('the CPU limit in the control groups %j', (groups, files, cores) => {
  const read = (path: string): string =>
    path === '/proc/self/cgroup' ? groups : (files[path.replace('/sys/fs/cgroup/', '')] ?? '');
  expect(cpuLimit(read)).toBe(cores);
});
