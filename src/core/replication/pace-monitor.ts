import type { Environment } from '../protocol/server-context.js';
import type { Ordinal } from '../common/ids.js';
import type { Pulse, PulseAnswer } from '../protocol/messages.js';
import type { Primary } from './primary.js';
import { medianOf, RoundTrips } from './round-trips.js';
import type { TransferThrottle } from './transfer-throttle.js';
import { isSlow } from '../view/slow-members.js';
import { isUp } from '../view/view.js';

/** Interval of pulses while entries are logged, and at other times. */
const PULSE_MS = 20;
const IDLE_PULSE_MS = 250;
/** A timer that is later than this shows that this process stood still. */
const LATE_MS = 10;
/** A window lasts at least this long, and has at least this number of pulses. */
const WINDOW_MS = 1000;
const WINDOW_PULSES = 8;
/** A lag counts at these multiples of the present delay of the others, and of their tail. */
const FAR = 3;
const BEYOND_TAIL = 6;
/**
 * A silent server cannot report its load. It gets these multiples of `slowAfterMs` and of the load
 * in its busiest recent window.
 */
const SILENCE = { slowAfter: 4, load: 2 } as const;
/** A lag that is found this long after the last entry has delayed no commit. */
const UNUSED_MS = 2000;
/** Moves yield when load delays an answer by this share of `slowAfterMs`. */
const YIELD_SHARE = 1 / 2;

interface PaceHost extends Environment {
  readonly loadMs: () => number;
  readonly throttle: Pick<TransferThrottle, 'onOverload'>;
}

/** What this server measures of one that shares a log with it. */
class Mate {
  readonly trips = new RoundTrips();
  /** True if it is an in-sync replica of a common log. */
  isReplica = false;
  /** True if this server follows it, and if it follows this server as an in-sync replica. */
  leads = false;
  follows = false;
  /** Epoch in which it was marked as slow; 0 if it is not slow. */
  slowEpoch = 0;
  /** Longest lag that was found since the last look. */
  lagMs = 0;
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
 * for that server. Primaries judge their followers, and secondaries their primaries. Only the part
 * of a wait counts in which this server ran on time and the other one was not loaded, and only if
 * the remaining replicas are far faster: see docs/decisions/0001.
 */
export class PaceMonitor {
  private mates = new Map<Ordinal, Mate>();
  private readonly own = new RoundTrips();
  private pulsedMs = -Infinity;
  /** Number of pulses to send at the short interval. */
  private owed = 0;
  /** A clock that leaves out the time in which this process stood still, and its last reading. */
  private awakeMs = 0;
  private readMs: number;
  /** The load clock of this server at that reading. */
  private readLoadMs = 0;
  /** Last time when entries were sent or received. */
  private usedMs = -Infinity;
  /** Time for which a batch was requested; Infinity if none was. */
  private timerMs = Infinity;
  private windowMs: number;
  private windowPulses = 0;

  constructor(
    private readonly host: PaceHost,
    private readonly primaries: () => ReadonlySet<Primary>,
  ) {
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
  }

  /** Call when a primary of this server has sent entries. */
  onSent(): void {
    this.usedMs = this.host.now;
    this.owed ||= 1;
  }

  /** Call when entries arrive. The second pulse finds a primary that stops after sending them. */
  onReceived(): void {
    this.usedMs = this.host.now;
    this.owed = 2;
  }

  onPulse(from: Ordinal, { sentMs }: Pulse): void {
    this.host.outbox.sendAfter(from, { type: 'pulseAnswer', sentMs, loadMs: this.host.loadMs() });
  }

  onAnswer(from: Ordinal, answer: PulseAnswer): void {
    const { now, self, view, throttle } = this.host;
    const { slowAfterMs } = view.parameters;
    const mate = this.mates.get(from);
    const trips = from === self ? this.own : mate?.trips;
    if (trips === undefined || answer.sentMs > now) return;
    trips.answered(answer, now, this.awakeAt(now), SILENCE.slowAfter * slowAfterMs);
    const { lagMs, explainedMs } = trips.judge(answer.sentMs - this.deferralMs(mate));
    if (mate === undefined) return;
    if (mate.isReplica && explainedMs >= YIELD_SHARE * slowAfterMs) throttle.onOverload();
    if (mate.slowEpoch > 0 || now - this.usedMs < UNUSED_MS)
      mate.lagMs = Math.max(mate.lagMs, lagMs);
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
    let isWaiting = this.own.isWaiting;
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
  }

