import type { Environment } from '../protocol/server-context.js';
import type { Ordinal } from '../common/ids.js';
import type { Pulse, PulseAnswer } from '../protocol/messages.js';
import type { Primary } from './primary.js';
import { medianOf, RoundTrips } from './round-trips.js';
import { isSlow } from '../view/slow-members.js';
import { isUp } from '../view/view.js';

/** Interval of pulses while entries are logged, and at other times. */
const PULSE_MS = 20;
const IDLE_PULSE_MS = 250;
/** The first answer of a server may take this long, because it may wait for a connection. */
const FIRST_ANSWER_MS = 1000;
/** A timer that is later than this shows that this process stood still. */
const LATE_MS = 10;
/** A window lasts at least this long, and has at least this number of pulses. */
const WINDOW_MS = 1000;
const WINDOW_PULSES = 8;
/** A server is far behind when it takes this many times as long as the others. */
const FAR = 3;
/** A single wait must also be this many times the tail of the others. */
const BEYOND_TAIL = 6;
/** A lasting lag must exceed this share of `slowAfterMs`. */
const LASTING_SHARE = 1 / 10;

/** What this server measures of one that shares a log with it, or of its own disk. */
class Mate {
  readonly trips = new RoundTrips();
  /** True if it is an in-sync replica of a common log. */
  isReplica = false;
  /** True if this server follows it, and if it follows this server as an in-sync replica. */
  leads = false;
  follows = false;
  /** Epoch in which it was marked as slow; 0 if it is not slow. */
  slowEpoch = 0;
  /** Number of consecutive windows in which it was far behind, and the median of the others. */
  windowsBehind = 0;
  othersMs = 0;
  /** Last time when it lagged or was marked as slow, monotonic ms. */
  laggedMs = -Infinity;
  /** Epoch of this server's view at the last report. */
  reportedIn = 0;

  constructor(
    readonly ordinal: Ordinal,
    readonly incarnation: number,
  ) {}
}

/**
 * Finds slow servers, and reports them to the view leader (H2). It changes nothing itself: commits
 * wait for a replica until a stored view leaves it out (D2).
 *
 * A server sends pulses to all servers that share a log with it, and to itself. A pulse travels
 * behind the entries, and is answered when these are durable, so it takes as long as a commit waits
 * for that server. Primaries judge their followers, secondaries their primaries, and every server
 * its own disk. The evidence is relative: see docs/decisions/0001.
 */
export class PaceMonitor {
  private mates = new Map<Ordinal, Mate>();
  private readonly own: Mate;
  private pulsedMs = -Infinity;
  /** Number of pulses to send at the short interval. */
  private owed = 0;
  /** A clock that leaves out the time in which this process stood still, and its last reading. */
  private awakeMs = 0;
  private readMs: number;
  /** Sum of the periods that ended with a late timer, because this process stood still. */
  private stalledMs = 0;
  /** Time for which a batch was requested; Infinity if none was. */
  private timerMs = Infinity;
  private windowMs: number;
  private windowPulses = 0;
  /** True if the last window showed a slow link of this server, which its load does not excuse. */
  private isDistant = false;

  constructor(
    private readonly host: Environment & { readonly isWorking: boolean },
    private readonly primaries: () => ReadonlySet<Primary>,
  ) {
    this.own = new Mate(host.self, 0);
    this.readMs = host.now;
    this.windowMs = host.now;
  }

  /** Call when a view was adopted. */
  adopt(): void {
    const { view, self } = this.host;
    const before = this.mates;
    this.mates = new Map();
    for (const mate of before.values()) mate.isReplica = mate.leads = mate.follows = false;
    if (view.parameters.slowAfterMs === 0) return;
    for (const { replicas, target } of view.logs.values()) {
      if (!replicas.includes(self) && !target.includes(self)) continue;
      for (const ordinal of [...replicas, ...target]) {
        if (ordinal === self || !isUp(view, ordinal)) continue;
        const mate = this.mates.get(ordinal) ?? this.enter(ordinal, before.get(ordinal));
        if (!replicas.includes(ordinal)) continue;
        mate.isReplica = true;
        mate.follows ||= replicas[0] === self;
        mate.leads ||= replicas[0] === ordinal && replicas.includes(self);
      }
    }
    this.own.isReplica = Array.from(this.mates.values()).some((one) => one.leads || one.follows);
    this.noteMark(this.own);
  }

