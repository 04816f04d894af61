// Example: the active view leader freezes. `silenceMs` is 700, and this is the first standby.
//
//     0 ms  `onProbed`     The last answer arrives. The state is `probing`, every 140 ms.
//   467 ms  `awaitsStore`  The check is due, so the election first reads the store.
//   470 ms  `probe`        The store has answered, and the check is sent: `checking`.
//   704 ms  `verdict`      The check has had its 233 ms: "does not answer". The election claims
//                          the role; unless `trustsProbes`, only after an unanswered challenge.
//
// After a crash, the next probe is `refused`, and so is the check: `stopped`, with no such wait.
import type { Candidate } from './record.js';

/** Probes within the time of silence that leads to a takeover. */
const PROBES = 5;
/** Share of `silenceMs` that the check has for its answer. */
const CHECK = 1 / 3;
/** Time for which a standby distrusts its probes after they have misled, ms. */
const WARY_MS = 600_000;
/** Longest interval of challenges, in `storeMs`. */
const QUIET = 45;
/** Stalls within this time show a lack of CPU time. It also bounds their allowance, ms. */
const STARVED_MS = 10_000;
/** Share of the slowest round trip that is remembered after each further answer. */
const DECAY = 0.98;

/**
 * `storeless`: it answers, but has lost its store · `refused`: the connection failed, or another
 * process answers at its address
 */
export type ProbeResult = 'healthy' | 'storeless' | 'refused';

export interface Probe {
  readonly to: Candidate;
  readonly sentMs: number;
  /** True if it needs a new connection, because the present one may be stuck after a cut. */
  readonly isCheck: boolean;
}

/**
 * probing → refused: a probe is refused, so the check is due at once.
 * probing, refused → checking: the check was due, the store has answered, and the check is sent.
 * checking → stopped: the check or a later probe is refused.
 * any → probing: an answer, another active view leader, or a long loss of the store.
 */
type ProbeState = 'probing' | 'refused' | 'checking' | 'stopped';

/**
 * Decides when a standby claims the active role. Safety does not depend on it: a wrong decision
 * costs one takeover. It probes the active view leader directly, because periodic writes would fill
 * a store that keeps its history.
 *
 * A standby that gets no answer may be the one that is cut off. So it first waits for an answer of
 * the store, and then sends one more probe, the check. It claims only if that fails, too. If its
 * probes prove nothing, it also challenges the active view leader through the store. A needless
 * takeover makes the loser distrust its probes, so view leaders do not take turns.
 */
export class Succession {
  /** True once this process has led, or an active view leader has answered it. */
  hasSeenLeader = false;
  private active: Candidate | null = null;
  private state: ProbeState = 'probing';
  private stateSinceMs = 0;
  /** True from an answer of the active view leader until `onDeserted` or `onStoreAway`. */
  private hasAnswered = false;
  /** When the active view leader last wrote although it failed the probes. */
  private refutedMs = -Infinity;
  /** When probes last proved to be unreliable. */
  private misledMs = -Infinity;
  private silentSinceMs = 0;
  private probedMs = -Infinity;
  /** Since when the active view leader has lost the store and this process has not. */
  private storelessMs: number | null = null;
  /** The slowest recent round trip, which shows a machine that is short of CPU time. */
  private slowestMs = 0;
  /** The last stall of this process as the active view leader, and as a standby. */
  private pausedMs = -Infinity;
  private stalledMs = -Infinity;
  /** The longest stall of the present series, without its first. */
  private longestStallMs = 0;

  constructor(
    private readonly silenceMs: number,
    private readonly storeMs: number,
  ) {}

  /** Call with each new record, except for challenges. */
  follow(active: Candidate | null, now: number): void {
    if (active?.id === this.active?.id) {
      if (!this.isSuspicious || this.trustsProbes(now)) return;
      this.hasSeenLeader = true;
      this.refutedMs = now;
      this.misledMs = now;
      return;
    }
    this.active = active;
    this.hasAnswered = false;
    this.enter('probing', now);
    this.probedMs = -Infinity;
    this.storelessMs = null;
    this.slowestMs = 0;
  }

  /** Replaces `onProbed` if the active view leader answers this process, but not most servers. */
  onDeserted(): void {
    this.hasAnswered = false;
  }

  /** This process has lost the role. That was needless, unless it has just stood still for long. */
  onDeposed(now: number): void {
    if (now - this.pausedMs > this.storeMs) this.misledMs = now;
  }

  /** This process has stood still for more than `silenceMs`. */
  onStalled(forMs: number, isActive: boolean, now: number): void {
    if (isActive) {
      if (forMs > 2 * this.silenceMs) this.pausedMs = now;
      return;
    }
    const isSeries = now - this.stalledMs < STARVED_MS;
    this.longestStallMs = isSeries ? Math.max(this.longestStallMs, forMs) : 0;
    this.stalledMs = now;
    this.misledMs = now;
  }

