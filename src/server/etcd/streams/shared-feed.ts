import { untilAnswered } from '../../../client/signals.js';
import type { Epoch } from '../../../core/common/ids.js';
import { sizeOf } from '../../../core/common/operation.js';
import type { Change, KeyRange, Revision } from '../../../core/common/ordered.js';
import { RangeIndex } from '../../../core/watches/range-index.js';
import { KvsError } from '../../../runtime/kvs-error.js';
import { ownError } from '../errors.js';
import { CatchUp } from './catch-up.js';
import {
  eventBytesAtMost,
  type Delivery,
  eventsOf,
  FIELD_BYTES,
  type KeyEvent,
  selected,
  type Selection,
} from './events.js';
import {
  type Follower,
  type FollowingStream,
  sharedTurn,
  TURN_WORK,
  USER_WORK,
} from './follower.js';
import { type Ask, isRefusal, newestRevision } from './requests.js';

const ALL_KEYS: KeyRange = { start: '', end: '' };
/** Longest wait of a poll at the primary, ms. */
const WAIT_MS = 1000;
/** Filtering this many keys counts as one unit of work, like one transaction for one watcher. */
const KEYS_PER_UNIT = 4;
/**
 * If an answer has more transactions than this, the namespace is busy, and they are batched into
 * responses of about `RUN_BYTES`, as in a backlog. A client spends more time on a response than on
 * an event.
 */
const FEW_CHANGES = 4;
const RUN_BYTES = 64 * 1024;
/** Occurs only after a forced removal of the last copies, which loses data. */
const WENT_BACK = ownError(
  'FAILED_PRECONDITION',
  'the namespace has lost revisions that this watch has seen',
  'read the keys again, and begin a new watch',
);

export interface FeedSource {
  /** Sends one request without retries, with this server's right to read all keys. */
  readonly ask: Ask;
  /** Epoch of the view by which streams check their permissions. */
  epoch(): Epoch;
}

type Due = Map<Follower, Change[]>;

/** What the transactions of one answer have in common. */
interface Round {
  readonly hasPrevious: boolean;
  /** False if the primary has a newer view, in which a permission may be revoked (S2). */
  readonly isChecked: boolean;
  readonly workOf: Map<string, number>;
}

/**
 * One long poll for all watchers (followers) of a namespace on this server. It covers all keys, so
 * its position is the progress of every follower. It never waits for a follower: one that cannot
 * accept a transaction leaves the feed, gets it from `catchUp`, and rejoins.
 */
export class SharedFeed {
  /** Every follower has been offered its events up to this revision, and none after it. */
  position: Revision = 0;
  /** Number of streams that are sending a large transaction. */
  largeWorks = 0;
  /** Streams that wait for the position to advance. */
  readonly waiting = new Set<FollowingStream>();
  readonly catchUp: CatchUp;
  private readonly streams = new Set<FollowingStream>();
  private readonly followers = new Set<Follower>();
  private readonly index = new RangeIndex<Follower>();
  private readonly offered = new Set<FollowingStream>();
  /** Number of followers that want replaced versions. */
  private previousWanted = 0;
  private isRunning = false;
  private turnWork = 0;
  /** The request for the newest revision that is in flight, and the one that follows it. */
  private asked: Promise<unknown> = Promise.resolve();
  private nextAsked: Promise<Revision> | null = null;

  constructor(private readonly source: FeedSource) {
    this.catchUp = new CatchUp(source, this);
  }

  /**
   * Returns the newest revision. Concurrent callers share one request, which starts after their
   * calls, because it is charged to no user (R2).
   */
  newestRevision(signal: AbortSignal): Promise<Revision> {
    const ask = (): Promise<Revision> => {
      const answer = newestRevision(this.source.ask, ALL_KEYS);
      this.asked = answer;
      this.nextAsked = null;
      return answer;
    };
    return untilAnswered(() => (this.nextAsked ??= this.asked.then(ask, ask)), signal);
  }

  /** Keeps the feed running until `close`. If it is not running, it begins after `newest`. */
  open(stream: FollowingStream, newest: Revision): void {
    this.streams.add(stream);
    if (this.isRunning) return;
    this.isRunning = true;
    this.position = newest;
    // Deferred, so that the first poll is made for the watcher that the caller is about to add.
    queueMicrotask(() => void this.run());
  }

  close(stream: FollowingStream): void {
    this.streams.delete(stream);
    this.waiting.delete(stream);
  }

  /** Returns false if the follower still needs transactions that the feed has passed. */
  join(follower: Follower): boolean {
    if (follower.after < this.position) return false;
    this.followers.add(follower);
    this.index.add(follower);
    if (follower.wantsPrevious) this.previousWanted += 1;
    return true;
  }

