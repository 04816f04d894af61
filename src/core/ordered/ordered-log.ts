import type { Space, Revision } from '../common/ordered.js';
import type { Epoch, Key, LogId, Sequence, Version } from '../common/ids.js';
import type { Operation, Result } from '../common/operation.js';
import type { Entry, EntryWrite } from '../protocol/entry.js';
import type { KeySegments } from './key-segments.js';
import type { Gates } from '../protocol/verdict.js';

/** An ordered namespace with the history that it keeps. */
export interface KeptSpace extends Space {
  readonly historyMs: number;
  readonly historyBytes: number;
}

/** The operations on a replicated log, as its ordered namespaces use them. */
export interface OrderedLog extends Gates {
  readonly id: LogId;
  /** The ordered namespaces whose keys are in this log. */
  readonly spaces: readonly KeptSpace[];
  /** Clock of the log, ms. */
  readonly clockMs: number;
  /** See `LogRow`. */
  readonly founded: Epoch;
  readonly commitPoint: Sequence;
  /** The newest logged version. No revision of a namespace of the log is higher. */
  readonly version: Version;
  /** True while no other primary can have continued from here. */
  readonly holdsLease: boolean;
  /** True while entries may be logged that no client asked for. */
  readonly mayAct: boolean;
  /** True while the disk of a replica that commits wait for is nearly full. */
  readonly isDiskFull: boolean;
  /** Like `isDiskFull`, but earlier: see `FullDisks.isShort`. */
  readonly isDiskShort: boolean;
  /** Renewals that arrived before this time wait for no beacon any more, monotonic ms. */
  readonly servedMs: number;
  /** Returns null if the primary has stepped down. */
  segmentsOf(space: Space): KeySegments | null;
  /** Logs the clock, unless a recent entry has it. Call while something waits for a time. */
  keepTime(): void;
  /**
   * Logs stored rows in one step. Without rows, the entry only records the request. `operation`:
   * null if no client asked for it. `revision`: number of the transaction, with which a retry finds
   * its answer.
   */
  logRows(
    operation: Operation | null,
    key: Key,
    rows: readonly EntryWrite[],
    revision: Revision,
  ): Entry;
  /** Answers when the entry is committed. 'again': routes the operation again. */
  awaits(
    sequence: Sequence,
    request: number,
    operation: Operation,
    result: Result | 'written' | 'again',
  ): void;
}