  /** Call when a primary of this server has sent entries. */
  onSent(): void {
    this.owed ||= 1;
  }

  /** Call when entries arrive. The second pulse finds a primary that stops after sending them. */
  onReceived(): void {
    this.owed = 2;
  }

  onPulse(from: Ordinal, { sentMs }: Pulse): void {
    const isWorking = this.host.isWorking && !this.isDistant;
    this.host.outbox.sendAfter(from, { type: 'pulseAnswer', sentMs, isWorking });
  }

  onAnswer(from: Ordinal, answer: PulseAnswer): void {
    const { now, self } = this.host;
    if (from === self) this.own.trips.answered(answer, now, 0);
    else this.mates.get(from)?.trips.answered(answer, now, this.stalledUntil(now));
  }

  /**
   * Lets the pulse of an idle server leave with this batch if it is due within `earlyMs`. Returns
   * the time of the first pulse after this batch.
   */
  tick(earlyMs: number): number {
    if (this.mates.size === 0) return Infinity;
    const { now } = this.host;
    if (now + earlyMs < this.pulsedMs + IDLE_PULSE_MS) return this.pulsedMs + IDLE_PULSE_MS;
    this.pulsedMs = now - IDLE_PULSE_MS - 1;
    return now + IDLE_PULSE_MS;
  }

  /** Call at the end of a batch, so that answers which have arrived are counted. */
  flush(): void {
    if (this.mates.size === 0) return;
    const { now, outbox } = this.host;
    const isDue = now - this.pulsedMs >= (this.owed > 0 ? PULSE_MS : IDLE_PULSE_MS);
    const needsTimer = this.owed > 0 && this.timerMs === Infinity;
    if (!isDue && !needsTimer && now < this.timerMs) return;
    this.readClock();
    if (now >= this.timerMs) this.timerMs = Infinity;
    if (now - this.windowMs >= WINDOW_MS && this.windowPulses >= WINDOW_PULSES) this.endWindow();
    let isWaiting = this.judge(this.own);
    for (const mate of this.mates.values()) isWaiting = this.judge(mate) || isWaiting;
    if (isDue) this.pulse();
    if (this.timerMs < Infinity || !(isDue || isWaiting || this.owed > 0)) return;
    const waitMs = this.owed > 0 ? Math.max(1, this.pulsedMs + PULSE_MS - now) : PULSE_MS;
    // Rounded down, because the driver may read its clock a moment before the requested time.
    this.timerMs = now + waitMs - 0.5;
    outbox.flushIn(waitMs);
  }

  private enter(ordinal: Ordinal, known: Mate | undefined): Mate {
    const incarnation = this.host.view.members.get(ordinal)?.incarnation ?? 0;
    const mate = known?.incarnation === incarnation ? known : new Mate(ordinal, incarnation);
    this.mates.set(ordinal, mate);
    this.noteMark(mate);
    return mate;
  }

  private noteMark(mate: Mate): void {
    const { view, now } = this.host;
    const { slowness } = view.members.get(mate.ordinal) ?? {};
    const epoch = isSlow(view, mate.ordinal) ? (slowness?.epoch ?? 0) : 0;
    if (epoch === mate.slowEpoch) return;
    mate.slowEpoch = epoch;
    mate.laggedMs = now;
    mate.windowsBehind = 0;
  }

