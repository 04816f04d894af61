import { WindowMap } from '../core/common/window-map.js';

/** Calls that may always be under way. */
const LEAST = 64;
/**
 * The window shrinks while calls take longer than this. They must end well before they are repeated
 * or time out, but a lower target makes the groups of the servers smaller, which costs throughput.
 */
const TARGET_MS = 2000;

/** A call that may have to wait for room. */
export interface WindowedCall {
  /** Its number in the queue while it waits; otherwise 0. */
  ticket: number;
  /** True while it takes room. */
  isCounted: boolean;
}

/**
 * Limits the calls that are under way by the time that they take, like a congestion window that
 * reacts to delay (TCP Vegas, Brakmo and Peterson 1995). It doubles in each round of prompt calls,
 * and halves in each round of slow ones. The other calls wait here in order, where they hold no
 * locks and cost the servers nothing. The queue has only open calls, so their timeouts bound it.
 */
export class CallWindow<Call extends WindowedCall> {
  /** When a call last made progress, monotonic ms. */
  movedMs = -Infinity;
  /** Time that a call which is sent now should have left. */
  neededMs = 0;
  private limit = LEAST;
  private counted = 0;
  private readonly queue = new WindowMap<Call>();
  private firstTicket = 1;
  private lastTicket = 0;

  get isEmpty(): boolean {
    return this.counted + this.queue.size === 0;
  }

  /** Returns true if the call may be sent now. Otherwise `next` returns it later. */
  admit(call: Call): boolean {
    if (this.queue.size === 0 && this.counted < this.limit) this.count(call);
    else this.queue.set((call.ticket = ++this.lastTicket), call);
    return call.isCounted;
  }

  /** Returns the oldest waiting call, if there is room for it. */
  next(): Call | undefined {
    while (this.queue.size > 0 && this.counted < this.limit) {
      const call = this.queue.get(this.firstTicket++);
      if (call === undefined) continue;
      this.remove(call);
      this.count(call);
      return call;
    }
    return undefined;
  }

  /** Frees the room of a call, or its place in the queue, if it has one. */
  remove(call: Call): void {
    if (call.isCounted) this.counted -= 1;
    else this.queue.delete(call.ticket);
    call.isCounted = false;
    call.ticket = 0;
  }

  /** Call when the cluster has carried out an admitted call. */
  onServed(sentMs: number, now: number): void {
    const tookMs = now - sentMs;
    this.movedMs = now;
    this.neededMs = Math.min(2 * tookMs, TARGET_MS);
    if (tookMs > TARGET_MS) this.limit = Math.max(LEAST, this.limit - 1 / 2);
    // Near the target, doubling would overshoot it.
    else if (this.queue.size > 0) this.limit += 2 * tookMs < TARGET_MS ? 1 : 1 / 4;
  }

  private count(call: Call): void {
    call.isCounted = true;
    this.counted += 1;
  }
}
