import type { Shares } from '../common/shares.js';
import type { CacheBudget } from '../common/cache-budget.js';
import type { BucketId, Ordinal } from '../common/ids.js';
import type { Operation } from '../common/operation.js';
import type { Environment, ServerParts } from '../protocol/server-context.js';
import type { LogTable } from '../view/log-layout.js';
import type { LogRow } from '../view/view.js';
import type { PrimaryLease } from './primary-lease.js';
import type { LogPlace } from './lineage.js';
import type { TransferThrottle } from './transfer-throttle.js';
import type { ReplicaState } from './replica-state.js';

/** Adds the parts that only replicated logs need. */
interface LogParts extends ServerParts {
  /** See `Replicas`. */
  readonly replicas: { mayEnd(row: LogRow): boolean };
  /** See `PrimaryScheduler`. */
  readonly scheduler: { markDirty(role: { flush(): void }): void };
  /** See `EntryApplier`. */
  readonly applier: { applyLater(state: ReplicaState): void; onFetched(state: ReplicaState): void };
  readonly lease: PrimaryLease;
  /** See `WallClock`. */
  readonly wallClock: { readonly isInDoubt: boolean; isComparedWith(others: number): boolean };
  /** Counts the leases of all ordered namespaces that this server leads (R2). */
  readonly leaseTimers: Shares;
  /** The logs that this server runs: see `runningLogs`. */
  readonly running: LogTable;
  /** See `PaceMonitor`. */
  readonly pace: { onSent(): void };
  /** See `CausalServer`. */
  readonly causal: {
    readonly receivers: readonly Ordinal[];
    isWhole(bucket: BucketId): boolean;
    isReady(bucket: BucketId, learner: Ordinal): boolean;
  };
  readonly throttle: TransferThrottle;
  /** See `ChangeHistory`. */
  readonly history: { search(request: number, operation: Operation, place: LogPlace): void };
  readonly caches: CacheBudget;
}

/** Like `HostWith`, for the code of replicated logs. */
export type LogHostWith<Name extends keyof LogParts> = Environment & Pick<LogParts, Name>;

export type PrimaryHost = LogHostWith<
  | 'peers'
  | 'replicas'
  | 'applier'
  | 'scheduler'
  | 'lease'
  | 'pace'
  | 'causal'
  | 'throttle'
  | 'wallClock'
>;
