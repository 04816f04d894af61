import type { MassFailure } from '../../reports/problem.js';
import type { Ordinal } from '../../common/ids.js';
import { SleepDetector } from '../../common/sleep-detector.js';
import { dropForgotten, type View } from '../../view/view.js';
import { HeartbeatDelays } from './heartbeat-delays.js';

export interface DetectorSettings {
  /** Silence after which a server is down, ms. `HeartbeatDelays` adds to it under overload. */
  readonly downAfterMs: number;
  /** Time down after which its replicas are rebuilt elsewhere, ms (V5). */
  readonly replaceAfterMs: number;
  /** No server counts as down earlier than this after a start of the view leader, ms. */
  readonly startupGraceMs: number;
}

/** Shows if servers died, or if the view leader is cut off from them. */
export interface Evidence {
  /** Servers that hold a bucket, or are to hold one; null: all. */
  holders(): ReadonlySet<Ordinal> | null;
  /** A live server that replicates with it reports that it receives nothing from it. */
  isMissed(server: Ordinal): boolean;
  /** It is known to be slow, and is in no replica set, so nothing waits for it. */
  isHeldBack(server: Ordinal): boolean;
  /** Time since the view leader last had no unread input, ms. Heartbeats may wait that long. */
  readonly backlogMs?: number;
}

/** Servers that are about to be down although they have not been silent for long. */
export interface Away {
  /** Their processes have exited: see `Deaths`. They are treated like silent ones. */
  readonly dead: ReadonlySet<Ordinal>;
  /** Other servers cannot reach them. They are treated like silent ones. */
  readonly lost: ReadonlySet<Ordinal>;
  /** They said that they stop. */
  readonly leaving: ReadonlySet<Ordinal>;
}

const NO_EVIDENCE: Evidence = {
  holders: () => null,
  isMissed: () => false,
  isHeldBack: () => false,
};

/** Result of one look at the clock. */
export interface Findings {
  readonly down: readonly Ordinal[];
  readonly replaced: readonly Ordinal[];
  /** Reason to change nothing although servers are silent (V6). */
  readonly massFailure: MassFailure | null;
}

const LEAST_WINDOW_MS = 5000;
/** Most time that the view leader's own backlog excuses, as a multiple of `downAfterMs`. */
const MOST_BACKLOG = 10;
/** Time for each server by which registrations may follow each other, less `downAfterMs`, ms. */
const GAP_PER_SERVER_MS = 5;

/**
 * Failure detector: measures the time since the last heartbeat of each server.
 *
 * When more than half of the servers that hold data vanish within one window, either they died or
 * the view leader is cut off from servers that continue without it. The servers that still send
 * heartbeats decide which, because peers of a dead server report it as missing. Until one of them
 * does, nothing is changed (V6); see docs/internals/failures.md.
 */
export class FailureDetector {
  private readonly heardMs = new Map<Ordinal, number>();
  private readonly downMs = new Map<Ordinal, number>();
  /** Time to come back that a server was given since its last heartbeat, ms. */
  private readonly givenMs = new Map<Ordinal, number>();
  /** Servers that have not registered since the start or takeover. */
  private readonly awaited = new Set<Ordinal>();
  private isTakeover = false;
  /** When the last of these registered, unless `look` has given the others more time for it. */
  private arrivedMs = -Infinity;
  private readonly sleeps = new SleepDetector();
  /** When the clocks were last read, monotonic ms. */
  private readMs = Infinity;
  /** When the view leader last continued after a stall or a sleep, monotonic ms. */
  private resumedMs = -Infinity;
  /** Servers that were silent at the last look, whatever their state in the view. */
  private silent: ReadonlySet<Ordinal> = new Set();

  readonly delays: HeartbeatDelays;

  constructor(private readonly settings: DetectorSettings) {
    this.delays = new HeartbeatDelays(settings.downAfterMs);
  }

  /**
   * Gives a server that was known before this process started time to come back. In a large
   * cluster it lasts while other servers continue to arrive, because this one may wait behind them.
   */
  expect(server: Ordinal, down: boolean, now: number): void {
    this.wait(server, this.settings.startupGraceMs, now);
    if (down) this.downMs.set(server, now);
    else this.awaited.add(server);
  }

