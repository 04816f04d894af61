import type { Ordinal } from '../common/ids.js';
import { NOTHING_SEEN, type Vector } from '../common/version-vector.js';
import type { CausalRecord } from './causal-record.js';

/** Entry of `CausalChange.known` with the number that this server's writes continue from. */
export const SKIPPED: Ordinal = 0;

/** A record that is removed. */
export type Gone = Pick<CausalRecord, 'key' | 'clock' | 'writer' | 'number'>;

/** Change of a bucket's causal store: one record of the server's log. */
export interface CausalChange {
  /** Records to merge, each by its stamp. */
  readonly records: readonly CausalRecord[];
  /** Records to remove, if the key still holds them. A lost one leaves the write that it hides. */
  readonly gone: readonly Gone[];
  /** Merged into `CausalBucket.known`, except for the entry `SKIPPED`. */
  readonly known: Vector;
  /** A mark of another server: see `Marks`. It belongs to no bucket. */
  readonly marked: Vector;
  /** Raises `CausalBucket.horizon`, as removed records do; 0: does not. */
  readonly horizon: number;
  /** See `CausalBucket.whole`; null: unchanged. */
  readonly whole: boolean | null;
  /** Replaces `CausalBucket.former`; null: unchanged. */
  readonly former: readonly Ordinal[] | null;
  /** The server does not hold the causal store any more. */
  readonly dropped: boolean;
}

export const NO_CAUSAL_CHANGE: CausalChange = {
  records: [],
  gone: [],
  known: NOTHING_SEEN,
  marked: NOTHING_SEEN,
  horizon: 0,
  whole: null,
  former: null,
  dropped: false,
};
