import { expect, test } from '@jest/globals';

import { CpuLoad } from '../../src/server/cpu-load.js';

/** A process whose event loop is active, and which uses a processor, for parts of the time. */
class Process {
  now = 0;
  cpuMs = 0;
  activeMs = 0;
  readonly load = new CpuLoad(
    () => this.cpuMs,
    () => this.activeMs,
  );

  /** Returns whether the process was busy at the end. */
  run(seconds: number, cpu: number, active: number): boolean {
    for (let tick = 0; tick < seconds * 20; tick += 1) {
      this.now += 50;
      this.cpuMs += 50 * cpu;
      this.activeMs += 50 * active;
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
