import { clock } from '../../runtime/clock.js';

/** Time for which the connections of one user are read before all others have their turn, ms. */
const TURN_MS = 20;

/**
 * Limits the time that the connections of one user take of a turn of the event loop. A slice for
 * each connection is not enough, because a user can have thousands.
 */
export class TurnBudget {
  private spentMs = 0;
  private readonly waiting = new Set<() => void>();

  /** True if the user's connections must `wait`. */
  get isUsedUp(): boolean {
    return this.spentMs >= TURN_MS;
  }

  spend(ms: number): void {
    const wasUsedUp = this.isUsedUp;
    this.spentMs += ms;
    if (this.isUsedUp && !wasUsedUp) clock.setImmediate(() => this.next());
  }

  /** Calls `read` in a later turn, after those that wait already. */
  wait(read: () => void): void {
    this.waiting.add(read);
  }

  private next(): void {
    this.spentMs = 0;
    for (const read of this.waiting) {
      if (this.isUsedUp) return;
      this.waiting.delete(read);
      read();
    }
  }
}
