import { clock } from '../runtime/clock.js';
import { FairQueue, type Share } from './fair-queue.js';

/** Time for the work of clients in one turn of the event loop, ms. */
export const TURN_MS = 15;
/** The part of it for steps that wait. The rest is for requests that have just arrived. */
export const WAITING_MS = 5;
/** A connection keeps its turn for this time, so that short steps get a fair part, too. */
const QUANTUM_MS = 1;

/**
 * Divides the thread between clients: first between users, then between the connections of each
 * (promises R1 and R2). Messages between servers, heartbeats and timers do not pass through it, so
 * they wait for at most `TURN_MS` and the steps that exceed it.
 */
export class Scheduler {
  private readonly waiting = new FairQueue<() => void>();
  private spentMs = 0;
  private isScheduled = false;
  /** The connection whose steps run, and when its quantum and the part for waiting steps end. */
  private current: Share | undefined;
  private quantumEndMs = 0;
  private endMs = 0;

  constructor(private readonly now = clock.now) {}

  /** True if a request that arrives must wait with `run`. Otherwise its caller reports `spend`. */
  get isUsedUp(): boolean {
    return this.spentMs >= TURN_MS - WAITING_MS;
  }

  /** Counts time outside of steps. It adds up over turns, which spares idle turns a callback. */
  spend(ms: number): void {
    this.spentMs += ms;
    if (this.isUsedUp) this.schedule();
  }

  /**
   * Runs a step of a few milliseconds in the connection's turn, once, however often it is added
   * until then. The step must not throw. The caller counts the memory that it keeps.
   */
  run(share: Share, step: () => void): void {
    this.waiting.add(share, step);
    this.schedule();
  }

  /** Removes the steps of a connection that have not run. */
  cancel(share: Share): void {
    while (this.waiting.take(share) !== undefined);
  }

  /** Resolves in the connection's turn. Bulk work awaits it before each slice. */
  turn(share: Share): Promise<void> {
    return new Promise((resolve) => this.run(share, resolve));
  }

  private schedule(): void {
    if (this.isScheduled) return;
    this.isScheduled = true;
    clock.setImmediate(() => {
      this.endMs = this.now() + WAITING_MS;
      this.runNext();
    });
  }

  private readonly runNext = (): void => {
    const { waiting } = this;
    const now = this.now();
    if (waiting.isEmpty || now >= this.endMs) {
      this.current = undefined;
      this.spentMs = 0;
      this.isScheduled = false;
      if (!waiting.isEmpty) this.schedule();
      return;
    }
    let step = now < this.quantumEndMs ? waiting.take(this.current) : undefined;
    if (step === undefined) {
      this.current = waiting.next();
      this.quantumEndMs = now + QUANTUM_MS;
      step = waiting.take(this.current)!;
    }
    // A tick that a microtask adds runs after all microtasks, so the promises of a step count, too.
    void Promise.resolve().then(this.afterPromises);
    step();
  };

  private readonly afterPromises = (): void => process.nextTick(this.runNext);
}

/** The scheduler of this thread. */
export const scheduler = new Scheduler();
