import type { BucketId, Key, Version } from '../../core/common/ids.js';
import { LIMITS } from '../../core/common/limits.js';
import {
  type ConditionalWrite,
  ConditionKind,
  Operation,
  type ReadSet,
} from '../../core/common/operation.js';
import { OperationKind } from '../../core/common/operation-kinds.js';
import type { OrderedRequest } from '../../core/common/ordered.js';
import { type Context, NO_CONTEXT } from '../../core/common/session-context.js';
import type { SnapshotRequest } from '../../core/common/snapshot.js';
import type { CallOptions } from '../api/calls.js';
import type { Conditions, Expiry } from '../api/namespace.js';
import type { StoreConnection } from './store-connection.js';

export interface AllConditions extends Conditions {
  /** The `ifVersion` of a set with `ConditionKind.IfMissing`. */
  readonly ifMissing?: Version;
  readonly ifNotNegative?: boolean | undefined;
}

/** Fields of a bucket operation in addition to its kind and key. */
export interface BucketParts {
  readonly bucket: BucketId;
  /** Most records that a scan returns. */
  readonly limit?: number;
  readonly snapshot?: SnapshotRequest;
  /** Beginning of the stored keys that a scan returns. */
  readonly prefix?: Key;
  /** End of the range of a count or clear: see `Operation`. */
  readonly end?: Key;
  /** The scan reads backwards: see `Operation`. */
  readonly isReverse?: boolean;
  readonly keysOnly?: boolean;
  readonly ordered?: OrderedRequest;
}

/** Fields that only some kinds of operations have. */
export interface OperationParts extends CallOptions, AllConditions, Expiry, Partial<BucketParts> {
  readonly writes?: readonly ConditionalWrite[];
  readonly reads?: ReadSet;
  readonly context?: Context | undefined;
  readonly isQueued?: boolean | undefined;
  readonly ticket?: number | undefined;
}

/** Makes the operations of one store. A write gets its number when it is first sent. */
export class OperationFactory {
  /** The context of the last operation. */
  private context = NO_CONTEXT;

  constructor(
    private readonly connection: StoreConnection,
    /** False for the namespace `default`. */
    private readonly isNamed: boolean,
  ) {}

  make(
    kind: OperationKind,
    key: Key,
    value: Uint8Array | null,
    options: OperationParts,
  ): Operation {
    const [condition, ifVersion] = conditionOf(options);
    const operation = Operation.draft(kind, key);
    operation.end = options.end ?? '';
    operation.value = value;
    operation.condition = condition;
    operation.ifVersion = ifVersion;
    operation.client = this.connection.clientId;
    operation.writes = options.writes ?? null;
    operation.bucket = options.bucket ?? 0;
    operation.limit = options.limit ?? (kind === OperationKind.ScanLog ? LIMITS.scanRecords : 0);
    operation.timeoutMs = options.timeoutMs ?? this.connection.timeoutMs;
    operation.reads = options.reads ?? null;
    operation.context = options.context ?? (this.isNamed ? this.viewContext : null);
    operation.ttlMs = options.ttlMs ?? 0;
    operation.snapshot = options.snapshot ?? null;
    operation.prefix = options.prefix ?? '';
    operation.ordered = options.ordered ?? null;
    operation.isReverse = options.isReverse ?? false;
    operation.keysOnly = options.keysOnly ?? false;
    operation.isQueued = options.isQueued ?? false;
    operation.ticket = options.ticket ?? 0;
    return operation;
  }

  /** Operations on keys of a namespace carry the epoch of the client's view. */
  get viewContext(): Context {
    const epoch = this.connection.views.view?.epoch ?? 0;
    if (this.context.epoch !== epoch) this.context = { ...NO_CONTEXT, epoch };
    return this.context;
  }
}

export function conditionOf(conditions: AllConditions): [ConditionKind, Version] {
  const { ifAbsent, ifVersion, ifMissing } = conditions;
  if (ifMissing !== undefined) return [ConditionKind.IfMissing, ifMissing];
  if (conditions.ifNotNegative === true) return [ConditionKind.IfNotNegative, 0];
  if (ifAbsent === true) return [ConditionKind.IfAbsent, 0];
  return ifVersion === undefined ? [ConditionKind.None, 0] : [ConditionKind.IfVersion, ifVersion];
}
