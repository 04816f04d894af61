// The kinds of operations that `Coverage` counts. Each table is keyed by a type of the product, so
// a new kind does not compile until it has a row, and then fails the simulator until it succeeds.
import { Code } from '../../core/common/codes.js';
import { ConditionKind, type Operation, type Result } from '../../core/common/operation.js';
import { OperationKind } from '../../core/common/operation-kinds.js';
import type { OrderedRequest, Step } from '../../core/common/ordered.js';
import { SnapshotStep } from '../../core/common/snapshot.js';
import type { Coverage } from './coverage.js';

/** The simulated clients that send a kind. Runs with checkouts have no others. */
export type Senders = 'plain' | 'causal' | 'ordered' | 'watchers' | 'checkouts';

const KINDS = {
  operation: {
    Get: 'plain',
    Set: 'plain',
    Delete: 'plain',
    SetR: 'plain',
    ConfirmedGet: 'plain',
    GetR: 'plain',
    Count: 'plain',
    Snapshot: 'plain',
    Add: 'plain',
    OrderedRead: 'ordered',
    OrderedWrite: 'ordered',
    Follow: 'watchers',
    ScanLog: 'plain',
    Expire: 'plain',
    Clear: 'plain',
  } satisfies Record<keyof typeof OperationKind, Senders>,
  // null: no causal session sends this kind.
  causal: {
    Get: 'causal',
    Set: 'causal',
    Delete: 'causal',
    ScanLog: 'causal',
    Count: 'causal',
    SetR: null,
    ConfirmedGet: null,
    GetR: null,
    Snapshot: null,
    Add: null,
    OrderedRead: null,
    OrderedWrite: null,
    Follow: null,
    Expire: null,
    Clear: null,
  } satisfies Record<keyof typeof OperationKind, 'causal' | null>,
  condition: {
    IfAbsent: 'plain',
    IfVersion: 'plain',
    IfHeld: 'ordered',
    KeepsValue: 'plain',
    // Only the command `restore` sends it.
    IfMissing: null,
    IfNotNegative: 'plain',
    Add: 'checkouts',
    Check: 'checkouts',
  } satisfies Record<Exclude<keyof typeof ConditionKind, 'None'>, Senders | null>,
  snapshot: {
    Prepare: 'plain',
    Take: 'plain',
    Check: 'plain',
    Pause: 'plain',
    Keep: 'plain',
    Read: 'plain',
    Release: 'plain',
  } satisfies Record<keyof typeof SnapshotStep, Senders>,
  request: {
    read: 'ordered',
    transact: 'ordered',
    changes: 'ordered',
    grant: 'ordered',
    renew: 'ordered',
    revoke: 'ordered',
    leases: 'ordered',
    timeToLive: 'ordered',
    compact: 'ordered',
    restore: 'ordered',
    follow: 'watchers',
  } satisfies Record<OrderedRequest['type'], Senders>,
  step: {
    read: 'ordered',
    put: 'ordered',
    expire: 'ordered',
    clear: 'ordered',
    add: 'ordered',
    delete: 'ordered',
    transact: 'ordered',
  } satisfies Record<Step['type'], Senders>,
} as const;

/** Returns the kinds that must succeed in runs with some clients. */
export function kindsSentBy(isPresent: (senders: Senders) => boolean): string[] {
  return Object.entries(KINDS).flatMap(([group, kinds]) =>
    Object.entries(kinds).flatMap(([kind, by]) => (by && isPresent(by) ? `${group} ${kind}` : [])),
  );
}

function namesOf(group: keyof typeof KINDS, numbers: Record<string, number>): Map<number, string> {
  return new Map(Object.entries(numbers).map(([name, number]) => [number, `${group} ${name}`]));
}

const OPERATIONS = namesOf('operation', OperationKind);
const CAUSAL = namesOf('causal', OperationKind);
const CONDITIONS = namesOf('condition', ConditionKind);
const SNAPSHOT_STEPS = namesOf('snapshot', SnapshotStep);

/** Counts the answer to a well-formed operation. */
export function countAnswer(coverage: Coverage, operation: Operation, result: Result): void {
  const { kind, writes, snapshot, ordered } = operation;
  const name = (result.context === null ? OPERATIONS : CAUSAL).get(kind)!;
  if (result.code === Code.Invalid) coverage.refusedAsInvalid(name, result.detail);
  if (result.code !== Code.Ok) return;
  coverage.count(name);
  for (const { condition } of writes ?? [operation]) {
    if (condition !== ConditionKind.None) coverage.count(CONDITIONS.get(condition)!);
  }
  if (snapshot !== null) coverage.count(SNAPSHOT_STEPS.get(snapshot.step)!);
  if (ordered !== null) countRequest(coverage, ordered, result.ordered?.succeeded === true);
}

/** Counts an answered request. `held`: true if the conditions of a transaction held. */
export function countRequest(coverage: Coverage, request: OrderedRequest, held: boolean): void {
  coverage.count(`request ${request.type}`);
  if (request.type !== 'transact') return;
  for (const { type } of held ? request.success : request.failure) coverage.count(`step ${type}`);
}
