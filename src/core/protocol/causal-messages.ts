import type { Gone } from './causal-change.js';
import type { CausalRecord, Stamp } from './causal-record.js';
import type { BucketId, Epoch, Key, Ordinal } from '../common/ids.js';
import type { HashKey } from '../common/keyed-hash.js';
import type { Vector } from '../common/version-vector.js';

/** The processes at both ends of a message, as the sender knows them: see `PeerStarts`. */
export interface Starts {
  readonly sender: number;
  /** 0 if the sender has received nothing from that server. */
  readonly receiver: number;
}

/**
 * Gossip: writes that the sender accepted for the bucket, with numbers above `since`, up to `upTo`.
 * If a write was superseded by one of another server, that one is sent in its place.
 */
export interface CausalPush {
  readonly type: 'causalPush';
  readonly bucket: BucketId;
  readonly since: number;
  readonly upTo: number;
  /** The sender no longer holds the bucket, and accepts no more writes for it. */
  readonly leaving: boolean;
  readonly records: readonly CausalRecord[];
  /** False if the writes are provisional: see `Confirmation`. */
  readonly isConfirmed: boolean;
  readonly starts: Starts;
}

/** Writes of the bucket that are durable at the sender. */
export interface CausalAck {
  readonly type: 'causalAck';
  readonly bucket: BucketId;
  /** Further buckets for which all other fields hold, too. */
  readonly alike: readonly BucketId[];
  readonly known: Vector;
  /** Epoch of the sender's view, and of its row. */
  readonly epoch: Epoch;
  readonly bucketEpoch: Epoch;
  /** Servers that left the replica set, and may still have writes for the sender. */
  readonly former: readonly Ordinal[];
  /** Requests a `CausalAck` from the receiver. */
  readonly asks: boolean;
  readonly starts: Starts;
}

/**
 * The receiver has all writes that the sender accepted up to `upTo`, in every bucket that both held
 * in the view of that epoch. One such message replaces one for each bucket. It counts once the
 * receiver has the writes that were still under way, in each of these buckets up to that number.
 */
export interface CausalMark {
  readonly type: 'causalMark';
  readonly epoch: Epoch;
  readonly upTo: number;
  readonly underWay: ReadonlyMap<BucketId, number>;
  /** Requests a mark, because the sender has none of the receiver, or waits for `received`. */
  readonly asks: boolean;
  /** Highest `upTo` in the marks of the process `starts.receiver` that have arrived. */
  readonly received: number;
  /** False if some writes of the sender may be provisional: see `Confirmation`. */
  readonly isConfirmed: boolean;
  readonly starts: Starts;
  /** Highest number that the sender has seen the receiver use. */
  readonly used: number;
  /** Key with which the sender signs contexts. */
  readonly key: HashKey;
}

/** Shows that earlier messages have been handled or lost: see `Probes`. */
export interface CausalProbe {
  readonly type: 'causalProbe';
  readonly number: number;
  readonly isAnswer: boolean;
  readonly starts: Starts;
}

/** Requests a comparison, because the receiver lacks older writes than the sender remembers. */
export interface CausalBehind {
  readonly type: 'causalBehind';
  readonly bucket: BucketId;
}

/**
 * Comparison, step 1: a digest of each leaf of the sender's records whose keys are after `after`,
 * up to `end`; '' for the end of the bucket. A bucket is compared range by range, in key order, so
 * that no message grows with the bucket.
 */
export interface CausalDigest {
  readonly type: 'causalDigest';
  readonly bucket: BucketId;
  readonly round: number;
  readonly after: Key;
  readonly end: Key;
  readonly leaves: readonly number[];
}

/** Answers a repeated digest while the sender still reads its records of that range. */
export interface CausalReading {
  readonly type: 'causalReading';
  readonly bucket: BucketId;
  readonly round: number;
}

/** The stamp of a key. */
export interface KeyStamp extends Stamp {
  readonly key: Key;
}

/** Step 2: stamps of the sender's records in the leaves that differ, and its version vector. */
export interface CausalStamps {
  readonly type: 'causalStamps';
  readonly bucket: BucketId;
  readonly round: number;
  /** The range, which may end earlier than that of the digest. */
  readonly after: Key;
  readonly end: Key;
  readonly known: Vector;
  /** Records with clocks up to this may have been deleted, and their tombstones dropped. */
  readonly horizon: number;
  readonly former: readonly Ordinal[];
  readonly leaves: readonly number[];
  readonly stamps: readonly KeyStamp[];
}

/** Step 3: keys that the sender wants, and records that the receiver lacks. */
export interface CausalPull {
  readonly type: 'causalPull';
  readonly bucket: BucketId;
  readonly round: number;
  readonly part: number;
  readonly wanted: readonly Key[];
  /** The sender's disk is full, so it wants only the tombstones among these keys. */
  readonly wantsNoValues: boolean;
  readonly records: readonly CausalRecord[];
  /** Version vector of the sender at the start; only in the last part of the last range. */
  readonly known: Vector | null;
  readonly horizon: number;
  /** Records that the receiver has and the sender has dropped, because they were deleted. */
  readonly gone: readonly Gone[];
  readonly starts: Starts;
}

/** Step 4: the wanted records. Both servers have them durably before the next part is requested. */
export interface CausalRecords {
  readonly type: 'causalRecords';
  readonly bucket: BucketId;
  readonly round: number;
  readonly part: number;
  /** Number of wanted keys that were looked up. It is limited by the size of the message. */
  readonly keys: number;
  /** The sender's disk is full, and it has left out values of the pull. */
  readonly isRefused: boolean;
  readonly records: readonly CausalRecord[];
}

export type CausalMessage = BucketMessage | CausalMark | CausalProbe;

export type BucketMessage =
  | CausalPush
  | CausalAck
  | CausalBehind
  | CausalDigest
  | CausalReading
  | CausalStamps
  | CausalPull
  | CausalRecords;

const KINDS: ReadonlySet<string> = new Set<CausalMessage['type']>([
  'causalPush',
  'causalAck',
  'causalMark',
  'causalProbe',
  'causalBehind',
  'causalDigest',
  'causalReading',
  'causalStamps',
  'causalPull',
  'causalRecords',
]);

export function isCausal(message: { readonly type: string }): message is CausalMessage {
  return KINDS.has(message.type);
}
