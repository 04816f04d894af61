import { clock, type Timer } from '../../runtime/clock.js';
import { type CallError, STANDBY } from '../grpc/call-error.js';
import type { Channel } from '../grpc/channel.js';
import { canWork, PATIENCE_MS, type Peer, Prober, type ProberOptions } from './prober.js';

/**
 * Pause between two rounds of probes while no view leader is known to work, ms. It grows with the
 * time since one did.
 */
const ROUND_MS = { least: 50, most: 2000, share: 1 / 50 } as const;
/** Time for a better answer, after one that would do. */
const CHOICE_MS = 100;
/** Age at which DNS records are looked up again: during a search, and otherwise, ms. */
const RECORDS_MS = { searching: 500, calm: 30_000 } as const;
/** Every fourth check of a view leader that works asks the other ones, too. */
const CHECKS_PER_ROUND = 4;
/** The active view leader is missed after this many times `checkMs`: one check has failed. */
const MISSED = 1.5;

export interface FinderOptions extends ProberOptions {
  /** Interval at which a `Monitor` checks a view leader that works. */
  readonly checkMs: number;
  /** Returns the least pause between two probes, ms. It grows with the number of callers. */
  readonly leastPauseMs?: () => number;
  /** Returns the id with which a server reports to standbys that it misses the active one. */
  readonly serverId?: () => string;
}

/** Whose answer completes a search: that of the active view leader, also relayed, or any. */
export type Wanted = 'active' | 'relayed' | 'any';

/** Looks out for the successor of a view leader. */
export interface Monitor {
  /** True while the view leader does not answer, and a standby may take over. */
  readonly isSilent: boolean;
  /** Asks all view leaders now, and until this one answers. */
  hurry(): void;
  stop(): void;
}

/**
 * Finds the active view leader for servers and clients (H1). It asks all candidates at once, so a
 * silent one delays nothing. A single address is used without asking until it proves to be one of
 * several view leaders. It does not keep the process alive.
 */
export class LeaderFinder {
  private readonly prober: Prober;
  /** When a view leader last answered that was active and reached its store. */
  private workedMs = clock.now();
  /** The highest number of takeovers in any answer. */
  private takeovers = 0;
  /** The peer of a call that has just failed. The next search prefers another one. */
  private failed: Peer | null = null;

  constructor(private readonly options: FinderOptions) {
    this.prober = new Prober(options, () =>
      clock.now() - this.workedMs > MISSED * Math.max(options.checkMs, this.leastPauseMs)
        ? options.serverId?.()
        : undefined,
    );
    this.prober.listeners.add((peer) => {
      const answer = peer?.answer ?? null;
      if (answer === null) return;
      this.takeovers = Math.max(this.takeovers, answer.takeovers);
      if (canWork(answer) && !answer.relayed) this.workedMs = clock.now();
    });
  }

  /** True if the view leaders share a store, so that another one may take over. */
  get isShared(): boolean {
    return this.prober.isShared;
  }

  /** The candidates with the outcomes of their last probes. */
  get peers(): readonly Readonly<Peer>[] {
    return this.prober.all;
  }

  /** Returns a usable channel to the view leader or server at any address. */
  channelTo(address: string): Channel {
    return this.prober.connectionTo(this.prober.peerAt(address));
  }

  /** Returns the address as the user gave it, for messages. */
  nameOf(address: string): string {
    return this.prober.candidates.nameOf(address);
  }

  /** Returns one address for each DNS record of a given address. */
  recordsOf(address: string): Promise<readonly string[]> {
    return this.prober.candidates.recordsOf(address);
  }

  /** Call when a call to an address that `find` returned has failed, or a standby refused one. */
  onFailure(address: string, error: CallError): void {
    const peer = this.prober.peerAt(address);
    if (error.code !== STANDBY) this.failed = peer;
    this.prober.onFailure(peer, error);
  }

  /** Closes the connection to the address when its calls have finished. */
  release(address: string): void {
    this.prober.disconnect(this.prober.peerAt(address));
  }

  /** Drops connections that are not established, because their packets may have been lost. */
  reconnect(): void {
    for (const peer of this.prober.all) {
      if (peer.connection?.isReady !== true) this.prober.disconnect(peer);
    }
  }