  private readClock(): void {
    const { now, view, throttle } = this.host;
    const loadMs = this.host.loadMs();
    const lateMs = Math.max(0, now - this.timerMs);
    const explainedMs = Math.min(lateMs, Math.max(0, loadMs - this.readLoadMs));
    this.own.lagged(lateMs - explainedMs);
    if (explainedMs >= YIELD_SHARE * view.parameters.slowAfterMs) throttle.onOverload();
    this.awakeMs = this.awakeAt(now);
    this.readMs = now;
    this.readLoadMs = loadMs;
  }

  private awakeAt(now: number): number {
    // Without a timer, this process may have slept for lack of work.
    const untilMs = this.timerMs === Infinity ? this.readMs + PULSE_MS : this.timerMs + LATE_MS;
    return this.awakeMs + Math.max(0, Math.min(now, untilMs) - this.readMs);
  }

  private pulse(): void {
    const { now, outbox, self } = this.host;
    if (this.owed === 0) this.exerciseDisks();
    else this.owed -= 1;
    this.pulsedMs = now;
    this.windowPulses += 1;
    const pulse: Pulse = { type: 'pulse', sentMs: now };
    for (const { ordinal, trips } of this.mates.values()) {
      trips.sent(now, this.awakeMs);
      outbox.send(ordinal, pulse);
    }
    this.own.sent(now, this.awakeMs);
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
    const { slowAfterMs } = this.host.view.parameters;
    const { trips, lagMs } = mate;
    mate.lagMs = 0;
    if ((!trips.isWaiting && lagMs < slowAfterMs) || !this.isJudged(mate)) return false;
    const waitedMs = trips.waitedMs(this.awakeMs);
    const overMs = waitedMs - SILENCE.slowAfter * slowAfterMs - this.deferralMs(mate);
    const isSilent = overMs >= 0 && overMs >= SILENCE.load * trips.busiestMs;
    const lateMs = Math.max(lagMs, isSilent ? waitedMs : 0);
    if (lateMs >= slowAfterMs) {
      const othersMs = this.ofOthers(mate, (other) => other.presentMs(this.awakeMs));
      const tailMs = this.ofOthers(mate, (other) => other.tailMs);
      // Under load the others are often late, too, which must not end a probation.
      const isFar = lateMs >= FAR * othersMs || (mate.slowEpoch > 0 && !isSilent);
      if (isFar && lateMs >= BEYOND_TAIL * tailMs) this.report(mate, lateMs, othersMs);
    }
    // The answer to a later pulse makes up for one that was lost.
    if (waitedMs >= PULSE_MS && mate.slowEpoch === 0) this.owed ||= 1;
    return trips.isWaiting;
  }

  private isJudged(mate: Mate): boolean {
    return mate.slowEpoch > 0 || mate.leads || this.isCounted(mate);
  }

  /** True when commits of this server wait for the mate. */
  private isCounted({ follows, ordinal }: Mate): boolean {
    if (follows) return true;
    for (const { followers } of this.primaries()) if (followers.get(ordinal)?.counted) return true;
    return false;
  }

  /**
   * A primary is judged this much later. Both ends of a slow link find each other slow, and the
   * removal of a secondary costs less than a hand-over.
   */
  private deferralMs(mate: Mate | undefined): number {
    return mate?.leads === true && !mate.follows ? this.host.view.parameters.slowAfterMs : 0;
  }

  /**
   * Returns a measure of the servers with which the mate is compared: the worse of this server and
   * the median of the other replicas. Slow servers serve only if there are no others.
   */
  private ofOthers(mate: Mate, measure: (trips: RoundTrips) => number): number {
    const others = Array.from(this.mates.values()).filter((other) => {
      return other !== mate && (other.isReplica || other.slowEpoch > 0);
    });
    const fit = others.filter(({ slowEpoch }) => slowEpoch === 0);
    const values = (fit.length > 0 ? fit : others).map(({ trips }) => measure(trips));
    return Math.max(measure(this.own), medianOf(values));
  }

  private endWindow(): void {
    const { now, view, outbox } = this.host;
    const beganMs = this.windowMs;
    this.windowMs = now;
    this.windowPulses = 0;
    this.own.endWindow();
    for (const mate of this.mates.values()) {
      mate.trips.endWindow();
      if (mate.slowEpoch === 0) continue;
      if (mate.trips.confirmedMs < beganMs) mate.laggedMs = now;
      const keptUpMs = Math.round(now - mate.laggedMs);
      outbox.toLeader({
        type: 'paceReport',
        server: mate.ordinal,
        epoch: view.epoch,
        lagMs: 0,
        othersMs: 0,
        keptUpMs,
      });
    }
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
      keptUpMs: 0,
    });
  }
}
