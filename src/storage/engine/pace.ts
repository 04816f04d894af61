import { setImmediate as turn, setTimeout as pause } from 'node:timers/promises';

/** Longest time for which the event loop works at a long task without a break, ms. */
const TURN_MS = 2;
/** Part of the time that goes to writing rows which no caller awaits. */
const WRITING_SHARE = 0.2;
/** Part of the time that goes to all housekeeping of an engine together. */
const HOUSEKEEPING_SHARE = { usual: 0.1, whileMoving: 0.02, whenShort: 0.5 } as const;
/** A turn of housekeeping counts as at most this long, because it may wait for other work, ms. */
const MOST_HOUSEKEEPING_MS = 10;

/** Returns the pause that follows a turn, ms. At 0 the next turn begins as soon as possible. */
export type PauseAfter = (tookMs: number) => number;

/** The pause between two turns of writing rows. */
export function pauseInWriting(tookMs: number): number {
  // A slow disk, or a suspended process, must not make the pause longer.
  return Math.min(2 * TURN_MS, tookMs) * (1 / WRITING_SHARE - 1);
}

/** Divides a long task on the event loop into short turns, so that clients hardly notice it. */
export class Pace {
  private beganMs = performance.now();

  constructor(private readonly pauseAfter: PauseAfter) {}

  /** True when the present turn is over. Then await `rest` before the next one. */
  get isOver(): boolean {
    return performance.now() - this.beganMs >= TURN_MS;
  }

  async rest(): Promise<void> {
    const pauseMs = this.pauseAfter(performance.now() - this.beganMs);
    await (pauseMs === 0 ? turn() : pause(pauseMs));
    this.beganMs = performance.now();
  }
}

/** Lets one of several long tasks continue in each turn of the event loop, in order of arrival. */
export class TurnQueue {
  private last: Promise<void> = Promise.resolve();

  readonly next = (): Promise<void> => (this.last = this.last.then(() => turn()));
}

/**
 * One budget of time for the passes over all rows: digests, and the deletion of void rows. After a
 * move several begin at once, and with a budget each they would fill the event loop.
 */
export class Housekeeping {
  /** Set it to true while replicas are copied, which needs the same cores. */
  isMoving = false;
  /** Change it when clients or other servers use the records: see `ScrubRest`. */
  uses = 0;
  /** End of the last pause that was given out, monotonic ms. */
  private pausedUntilMs = 0;

  /** `disk`: the passes hurry while it is short of space, because finishing them frees some. */
  constructor(private readonly disk: { readonly isShort: boolean }) {}

  /** A pause begins when those of the other tasks end. */
  readonly pauseAfter: PauseAfter = (tookMs) => {
    const { usual, whileMoving, whenShort } = HOUSEKEEPING_SHARE;
    const share = this.disk.isShort ? whenShort : this.isMoving ? whileMoving : usual;
    const now = performance.now();
    const pauseMs = Math.min(MOST_HOUSEKEEPING_MS, tookMs) * (1 / share - 1);
    this.pausedUntilMs = Math.max(now, this.pausedUntilMs) + pauseMs;
    return this.pausedUntilMs - now;
  };
}
