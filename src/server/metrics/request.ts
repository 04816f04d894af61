import { Code } from '../../core/common/codes.js';
import type { Key, Ordinal } from '../../core/common/ids.js';
import { type Operation, OperationKind } from '../../core/common/operation.js';
import { namespaceOf } from '../../core/view/namespace.js';
import type { View } from '../../core/view/view.js';
import type { Answers } from '../../transport/streams/operation-sink.js';

/** An operation from its arrival at a server to its answer. */
export class ServedRequest {
  code: Code = Code.Ok;
  /** The server that has the operation now; 0: this one. */
  forwardedTo: Ordinal = 0;
  /** Time spent in each step, ms; null until the request is sampled. */
  steps: Map<string, number> | null = null;
  /** Next in the list of requests that the same input has answered. */
  next: ServedRequest | null = null;

  constructor(
    readonly operation: Operation,
    /** Destination of the answer, with the id under which it expects it. */
    readonly answers: Answers,
    readonly id: number,
    /** Monotonic ms. */
    readonly arrivedMs: number,
    /** False if its sender counts it: the gateway, or the server that forwarded it. */
    readonly isCounted: boolean,
  ) {}
}

/** Values of the label `operation`. The reads come first. */
export const OPERATIONS = [
  'get',
  'getr',
  'scan',
  'count',
  'set',
  'delete',
  'add',
  'expire',
  'setr',
  'clear',
  'transaction',
  'lease',
  'other',
  'watch',
] as const;

type Name = (typeof OPERATIONS)[number];

export const FIRST_WRITE = OPERATIONS.indexOf('set');
export const OTHER = OPERATIONS.indexOf('other');
export const WATCH = OPERATIONS.indexOf('watch');
const [SCAN, COUNT, TRANSACTION, LEASE] = (['scan', 'count', 'transaction', 'lease'] as const).map(
  (name) => OPERATIONS.indexOf(name),
) as [number, number, number, number];

const NAMES: Readonly<Record<OperationKind, Name>> = {
  [OperationKind.Get]: 'get',
  [OperationKind.ConfirmedGet]: 'get',
  [OperationKind.GetR]: 'getr',
  [OperationKind.Scan]: 'scan',
  [OperationKind.ScanLog]: 'scan',
  [OperationKind.Count]: 'count',
  [OperationKind.Set]: 'set',
  [OperationKind.Delete]: 'delete',
  [OperationKind.Add]: 'add',
  [OperationKind.Expire]: 'expire',
  [OperationKind.SetR]: 'setr',
  [OperationKind.Clear]: 'clear',
  [OperationKind.Snapshot]: 'other',
  [OperationKind.OrderedRead]: 'other',
  [OperationKind.OrderedWrite]: 'other',
  [OperationKind.Follow]: 'watch',
};
const BY_KIND = new Uint8Array(256).fill(OTHER);
for (const [kind, name] of Object.entries(NAMES)) BY_KIND[Number(kind)] = OPERATIONS.indexOf(name);

/** Returns the place of the operation's name in `OPERATIONS`. */
export function operationIndex({ kind, ordered }: Operation): number {
  if (ordered === null) return BY_KIND[kind]!;
  if (ordered.type === 'transact') return TRANSACTION;
  if (ordered.type === 'read') return ordered.options.countOnly ? COUNT : SCAN;
  if ('waitMs' in ordered) return WATCH;
  return 'lease' in ordered || 'leases' === ordered.type || 'renew' === ordered.type
    ? LEASE
    : OTHER;
}

/** Returns a stored key in the operation's namespace. That of a scan's first page may be empty. */
export function placeKeyOf({ key, prefix }: Operation): Key {
  return key === '' ? prefix : key;
}

/** Returns the name of the operation's namespace; '' if there is none with its number. */
export function namespaceNameOf(operation: Operation, view: View): string {
  const number = namespaceOf(placeKeyOf(operation));
  return number === 0 ? 'default' : (view.namespaces.get(number)?.name ?? '');
}
