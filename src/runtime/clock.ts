import timers from 'node:timers';
import { scheduler } from 'node:timers/promises';
import { runInNewContext, runInThisContext } from 'node:vm';

/** A timer of `clock`. As long as it runs it keeps the process alive, unless it is unref'ed. */
export interface Timer {
  ref(): this;
  unref(): this;
}

/** Longest delay of a timer, ms. Node.js would run a later one at once. */
const LONGEST_MS = 2 ** 31 - 1;

// No library of fake timers replaces these two.
const { uptime } = process;
const now = (): number => uptime() * 1000;
const wallMs = runInNewContext('Date.now') as () => number;

const { setTimeout, setInterval, setImmediate, clearTimeout } = timers;
/** False if fakes were installed in `node:timers` before this module was loaded. */
const areReal = Object.entries({ setTimeout, setInterval, setImmediate, clearTimeout }).every(
  ([name, one]) => one.name === name && !('clock' in one),
);

/** Waits with the scheduler of Node.js. Fakes leave its prototype as it is. */
function wait(ms: number, options: { signal: AbortSignal; ref: boolean }): Promise<void> {
  const original = Object.getPrototypeOf(scheduler) as Partial<typeof scheduler>;
  return (original.wait ?? scheduler.wait).call(scheduler, ms, options);
}

/** A timer for a process whose `node:timers` has only fakes. */
class ScheduledTimer implements Timer {
  private aborter: AbortController | null = null;
  private isRef = true;
  private dueMs: number;

  constructor(
    private readonly run: () => void,
    private readonly delayMs: number,
    private readonly repeats: boolean,
  ) {
    this.dueMs = now() + delayMs;
    this.start();
  }

  ref(): this {
    return this.setRef(true);
  }

  unref(): this {
    return this.setRef(false);
  }

  stop(): void {
    this.aborter?.abort();
    this.aborter = null;
  }

  private setRef(isRef: boolean): this {
    if (isRef === this.isRef) return this;
    this.isRef = isRef;
    if (this.aborter !== null) this.start();
    return this;
  }

  private start(): void {
    this.stop();
    const aborter = new AbortController();
    this.aborter = aborter;
    const end = (): void => {
      if (this.aborter !== aborter) return;
      this.aborter = null;
      this.dueMs = now() + this.delayMs;
      if (this.repeats) this.start();
      this.run();
    };
    const leftMs = Math.max(1, Math.ceil(this.dueMs - now()));
    wait(leftMs, { signal: aborter.signal, ref: this.isRef }).then(end, end);
  }
}

function startTimer(run: () => void, ms: number, repeats: boolean): Timer {
  const delayMs = Math.min(Math.max(ms, 1), LONGEST_MS);
  if (!areReal) return new ScheduledTimer(run, delayMs, repeats);
  return repeats ? setInterval(run, delayMs) : setTimeout(run, delayMs);
}

/**
 * Real time, for all code that the client library imports. The tests of an application install fake
 * timers (Jest, vitest, sinon, `node:test`), before or after the import, and the cluster does not
 * follow them. test/tidy.test.ts forbids the global timers and clocks in that code.
 */
export const clock = {
  /** Monotonic time, ms. */
  now,
  /** Wall clock, ms since 1970. */
  wallMs,
  setTimeout: (run: () => void, ms: number): Timer => startTimer(run, ms, false),
  setInterval: (run: () => void, ms: number): Timer => startTimer(run, ms, true),
  /** Stops a timeout or an interval. */
  clear(timer: Timer | null | undefined): void {
    if (timer instanceof ScheduledTimer) timer.stop();
    else if (timer) clearTimeout(timer as NodeJS.Timeout);
  },
  setImmediate(run: () => void): void {
    if (areReal) setImmediate(run);
    else void scheduler.yield().then(run);
  },
};

/** Resolves after `ms`. Rejects with the reason of `signal` when that is aborted. */
export function sleep(
  ms: number,
  { signal, ref = true }: { signal?: AbortSignal | undefined; ref?: boolean } = {},
): Promise<void> {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const end = (): void => {
      clock.clear(timer);
      signal?.removeEventListener('abort', end);
      if (signal?.aborted === true) reject(signal.reason);
      else resolve();
    };
    const timer = clock.setTimeout(end, ms);
    if (!ref) timer.unref();
    signal?.addEventListener('abort', end);
  });
}

/** Keeps the process alive until the timer is cleared or unref'ed. */
export function keepAlive(): Timer {
  return clock.setInterval(() => undefined, LONGEST_MS);
}

/** Keeps the process alive until `work` has finished. Outgoing sockets do not do that. */
export function keepingAlive<T>(work: Promise<T>): Promise<T> {
  const timer = keepAlive();
  return work.finally(() => clock.clear(timer));
}

/** The process that the modules of Node.js use. Jest gives its tests a copy. */
const mainProcess = runInThisContext('globalThis.process') as typeof process | undefined;
let isRunningTicks = false;

/** Returns the fake clock that holds the queue of `process.nextTick`, if there is one. */
function fakeOf(): { runMicrotasks?(): void } | undefined {
  return (mainProcess?.nextTick as { clock?: object } | undefined)?.clock;
}

/**
 * Call this before a socket is used. Sockets depend on `process.nextTick`, which sinon fakes by
 * default. While it does, its queue is run every millisecond, and once more afterwards.
 */
export function runFakeTicks(): void {
  let fake = fakeOf();
  if (fake === undefined || isRunningTicks) return;
  isRunningTicks = true;
  const timer = clock.setInterval(() => {
    const former = fake;
    fake = fakeOf();
    isRunningTicks = fake !== undefined;
    if (!isRunningTicks) clock.clear(timer);
    former?.runMicrotasks?.();
  }, 1);
  timer.unref();
}