  /**
   * Like `expect`, after a takeover. The servers are running and arrive together, so a server has
   * `downAfterMs` from the last arrival of another one, or a quarter of that if a peer misses it.
   */
  expectAtOnce(server: Ordinal, down: boolean, now: number): void {
    this.isTakeover = true;
    this.heardMs.set(server, now);
    if (down) this.downMs.set(server, now);
    else this.awaited.add(server);
  }

  /**
   * Takes the wall clock, read together with the monotonic one. Call before `look`. While the view
   * leader's machine slept, or its process stood still, it received no heartbeats. That says
   * nothing about the servers, so they get more time: after a long stall or a sleep as much as
   * after a start, because they may have to connect again. A silent server gets it again only after
   * a far longer stall, because a view leader that often stands still must find dead servers, too.
   * Returns the time that does not count as silence, ms.
   */
  readWall(now: number, wallMs: number): number {
    const { downAfterMs, startupGraceMs } = this.settings;
    // At most half of `downAfterMs` between two readings counts as silence.
    const lostMs = Math.max(0, now - this.readMs - downAfterMs / 2);
    this.readMs = now;
    const hasSlept = this.sleeps.read(now, wallMs, downAfterMs);
    if (!hasSlept && lostMs === 0) return 0;
    this.resumedMs = now;
    const graceMs = hasSlept ? startupGraceMs : Math.min(startupGraceMs, downAfterMs + lostMs);
    for (const [server, heardMs] of this.heardMs) {
      const givenMs = this.givenMs.get(server) ?? 0;
      if (givenMs > 0) this.heardMs.set(server, Math.min(heardMs + lostMs, now + givenMs));
      if (graceMs >= 2 * givenMs) this.wait(server, graceMs, now);
    }
    for (const [server, downMs] of this.downMs) {
      this.downMs.set(server, Math.min(now, downMs + lostMs));
    }
    return lostMs;
  }

  /** True while the newest heartbeats may still be from before a stall of the view leader. */
  get hasJustResumed(): boolean {
    return this.readMs - this.resumedMs < this.settings.downAfterMs;
  }

  /** The server is not down within `graceMs`. */
  private wait(server: Ordinal, graceMs: number, now: number): void {
    const heardMs = this.heardMs.get(server) ?? -Infinity;
    this.heardMs.set(server, Math.max(heardMs, now + graceMs - this.settings.downAfterMs));
    this.givenMs.set(server, graceMs);
  }

  heard(server: Ordinal, now: number): void {
    if (this.awaited.delete(server)) this.arrivedMs = now;
    this.heardMs.set(server, Math.max(now, this.heardMs.get(server) ?? now));
    this.downMs.delete(server);
    this.givenMs.delete(server);
  }

  markDown(server: Ordinal, now: number): void {
    if (!this.isTakeover) this.awaited.delete(server);
    this.downMs.set(server, now);
  }

  forgetServers(view: View): void {
    dropForgotten(view, this.heardMs, this.downMs, this.givenMs, this.awaited);
    this.delays.forgetServers(view);
  }

  silentMs(server: Ordinal, now: number): number {
    return Math.max(0, now - (this.heardMs.get(server) ?? now));
  }

  /** The silence that counts for a verdict, ms. */
  private countedMs(server: Ordinal, now: number): number {
    return this.silentMs(server, now) - this.delays.extraMs(server, now);
  }

  /** True when the server was silent at the last look, although the view may have it as up. */
  isSilent(server: Ordinal): boolean {
    return this.silent.has(server);
  }

  /**
   * True when more servers are about to be down. Servers that lose power together are taken out
   * together, so that all stay in their replica sets, and the first one back compares its log.
   */
  private awaitsOthers(up: readonly Ordinal[], dead: ReadonlySet<Ordinal>, now: number): boolean {
    const { downAfterMs } = this.settings;
    const isNext = (server: Ordinal): boolean =>
      !dead.has(server) &&
      this.silentMs(server, now) >= downAfterMs / 2 &&
      this.countedMs(server, now) < downAfterMs;
    return up.some(isNext) && up.every((server) => this.countedMs(server, now) < downAfterMs * 1.5);
  }

