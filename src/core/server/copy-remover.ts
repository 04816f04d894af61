import { assert } from '../common/assert.js';
import { ballotEpoch, type BucketId, type LogId } from '../common/ids.js';
import type { StateStore } from '../protocol/outbox.js';
import type { HostWith } from '../protocol/server-context.js';
import { keepCommitted } from '../replication/lineage.js';
import type { ReplicaState } from '../replication/replica-state.js';
import { hasBucket } from '../view/bucket-spans.js';
import { type LogRow, MemberState } from '../view/view.js';

/**
 * Longest time that a server that was down keeps copies that are no longer assigned to it, in case
 * the next placement gives them back, ms.
 */
const PLAN_WAIT_MS = 20_000;

/**
 * Decides when this server gives up its copy of a log (`toDelete`), logs that (`remove`), and
 * deletes the records once the removal is durable (`deleteRecords`).
 */
export class CopyRemover {
  /** Logs that were dropped here since the last checkpoint, which must record that. */
  readonly gaveUp = new Set<LogId>();
  /**
   * Buckets of logs that are being removed from this server. Their records are deleted once the
   * removal is durable.
   */
  private readonly givingUp = new Map<LogId, readonly BucketId[]>();
  /**
   * A server that was replaced while it was down keeps its copies until this time, monotonic ms,
   * because the next placement may assign them to it again. Null if it is not waiting for that.
   */
  private planDueMs: number | null = null;

  constructor(
    private readonly host: HostWith<'integrity'>,
    /** Called when the records of a bucket are deleted. */
    private readonly onForgotten: (bucket: BucketId) => void,
  ) {}

  /**
   * Decides how long this server keeps copies that are no longer assigned to it. A server that was
   * replaced while it was down waits for the next placement, which may give them back (M1). So does
   * one that has skipped views, because it cannot tell whether it was replaced.
   */
  awaitPlan(skipped: boolean): void {
    const { view, self, now } = this.host;
    const member = view.members.get(self);
    const isReplaced = member?.state === MemberState.Replaced;
    if (!skipped && !isReplaced && this.planDueMs === null) return;
    const hasPlace = view.logs.values().some(({ target }) => target.includes(self));
    if (hasPlace || view.change.cancelled || member?.drained !== false) this.planDueMs &&= now;
    else if (isReplaced) this.planDueMs = Infinity;
    else this.planDueMs = Math.min(this.planDueMs ?? Infinity, now + PLAN_WAIT_MS);
  }

  /** Returns true once when the wait of `awaitPlan` has ended. Call at intervals. */
  endsWait(): boolean {
    if (this.planDueMs === null || this.host.now < this.planDueMs) return false;
    this.planDueMs = null;
    return true;
  }

  /** True while the log's buckets have records that are to be deleted. */
  blocks(row: LogRow): boolean {
    const all = this.givingUp.values();
    return all.some((buckets) => buckets.some((bucket) => hasBucket(row.buckets, bucket)));
  }

  /**
   * Returns the buckets to delete with this server's state of a log, or null if the state stays. It
   * goes if it predates a data loss, if its records are to be deleted, or if it is an unfinished
   * copy on a full disk.
   */
  toDelete(row: LogRow, state: ReplicaState | undefined): readonly BucketId[] | null {
    const { self, diskSpace } = this.host;
    const buckets = this.deletable(row, state);
    const isStale = state && !row.replicas.includes(self) && isVoid(state, row);
    // An unfinished copy on a full disk is dropped, because following its log would fill the disk
    // further.
    const lacksSpace = state?.isPartial === true && diskSpace.isFull(self);
    if (buckets.length === 0 && !isStale && !lacksSpace) return null;
    const isInSync = row.replicas.includes(self) && isComplete(state);
    assert(!isInSync, 'a complete copy that is in sync is never given up');
    return buckets;
  }

  /** Logs the removal of a copy, which has no role any more. `buckets`: see `toDelete`. */
  remove(log: LogId, state: ReplicaState | undefined, buckets: readonly BucketId[]): void {
    const { outbox, self } = this.host;
    if (state !== undefined) keepCommitted(state, state.knownCommitted, outbox);
    this.gaveUp.add(log);
    outbox.persist({ type: 'dropped', log, buckets });
    if (buckets.length === 0) return;
    this.givingUp.set(log, buckets);
    outbox.sendAfter(self, { type: 'gaveUp', log });
  }

  /**
   * Deletes the records of a log, once its removal from this server is durable. If the records were
   * deleted first, a crash in between would leave a replica that seems complete but has no records.
   * Returns their buckets.
   */
  deleteRecords(id: LogId): readonly BucketId[] {
    const { store } = this.host;
    const buckets = this.givingUp.get(id) ?? [];
    for (const bucket of buckets) store.clear(bucket);
    for (const bucket of buckets) this.onForgotten(bucket);
    this.givingUp.delete(id);
    return buckets;
  }

  /**
   * Returns the buckets of a log whose records this server should delete. No other code decides to
   * delete a copy of a bucket, except for keys of causal namespaces (M2).
   */
  private deletable(row: LogRow, state: ReplicaState | undefined): readonly BucketId[] {
    const { self, store } = this.host;
    const { buckets, replicas, target, ending } = row;
    if (replicas.includes(self)) {
      // Deletes leftover records if this server is listed as in sync but has no complete log. That
      // happens if its disk was restored from an old copy, or if the log starts empty after
      // `--accept-data-loss` (D6).
      return !isComplete(state) && (state?.isPartial || hasRecords(store, buckets)) ? buckets : [];
    }
    if (ending === null && target.every((server) => replicas.includes(server))) {
      if (this.planDueMs !== null || !buckets.every((one) => this.host.integrity.isReleased(one)))
        return [];
      return state !== undefined || hasRecords(store, buckets) ? buckets : [];
    }
    return [];
  }
}

export function hasRecords(store: StateStore, buckets: readonly BucketId[]): boolean {
  return buckets.some((bucket) => store.counts(bucket).records > 0);
}

export function isComplete(state: ReplicaState | undefined): boolean {
  return state !== undefined && !state.empty && !state.isPartial;
}

/**
 * True if the log has restarted after `--accept-data-loss` since this copy was made (D6). The copy
 * may then hold entries that were discarded.
 */
function isVoid(state: ReplicaState, row: LogRow): boolean {
  return !state.empty && ballotEpoch(state.newestBallot) < row.founded;
}