  private readClock(): void {
    const { now } = this.host;
    // Without a timer, this process may have slept for lack of work.
    const untilMs = this.timerMs === Infinity ? this.readMs + PULSE_MS : this.timerMs + LATE_MS;
    this.awakeMs += Math.max(0, Math.min(now, untilMs) - this.readMs);
    if (now > this.timerMs) this.own.trips.delayed(now - this.timerMs, now);
    this.stalledMs = this.stalledUntil(now);
    this.readMs = now;
  }

  private stalledUntil(now: number): number {
    return this.stalledMs + (now > this.timerMs + LATE_MS ? now - this.readMs : 0);
  }

  private pulse(): void {
    const { now, outbox, self } = this.host;
    if (this.owed === 0) this.exerciseDisks();
    else this.owed -= 1;
    this.pulsedMs = now;
    this.windowPulses += 1;
    const pulse: Pulse = { type: 'pulse', sentMs: now };
    for (const { ordinal, trips } of this.mates.values()) {
      trips.sent(now, this.awakeMs, this.stalledMs);
      outbox.send(ordinal, pulse);
    }
    this.own.trips.sent(now, this.awakeMs, 0);
    this.onPulse(self, pulse);
  }

  /** Logs an empty entry for servers on probation, because an idle disk never looks slow. */
  private exerciseDisks(): void {
    const slow = Array.from(this.mates.values()).filter(({ slowEpoch }) => slowEpoch > 0);
    if (slow.length === 0) return;
    for (const primary of this.primaries()) {
      const hasSlow = slow.some(({ ordinal }) => primary.followers.has(ordinal));
      const isIdle = primary.state.last === primary.state.commitPoint;
      if (!hasSlow || !isIdle || !primary.ready || primary.isEnding) continue;
      primary.logTime();
      primary.flush();
    }
    this.owed = 0;
  }

  /** Reports a server that lags. Returns true while an answer of it must be watched for. */
  private judge(mate: Mate): boolean {
    const { now, view } = this.host;
    const { trips } = mate;
    if ((!trips.isWaiting && mate.windowsBehind === 0) || !this.isJudged(mate)) return false;
    const waitedMs = trips.waitedMs(this.awakeMs);
    if (!trips.hasAnswered && waitedMs < FIRST_ANSWER_MS) return true;
    // Single waits are common on a busy machine, so a lower limit would prolong a probation.
    const patience = Math.max(1, this.patienceWith(mate));
    if (mate.windowsBehind >= patience) this.report(mate, trips.medianMs ?? 0, mate.othersMs);
    else if (waitedMs >= patience * view.parameters.slowAfterMs) {
      const othersMs = this.ofOthers(mate, (other) => other.recentMs(now));
      // A load that has just begun is not in the tail yet, and reaches the primary first.
      const tailMs = this.ofOthers(mate, (other) => (patience > 1 ? other.worstMs : other.tailMs));
      const isFar = waitedMs >= FAR * othersMs && waitedMs >= patience * BEYOND_TAIL * tailMs;
      if (isFar) this.report(mate, waitedMs, othersMs);
    }
    // The answer to a later pulse makes up for one that was lost.
    if (waitedMs >= PULSE_MS && mate.slowEpoch === 0) this.owed ||= 1;
    return trips.isWaiting;
  }

  private isJudged(mate: Mate): boolean {
    if (mate === this.own) return mate.isReplica;
    if (mate.slowEpoch > 0) return true;
    return mate.leads || this.isCounted(mate);
  }

  /** True when commits of this server wait for the mate. */
  private isCounted({ follows, ordinal }: Mate): boolean {
    if (follows) return true;
    for (const { followers } of this.primaries()) if (followers.get(ordinal)?.counted) return true;
    return false;
  }

  /**
   * Returns the factor for the limits. It is 2 for a primary, because a hand-over costs more than
   * the removal of a secondary, and 1/2 on probation, so that a lag at the limit does not flap.
   */
  private patienceWith(mate: Mate): number {
    if (mate.slowEpoch > 0 && !this.isCounted(mate)) return 1 / 2;
    return mate === this.own || (mate.leads && !mate.follows) ? 2 : 1;
  }

