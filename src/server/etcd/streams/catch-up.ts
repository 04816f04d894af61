import type { Epoch } from '../../../core/common/ids.js';
import { LIMITS } from '../../../core/common/limits.js';
import type { Revision } from '../../../core/common/ordered.js';
import { KvsError } from '../../../runtime/kvs-error.js';
import { Backlog, type BacklogPart } from './backlog.js';
import {
  type Follower,
  type FollowingStream,
  sharedTurn,
  TURN_WORK,
  USER_WORK,
} from './follower.js';
import { type Ask, isRefusal } from './requests.js';

/**
 * Limit on the total size of the key ranges that one read of the history may request, in bytes.
 * Watchers whose ranges do not fit wait for a later read.
 */
const RANGES_BYTES = 256 * 1024;
/**
 * A memory account that counts nothing. Only one page of history is held at a time, so no user is
 * charged for it.
 */
const UNCOUNTED = { add: (): void => undefined, hasCapacity: (): boolean => true };

/**
 * Serves the watchers of a namespace on this server that have fallen behind the live feed
 * (`SharedFeed`), with reads of the history that they share.
 *
 * A sweep reads from the revision of the oldest watcher up to the feed, and serves each watcher
 * whose revision it passes. A watcher that appears behind the sweep waits for the next one, so it
 * cannot hold the others back. Every second read serves the watcher that is closest to the feed, so
 * that a short lag stays short. A sweep never waits for a client: it skips a watcher whose stream
 * has a full buffer.
 */
export class CatchUp {
  /** The lagging watchers. The most recently served ones come last. */
  private readonly waiting = new Set<Follower>();
  /** The current sweep through the history has reached this revision, and stops at `end`. */
  private reached: Revision = 0;
  private end: Revision = 0;
  private isTurnOfClosest = false;
  private isRunning = false;

  constructor(
    /**
     * `ask` reads the history with this server's right to all keys. Each watch stream then checks
     * its user's permissions against this server's view, whose epoch `epoch()` returns.
     */
    private readonly source: { readonly ask: Ask; epoch(): Epoch },
    private readonly feed: { readonly position: Revision },
  ) {}

  add(follower: Follower): void {
    this.waiting.add(follower);
    if (follower.stream.isReady) this.wake();
  }

  delete(follower: Follower): void {
    this.waiting.delete(follower);
  }

  /** Starts reading for lagging watchers. Call when a watcher's stream can accept events again. */
  wake(): void {
    if (this.isRunning) return;
    this.isRunning = true;
    // Deferred, because the live feed hands over a lagging watcher before it updates its own
    // position, which `run` reads.
    queueMicrotask(() => void this.run());
  }

  private async run(): Promise<void> {
    for (let ready = this.ready(); ready.length > 0; ready = this.ready()) {
      const next = ready.find(({ after }) => after >= this.reached && after < this.end);
      const closest = ready.at(-1)!;
      if (this.isTurnOfClosest && next !== undefined && closest.after > next.after) {
        this.isTurnOfClosest = false;
        await this.readFor(closest);
        continue;
      }
      if (next === undefined) this.end = this.feed.position;
      this.reached = await this.readFor(next ?? ready[0]!);
      this.isTurnOfClosest = true;
    }
    this.isRunning = false;
  }

  /** Returns the lagging watchers whose streams can accept events, the oldest position first. */
  private ready(): Follower[] {
    return Array.from(this.waiting)
      .filter(({ stream }) => stream.isReady)
      .toSorted(byPosition);
  }

  /**
   * Reads one page of history from the position of `first`, and delivers it to all watchers that
   * can use it. Returns the revision reached.
   */
  private async readFor(first: Follower): Promise<Revision> {
    const { source, feed } = this;
    const [{ ask }, { after }] = [source, first];
    const members = this.membersWith(first);
    try {
      const backlog = await Backlog.read({ ask, memory: UNCOUNTED }, members, after, feed);
      // If the primary's view is newer than this server's, the user may have lost a permission
      // without our knowledge. So the watcher reads separately as that user, and the primary checks
      // it (S2).
      if (backlog.epoch > source.epoch()) this.leaveAlone(first);
      else await this.deliver(backlog, members);
      return backlog.upTo;
    } catch (error) {
      if (isRefusal(error, 'COMPACTED')) this.refuse(members, error);
      // After a permanent error, such as a lost value, the watcher reads by itself, so that the
      // error fails only watchers of that key.
      else if (!(error instanceof KvsError && error.retryable)) this.leaveAlone(first);
      return after;
    }
  }

  /** Returns the watchers that share a read, beginning with `first`. */
  private membersWith(first: Follower): Follower[] {
    // Watchers that are ahead of `first` join only if their streams can accept events now. Watchers
    // at the same revision always join, because their streams are probably still sending the
    // previous page, and will be ready when this page arrives.
    const others = Array.from(this.waiting).filter((one) => {
      if (one.after === first.after) return one !== first;
      return one.after > first.after && one.stream.isReady;
    });
    const selections = new Set<string>();
    let bytes = 0;
    return [first, ...others.toSorted(byPosition)].filter(({ selection }) => {
      if (selections.has(selection)) return true;
      if (selections.size === LIMITS.watchedRanges || bytes >= RANGES_BYTES) return false;
      selections.add(selection);
      bytes += selection.length;
      return true;
    });
  }

  private async deliver(backlog: Backlog, members: readonly Follower[]): Promise<void> {
    const parts = new Map<string, BacklogPart>();
    const workOf = new Map<string, number>();
    const [offered, full] = [new Set<FollowingStream>(), new Set<FollowingStream>()];
    const flush = (): void => {
      for (const stream of offered) stream.flush();
      offered.clear();
    };
    let turnWork = 0;
    for (const follower of members) {
      const { stream, after, selection } = follower;
      if (after >= backlog.upTo) break;
      if (turnWork > TURN_WORK) {
        flush();
        turnWork = 0;
        await sharedTurn();
      }
      if (!this.waiting.has(follower)) continue;
      const work = backlog.workFor(follower.range);
      const before = workOf.get(stream.user) ?? 0;
      turnWork += 1;
      if (work > 0 && (full.has(stream) || before >= USER_WORK)) continue;
      workOf.set(stream.user, before + work);
      turnWork += work;
      const name = `${after} ${selection}`;
      const part = parts.getOrInsertComputed(name, () => backlog.partOf(follower, after));
      offered.add(stream);
      if (stream.offerBacklog(follower, part)) continue;
      full.add(stream);
      if (follower === members[0]) this.leaveAlone(follower);
    }
    flush();
  }

  /** Cancels the watchers whose next revision is compacted. */
  private refuse(members: readonly Follower[], error: KvsError): void {
    const last = Math.max(members[0]!.after, (error.oldestRevision ?? 0) - 2);
    const ended = members.filter((one) => one.after <= last && this.waiting.has(one));
    for (const follower of ended) follower.stream.onRefused(follower, error);
    for (const stream of new Set(ended.map((one) => one.stream))) stream.flush();
  }

  /**
   * Makes a watcher read the history with its own requests, because a shared read cannot serve it.
   */
  private leaveAlone(follower: Follower): void {
    if (follower.stream.isReady && this.waiting.delete(follower))
      follower.stream.readAlone(follower);
  }
}

function byPosition(one: Follower, other: Follower): number {
  return one.after - other.after;
}
