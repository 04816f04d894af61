/** A rest lasts this many times as long as the round before it, and at most a day. */
const ROUNDS = 9;
const MOST_MS = 24 * 3_600_000;

/**
 * Lets a scrub rest after a whole round in which the data was not used. Any use wakes it. So two
 * checks of unused data are at most ten rounds apart, and all data is checked within one round
 * after a use.
 */
export class ScrubRest {
  private uses = 0;
  /** True if the data was used in this round. The first round may be a part of one. */
  private isUsed = true;
  private beganMs = 0;
  private untilMs = -Infinity;

  /** Call before each step. `uses`: a number that changes whenever the data is used. */
  isResting(now: number, uses: number): boolean {
    if (uses !== this.uses) {
      this.uses = uses;
      this.isUsed = true;
      this.untilMs = -Infinity;
    }
    if (now >= this.untilMs) return false;
    this.beganMs = now;
    return true;
  }

  /** `now`: when the last step of the round began. */
  onRoundEnd(now: number): void {
    if (!this.isUsed) this.untilMs = now + Math.min(MOST_MS, ROUNDS * (now - this.beganMs));
    this.isUsed = false;
    this.beganMs = now;
  }
}
