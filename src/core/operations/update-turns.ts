import type { Key } from '../common/ids.js';

/** Time for a read, the function of an update, and the commit of its write, ms. */
export const TURN_MS = 250;
/** A turn without a write admits this many times more reads to the next one. */
const GROWTH = 16;
/** Keys of a log that have turns. Reads of further keys do not wait. */
const MOST_KEYS = 1024;

/**
 * True if a read continues without a turn, because its time is nearly over. Writes of other clients
 * finish each turn, so a queue of updates that decline to write may be too slow.
 */
export function isOverdue(waitedMs: number, timeoutMs: number): boolean {
  return waitedMs >= Math.max(timeoutMs / 2, timeoutMs - 2 * TURN_MS);
}

interface Turn {
  readonly untilMs: number;
  /** Reads that the turn admits. */
  readonly places: number;
  taken: number;
}

/**
 * Lets the updates that contend for a key read it one after the other, so that each write succeeds.
 * Otherwise all of them read the same version, and their attempts are quadratic.
 *
 * A turn finishes with the next committed write of the key. It also expires after `TURN_MS`,
 * because an update may decline to write, or its client may be gone. Writes and other reads never
 * wait for a turn. Turns are kept only in memory, because the condition of the write makes an
 * update correct.
 */
export class UpdateTurns {
  private readonly turns = new Map<Key, Turn>();

  get any(): boolean {
    return this.turns.size > 0;
  }

  /** True if a read must wait for the next turn. */
  isTaken(key: Key): boolean {
    const turn = this.turns.get(key);
    return turn !== undefined && turn.taken === turn.places;
  }

  /** Call only if the turn is not taken. */
  take(key: Key, now: number): void {
    const turn = this.turns.get(key);
    if (turn !== undefined) turn.taken += 1;
    else if (this.turns.size < MOST_KEYS) {
      this.turns.set(key, { untilMs: now + TURN_MS, places: 1, taken: 1 });
    }
  }

  /** Call when a write of the key is committed. Returns true if the key had a turn. */
  end(key: Key): boolean {
    return this.turns.delete(key);
  }

  sweep(now: number): void {
    for (const [key, { untilMs, places, taken }] of this.turns) {
      if (now < untilMs) continue;
      if (taken < places) this.turns.delete(key);
      else this.turns.set(key, { untilMs: now + TURN_MS, places: GROWTH * places, taken: 0 });
    }
  }
}