  /**
   * Resolves to the address to call. Resolves to null after `mostMs`, and as soon as all candidates
   * have failed if there is no takeover to wait for. `patienceMs`: time for which a single address
   * is waited for, before probes open further connections to it.
   */
  find(wanted: Wanted, mostMs: number, patienceMs = PATIENCE_MS): Promise<string | null> {
    const { prober } = this;
    const { candidates, listeners } = prober;
    if (prober.isClosed) return Promise.resolve(null);
    return new Promise((resolve) => {
      const asked = new Set<Peer>();
      const settled = new Set<Peer>();
      let fallback: Peer | null = null;
      /** True while a single address is connected to, without a probe. */
      let isPatient = wanted !== 'any';
      let choosing: Timer | undefined;
      let next: Timer | undefined;
      const end = (peer: Peer | null): void => {
        for (const timer of [deadline, choosing, next]) clock.clear(timer);
        if (listeners.delete(look)) this.failed = null;
        resolve(peer?.address ?? null);
      };
      const judge = (peer: Peer): void => {
        settled.add(peer);
        const worth = this.worthOf(peer, wanted);
        if (worth === 'best') end(peer);
        if (worth !== 'usable') return;
        if (fallback === null || rankOf(peer) > rankOf(fallback)) fallback = peer;
        // A standby's answer counts only when the active view leader has had all its time.
        if (peer.answer?.role !== 'standby')
          choosing ??= clock.setTimeout(() => end(fallback), CHOICE_MS).unref();
      };
      const look = (probed: Peer | null): void => {
        if (prober.isClosed) end(null);
        else if (probed !== null) judge(probed);
        if (!listeners.has(look)) return;
        const { all } = prober;
        if (!prober.isShared && candidates.only !== null && isPatient) {
          const connection = prober.connectionTo(all[0]!);
          connection.whenSettled(() => {
            if (!isPatient || !listeners.has(look)) return;
            // The name may have another record by now.
            if (connection.isReady || !candidates.isLookingUp) end(all[0]!);
          });
          return;
        }
        for (const peer of all) {
          if (!asked.has(peer)) prober.probe(peer, true);
          asked.add(peer);
        }
        if (candidates.isLookingUp || !all.every((peer) => settled.has(peer))) return;
        if (fallback !== null || !prober.isShared) end(fallback);
      };
      const round = (): void => {
        const isAlone = isPatient && !prober.isShared && candidates.only !== null;
        next = clock.setTimeout(again, isAlone ? patienceMs : this.roundMs()).unref();
        candidates.refresh(RECORDS_MS.searching);
        asked.clear();
        look(null);
      };
      const again = (): void => {
        isPatient = false;
        round();
      };
      const deadline = clock.setTimeout(() => end(fallback), mostMs).unref();
      listeners.add(look);
      round();
    });
  }

  /**
   * Checks the view leader at `address`, and calls `onReplaced` once another one has taken over.
   * The caller keeps its stream until then, so a view leader that is only slow loses nothing. A
   * view leader without a shared store is asked once.
   */
  monitor(address: string, onReplaced: () => void): Monitor {
    const { prober } = this;
    const own = prober.peerAt(address);
    let known = prober.isShared && own.answer?.role === 'active' ? own.answer : null;
    let isAnswered = true;
    let isSilent = false;
    let checks = 0;
    let timer: Timer | undefined;
    const stop = (): void => {
      clock.clear(timer);
      isSilent = false;
      if (prober.listeners.delete(look) && !prober.all.includes(own)) prober.disconnect(own);
    };
    const look = (peer: Peer | null): void => {
      const answer = peer?.answer ?? null;
      if (prober.isClosed) stop();
      if (answer?.role !== 'active' || (answer.relayed && peer !== own)) return;
      if (peer === own) known ??= answer;
      const isOut = own.outcome !== null && own.answer?.role !== 'active';
      if (known === null ? isOut : answer.takeovers > known.takeovers) {
        stop();
        onReplaced();
      } else if (answer.id === known?.id) {
        known = answer;
        isAnswered = true;
        isSilent = false;
        if (!prober.isShared) stop();
      }
    };
    const check = (): void => {
      clock.clear(timer);
      isSilent = prober.isShared && !isAnswered;
      // A view leader that is cut off from its store cannot learn that it was replaced.
      const isSuspected = isSilent || (known !== null && !canWork(known));
      const isRound = isSuspected || (prober.isShared && checks % CHECKS_PER_ROUND === 0);
      checks += 1;
      isAnswered = false;
      if (isRound) prober.candidates.refresh(isSuspected ? RECORDS_MS.searching : RECORDS_MS.calm);
      for (const peer of new Set([own, ...(isRound ? prober.all : [])])) {
        prober.probe(peer, isSuspected);
      }
      const pauseMs = Math.max(
        this.leastPauseMs,
        isSuspected ? this.roundMs() : this.options.checkMs,
      );
      timer = clock.setTimeout(check, pauseMs).unref();
    };
    const hurry = (): void => {
      if (!prober.listeners.has(look)) return;
      isAnswered = false;
      check();
    };
    prober.listeners.add(look);
    check();
    return {
      get isSilent() {
        return isSilent;
      },
      hurry,
      stop,
    };
  }

  close(): void {
    this.prober.close();
  }

  /** Judges a peer whose probe has just finished. */
  private worthOf(peer: Peer, wanted: Wanted): 'best' | 'usable' | 'none' {
    const { answer, failure } = peer;
    // The call itself reports the reason of a failure that waiting does not change.
    const isAlone = !this.isShared && this.prober.candidates.only !== null;
    if (isAlone) return 'best';
    if (answer === null) return failure !== null && failure.denial() !== null ? 'usable' : 'none';
    if (answer.role !== 'active') return wanted === 'any' ? 'usable' : 'none';
    if (answer.relayed) return wanted === 'active' ? 'none' : 'usable';
    const isNewest = answer.takeovers >= this.takeovers;
    const isBest = isNewest && canWork(answer) && peer !== this.failed;
    return isBest ? 'best' : 'usable';
  }

  private roundMs(): number {
    const { least, most, share } = ROUND_MS;
    const grownMs = (clock.now() - this.workedMs) * share;
    return Math.max(least, this.leastPauseMs, Math.min(most, 2 * this.options.checkMs, grownMs));
  }

  private get leastPauseMs(): number {
    return this.options.leastPauseMs?.() ?? 0;
  }
}

/** Orders usable peers: a refusal, a standby, then active view leaders from old to new. */
function rankOf({ answer }: Peer): number {
  if (answer === null) return -2;
  return answer.role === 'active' ? answer.takeovers : -1;
}
