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
/** Longest time that a long poll for changes waits at the primary, ms. */
const WAIT_MS = 1000;
/**
 * Filtering this many keys counts as one unit of work, like delivering one transaction to one
 * watcher. `TURN_WORK` limits the units in one turn of the event loop.
 */
const KEYS_PER_UNIT = 4;
/**
 * If a poll returns more transactions than this, the namespace is busy, and they are batched into
 * responses of about `RUN_BYTES`. That helps clients, which spend more time on a response than on
 * an event.
 */
const FEW_CHANGES = 4;
const RUN_BYTES = 64 * 1024;
/** The error if the namespace's revision goes back, which only `--accept-data-loss` can cause. */
const WENT_BACK = ownError(
  'FAILED_PRECONDITION',
  'the namespace has lost revisions that this watch has seen',
  'read the keys again, and begin a new watch',
);

export interface FeedSource {
  /** Sends one request without retries, with this server's right to read all keys. */
  readonly ask: Ask;
  /**
   * Returns the epoch of this server's view, which has the permissions that watch streams check.
   */
  epoch(): Epoch;
}

type Due = Map<Follower, Change[]>;

/** State shared while the transactions of one poll's answer are delivered to the watchers. */
interface Round {
  readonly hasPrevious: boolean;
  /**
   * True if this server's view is at least as new as the primary's, so that this server can check
   * the watchers' permissions. An older view may miss that a permission was revoked (S2).
   */
  readonly isChecked: boolean;
  readonly workOf: Map<string, number>;
}

/**
 * Fetches the changes of a namespace with one long poll, shared by all etcd watchers (followers) of
 * that namespace on this server. The poll covers all keys, so all watchers in the feed are at the
 * same revision, `position`. The feed never waits for a slow watcher: that watcher leaves the feed,
 * reads the history through `catchUp`, and rejoins.
 */
export class SharedFeed {
  /**
   * Every watcher of this feed has been offered its events up to this revision, and none after it.
   */
  position: Revision = 0;
  /** Number of streams that are sending a large transaction. */
  largeWorks = 0;
  /** Watch streams that wait for the feed to reach a later revision. */
  readonly waiting = new Set<FollowingStream>();
  readonly catchUp: CatchUp;
  private readonly streams = new Set<FollowingStream>();
  private readonly followers = new Set<Follower>();
  private readonly index = new RangeIndex<Follower>();
  private readonly offered = new Set<FollowingStream>();
  /** Number of watchers that want the previous values of changed keys (etcd's `prev_kv`). */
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
   * Returns the namespace's newest revision. Concurrent callers share one request to the primary:
   * it is sent in the server's name and counts against no user's limit, so one request per caller
   * could overload the primary (R2). A caller never joins a request that is already in flight,
   * whose answer could be stale.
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

  /**
   * Keeps the feed running until the stream is passed to `close`. A feed that was not running
   * begins after the revision `newest`.
   */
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

  /** Adds a watcher to the feed. Returns false if the watcher is behind the feed's `position`. */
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
   * Polls until no watch stream is left. A poll in flight is always awaited, so that streams that
   * open and close quickly cannot start many polls at once.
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

  /**
   * Takes the next batch of transactions from `changes`, beginning at index `start`. Returns `due`,
   * the transactions for each watcher, and `end`, the index after the batch.
   */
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

  /**
   * Offers a batch of transactions to the watchers of their keys. `first` is the batch's first
   * revision.
   */
  private deliver(due: Due, first: Revision, round: Round): void {
    const { workOf, isChecked } = round;
    const deliveries = new Map<string, Delivery | null>();
    for (const [follower, changes] of due) {
      // Delivering to an earlier watcher in this loop may have cancelled this one.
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

  /**
   * Returns a watcher's events. Null if the poll's answer lacks previous values or deleted keys
   * that it needs, so it must read the history.
   */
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

  /**
   * Continues at the oldest remaining revision, after a compaction has deleted revisions that the
   * feed had not read yet. Watchers that needed those revisions leave the feed.
   */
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