  /** Sets the time of the servers that have not registered yet: see `expect` and `expectAtOnce`. */
  private awaitOthers(now: number, isMissed: Evidence['isMissed']): void {
    const { downAfterMs } = this.settings;
    const gapMs = Math.max(0, GAP_PER_SERVER_MS * this.heardMs.size - downAfterMs);
    const heardMs = this.arrivedMs + gapMs - (this.isTakeover ? 0 : downAfterMs);
    for (const server of this.awaited) {
      this.heardMs.set(server, Math.max(heardMs, this.heardMs.get(server)!));
      const silentMs = this.silentMs(server, now);
      const isEarly = this.isTakeover && silentMs >= downAfterMs / 4 && silentMs < downAfterMs;
      if (isEarly && isMissed(server)) this.heardMs.set(server, now - downAfterMs - 1);
    }
    this.arrivedMs = -Infinity;
  }

  /** Time since the server was marked as down; 0 if it is not. */
  downForMs(server: Ordinal, now: number): number {
    return now - (this.downMs.get(server) ?? now);
  }

  /** `up` and `down`: servers in these states. */
  look(
    up: readonly Ordinal[],
    down: readonly Ordinal[],
    { dead, lost, leaving }: Away,
    now: number,
    { holders, isMissed, isHeldBack, backlogMs = 0 } = NO_EVIDENCE,
  ): Findings {
    const { downAfterMs, replaceAfterMs } = this.settings;
    this.awaitOthers(now, isMissed);
    this.delays.tick(up, now);
    const excusedMs = Math.min(backlogMs, MOST_BACKLOG * downAfterMs);
    const isDue = (server: Ordinal): boolean => {
      if (dead.has(server)) return true;
      if (this.silentMs(server, now) < downAfterMs) return false;
      const overMs = this.countedMs(server, now) - downAfterMs;
      return overMs >= excusedMs || (overMs >= 0 && isMissed(server));
    };
    const due = up.filter(isDue);
    // The delay that made a server slow also delays its heartbeats (H2).
    const isLate = (server: Ordinal): boolean =>
      !dead.has(server) && this.countedMs(server, now) < 2 * downAfterMs && isHeldBack(server);
    this.silent = new Set(due.every(isLate) ? [] : due);
    const late = new Set(due.filter(isLate));
    const timely = up.filter((server) => !late.has(server));
    const waits = due.length > 0 && this.awaitsOthers(timely, dead, now);
    const isGone = (server: Ordinal): boolean =>
      !leaving.has(server) && ((!waits && this.silent.has(server)) || lost.has(server));
    const gone = up.filter(isGone);
    const away = up.filter((server) => isGone(server) || leaving.has(server));
    const replaced = down.filter((server) => this.downForMs(server, now) >= replaceAfterMs);
    // A server that says goodbye is heard, so the view leader is not cut off from it.
    if (gone.length === 0) return { down: away, replaced, massFailure: null };
    const windowMs = Math.max(LEAST_WINDOW_MS, 2 * downAfterMs);
    const lately = down.filter((server) => this.downForMs(server, now) < windowMs);
    const holding = holders();
    const hasData = (server: Ordinal): boolean => holding?.has(server) ?? true;
    const count = (servers: readonly Ordinal[]): number => servers.filter(hasData).length;
    const vanished = count(gone) + count(lately);
    const present = count(up) + count(lately);
    const mayBeCutOff = count(gone) > 0 && vanished * 2 > present;
    if (!mayBeCutOff || gone.some(isMissed)) {
      return { down: away, replaced, massFailure: null };
    }
    const earlier = count(down) - count(lately);
    const counts = { silent: vanished + earlier, all: present + earlier };
    const massFailure = { kind: 'mass-failure', ...counts, isPartial: vanished < present } as const;
    // Servers without data can leave, because no bucket changes.
    const mayLeave = (server: Ordinal): boolean => leaving.has(server) || !hasData(server);
    return { down: away.filter(mayLeave), replaced: [], massFailure };
  }
}
