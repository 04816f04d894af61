import type { BucketId, Ordinal } from '../common/ids.js';

/** The logs of one primary in which entries or writes wait, and nothing is committed (U4). */
export interface CommitStall {
  readonly buckets: readonly BucketId[];
  /** Replicas that lack the next entry, maybe the primary itself, and silent coordinators. */
  readonly awaited: readonly Ordinal[];
  /** Longest wait of these logs, ms. */
  readonly ms: number;
}
