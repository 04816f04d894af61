import { clock } from '../runtime/clock.js';
import { FairQueue, type Share } from './fair-queue.js';

/**
 * Clients have four parts of this length in a turn of the event loop, ms: for requests that are
 * handled as they arrive, for prompt steps, for bulk steps, and for those of new connections.
 */
export const PART_MS = 5;
/** A connection keeps its turn for this time, so that short steps get a fair part, too. */
const QUANTUM_MS = 1;
/** Most turns in a row without bulk steps of new connections, while more are accepted. */
export const ACCEPTING_TURNS = 16;
/** Meanwhile, the interval of the other bulk steps, ms. Turns can be long on a busy machine. */
export const ACCEPTING_MS = 15;

type Steps = FairQueue<() => void>;

/**
 * Divides the thread between clients: first between users, then between the connections of each
 * (promises R1 and R2). Traffic between servers, heartbeats and timers do not pass through it, so
 * they wait for one turn at most.
 *
 * A round over thousands of connections with a backlog takes seconds. Small requests therefore
 * have a queue of their own, like the sparse flows of FQ-CoDel (RFC 8290).
 */
export class Scheduler {
  private readonly prompt: Steps = new FairQueue();
  private readonly bulk: Steps = new FairQueue();
  private readonly newBulk: Steps = new FairQueue();
  private readonly queues = [this.prompt, this.bulk, this.newBulk];
  private spentMs = 0;
  private isScheduled = false;
  private hasAccepted = false;
  private acceptingTurns = 0;
  private bulkDueMs = 0;
  /** The queue and the connection whose steps run, and when their time expires. */
  private steps = this.prompt;
  private current: Share | undefined;
  private partEndMs = 0;
  private quantumEndMs = 0;

  constructor(private readonly now = clock.now) {}

  /** True if what arrives must wait with `run`. Otherwise the caller reports its time. */
  get isUsedUp(): boolean {
    return this.spentMs >= PART_MS;
  }

  /** Counts time outside of steps. It adds up over turns, which spares idle turns a callback. */
  spend(ms: number): void {
    this.spentMs += ms;
    if (this.isUsedUp) this.schedule();
  }

  /**
   * Keeps this turn short. Node.js accepts one connection in each turn, so new ones, also those of
   * other servers, would wait for seconds behind a flood.
   */
  onAccepted(): void {
    this.hasAccepted = true;
    this.schedule();
  }

  /**
   * Runs a step of a few milliseconds in the connection's turn, once, however often it is added
   * until then. The step must not throw. The caller counts the memory that it keeps.
   */
  run(share: Share, step: () => void, isPrompt = false): void {
    const bulk = share.isNewBulk === true ? this.newBulk : this.bulk;
    (isPrompt ? this.prompt : bulk).add(share, step);
    this.schedule();
  }

  /** Resolves in the connection's turn. Bulk work awaits it before each slice. */
  turn(share: Share): Promise<void> {
    return new Promise((resolve) => this.run(share, resolve));
  }

  /** Removes the steps of a connection that have not run. */
  cancel(share: Share): void {
    for (const steps of this.queues) while (steps.take(share) !== undefined);
  }

  private schedule(): void {
    if (this.isScheduled) return;
    this.isScheduled = true;
    clock.setImmediate(() => this.beginPart(this.prompt));
  }

  private beginPart(steps: Steps): void {
    this.steps = steps;
    this.partEndMs = this.now() + PART_MS;
    this.runNext();
  }

  private readonly runNext = (): void => {
    const { steps } = this;
    const now = this.now();
    if (steps.isEmpty || now >= this.partEndMs) {
      this.endPart();
      return;
    }
    let step = now < this.quantumEndMs ? steps.take(this.current) : undefined;
    if (step === undefined) {
      this.current = steps.next();
      this.quantumEndMs = now + QUANTUM_MS;
      step = steps.take(this.current)!;
    }
    // A tick that a microtask adds runs after all microtasks, so the promises of a step count, too.
    void Promise.resolve().then(this.afterPromises);
    step();
  };

  private readonly afterPromises = (): void => process.nextTick(this.runNext);

  private endPart(): void {
    this.current = undefined;
    if (this.steps === this.prompt && (!this.hasAccepted || this.now() >= this.bulkDueMs)) {
      this.bulkDueMs = this.now() + ACCEPTING_MS;
      this.beginPart(this.bulk);
      return;
    }
    if (this.steps !== this.newBulk) {
      const isAccepting = this.hasAccepted && this.acceptingTurns < ACCEPTING_TURNS;
      this.hasAccepted = false;
      this.acceptingTurns = isAccepting ? this.acceptingTurns + 1 : 0;
      if (!isAccepting) {
        this.beginPart(this.newBulk);
        return;
      }
    }
    this.spentMs = 0;
    this.isScheduled = false;
    if (this.queues.some((steps) => !steps.isEmpty)) this.schedule();
  }
}

/** The scheduler of this thread. */
export const scheduler = new Scheduler();
