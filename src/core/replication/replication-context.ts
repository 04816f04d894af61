import type { Shares } from '../common/shares.js';
import type { CacheBudget } from '../common/cache-budget.js';
import type { BucketId } from '../common/ids.js';
import type { Operation } from '../common/operation.js';
import type { ServerContext } from '../protocol/server-context.js';
import type { LogTable } from '../view/log-layout.js';
import type { LogRow } from '../view/view.js';
import type { PrimaryLease } from './primary-lease.js';
import type { LogPlace } from './lineage.js';
import type { TransferThrottle } from './transfer-throttle.js';
import type { ReplicaState } from './replica-state.js';

/** A role that acts at the end of a batch of inputs. */
export interface Flushed {
  flush(): void;
}

/** Finds changes that are not in the memory of a primary. */
export interface HistorySearch {
  /** Answers a follow with the changes after a place in a log. */
  search(request: number, operation: Operation, place: LogPlace): void;
}

/** The server context, extended by what the roles of a replicated log use. */
export interface ReplicationContext extends ServerContext {
  readonly lease: PrimaryLease;
  /** Counts the leases of all ordered namespaces that this server leads (R2). */
  readonly leaseTimers: Shares;
  /** The logs that this server runs: see `runningLogs`. */
  readonly running: LogTable;
  /** True when no log that ends together with this one has an open transaction. */
  mayEnd(row: LogRow): boolean;
  /** Applies the committed entries of the log with the next tick. */
  applyLater(state: ReplicaState): void;
  /** Calls `flush` of the role at the end of this batch of inputs. */
  markDirty(role: Flushed): void;
  /** See `PaceMonitor`. */
  readonly pace: { onSent(): void };
  /** See `CausalServer`. */
  readonly causal: { isWhole(bucket: BucketId): boolean };
  readonly throttle: TransferThrottle;
  readonly history: HistorySearch;
  readonly caches: CacheBudget;
}
