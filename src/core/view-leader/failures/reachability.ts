import { howToReach } from '../../reports/problem-texts.js';
import type { Problem } from '../../reports/problem.js';
import { BrokenLinks } from './broken-links.js';
import type { NextView } from '../next-view.js';
import { NOBODY, type Ordinal } from '../../common/ids.js';
import type { DetectorSettings } from './failure-detector.js';
import type { HeartbeatDelays } from './heartbeat-delays.js';
import {
  bucketsIn,
  dropForgotten,
  type Member,
  MemberState,
  stageOf,
  type View,
} from '../../view/view.js';

/** Least pause between two attempts to connect to a server, ms. */
const PAUSE_MS = {
  /** The last attempt failed, or there was none. */
  failing: 200,
  /** The last attempt succeeded, but another server receives nothing from this one. */
  silent: 500,
  others: 5000,
} as const;
/** In a large cluster, `others` is this time for each server, so that the rate is fixed, ms. */
const PAUSE_PER_SERVER_MS = 50;
/** Most attempts that begin together. The servers that have waited longest come first. */
const ATTEMPTS_AT_ONCE = 16;
/** A plan waits at most this long for the first connection to a new server, ms. */
const FIRST_CONNECTION_MS = 5000;
/** A server that cannot be reached gets a notice at this interval, ms. */
const NOTICE_MS = 10_000;

/** State of the connection from the view leader to one start of a server. Monotonic ms. */
interface Contact {
  readonly sinceMs: number;
  /** Last heartbeat. */
  heardMs: number;
  /** When the last attempt to connect started, and when an attempt last finished. */
  triedMs: number;
  endedMs: number;
  isReached: boolean;
  /** End of the first attempt that failed after the last success; Infinity: the last succeeded. */
  failingMs: number;
  why: string;
  /** True if its certificate is refused, which no other process accepts either. */
  hasBadCertificate: boolean;
  /** Last heartbeat that reported silence between this server and another one. */
  silenceMs: number;
  noticeMs: number;
}

/** What the verdicts of one tick rest on. */
interface Facts {
  readonly links: BrokenLinks;
  /** True when the view leader reaches no other server either, which says nothing of `server`. */
  isBlind(server: Ordinal): boolean;
  /** Returns its live primaries, secondaries and learners; undefined if it is in no row. */
  peersOf(server: Ordinal): Ordinal[] | undefined;
}

/**
 * Finds servers that send heartbeats, but that other servers and clients cannot reach.
 *
 * There are two kinds of evidence. Servers report peers from which they receive nothing: a link is
 * cut, at either end. And the view leader itself tries to connect to each server. A server that has
 * data is *unreachable* only when both agree: the view leader cannot connect to it, and its links
 * to all peers are cut. A refused certificate is evidence enough: old links may last, but nothing
 * can connect any more. A server without data must be reached once to get some.
 */
export class Reachability {
  private readonly contacts = new Map<Ordinal, Contact>();
  /** Peers from which each server receives nothing, as of its last heartbeat, and since when. */
  private readonly unheard = new Map<Ordinal, Map<Ordinal, number>>();
  private readonly unreachable = new Set<Ordinal>();
  /** True after a tick or an event that may make an attempt due. Most heartbeats are neither. */
  private mayBeDue = false;
  /** A state counts when it has lasted for this time, ms. */
  private readonly believedMs: number;

  constructor(
    private readonly draft: NextView,
    private readonly settings: DetectorSettings,
    private readonly delays: Pick<HeartbeatDelays, 'extraMs' | 'isShortOfCpu'>,
  ) {
    this.believedMs = settings.downAfterMs / 2;
  }

  /**
   * Takes the registration of a server. `isNew`: it started, or has another address, so evidence
   * from before does not count any more.
   */
  registered(server: Ordinal, isNew: boolean, now: number): void {
    if (isNew) {
      this.contacts.delete(server);
      this.unreachable.delete(server);
      this.unheard.delete(server);
      for (const others of this.unheard.values()) others.delete(server);
    }
    this.contactOf(server, now).heardMs = now;
    this.mayBeDue = true;
  }

  forgetServers(view: View): void {
    dropForgotten(view, this.contacts, this.unheard, this.unreachable);
  }

  /** Takes a heartbeat of `from`, which receives nothing from the servers `unheard`. */
  heard(from: Ordinal, unheard: readonly Ordinal[], now: number): void {
    const contact = this.contactOf(from, now);
    contact.heardMs = now;
    if (unheard.length === 0) {
      this.unheard.delete(from);
      return;
    }
    const before = this.unheard.get(from);
    this.unheard.set(from, new Map(unheard.map((other) => [other, before?.get(other) ?? now])));
    contact.silenceMs = now;
    for (const other of unheard) this.contactOf(other, now).silenceMs = now;
  }

  /** The view leader could not receive heartbeats for `lostMs`, so that time is no silence. */
  stoodStill(lostMs: number, now: number): void {
    if (lostMs === 0) return;
    for (const contact of this.contacts.values()) {
      contact.heardMs = Math.min(now, contact.heardMs + lostMs);
    }
  }