  /** True if the check is due, and waits for an answer of the store. See `verdict`. */
  awaitsStore(rank: number, storeAnsweredMs: number, now: number): boolean {
    const dueMs = this.checkDueMs(rank);
    return storeAnsweredMs < dueMs && dueMs <= now;
  }

  /** Returns the probe to send now, if one is due. See `verdict`. */
  probe(rank: number, storeAnsweredMs: number, now: number): Probe | null {
    if (this.active === null) return null;
    const isCheck = storeAnsweredMs >= this.checkDueMs(rank);
    if (!isCheck && now - this.probedMs < this.silenceMs / PROBES) return null;
    if (isCheck) this.enter('checking', now);
    this.probedMs = now;
    return { to: this.active, sentMs: now, isCheck };
  }

  onProbed({ to, sentMs }: Probe, result: ProbeResult, now: number): void {
    if (to.id !== this.active?.id) return;
    if (result === 'refused') {
      if (this.state === 'probing') this.enter('refused', now);
      if (this.state === 'checking' && sentMs >= this.stateSinceMs) this.enter('stopped', now);
      return;
    }
    if (this.isSuspicious && this.isWary(now)) this.misledMs = now;
    if (this.hasAnswered) this.slowestMs = Math.max(this.slowestMs * DECAY, now - sentMs);
    this.hasSeenLeader = true;
    this.hasAnswered = true;
    this.enter('probing', now);
    this.storelessMs = result === 'healthy' ? null : (this.storelessMs ?? now);
  }

  /**
   * Call while this process has lost the store. It may be the one that is cut off, and must not
   * depose a healthy view leader when it returns. `isLong`: a takeover is late in any case.
   */
  onStoreAway(isLong: boolean, now: number): void {
    this.storelessMs = null;
    this.hasAnswered = false;
    if (isLong) this.enter('probing', now);
  }

  /**
   * Returns why this process should take over, or ''. `rank`: its place among the standbys, from 0.
   * `storeAnsweredMs`: when the store last answered it.
   */
  verdict(rank: number, storeAnsweredMs: number, now: number): string {
    if (this.active === null) return 'no view leader is active';
    const who = `the view leader at ${this.active.address}`;
    if (this.state === 'stopped') return `${who} has stopped`;
    const patienceMs = this.patienceMs(rank);
    const isChecked =
      this.state === 'checking' && now - this.stateSinceMs >= CHECK * this.silenceMs;
    if (isChecked && now - this.silentSinceMs >= patienceMs) return `${who} does not answer`;
    if (this.storelessMs === null) return '';
    return storeAnsweredMs - this.storelessMs >= 2 * patienceMs
      ? `${who} cannot use the view store`
      : '';
  }

  isWary(now: number): boolean {
    return now - this.misledMs < WARY_MS;
  }

  /** False if a verdict also needs a challenge without an answer. */
  trustsProbes(now: number): boolean {
    return this.active === null || (this.hasAnswered && !this.isSlow && !this.isWary(now));
  }

  /**
   * `alarmedMs`: when servers last gave a new sign that the active view leader is lost. The
   * intervals double from then on, because the store may keep every version.
   */
  isChallengeDue(alarmedMs: number, now: number): boolean {
    const quietMs = Math.min(QUIET * this.storeMs, (now - alarmedMs) / 2 - this.storeMs);
    return this.isSuspicious && now - this.refutedMs >= quietMs;
  }

  /**
   * Time for the answer to a challenge. A standby that lacks CPU time would do no better than the
   * active view leader, so it tolerates stalls like its own.
   */
  challengeMs(now: number): number {
    const stallMs = now - this.stalledMs < STARVED_MS ? this.longestStallMs : 0;
    return (this.storeMs + this.silenceMs) / 2 + Math.min(STARVED_MS, stallMs);
  }

  /** True if a wait for probes would take longer than a challenge. */
  private get isSlow(): boolean {
    return 2 * this.slowestMs > this.silenceMs;
  }

  private get isSuspicious(): boolean {
    return this.state === 'checking' || this.state === 'stopped' || this.storelessMs !== null;
  }

  private patienceMs(rank: number): number {
    const staggerMs = (Math.min(rank, PROBES) * this.silenceMs) / (2 * PROBES);
    return this.silenceMs + (this.isSlow ? 0 : 2 * this.slowestMs) + staggerMs;
  }

  /** Infinity if the check has been sent. */
  private checkDueMs(rank: number): number {
    if (!this.active || this.state === 'checking' || this.state === 'stopped') return Infinity;
    const dueMs = this.silentSinceMs + this.patienceMs(rank) - CHECK * this.silenceMs;
    return this.state === 'refused' ? Math.min(this.stateSinceMs, dueMs) : dueMs;
  }

  private enter(state: ProbeState, now: number): void {
    this.state = state;
    this.stateSinceMs = now;
    if (state !== 'probing') return;
    this.silentSinceMs = now;
    this.refutedMs = -Infinity;
  }
}