  /**
   * Returns a measure of the servers with which the mate is compared: the worse of this server and
   * the median of the other replicas. Slow servers serve only if there are no others. This server's
   * own disk is compared with the worst of them.
   */
  private ofOthers(mate: Mate, measure: (trips: RoundTrips) => number): number {
    const others = Array.from(this.mates.values()).filter((other) => {
      return other !== mate && (other.isReplica || other.slowEpoch > 0);
    });
    const fit = others.filter(({ slowEpoch }) => slowEpoch === 0);
    const values = (fit.length > 0 ? fit : others).map(({ trips }) => measure(trips));
    if (mate === this.own) return values.length === 0 ? Infinity : Math.max(...values);
    return Math.max(measure(this.own.trips), medianOf(values));
  }

  private endWindow(): void {
    const { now, view, outbox } = this.host;
    this.windowMs = now;
    this.windowPulses = 0;
    const all = [this.own, ...this.mates.values()];
    for (const { trips } of all) trips.endWindow();
    this.isDistant = this.seesAllLate();
    for (const mate of all) {
      mate.windowsBehind = this.isBehind(mate) ? mate.windowsBehind + 1 : 0;
      if (mate.slowEpoch === 0 || mate === this.own || mate.windowsBehind > 0) continue;
      const { medianMs } = mate.trips;
      if (medianMs === null && mate.trips.recentMs(now) >= view.parameters.slowAfterMs)
        mate.laggedMs = now;
      const keptUpMs = Math.round(now - mate.laggedMs);
      outbox.toLeader({
        type: 'paceReport',
        server: mate.ordinal,
        epoch: view.epoch,
        lagMs: 0,
        othersMs: 0,
        windows: 0,
        keptUpMs,
      });
    }
  }

  /**
   * True when this server is a secondary, and all replicas answered far later than its own disk.
   * A server that only leads is not concerned, because its own entries may fill its link.
   */
  private seesAllLate(): boolean {
    const replicas = Array.from(this.mates.values()).filter(({ isReplica }) => isReplica);
    const ownMs = this.own.trips.medianMs ?? Infinity;
    const leastMs = FAR * ownMs + LASTING_SHARE * this.host.view.parameters.slowAfterMs;
    const isLate = ({ trips }: Mate): boolean => (trips.medianMs ?? 0) > leastMs;
    return replicas.some(({ leads }) => leads) && replicas.every(isLate);
  }

  /** True when the mate was far behind for most of the last window. */
  private isBehind(mate: Mate): boolean {
    const { now, view } = this.host;
    const { medianMs, wasWorking } = mate.trips;
    // A primary that is busy with clients answers late, and so would its successor.
    if (medianMs === null || (wasWorking && mate.leads)) return false;
    const patience = Math.min(1, this.patienceWith(mate));
    mate.othersMs = this.ofOthers(mate, (other) => other.medianMs ?? other.recentMs(now));
    const leastMs = FAR * mate.othersMs + patience * LASTING_SHARE * view.parameters.slowAfterMs;
    const tailMs = this.ofOthers(mate, (other) => other.tailMs);
    return medianMs > leastMs && medianMs > (this.patienceWith(mate) * tailMs) / 2;
  }

  /** Sends a report, and repeats it in each epoch and after each `slowAfterMs`. */
  private report(mate: Mate, lagMs: number, othersMs: number): void {
    const { now, view, outbox } = this.host;
    const isRecent = now - mate.laggedMs < view.parameters.slowAfterMs;
    if (isRecent && mate.reportedIn === view.epoch) return;
    mate.laggedMs = now;
    mate.reportedIn = view.epoch;
    const [lag, others] = [Math.max(1, Math.round(lagMs)), Math.round(othersMs)];
    outbox.toLeader({
      type: 'paceReport',
      server: mate.ordinal,
      epoch: view.epoch,
      lagMs: lag,
      othersMs: others,
      windows: mate.windowsBehind,
      keptUpMs: 0,
    });
  }
}
