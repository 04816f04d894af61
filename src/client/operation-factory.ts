import type { BucketId, Epoch, Key } from '../core/common/ids.js';
import { LIMITS } from '../core/common/limits.js';
import {
  type ConditionalWrite,
  isRead,
  isScan,
  Operation,
  type OperationKind,
  type ReadSet,
} from '../core/common/operation.js';
import type { OrderedRequest } from '../core/common/ordered.js';
import { type Context, NO_CONTEXT } from '../core/common/session-context.js';
import { conditionOf } from './conditions.js';
import type { Numbering } from './numbering.js';
import type { WriteOptions } from './types.js';

/** Fields that only some kinds of operations have. */
interface OperationParts {
  readonly ttlMs?: number;
  readonly timeoutMs?: number;
  readonly writes?: readonly ConditionalWrite[];
  readonly bucket?: BucketId;
  readonly reads?: ReadSet;
  readonly context?: Context;
  readonly snapshot?: number;
  readonly limit?: number;
  readonly prefix?: Key;
  readonly end?: Key;
  readonly isReverse?: boolean;
  readonly keysOnly?: boolean;
  readonly ordered?: OrderedRequest;
}

/** Makes the operations of one client. */
export class OperationFactory {
  /** The context of the last operation. */
  private context = NO_CONTEXT;

  constructor(
    private readonly numbering: Numbering,
    private readonly timeoutMs: number,
    /** True if the keys are in a namespace. */
    private readonly isNamed: boolean,
    /** Returns the epoch of the client's view. */
    private readonly epoch: () => Epoch,
  ) {}

  make(
    kind: OperationKind,
    key: Key,
    value: Uint8Array | null,
    options: WriteOptions & OperationParts,
  ): Operation {
    const reads = isRead(kind);
    const [condition, ifVersion] = conditionOf(options);
    const operation = Operation.draft(kind, key);
    operation.end = options.end ?? '';
    operation.value = value;
    operation.condition = condition;
    operation.ifVersion = ifVersion;
    operation.client = this.numbering.id;
    operation.clientSequence = reads ? 0 : this.numbering.next();
    operation.resolvedBelow = this.numbering.resolvedBelow;
    operation.writes = options.writes ?? null;
    operation.bucket = options.bucket ?? 0;
    operation.limit = isScan(kind) ? (options.limit ?? LIMITS.scanRecords) : 0;
    operation.timeoutMs = options.timeoutMs ?? this.timeoutMs;
    operation.reads = options.reads ?? null;
    operation.context = options.context ?? (this.isNamed ? this.viewContext : null);
    operation.ttlMs = options.ttlMs ?? 0;
    operation.snapshot = options.snapshot ?? 0;
    operation.prefix = options.prefix ?? '';
    operation.ordered = options.ordered ?? null;
    operation.isReverse = options.isReverse ?? false;
    operation.keysOnly = options.keysOnly ?? false;
    return operation;
  }

  /** Operations on keys of a namespace carry the epoch of the client's view. */
  get viewContext(): Context {
    const epoch = this.epoch();
    if (this.context.epoch !== epoch) this.context = { ...NO_CONTEXT, epoch };
    return this.context;
  }
}
