import { assert } from '../common/assert.js';
import type { LogId } from '../common/ids.js';
import type { ServedPrimary } from '../operations/serving.js';

/** Most key ranges that one call of `sweep` scans for expired values. */
const SWEEPS_AT_ONCE = 16;

/** Gives ticks, flushes and sweeps to those primaries of a server that have work. */
export class PrimaryScheduler {
  readonly primaries = new Set<ServedPrimary>();
  private readonly dirty = new Set<ServedPrimary>();
  /** Primaries that get ticks. Idle ones, usually the majority, are skipped. */
  private readonly awake = new Set<ServedPrimary>();
  /** Primaries whose only pending work is a learner that waits to be caught up. */
  private readonly queued = new Set<ServedPrimary>();

  /** `onEnding` is called after each flush of a log that is being split or merged. */
  constructor(private readonly onEnding: (log: LogId) => void) {}

  add(primary: ServedPrimary): void {
    this.primaries.add(primary);
    this.markDirty(primary);
  }

  end(primary: ServedPrimary): void {
    this.primaries.delete(primary);
    primary.end();
    // A former primary must get no more ticks. It has no followers left to wait for, so a tick
    // would make it serve again.
    this.awake.delete(primary);
    this.queued.delete(primary);
  }

  /** Schedules the primary's `flush` for the end of this batch of inputs. */
  markDirty(primary: ServedPrimary): void {
    if (!this.primaries.has(primary)) return;
    this.wake(primary);
    this.dirty.add(primary);
  }

  wake(primary: ServedPrimary): void {
    if (primary.awake) return;
    primary.awake = true;
    this.awake.add(primary);
  }

  /**
   * Call at intervals. `sendCommit`: primaries send their commit points. `turn`: also ticks the
   * primaries that only have a learner waiting for its catch-up.
   */
  tick(sendCommit: boolean, turn: boolean): void {
    const due = Array.from(this.awake);
    if (turn) for (const primary of this.queued) if (!this.awake.has(primary)) due.push(primary);
    for (const primary of due) {
      primary.tick(sendCommit);
      const { rest } = primary;
      if (rest === 'none') this.wake(primary);
      else {
        primary.awake = false;
        this.awake.delete(primary);
      }
      if (rest === 'queued') this.queued.add(primary);
      else this.queued.delete(primary);
    }
  }

  /** Persists and sends the primaries' new entries. Call at the end of a batch of inputs. */
  flush(): void {
    for (const primary of this.dirty) {
      // Removes the primary from `dirty` before its flush, because the flush may log waiting writes
      // and so add it again.
      this.dirty.delete(primary);
      if (this.primaries.has(primary)) primary.flush();
      if (primary.isEnding) this.onEnding(primary.state.id);
    }
  }

  /** Deletes expired values in at most `SWEEPS_AT_ONCE` ranges of keys. */
  sweep(): void {
    let left = SWEEPS_AT_ONCE;
    for (const primary of Array.from(this.primaries)) {
      const before = left;
      while (left > 0 && primary.serving.records.sweep()) left -= 1;
      if (left === 0) return;
      if (left === before) continue;
      // Moves the primary to the end, so that other primaries have their turn next time.
      this.primaries.delete(primary);
      this.primaries.add(primary);
    }
  }

  /** For the simulator and the tests. `primaryOf` returns the primary by the roles. */
  verify(primaryOf: (log: LogId) => ServedPrimary | null | undefined): void {
    for (const one of [...this.primaries, ...this.awake, ...this.queued]) {
      const { awake, ready, state } = one;
      assert(primaryOf(state.id) === one, 'a former primary gets no turns');
      const hasWork = awake || !ready || state.last > state.commitPoint;
      assert(!hasWork || this.awake.has(one), 'a primary with work gets ticks');
    }
  }
}
