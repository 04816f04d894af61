import { clock } from '../runtime/clock.js';
import { TimeSlice } from '../runtime/time-slice.js';
import { FairQueue, type Share } from './fair-queue.js';

/**
 * Clients have four parts of this length in a turn of the event loop, ms: for requests that are
 * handled as they arrive, for prompt steps, for bulk steps, and for those of new connections. The
 * middle two are longer on a busy machine: see `TimeSlice`.
 */
export const PART_MS = 5;
/** Longer parts would admit more work than a busy server finishes, and delay its pings, ms. */
export const LONGEST_MS = 40;
/** A connection keeps its turn for this time, so that short steps get a fair part, too. */
const QUANTUM_MS = 1;
/** Most turns in a row without bulk steps of new connections, while small requests are left. */
export const YIELDED_TURNS = 16;
/** Bytes from the middle of large requests that a turn takes, even if its time is used up. */
export const COPIED_BYTES = 2 * 1024 * 1024;

/** The steps that share a part of each turn. */
class Steps extends FairQueue<() => void> {
  readonly slice: TimeSlice;

  constructor(cpuMs?: () => number) {
    super();
    this.slice = new TimeSlice(cpuMs, LONGEST_MS);
  }
}

/**
 * Divides the thread between clients: first between users, then between the connections of each
 * (promises R1 and R2). Traffic between servers, heartbeats and timers do not pass through it, so
 * they wait for one turn at most.
 *
 * A round over thousands of connections with a backlog takes seconds. Small requests therefore
 * have a queue of their own, like the sparse flows of FQ-CoDel (RFC 8290).
 */
export class Scheduler {
  private readonly prompt: Steps;
  private readonly bulk: Steps;
  private readonly newBulk: Steps;
  private readonly queues: readonly Steps[];
  private spentMs = 0;
  private copiedBytes = 0;
  private isScheduled = false;
  private hasAccepted = false;
  private yieldedTurns = 0;
  private readonly accepting: TimeSlice;
  /** The steps of servers that wait while connections are accepted; null at other times. */
  private deferred: (() => void)[] | null = null;
  /** The queue and the connection whose steps run, and when their time expires. */
  private steps: Steps;
  private current: Share | undefined;
  private quantumEndMs = 0;

  constructor(
    private readonly now = clock.now,
    cpuMs?: () => number,
  ) {
    // A backlog of small requests gets as much time as the rest of the turn, whatever its CPU time.
    this.steps = this.prompt = new Steps(() => 0);
    this.bulk = new Steps(cpuMs);
    this.newBulk = new Steps(now);
    this.accepting = new TimeSlice(() => 0, LONGEST_MS);
    this.queues = [this.prompt, this.bulk, this.newBulk];
  }

  /** True if what arrives must wait with `run`. Otherwise the caller reports its time. */
  get isUsedUp(): boolean {
    return this.spentMs >= PART_MS || this.isAccepting;
  }

  /** True if what arrives from servers must wait with `runSoon`. */
  get isAccepting(): boolean {
    return this.deferred !== null;
  }

  /**
   * True if a chunk that is only copied need not wait. A connection that waits receives nothing, so
   * a large request would take a turn for each of its chunks.
   */
  mayCopy(bytes: number): boolean {
    this.copiedBytes += bytes;
    return this.copiedBytes <= COPIED_BYTES;
  }

  /** Counts time outside of steps. It adds up over turns, which spares idle turns a callback. */
  spend(ms: number): void {
    this.spentMs += ms;
    if (this.isUsedUp) this.schedule();
  }

  /**
   * Node.js accepts one connection in each turn, so on a busy server new ones, also those of other
   * servers, would wait for seconds behind a few hundred. The next turns therefore do nothing else,
   * until one of them accepts none, or they have taken the time of a part.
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

  /** Runs a step of a server's connection before those of clients. */
  runSoon(step: () => void): void {
    if (this.deferred === null) clock.setImmediate(step);
    else this.deferred.push(step);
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
    clock.setImmediate(this.beginTurn);
  }

  private readonly beginTurn = (): void => {
    const { hasAccepted, accepting, deferred } = this;
    this.hasAccepted = false;
    if (hasAccepted && deferred === null) accepting.begin(this.now());
    if (hasAccepted && !accepting.isOver(this.now())) {
      this.deferred ??= [];
      clock.setImmediate(this.beginTurn);
      return;
    }
    this.deferred = null;
    for (const step of deferred ?? []) step();
    this.beginPart(this.prompt);
  };

  private beginPart(steps: Steps): void {
    this.steps = steps;
    steps.slice.begin(this.now());
    this.runNext();
  }

  private readonly runNext = (): void => {
    const { steps } = this;
    const now = this.now();
    if (steps.isEmpty || steps.slice.isOver(now)) {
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
    if (this.steps === this.prompt) {
      this.beginPart(this.bulk);
      return;
    }
    if (this.steps === this.bulk) {
      const yields = !this.prompt.isEmpty && this.yieldedTurns < YIELDED_TURNS;
      this.yieldedTurns = yields ? this.yieldedTurns + 1 : 0;
      if (!yields) {
        this.beginPart(this.newBulk);
        return;
      }
    }
    this.spentMs = 0;
    this.copiedBytes = 0;
    this.isScheduled = false;
    if (this.queues.some((steps) => !steps.isEmpty)) this.schedule();
  }
}

/** The scheduler of this thread. */
export const scheduler = new Scheduler();
