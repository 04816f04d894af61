import type { Operation } from '../core/common/operation.js';
import { STEPS } from '../core/common/session-context.js';
import { Mode, namespaceOf } from '../core/view/namespace.js';
import type { View } from '../core/view/view.js';
import { clock } from '../runtime/clock.js';
import { perProcess } from '../runtime/this-process.js';
import type { Call } from './call.js';

/** Number of clocks that a write tries before it counts as concurrent with the later one. */
const CLOCKS_TRIED = 3;
/** The wall clock when the monotonic one was 0. */
const originMs = perProcess(() => clock.wallMs() - clock.now());

/**
 * The clock that a client gives its writes in causal namespaces. It follows the client's wall
 * clock; where a server refuses that as too early or too far ahead, it follows the server's.
 */
export class WriteClock {
  private last = 0;
  /** Added to the wall clock, in 1/1024 ms. */
  private offset = 0;

  /**
   * Call before each attempt. A write keeps its clock, so that it takes effect once, whichever
   * servers receive it (D4). The clock is later than `Call.leastClock`.
   */
  stamp({ operation, leastClock, refusedClocks, isUnsure }: Call): void {
    const seen = Math.max(operation.context?.clock ?? 0, leastClock);
    const isFirm = isUnsure || refusedClocks >= CLOCKS_TRIED;
    operation.stamp = { clock: operation.stamp?.clock ?? this.next(seen), isFirm };
  }

  /** Gives a write a later clock at its next attempt. No attempt may have taken effect. */
  discard(call: Call): void {
    call.refusedClocks += 1;
    call.operation.stamp = null;
  }

  /** Follows the server that refused a write: it accepts clocks later than `least`. */
  correct(least: number): void {
    this.offset = least - Math.floor(this.wallMs() * STEPS);
    this.last = least;
  }

  wallMs(): number {
    return originMs() + clock.now();
  }

  private next(seen: number): number {
    const now = Math.floor(this.wallMs() * STEPS) + this.offset;
    this.last = Math.max(this.last + 1, seen + 1, now);
    return this.last;
  }
}

export function isCausal({ context, key }: Operation, view: View | null): boolean {
  return context !== null && view?.namespaces.get(namespaceOf(key))?.mode === Mode.Causal;
}
