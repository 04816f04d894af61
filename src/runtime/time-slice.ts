import process from 'node:process';

import { clock } from './clock.js';

/** The usual length of a slice, and the most that it lasts in a process that waits for a CPU. */
const SLICE_MS = { usual: 5, most: 100 } as const;

function usedCpuMs(): number {
  const { user, system } = process.threadCpuUsage();
  return (user + system) / 1000;
}

/**
 * The time for one kind of work in a turn of the event loop. A process that waits for a CPU does
 * little in 5 ms, so the fixed costs of its turns would take nearly all of its time. While there is
 * a backlog, a slice therefore counts CPU time, but lasts no longer than the rest of the turn did.
 */
export class TimeSlice {
  private beganMs = 0;
  private beganCpuMs = 0;
  private mostMs = 0;
  /** When the last slice ended with work left; Infinity if none was left. */
  private endedMs = Infinity;

  constructor(
    private readonly cpuMs = usedCpuMs,
    private readonly longestMs: number = SLICE_MS.most,
  ) {}

  begin(now: number): void {
    this.beganMs = now;
    this.mostMs = Math.min(this.longestMs, now - this.endedMs);
    this.endedMs = Infinity;
    if (this.mostMs > SLICE_MS.usual) this.beganCpuMs = this.cpuMs();
  }

  isOver(now: number): boolean {
    const ms = now - this.beganMs;
    if (ms < SLICE_MS.usual) return false;
    if (ms < this.mostMs && this.cpuMs() - this.beganCpuMs < SLICE_MS.usual) return false;
    this.endedMs = now;
    return true;
  }
}

/**
 * Runs steps in order, and without delay until they have taken one slice. The others wait for the
 * next turn of the event loop. The caller bounds their number.
 */
export class SlicedSteps {
  private readonly steps: (() => void)[] = [];
  /** Adds up over turns, which spares idle turns a callback. */
  private spentMs = 0;

  constructor(private readonly now = clock.now) {}

  /** The step must not throw, nor call `add`. */
  add(step: () => void): void {
    this.steps.push(step);
    if (this.spentMs < SLICE_MS.usual) this.runSlice();
  }

  private runSlice(): void {
    for (let step = this.steps.shift(); step !== undefined; step = this.steps.shift()) {
      const beganMs = this.now();
      step();
      this.spentMs += this.now() - beganMs;
      if (this.spentMs < SLICE_MS.usual) continue;
      clock.setImmediate(() => {
        this.spentMs = 0;
        this.runSlice();
      });
      return;
    }
  }
}
