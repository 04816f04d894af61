export { connect, KvsClient } from './client.js';
export {
  type Bytes,
  type ClientOptions,
  type Committed,
  type Deleted,
  type KeyChange,
  type KeysChanged,
  type KeyWatchOptions,
  type Location,
  type SetrWrite,
  type RecordRead,
  type Scan,
  type ScanOptions,
  type Sum,
  type Value,
  type WriteOptions,
  type Written,
} from './types.js';
export type { AddOptions, DeleteOptions, LockOption, SetOptions } from './write-options.js';
export type { ExportedRecord } from './bucket-reads.js';
export { CausalSession } from './causal-session.js';
export { Lease } from './ordered/lease.js';
export { Lock } from './ordered/lock.js';
export { OrderedNamespace } from './ordered/ordered-namespace.js';
export type {
  Action,
  Bounds,
  ChangedValue,
  Condition,
  ListedLease,
  LockOptions,
  OrderedSum,
  OrderedValue,
  Outcome,
  ReadRangeOptions,
  ResumableChange,
  Selection,
  Transaction,
  WaitOptions,
  WatchedChange,
  WrittenKey,
  WatchOptions,
  WatchSelection,
} from './ordered/ordered-types.js';
export type { LeaseId, Revision } from '../core/common/ordered.js';
export { type HistoryLimits, Mode, type Namespace } from '../core/view/namespace.js';
export { Admin } from './admin.js';
export { type Permission, type RebalanceSteering, type RevokedPermission } from './types.js';
export { KvsError } from '../runtime/kvs-error.js';
export { type LogRow, type Member, MemberState, type View } from '../core/view/view.js';