  leave(follower: Follower): void {
    if (!this.followers.delete(follower)) return;
    this.index.delete(follower);
    if (follower.wantsPrevious) this.previousWanted -= 1;
    follower.after = Math.max(follower.after, this.position);
  }

  /**
   * Polls until no stream is left. It stops only between polls, so that streams that open and close
   * quickly cannot accumulate polls.
   */
  private async run(): Promise<void> {
    while (this.streams.size > 0) {
      try {
        await this.poll();
      } catch (error) {
        if (isRefusal(error, 'COMPACTED')) this.skipTo(error.oldestRevision ?? 0);
        else if (!(error instanceof KvsError && error.retryable)) {
          for (const stream of this.streams) stream.fail(error);
        }
      }
      this.flush();
    }
    this.isRunning = false;
  }

  private async poll(): Promise<void> {
    const { source, position: after } = this;
    const previous = this.previousWanted > 0;
    const request = { type: 'changes', range: ALL_KEYS, after, waitMs: WAIT_MS, previous } as const;
    const { ordered, epoch } = await source.ask(request);
    if (ordered.revision < after) throw WENT_BACK;
    const round = { hasPrevious: previous, isChecked: epoch <= source.epoch(), workOf: new Map() };
    const { changes } = ordered;
    for (let at = 0; at < changes.length;) {
      if (this.turnWork > TURN_WORK) {
        this.flush();
        await sharedTurn();
      }
      const { due, end } = this.runFrom(changes, at);
      this.deliver(due, changes[at]!.revision, round);
      this.position = changes[end - 1]!.revision;
      at = end;
    }
    this.position = ordered.revision;
  }

  /** Returns, for each follower, the transactions from `start` on that share its next response. */
  private runFrom(changes: readonly Change[], start: number): { due: Due; end: number } {
    const due: Due = new Map();
    let leftBytes = changes.length > FEW_CHANGES ? RUN_BYTES : 0;
    let leftWork = TURN_WORK;
    let end = start;
    do {
      const change = changes[end++]!;
      for (const follower of this.index.concernedBy(change)) {
        leftWork -= 1;
        if (follower.after >= change.revision) continue;
        const own = due.get(follower);
        if (own === undefined) due.set(follower, [change]);
        else own.push(change);
      }
      leftBytes -= sizeOf(change.versions) + sizeOf(change.previous ?? []) + FIELD_BYTES;
    } while (end < changes.length && leftBytes > 0 && leftWork > 0);
    return { due, end };
  }

  /** Offers a batch of transactions to their followers. `first` is its first revision. */
  private deliver(due: Due, first: Revision, round: Round): void {
    const { workOf, isChecked } = round;
    const deliveries = new Map<string, Delivery | null>();
    for (const [follower, changes] of due) {
      // An earlier offer may have cancelled this follower.
      if (!this.followers.has(follower)) continue;
      const { stream, after } = follower;
      const name = after < first ? follower.selection : `${after} ${follower.selection}`;
      const before = workOf.get(stream.user) ?? 0;
      let delivery = isChecked && before < USER_WORK ? deliveries.get(name) : null;
      let work = changes.length;
      if (delivery === undefined) {
        delivery = this.deliveryOf(changes, follower, round);
        deliveries.set(name, delivery);
        for (const { versions } of changes) work += versions.length / KEYS_PER_UNIT;
      }
      workOf.set(stream.user, before + work);
      this.turnWork += work;
      if (delivery?.events.length === 0) continue;
      this.offered.add(stream);
      if (delivery === null || !stream.offer(follower, delivery)) this.dismiss(follower);
    }
  }

  /** Returns the follower's events; null if the answer lacks previous values or deleted keys. */
  private deliveryOf(changes: readonly Change[], by: Selection, round: Round): Delivery | null {
    if (by.wantsPrevious && !round.hasPrevious) return null;
    const events: KeyEvent[] = [];
    for (const change of changes) {
      const part = selected(change, by);
      if (part.deleted !== undefined) return null;
      if (part.previous?.some(({ value }) => value === null) === true) return null;
      for (const event of eventsOf(part)) events.push(event);
    }
    return { revision: changes.at(-1)!.revision, events, bytes: eventBytesAtMost(events) };
  }

  private dismiss(follower: Follower): void {
    this.leave(follower);
    follower.stream.onBehind(follower);
  }

  /** Continues with the oldest transaction that a compaction has left. */
  private skipTo(oldest: Revision): void {
    const position = Math.max(this.position + 1, oldest - 1);
    for (const follower of this.followers) if (follower.after < position) this.dismiss(follower);
    this.position = position;
  }

  private flush(): void {
    this.turnWork = 0;
    for (const stream of this.offered) stream.flush();
    this.offered.clear();
    for (const stream of this.waiting) stream.flush();
  }
}
