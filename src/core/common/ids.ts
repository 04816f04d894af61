/**
 * A number of one kind. The compiler refuses a number of another kind in its place; plain numbers
 * fit everywhere.
 */
type NumberOf<Kind extends string> = number & { readonly kind?: Kind };

/** Small number the view leader gives to a server; never reused within a cluster. */
export type Ordinal = NumberOf<'server'>;
/** Index of a bucket: `bucketCount` for each pool, one pool after another. */
export type BucketId = NumberOf<'bucket'>;
/** Number of a replicated log. Never reused within a cluster. */
export type LogId = NumberOf<'log'>;
/** Number of a view. Only grows (V1). */
export type Epoch = NumberOf<'epoch'>;
/** Position in a replicated log; the first entry has 1. */
export type Sequence = NumberOf<'sequence'>;
/** Commit order stamp of a value, as users see it. Grows within a log. */
export type Version = NumberOf<'version'>;
/** A key as a binary string: one character (0–255) per byte, so that it can be a map key. */
export type Key = string;
/** A client's 16 random bytes as a binary string. */
export type ClientId = string;

/**
 * The right to order a replicated log: the bucket epoch, then the primary's incarnation, in one
 * comparable number. A restarted primary outranks its former self without asking other servers.
 */
export type Ballot = NumberOf<'ballot'>;

const INCARNATIONS = 2 ** 20;

/** The largest incarnation a ballot has room for. */
export const MAX_INCARNATION = INCARNATIONS - 1;
/** The largest epoch a ballot has room for. */
export const MAX_EPOCH = 2 ** 33 - 1;
/** The largest ordinal: one for each data directory that ever joined. */
export const MAX_ORDINAL = 2 ** 31 - 1;

export function makeBallot(epoch: Epoch, incarnation: number): Ballot {
  return epoch * INCARNATIONS + incarnation;
}

export function ballotEpoch(ballot: Ballot): Epoch {
  return Math.floor(ballot / INCARNATIONS);
}

/** Stands for no server. A `Reconfigure` with no server at all requests a new bucket epoch. */
export const NOBODY: Ordinal = 0;

/** Returns each of these servers once, in ascending order. */
export function ascending(servers: Iterable<Ordinal>): Ordinal[] {
  return Array.from(new Set(servers)).toSorted((left, right) => left - right);
}
