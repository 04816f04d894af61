import type { Epoch, Ordinal } from './ids.js';
import { covers, joined, NOTHING_SEEN, type Vector } from './version-vector.js';

/** Steps of the clock in a millisecond. */
export const STEPS = 1024;

/**
 * What a session has seen. The session sends it with each operation, also to other servers. Its
 * size depends on the number of servers, not of keys.
 */
export interface Context {
  readonly clock: number;
  /** Newest view of any server that answered. An older view may name wrong servers for a key. */
  readonly epoch: Epoch;
  readonly seen: Vector;
  /** Latest expiry time that the session, or a write that it has seen, has seen pass; 0: none. */
  readonly ended: number;
  /** Signature of the server that answered last: see `ContextProofs`. */
  readonly proof?: Proof;
}

export interface Proof {
  readonly server: Ordinal;
  /** The epoch that was signed. A client may raise that of the context. */
  readonly epoch: Epoch;
  readonly tag: number;
}

export const NO_CONTEXT: Context = { clock: 0, epoch: 0, seen: NOTHING_SEEN, ended: 0 };

/** Merges two contexts, because operations that ran at the same time do not include each other. */
export function bothOf(left: Context, right: Context): Context {
  // A merged context has no proof, so one that includes the other is kept as it is.
  const epoch = Math.max(left.epoch, right.epoch);
  if (includes(right, left)) return { ...right, epoch };
  if (includes(left, right)) return { ...left, epoch };
  return {
    clock: Math.max(left.clock, right.clock),
    epoch,
    seen: joined(left.seen, right.seen),
    ended: Math.max(left.ended, right.ended),
  };
}

function includes(context: Context, other: Context): boolean {
  const isLater = context.clock >= other.clock && context.ended >= other.ended;
  return isLater && covers(context.seen, other.seen);
}
