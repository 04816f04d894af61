import { assert } from '../common/assert.js';
import type { Ordinal } from '../common/ids.js';
import type { LeaderMessage } from '../protocol/messages.js';
import { MemberState, type View, type ViewDelta } from '../view/view.js';
import type { LeaderOutbox, LeaderReply, ViewLeader } from '../view-leader/view-leader.js';

/** Most answers that wait for the store. Further ones fail at once. */
const MOST_WAITING = 4096;
/** Most messages that wait for an epoch. Further ones are dropped, and heartbeats repeat them. */
const MOST_HELD = 1024;

/** Called with true if everything before it is stored, and this process was active after it. */
export type OnStored = (isStored: boolean) => void;
export type Reply = (message: LeaderReply) => void;

interface Waiter {
  readonly done: OnStored;
  /** False if it fails as soon as the store counts as away. */
  readonly isPatient: boolean;
  /** The server whose registration waits, if it is one. */
  readonly server: Ordinal | null;
  /** The last call to the store before its changes were made an epoch. */
  afterCall: number;
}

/**
 * One period in which a process is the active view leader: its `ViewLeader`, and everything that
 * waits for the store. At most one epoch is not stored. Changes that are made meanwhile share the
 * next one.
 */
export class Tenure {
  /** The newest stored view. */
  view: View;
  /** The epoch that is not stored yet. */
  next: { readonly delta: ViewDelta; readonly view: View } | null = null;
  /** True once an outage of the store has made the verdicts of this tenure out of date. */
  isStale = false;
  private waiters: Waiter[] = [];
  private held: (() => void)[] = [];
  private reply: Reply | null = null;
  /** Servers that are up in the first view and have not registered, and the number of all. */
  private readonly awaited: Set<string>;
  private readonly servers: number;
  private readonly effects: LeaderOutbox;

  constructor(
    readonly leader: ViewLeader,
    private readonly outbox: LeaderOutbox,
    /** When the tenure began, or its first server registered. */
    private sinceMs: number,
  ) {
    this.view = leader.view;
    const up = Array.from(this.view.members.values()).filter(({ state }) => {
      return state === MemberState.Up && this.view.rows.length > 0;
    });
    this.awaited = new Set(up.map(({ id }) => id));
    this.servers = up.length;
    this.effects = {
      publish: (delta, view) => {
        assert(this.next === null, 'at most one epoch is not stored');
        assert(delta.fromEpoch === this.view.epoch, 'an epoch follows the stored one');
        this.next = { delta, view };
      },
      send: (to, message) => this.send(to, message),
      tryConnect: (to, address) => outbox.tryConnect(to, address),
    };
  }

  tick(now: number, wallMs: number): void {
    for (const { server } of this.waiters)
      if (server !== null) this.leader.registrar.onWaiting(server, now);
    this.leader.tick(now, wallMs);
  }

  step(from: Ordinal, message: LeaderMessage, now: number, reply: Reply): void {
    this.reply = reply;
    this.leader.step(from, message, now, this.effects);
    this.reply = null;
  }

  onRegistered(id: string, now: number): void {
    if (this.awaited.delete(id) && this.awaited.size + 1 === this.servers) this.sinceMs = now;
  }

  /**
   * True while no epoch should be stored, because too few servers have shown theirs. If the store
   * has lost epochs, the next one would be a second view with its number (V1).
   */
  awaitsServers(mostMs: number, now: number): boolean {
    return this.awaited.size * 2 > this.servers && now - this.sinceMs < mostMs;
  }

  wait(done: OnStored, isPatient: boolean, server: Ordinal | null = null): void {
    if (this.isStale || this.waiters.length >= MOST_WAITING) done(false);
    else this.waiters.push({ done, isPatient, server, afterCall: Infinity });
  }

  /** Makes an epoch of the changes. Returns true if new waiters need a call after `lastCall`. */
  flush(lastCall: number, now: number, wallMs: number): boolean {
    if (this.next !== null) return false;
    this.leader.flush(now, wallMs, this.effects);
    const added = this.waiters.filter(({ afterCall }) => afterCall === Infinity);
    for (const waiter of added) waiter.afterCall = lastCall;
    return added.length > 0;
  }

  /** A call has shown that this process is active, and that the store has this view. */
  onConfirmed(call: number, stored: View | null): void {
    const { next } = this;
    if (next !== null) {
      if (stored !== next.view) return;
      this.next = null;
      assert(!this.isStale, 'an expired tenure publishes nothing');
      this.view = next.view;
      this.outbox.publish(next.delta, next.view);
      for (const send of this.held.splice(0)) send();
    }
    this.release(true, ({ afterCall }) => afterCall < call);
  }

  onStoreAway(): void {
    this.release(false, ({ isPatient }) => !isPatient);
  }

  /** From now on, the tenure publishes nothing. */
  expire(): void {
    this.isStale = true;
    this.held = [];
    this.release(false, () => true);
  }

  private release(isStored: boolean, isDue: (waiter: Waiter) => boolean): void {
    if (this.waiters.length === 0) return;
    const due = this.waiters.filter(isDue);
    this.waiters = this.waiters.filter((waiter) => !isDue(waiter));
    for (const { done } of due) done(isStored);
  }

  /** Holds a message back while it may refer to an epoch that is not stored. */
  private send(to: Ordinal, message: LeaderReply): void {
    if (this.isStale) return;
    const reply = this.reply ?? ((held: LeaderReply): void => this.outbox.send(to, held));
    if (this.next === null) reply(message);
    else if (this.held.length < MOST_HELD) this.held.push(() => reply(message));
  }
}
