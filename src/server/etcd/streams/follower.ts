import type { Revision } from '../../../core/common/ordered.js';
import { scheduler } from '../../../transport/scheduler.js';
import type { BacklogPart } from './backlog.js';
import type { Delivery, Selection } from './events.js';

/** Work in one turn of the event loop. A unit is about one event for one watcher. */
export const TURN_WORK = 10_000;
/** Work for one user and one answer of the primary. Its further watchers are left behind (R2). */
export const USER_WORK = 250_000;

/** The work for all watchers takes turns like a further user. No user has this name. */
export const ALL_WATCHERS = { ownerName: '\0watchers' };

export function sharedTurn(): Promise<void> {
  return scheduler.turn(ALL_WATCHERS);
}

/** A watcher as the shared feed and the shared reads of the history see it. */
export interface Follower extends Selection {
  /** See `nameOf`. */
  readonly selection: string;
  /** It needs no transaction up to this one. While it follows, the feed's position counts, too. */
  after: Revision;
  readonly stream: FollowingStream;
}

export interface FollowingStream {
  readonly user: string;
  /** True if it has room for a backlog, and is not reading for one of its followers. */
  readonly isReady: boolean;
  /** Queues events. Returns false if it has no room for them. */
  offer(follower: Follower, delivery: Delivery): boolean;
  /** Like `offer`. If it returns true, the stream has advanced the follower. */
  offerBacklog(follower: Follower, part: BacklogPart): boolean;
  /** The follower has left the feed, and needs the transactions after `after`. */
  onBehind(follower: Follower): void;
  /** Reads the next backlog of the follower in the name of its user. */
  readAlone(follower: Follower): void;
  /** The follower cannot continue. */
  onRefused(follower: Follower, error: unknown): void;
  /** Sends what is queued. It is called after offers, and while the stream is in `waiting`. */
  flush(): void;
  /** The feed cannot continue, as after the deletion of the namespace. */
  fail(error: unknown): void;
}
