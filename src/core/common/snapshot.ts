import type { BucketId, Key, Ordinal, Sequence, Version } from './ids.js';

/** The numbers are those of `SnapshotStep` on the wire, where each step is described. */
export const SnapshotStep = {
  Prepare: 1,
  Take: 2,
  Check: 3,
  Pause: 4,
  Keep: 5,
  Read: 6,
  Release: 7,
} as const;
export type SnapshotStep = (typeof SnapshotStep)[keyof typeof SnapshotStep];

/**
 * Range of the time after which a pause of commits expires by itself, ms. A fast network gets the
 * least: a transaction may meet a pause twice, at a participant and at its coordinator, and clients
 * are to wait at most 200 ms (B1).
 */
export const PAUSE_MS = { least: 90, most: 2000 } as const;

/** A group that its coordinator has committed. A participant may not have resolved it. */
export interface CommittedTransaction {
  /** Name of the group. */
  readonly transaction: string;
  /** See `GroupBody.versions`. */
  readonly versions: readonly Version[];
}

/** One step of a snapshot of the cluster: see `SnapshotRequest` in `kv.proto`. */
export interface SnapshotRequest {
  readonly step: SnapshotStep;
  readonly id: string;
  /** For a read or a release: the server that keeps the part. */
  readonly server: Ordinal;
  /** For a keep: the commit point that the pause has reported. */
  readonly sequence: Sequence;
  /** For a keep: what the pauses of all logs have reported. */
  readonly committed: readonly CommittedTransaction[];
  /** For a read: a range of stored keys, unless it has `keys`. */
  readonly start: Key;
  readonly end: Key;
  /** For a read: stored keys of the operation's bucket. */
  readonly keys: readonly Key[];
  /** For a pause, and for the check that precedes a long one: see `PAUSE_MS`. */
  readonly pauseMs: number;
}

/** The committed state of one log. */
export interface SnapshotPart {
  readonly buckets: readonly BucketId[];
  readonly server: Ordinal;
  readonly sequence: Sequence;
  /** The highest version that the log has given out. Revisions grow no faster. */
  readonly version: Version;
  /** Wall clock of the primary, by which its values expire, ms since 1970. */
  readonly clockMs: number;
}

export interface SnapshotAnswer {
  readonly id: string;
  /** For a take, one for each log. Otherwise that of the operation's log. */
  readonly parts: readonly SnapshotPart[];
  /** Set for a pause. */
  readonly committed: readonly CommittedTransaction[];
}

/** Returns a request whose other fields are empty. */
export function snapshotRequest(
  step: SnapshotStep,
  fields: Partial<SnapshotRequest> = {},
): SnapshotRequest {
  const empty = { id: '', server: 0, sequence: 0, committed: [], start: '', end: '', keys: [] };
  return { ...empty, pauseMs: 0, ...fields, step };
}
