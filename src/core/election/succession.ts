import type { Candidate } from './record.js';

/** Probes within the time of silence that leads to a takeover. */
const PROBES = 5;
/** Factor of the patience before the first answer, which needs a new connection. */
const FIRST_CONTACT = 3;
/** Share of `silenceMs` that the check has for its answer. */
const CHECK = 1 / 3;
/** The last part of that patience, which a challenge has for its answer. */
const CHALLENGE = 2;
/** The patience doubles at most this many times. */
const MOST_DOUBLINGS = 5;
/** One doubling is undone after this many times `silenceMs` with answers. */
const CALM = 15;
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
 * Decides when a standby claims the active role. Safety does not depend on it: a wrong decision
 * costs one takeover. It probes the active view leader directly, because periodic writes would fill
 * a store that keeps its history.
 *
 * A standby that gets no answer may be the one that is cut off. So it first waits for an answer of
 * the store, and then sends one more probe, the check. It claims only if that fails, too. If it
 * has never reached the active view leader, it also challenges that one through the store.
 */
export class Succession {
  /** True once this process has led, or an active view leader has answered it. */
  hasSeenLeader = false;
  private active: Candidate | null = null;
  private hasAnswered = false;
  /** Like `hasAnswered`, but it outlasts an outage of the store. */
  private wasReached = false;
  /** Number of challenges that the active view leader has answered, until it is reached. */
  private refutations = 0;
  private heardMs = 0;
  private probedMs = -Infinity;
  /** Times of the first refusal and of the check since the last answer; Infinity for none. */
  private refusedMs = Infinity;
  private checkedMs = Infinity;
  private isCheckRefused = false;
  /** Since when the active view leader has lost the store and this process has not. */
  private storelessMs = Infinity;
  /** The slowest recent round trip, which shows a machine that is short of CPU time. */
  private slowestMs = 0;
  /** Number of times that this process was deposed lately. */
  private defeats = 0;
  private calmMs = 0;

  constructor(private readonly silenceMs: number) {}

  /** Call with each record that another process has written. */
  follow(active: Candidate | null, now: number): void {
    if (active?.id === this.active?.id) {
      // Its writes show that it lives, although this process cannot reach it.
      if (!this.hasAnswered) this.forgetSilence(now);
      return;
    }
    this.active = active;
    this.wasReached = false;
    this.refutations = 0;
    this.hasAnswered = false;
    this.forgetSilence(now);
    this.calmMs = now;
    this.probedMs = -Infinity;
    this.storelessMs = Infinity;
    this.slowestMs = 0;
  }

  /** The active view leader has answered a challenge. */
  onRefuted(): void {
    this.hasSeenLeader = true;
    if (!this.wasReached) this.refutations += 1;
  }

  /** View leaders that reach nothing but the store must not take turns quickly. */
  onDeposed(): void {
    this.defeats = Math.min(MOST_DOUBLINGS + 1, this.defeats + 1);
  }

  /** This process stood still, so the takeover that follows is no sign of a duel. */
  onPaused(): void {
    this.defeats = Math.max(0, this.defeats - 1);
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
    if (isCheck) this.checkedMs = now;
    this.probedMs = now;
    return { to: this.active, sentMs: now, isCheck };
  }

  onProbed({ to, sentMs }: Probe, result: ProbeResult, now: number): void {
    if (to.id !== this.active?.id) return;
    if (result === 'refused') {
      this.refusedMs = Math.min(this.refusedMs, now);
      this.isCheckRefused ||= sentMs >= this.checkedMs;
      return;
    }
    if (this.hasAnswered) this.slowestMs = Math.max(this.slowestMs * DECAY, now - sentMs);
    this.hasSeenLeader = true;
    this.hasAnswered = true;
    this.wasReached = true;
    this.refutations = 0;
    this.forgetSilence(now);
    this.storelessMs = result === 'healthy' ? Infinity : Math.min(this.storelessMs, now);
    if (now - this.calmMs < CALM * this.silenceMs) return;
    this.calmMs = now;
    this.defeats = Math.max(0, this.defeats - 1);
  }

  /**
   * Call while this process has lost the store. It may be the one that is cut off, and must not
   * depose a healthy view leader when it returns. `isLong`: a takeover is late in any case.
   */
  onStoreAway(isLong: boolean, now: number): void {
    this.storelessMs = Infinity;
    this.hasAnswered = false;
    if (isLong) this.forgetSilence(now);
  }

  /**
   * Returns why this process should take over, or ''. `rank`: its place among the standbys, from 0.
   * `storeAnsweredMs`: when the store last answered it.
   */
  verdict(rank: number, storeAnsweredMs: number, now: number): string {
    if (this.active === null) return 'no view leader is active';
    const who = `the view leader at ${this.active.address}`;
    if (this.isCheckRefused && (this.hasAnswered || this.defeats + this.refutations === 0))
      return `${who} has stopped`;
    const patienceMs = this.patienceMs(rank);
    const isChecked = now - this.checkedMs >= CHECK * this.silenceMs;
    if (isChecked && now - this.heardMs >= patienceMs) return `${who} does not answer`;
    return storeAnsweredMs - this.storelessMs >= 2 * patienceMs ? `${who} has lost the store` : '';
  }

  /** True if a verdict must wait for a challenge. `unansweredMs`: the age of the stored one. */
  needsChallenge(unansweredMs: number): boolean {
    return this.active !== null && !this.wasReached && unansweredMs < this.challengeMs;
  }

  private get challengeMs(): number {
    return this.wasReached ? 0 : CHALLENGE * this.silenceMs * 2 ** Math.max(0, this.defeats - 1);
  }

  private patienceMs(rank: number): number {
    const { silenceMs, hasAnswered, defeats } = this;
    const usualMs = hasAnswered ? silenceMs + 2 * this.slowestMs : FIRST_CONTACT * silenceMs;
    const staggerMs = (Math.min(rank, PROBES) * silenceMs) / (2 * PROBES);
    const doublings = Math.min(MOST_DOUBLINGS, Math.max(this.refutations, defeats - 1));
    return usualMs * 2 ** doublings + staggerMs - this.challengeMs;
  }

  /** Infinity if the check has been sent. */
  private checkDueMs(rank: number): number {
    if (this.active === null || this.checkedMs < Infinity) return Infinity;
    return Math.min(this.refusedMs, this.heardMs + this.patienceMs(rank) - CHECK * this.silenceMs);
  }

  private forgetSilence(now: number): void {
    this.heardMs = now;
    this.refusedMs = Infinity;
    this.checkedMs = Infinity;
    this.isCheckRefused = false;
  }
}
