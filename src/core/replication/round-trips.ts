import type { PulseAnswer } from '../protocol/messages.js';

/** Most pulses that are remembered until their answer, and most waits until their verdict. */
const MOST_KEPT = 64;
/** Number of past windows that are remembered. */
const WINDOWS = 8;
/** The load of a saturated server in one window. */
const FULL_LOAD_MS = 1000;
/** A round trip takes at most this number of turns of the answering server's event loop. */
const TURNS = 4;
/** A backlog of work is expected to finish within this time. */
const BACKLOG_MS = 3000;

interface OpenPulse {
  readonly sentMs: number;
  /** The sender's clock without its own stalls, and the last known load clock of the receiver. */
  readonly awakeMs: number;
  readonly loadMs: number | null;
}

/** A round trip, its end, and the load clock of the answering server before it began. */
interface Wait {
  readonly ms: number;
  readonly endedMs: number;
  readonly loadMs: number;
}

/** The longest parts of some waits that load does not explain, and that it does explain. */
export interface Verdict {
  lagMs: number;
  explainedMs: number;
}

class Window {
  lagMs = 0;
  loadMs = 0;
  /** Most load between two pulses, which is at least the longest turn of the event loop. */
  turnMs = 0;
}

/**
 * The times in which one server answers pulses: see `PaceMonitor`. All in monotonic ms. The *lag*
 * of a round trip is the part that the load of that server does not explain.
 */
export class RoundTrips {
  /** When the last answered pulse was sent. Waits that finished later have no verdict yet. */
  confirmedMs = -Infinity;
  private answeredMs = -Infinity;
  /** Both oldest first. */
  private readonly open: OpenPulse[] = [];
  private readonly waits: Wait[] = [];
  private window = new Window();
  private readonly past: Window[] = [];
  /** Load clock in the last answer. */
  private loadMs: number | null = null;
  /** Since when all round trips have been long; Infinity if the last one was not. */
  private longSinceMs = Infinity;

  sent(sentMs: number, awakeMs: number): void {
    // The oldest pulse stays, because the wait counts from it.
    if (this.open.length === MOST_KEPT) this.open.splice(1, 1);
    this.open.push({ sentMs, awakeMs, loadMs: this.loadMs });
  }

  /**
   * Records an answer. Links keep the order, so earlier pulses are answered or lost. A round trip
   * of `longMs` or more is long.
   */
  answered({ sentMs, loadMs }: PulseAnswer, now: number, awakeMs: number, longMs: number): void {
    const { open, waits, window } = this;
    const addedMs = Math.max(0, loadMs - (this.loadMs ?? 0));
    window.loadMs += addedMs;
    window.turnMs = Math.max(window.turnMs, addedMs);
    this.loadMs = loadMs;
    this.answeredMs = now;
    this.confirmedMs = sentMs;
    const [oldest] = open;
    if (oldest === undefined || sentMs < oldest.sentMs) return;
    while (open.length > 0 && open[0]!.sentMs <= sentMs) open.shift();
    this.longSinceMs = now - sentMs < longMs ? Infinity : Math.min(this.longSinceMs, now);
    // The first pulses may have waited for a connection.
    if (oldest.loadMs === null || waits.length === MOST_KEPT) return;
    waits.push({ ms: awakeMs - oldest.awakeMs, endedMs: now, loadMs: oldest.loadMs });
  }

  /**
   * Judges the waits that finished by `untilMs`. A pulse from that time or later must be answered,
   * because an answer cannot report the load that delayed it after it was made.
   */
  judge(untilMs: number): Verdict {
    const { waits } = this;
    const verdict = { lagMs: 0, explainedMs: 0 };
    const turnMs = Math.max(this.window.turnMs, this.past.at(-1)?.turnMs ?? 0);
    // Without this limit, saturation would hide a slow disk or link for ever.
    const mostMs = this.answeredMs - this.longSinceMs < BACKLOG_MS ? Infinity : TURNS * turnMs;
    while (waits.length > 0 && waits[0]!.endedMs <= untilMs) {
      const { ms, loadMs } = waits.shift()!;
      const explainedMs = Math.min(ms, mostMs, Math.max(0, this.loadMs! - loadMs));
      verdict.lagMs = Math.max(verdict.lagMs, ms - explainedMs);
      verdict.explainedMs = Math.max(verdict.explainedMs, explainedMs);
    }
    this.lagged(verdict.lagMs);
    return verdict;
  }

  lagged(ms: number): void {
    this.window.lagMs = Math.max(this.window.lagMs, ms);
  }

  get isWaiting(): boolean {
    return this.open.length > 0;
  }

  /** Age of the oldest unanswered pulse, without the time in which the sender stood still. */
  waitedMs(awakeMs: number): number {
    return awakeMs - (this.open[0]?.awakeMs ?? awakeMs);
  }

  /** The longest wait that has no verdict yet. */
  presentMs(awakeMs: number): number {
    return Math.max(this.waitedMs(awakeMs), ...this.waits.map(({ ms }) => ms));
  }

  /** The longest lag of this window and the last, or that of a usual window if it is longer. */
  get tailMs(): number {
    const lags = this.past.map(({ lagMs }) => lagMs);
    return Math.max(this.window.lagMs, lags.at(-1) ?? 0, medianOf(lags));
  }

  /** The load of the busiest window. A server that has not answered yet may be saturated. */
  get busiestMs(): number {
    if (this.loadMs === null) return FULL_LOAD_MS;
    const loads = this.past.map(({ loadMs }) => loadMs);
    return Math.min(FULL_LOAD_MS, Math.max(this.window.loadMs, ...loads));
  }

  endWindow(): void {
    if (this.past.push(this.window) > WINDOWS) this.past.shift();
    this.window = new Window();
  }
}

/** Returns the lower median; 0 for no values. */
export function medianOf(values: readonly number[]): number {
  return values.toSorted((left, right) => left - right)[(values.length - 1) >> 1] ?? 0;
}
