import type { NextView } from '../next-view.js';
import type { Ordinal } from '../../common/ids.js';
import type { ConnectFailure } from '../outbox.js';
import type { Heartbeat } from '../../protocol/messages.js';
import { dropForgotten, type LogRow, type Member, type View } from '../../view/view.js';

/** Processes that die within this time of each other are taken out together, ms. */
export const TOGETHER_MS = 30;
/** Replaces `TOGETHER_MS` if a single server would be left in a replica set, ms. */
const OUTLIVE_MS = 250;
/** Pause between the first attempts to connect to a suspect, ms. It doubles up to `most`. */
const PAUSE_MS = { least: 10, most: 200 } as const;
/** Most attempts in `PAUSE_MS.most`, because after a start all servers are suspects. */
const MOST_ATTEMPTS = 32;

/** A server without a heartbeat stream. Monotonic ms. */
interface Suspect {
  /** False if it has not registered with this view leader. */
  readonly wasHeard: boolean;
  triesAtMs: number;
  pauseMs: number;
  /** Since when its port refuses connections; Infinity if it does not. */
  refusedMs: number;
}

/**
 * Finds processes that are dead, without waiting for missed heartbeats: the server has no heartbeat
 * stream, and its port refuses connections. A wrong verdict costs an epoch but breaks no promise,
 * because a new primary waits for the lease of the former one in any case (V2).
 */
export class Deaths {
  private readonly suspects = new Map<Ordinal, Suspect>();
  /** Last sign of life of each server, monotonic ms. */
  private readonly aliveMs = new Map<Ordinal, number>();
  /** Replicas to connect to, because a killed process may take a while to close its port. */
  private readonly toProbe = new Set<Ordinal>();
  /** No attempt to connect to a suspect is due before this time, monotonic ms. */
  private dueMs = Infinity;

  constructor(
    private readonly draft: NextView,
    private readonly reports: ReadonlyMap<Ordinal, Heartbeat>,
  ) {}

  /** Call when the heartbeat stream of the server has closed, or was not opened yet. */
  suspect(server: Ordinal, wasHeard: boolean, now: number): void {
    if (this.suspects.has(server) || !this.draft.isUp(server)) return;
    const pauseMs = PAUSE_MS.least;
    const triesAtMs = now + this.turnMs;
    this.suspects.set(server, { wasHeard, triesAtMs, pauseMs, refusedMs: Infinity });
    this.dueMs = Math.min(this.dueMs, triesAtMs);
  }

  /** Call with each registration and heartbeat. */
  heard(server: Ordinal, now: number): void {
    this.aliveMs.set(server, now);
    this.suspects.delete(server);
  }

  forgetServers(view: View): void {
    dropForgotten(view, this.aliveMs);
  }

  /** Servers to connect to now. */
  due(now: number): Member[] {
    const due = Array.from(this.toProbe).filter((server) => !this.suspects.has(server));
    this.toProbe.clear();
    if (now >= this.dueMs) {
      this.dueMs = Infinity;
      for (const [server, suspect] of this.suspects) {
        if (!this.draft.isUp(server)) this.suspects.delete(server);
        else if (now >= suspect.triesAtMs) {
          suspect.triesAtMs = now + suspect.pauseMs + this.turnMs;
          suspect.pauseMs = Math.min(PAUSE_MS.most, 2 * suspect.pauseMs);
          due.push(server);
        }
        this.dueMs = Math.min(this.dueMs, suspect.triesAtMs);
      }
    }
    return due.flatMap((server) => this.draft.member(server) ?? []);
  }

  /** Takes the result of an attempt to connect. Returns false if the server is no suspect. */
  tried(server: Ordinal, failure: ConnectFailure | null, now: number): boolean {
    if (failure === null) this.aliveMs.set(server, now);
    const suspect = this.suspects.get(server);
    if (suspect === undefined) return false;
    if (failure !== 'refused') suspect.refusedMs = Infinity;
    else if (suspect.refusedMs === Infinity) {
      suspect.refusedMs = now;
      for (const { replicas } of this.rowsOf(server)) {
        for (const other of replicas) if (this.draft.isUp(other)) this.toProbe.add(other);
      }
    }
    return true;
  }

  /** Returns the servers that count as down now. */
  dead(now: number): Set<Ordinal> {
    const refusing = new Map(
      Array.from(this.suspects).filter(([, one]) => one.refusedMs < Infinity),
    );
    const quietMs = now - Math.max(...Array.from(refusing.values(), (one) => one.refusedMs));
    if (quietMs < TOGETHER_MS) return new Set();
    return new Set(Array.from(refusing.keys()).filter((one) => this.mayGo(one, refusing, quietMs)));
  }

  /**
   * True if the other replicas of the server's logs are dead, too, or have outlived it. If one of
   * them is starting, the whole cluster may be, and the server has its usual time to come back.
   */
  private mayGo(
    server: Ordinal,
    refusing: ReadonlyMap<Ordinal, Suspect>,
    quietMs: number,
  ): boolean {
    const { wasHeard, refusedMs } = refusing.get(server)!;
    let isMissed = wasHeard;
    for (const { log, replicas } of this.rowsOf(server)) {
      const left = replicas.filter((other) => this.draft.isUp(other) && !refusing.has(other));
      const runsOn = (other: Ordinal): boolean =>
        (this.aliveMs.get(other) ?? -Infinity) >= refusedMs &&
        this.reports.get(other)?.hasCompared(log, 0) === true;
      if (!left.every(runsOn)) return false;
      if (left.length === 1 && replicas.includes(server) && quietMs < OUTLIVE_MS) return false;
      isMissed ||= left.length > 0;
    }
    return isMissed;
  }

  /** Added to each pause, so that the number of suspects does not raise the rate of attempts. */
  private get turnMs(): number {
    return PAUSE_MS.most * Math.max(0, this.suspects.size / MOST_ATTEMPTS - 1);
  }

  private rowsOf(server: Ordinal): LogRow[] {
    return this.draft.rows().filter(({ replicas, target }) => {
      return replicas.includes(server) || target.includes(server);
    });
  }
}
