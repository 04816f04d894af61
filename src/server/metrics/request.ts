import { Code } from '../../core/common/codes.js';
import type { Key, Ordinal } from '../../core/common/ids.js';
import type { Operation } from '../../core/common/operation.js';
import { LABELS, TRAITS } from '../../core/common/operation-kinds.js';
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

export const FIRST_WRITE = LABELS.indexOf('set');
export const OTHER = LABELS.indexOf('other');
export const WATCH = LABELS.indexOf('watch');
const [SCAN, COUNT, TRANSACTION, LEASE] = (['scan', 'count', 'transaction', 'lease'] as const).map(
  (name) => LABELS.indexOf(name),
) as [number, number, number, number];

const BY_KIND = new Uint8Array(256);
for (const [kind, { label }] of Object.entries(TRAITS))
  BY_KIND[Number(kind)] = LABELS.indexOf(label);

/** Returns the place of the operation's name in `LABELS`. */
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