  /** Servers that receive nothing from `server`, as of their last heartbeats. */
  missing(server: Ordinal): Ordinal[] {
    return Array.from(this.unheard).flatMap(([from, others]) => (others.has(server) ? [from] : []));
  }

  /**
   * An attempt to connect to `server` finished; `why` it failed, or ''. `hasBadCertificate`: the
   * certificate of the server was refused.
   */
  tried(server: Ordinal, why: string, now: number, hasBadCertificate = false): void {
    const contact = this.contactOf(server, now);
    contact.hasBadCertificate = hasBadCertificate;
    contact.endedMs = now;
    contact.why = why;
    contact.failingMs = why === '' ? Infinity : Math.min(contact.failingMs, now);
    if (why === '') contact.isReached = true;
  }

  /** Makes an attempt to connect due at once, unless attempts fail and are frequent anyway. */
  hasten(server: Ordinal): void {
    const contact = this.contacts.get(server);
    if (contact?.failingMs === Infinity) contact.triedMs = -Infinity;
    this.mayBeDue = true;
  }

  /** Servers to connect to now. */
  due(now: number): Member[] {
    if (!this.mayBeDue) return [];
    this.mayBeDue = false;
    const calmMs = Math.max(PAUSE_MS.others, PAUSE_PER_SERVER_MS * this.contacts.size);
    const due: [Contact, Member][] = [];
    for (const [server, contact] of this.contacts) {
      if (now - contact.triedMs < pauseOf(contact, calmMs) || !this.isAlive(server, now)) continue;
      const member = this.draft.member(server);
      if (member !== undefined && stageOf(member) !== 'removed') due.push([contact, member]);
    }
    const dueMs = ([contact]: [Contact, Member]): number =>
      Math.max(0, contact.triedMs + pauseOf(contact, calmMs));
    const first = due
      .toSorted((one, other) => dueMs(one) - dueMs(other))
      .slice(0, ATTEMPTS_AT_ONCE);
    for (const [contact] of first) contact.triedMs = now;
    return first.map(([, member]) => member);
  }

  /** Call at each tick, before the results are used. */
  judge(now: number): void {
    this.mayBeDue = true;
    const suspects = this.draft
      .members()
      .filter(({ ordinal }) => this.unreachable.has(ordinal) || this.isFailing(ordinal, now));
    if (suspects.length === 0) return;
    const facts = this.factsAt(now);
    for (const member of suspects) {
      const { ordinal } = member;
      if (this.unreachable.has(ordinal)) {
        if (this.isBack(ordinal, facts, now)) this.unreachable.delete(ordinal);
      } else if (this.isLost(member, facts, now)) this.unreachable.add(ordinal);
    }
  }

  /** Servers that send heartbeats and cannot be reached. */
  get lost(): ReadonlySet<Ordinal> {
    return this.unreachable;
  }

  /** Unreachable servers that hold no data and are to get none. Nothing is lost without them. */
  get lostAndEmpty(): Ordinal[] {
    if (this.unreachable.size === 0) return [];
    const wanted = this.draft.holders();
    return Array.from(this.unreachable).filter((server) => !wanted.has(server));
  }

  /** True while a new server was neither reached nor given up; a plan should wait for that. */
  isUndecided(now: number): boolean {
    const open = this.draft.members().filter(({ ordinal, state, drained }) => {
      const contact = this.contacts.get(ordinal);
      if (state !== MemberState.Up || drained || contact === undefined) return false;
      const isOpen = !contact.isReached && !this.isFailing(ordinal, now);
      return isOpen && now - contact.sinceMs < FIRST_CONNECTION_MS && this.isAlive(ordinal, now);
    });
    if (open.length === 0) return false;
    const wanted = this.draft.holders();
    return open.some(({ ordinal }) => !wanted.has(ordinal));
  }

  /**
   * Links that are cut. Peers report a dead server, too, so a link counts only when both ends sent
   * heartbeats long after the silence began, and the view leader has tried to connect to both.
   * `longerMs`: only links that have counted for this time.
   */
  brokenLinks(now: number, longerMs = 0): BrokenLinks {
    const refuses = (server: Ordinal): boolean =>
      (this.contacts.get(server)?.failingMs ?? Infinity) < Infinity;
    const links = new BrokenLinks(refuses);
    for (const [server, others] of this.unheard) {
      for (const [other, sinceMs] of others) {
        const ends = [server, other].map((end) => this.contactOf(end, now));
        const extraMs = Math.max(...[server, other].map((end) => this.delays.extraMs(end, now)));
        const isProven = ends.every(
          ({ heardMs, endedMs }) =>
            heardMs - sinceMs >= this.believedMs + extraMs + longerMs && endedMs >= sinceMs,
        );
        if (isProven) links.add(server, other);
      }
    }
    return links;
  }

  /** Time since the last heartbeat, ms. */
  silentMs(server: Ordinal, now: number): number {
    return now - (this.contacts.get(server)?.heardMs ?? -Infinity);
  }

  /** True when the server sends heartbeats. */
  isAlive(server: Ordinal, now: number): boolean {
    return this.silentMs(server, now) < this.settings.downAfterMs;
  }

