import process from 'node:process';

interface Event {
  readonly atMs: number;
  /** Breaks ties, so that events of the same time happen in the order of scheduling. */
  readonly order: number;
  readonly action: () => void;
}

function before(left: Event, right: Event): boolean {
  return left.atMs < right.atMs || (left.atMs === right.atMs && left.order < right.order);
}

/** Virtual time as a queue of events, in milliseconds. Nothing happens between two events. */
export class Clock {
  now = 0;
  /** True once a process has read a wrong wall clock. Values may then end early or late. */
  wasWallWrong = false;
  private readonly heap: Event[] = [];
  private scheduled = 0;
  private onSettled: (() => void) | null = null;

  after(delayMs: number, action: () => void): void {
    const event = { atMs: this.now + Math.max(0, delayMs), order: this.scheduled++, action };
    const { heap } = this;
    let at = heap.length;
    heap.push(event);
    while (at > 0) {
      const above = (at - 1) >> 1;
      const parent = heap[above]!;
      if (before(parent, event)) break;
      heap[at] = parent;
      at = above;
    }
    heap[at] = event;
  }

  /** Runs all events that are due up to `untilMs`. For worlds without the client library. */
  run(untilMs: number): void {
    if (this.runToPromises(untilMs) !== null) throw new Error('bug: promises need `pass`');
  }

  /** Lets time pass. The reactions to promises run before the next event, as in Node.js. */
  async pass(forMs: number): Promise<void> {
    const untilMs = this.now + forMs;
    // A tick waits for all microtasks only if a microtask has asked for it.
    await Promise.resolve();
    for (let done; (done = this.runToPromises(untilMs)) !== null; done()) {
      await new Promise((resolve) => process.nextTick(resolve));
    }
  }

  /** Lets time pass in steps while `isLeft` returns true, for at most `mostMs`. */
  async passWhile(isLeft: () => boolean, mostMs: number, stepMs = 100): Promise<void> {
    const untilMs = this.now + mostMs;
    while (this.now < untilMs && isLeft()) await this.pass(stepMs);
  }

  /** Call in an event that may settle promises. `done` is called after all their reactions. */
  afterPromises(done: () => void): void {
    this.onSettled = done;
  }

  /** Ends the run with an error that would otherwise be swallowed, or end the process. */
  fail(error: unknown): void {
    this.after(0, () => {
      throw error;
    });
  }

  /** Stops after an event that has called `afterPromises`, and returns its argument. */
  private runToPromises(untilMs: number): (() => void) | null {
    for (let next = this.heap[0]; next !== undefined; next = this.heap[0]) {
      if (next.atMs > untilMs) break;
      this.removeFirst();
      this.now = next.atMs;
      next.action();
      const { onSettled } = this;
      if (onSettled === null) continue;
      this.onSettled = null;
      return onSettled;
    }
    this.now = untilMs;
    return null;
  }

  private removeFirst(): void {
    const { heap } = this;
    const last = heap.pop()!;
    if (heap.length === 0) return;
    let at = 0;
    for (;;) {
      let below = 2 * at + 1;
      if (below >= heap.length) break;
      if (below + 1 < heap.length && before(heap[below + 1]!, heap[below]!)) below += 1;
      if (before(last, heap[below]!)) break;
      heap[at] = heap[below]!;
      at = below;
    }
    heap[at] = last;
  }
}

/**
 * The clocks of one process. The monotonic one starts near zero with the process and runs a little
 * fast. The wall clock may be wrong and may be set while the process runs. While the machine
 * sleeps, the monotonic clock stands still.
 */
export class ProcessClock {
  private readonly startedMs: number;
  private sleptMs = 0;
  private asleepSinceMs: number | null = null;

  constructor(
    private readonly clock: Clock,
    /** Speed relative to virtual time; at least 1. */
    private readonly rate: number,
    /** Difference between the wall clock and virtual time. */
    private readonly wallOffsetMs: number,
    /** Additional error of the wall clock. */
    public wallErrorMs = 0,
  ) {
    this.startedMs = clock.now;
  }

  get isAsleep(): boolean {
    return this.asleepSinceMs !== null;
  }

  sleep(): void {
    this.asleepSinceMs ??= this.clock.now;
  }

  wake(): void {
    if (this.asleepSinceMs !== null) this.sleptMs += this.clock.now - this.asleepSinceMs;
    this.asleepSinceMs = null;
  }

  monotonicMs(): number {
    const nowMs = this.asleepSinceMs ?? this.clock.now;
    return (nowMs - this.startedMs - this.sleptMs) * this.rate;
  }

  wallMs(): number {
    if (this.wallErrorMs !== 0) this.clock.wasWallWrong = true;
    return Math.floor(this.clock.now + this.wallOffsetMs + this.wallErrorMs);
  }

  /** Changes the wall clock, as an operator or NTP does. */
  stepWall(byMs: number): void {
    this.wallErrorMs += byMs;
  }
}
