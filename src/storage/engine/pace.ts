import { setImmediate as turn, setTimeout as pause } from 'node:timers/promises';

/** Longest time for which the event loop works at a long task without a break, ms. */
const TURN_MS = 2;
/** Part of the time that goes to a task which is not awaited. */
const SHARE = 0.2;
/** Housekeeping pauses this many times as long while data moves, which needs the same cores. */
export const WHILE_MOVING = 10;

/** Divides a long task on the event loop into short turns, so that clients hardly notice it. */
export class Pace {
  private beganMs = performance.now();

  /** `isAwaited`: true while the task shall go on as soon as possible. */
  constructor(private readonly isAwaited: () => boolean = () => false) {}

  /** True when the present turn is over. Then await `rest` before the next one. */
  get isOver(): boolean {
    return performance.now() - this.beganMs >= TURN_MS;
  }

  /** `factor`: multiplies the pause. */
  async rest(factor = 1): Promise<void> {
    // A slow disk, or a suspended process, must not make the pause longer.
    const tookMs = Math.min(2 * TURN_MS, performance.now() - this.beganMs);
    if (this.isAwaited()) await turn();
    else await pause(factor * tookMs * (1 / SHARE - 1));
    this.beganMs = performance.now();
  }
}