  /** What an unreachable server should log; '' when no notice is due. */
  notice({ ordinal, address }: Member, now: number): string {
    const contact = this.contacts.get(ordinal);
    if (contact === undefined || !this.unreachable.has(ordinal)) return '';
    if (now - contact.noticeMs < NOTICE_MS) return '';
    contact.noticeMs = now;
    return (
      `the view leader cannot connect to this server at ${address} (${contact.why}), so this ` +
      'server is given no data, and other replicas take over its keys where they can; ' +
      howToReach(contact.hasBadCertificate)
    );
  }

  problems(now: number): Problem[] {
    const { draft } = this;
    const failing = draft.members().filter(({ ordinal, state }) => {
      // A server that has just stopped refuses connections, too.
      const counts = state === MemberState.Up || this.unreachable.has(ordinal);
      return counts && this.isFailing(ordinal, now);
    });
    const isStarved = (server: Ordinal): boolean => this.delays.isShortOfCpu(server, now);
    const rows = failing.length === 0 ? [] : draft.rows();
    const servers = failing.map(({ ordinal: server }): Problem => {
      const { why, hasBadCertificate } = this.contactOf(server, now);
      const buckets = bucketsIn(rows.filter(({ replicas }) => replicas.join() === String(server)));
      const effect = { isOut: this.unreachable.has(server), buckets, allBuckets: draft.buckets };
      const starved = [server].find(isStarved);
      return { kind: 'server-unreachable', server, why, hasBadCertificate, starved, ...effect };
    });
    const links = this.brokenLinks(now)
      .pairs()
      .filter((pair) => !pair.some((server) => this.unreachable.has(server)))
      .map(([server, peer]): Problem => {
        return { kind: 'link-cut', server, peer, starved: [server, peer].find(isStarved) };
      });
    return [...servers, ...links];
  }

  /** True when a server to which connections fail becomes unreachable. */
  private isLost({ ordinal, drained }: Member, facts: Facts, now: number): boolean {
    if (this.contactOf(ordinal, now).hasBadCertificate) return !facts.isBlind(ordinal);
    const peers = facts.peersOf(ordinal);
    if (peers === undefined) return !drained && !facts.isBlind(ordinal);
    return peers.length > 0 && peers.every((peer) => facts.links.has(ordinal, peer));
  }

  /** True when an unreachable server can be reached, is missed by no peer, or is silent itself. */
  private isBack(server: Ordinal, facts: Facts, now: number): boolean {
    const { failingMs, silenceMs, hasBadCertificate } = this.contactOf(server, now);
    if (failingMs === Infinity || !this.isAlive(server, now)) return true;
    const peers = facts.peersOf(server);
    if (hasBadCertificate || peers === undefined) return facts.isBlind(server);
    // Peers report silence after two leases, which count from when they became peers.
    const quietMs = 4 * this.draft.parameters.leaseMs + this.settings.downAfterMs;
    return now - silenceMs >= quietMs && peers.length > 0;
  }

  /** True when attempts to connect have failed for `believedMs`, but heartbeats arrive. */
  isFailing(server: Ordinal, now: number): boolean {
    const failingMs = this.contacts.get(server)?.failingMs ?? Infinity;
    if (failingMs === Infinity) return false;
    const believedMs = this.believedMs + this.delays.extraMs(server, now);
    return now - failingMs >= believedMs && this.isAlive(server, now);
  }

  /** Collects the facts once for all servers, because connections to all of them may fail. */
  private factsAt(now: number): Facts {
    const { draft } = this;
    const live = new Set(Array.from(this.contacts.keys()).filter((one) => this.isAlive(one, now)));
    const reached = Array.from(live).filter((one) => !this.isFailing(one, now));
    const peers = new Map<Ordinal, Set<Ordinal>>();
    for (const { replicas, target } of draft.rows()) {
      const [primary = NOBODY] = replicas;
      for (const other of [...replicas, ...target]) {
        peers.getOrInsertComputed(other, () => new Set()).add(primary);
        peers.get(primary)!.add(other);
      }
    }
    return {
      links: this.brokenLinks(now),
      isBlind: (server) =>
        draft.isFounded &&
        live.size > (live.has(server) ? 1 : 0) &&
        reached.every((other) => other === server),
      peersOf: (server) => {
        const all = peers.get(server);
        return all && Array.from(all).filter((peer) => peer !== server && live.has(peer));
      },
    };
  }

  private contactOf(server: Ordinal, now: number): Contact {
    return this.contacts.getOrInsertComputed(server, () => ({
      sinceMs: now,
      heardMs: -Infinity,
      triedMs: -Infinity,
      endedMs: -Infinity,
      isReached: false,
      failingMs: Infinity,
      why: '',
      hasBadCertificate: false,
      silenceMs: -Infinity,
      noticeMs: -Infinity,
    }));
  }
}

function pauseOf({ isReached, failingMs, silenceMs, endedMs }: Contact, calmMs: number): number {
  if (!isReached || failingMs < Infinity) return PAUSE_MS.failing;
  return silenceMs > endedMs ? PAUSE_MS.silent : calmMs;
}
