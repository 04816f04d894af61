/** The numbers are those of `OperationKind` on the wire. */
export const OperationKind = {
  Get: 1,
  Set: 2,
  Delete: 3,
  SetR: 4,
  ConfirmedGet: 6,
  GetR: 7,
  Count: 8,
  /** A step of a snapshot of the cluster, for a backup. */
  Snapshot: 9,
  /** Adds a whole number to a value that is one. */
  Add: 10,
  /** A read of an ordered namespace, or a write that may be repeated without harm. */
  OrderedRead: 11,
  OrderedWrite: 12,
  /** Reads the changes of a log, for a watch of hashed keys. */
  Follow: 13,
  /** Reads a page of the records of all buckets that share the log of the bucket. */
  ScanLog: 14,
  /** Replaces the time to live of a hashed key, and keeps its value. */
  Expire: 15,
  /** Deletes the first hashed keys of a range, in all buckets that share the log of the bucket. */
  Clear: 16,
} as const;
export type OperationKind = (typeof OperationKind)[keyof typeof OperationKind];

/** The fields of an operation that only some kinds may have, as bits. */
export const Part = {
  Value: 1,
  Ttl: 2,
  After: 4,
  Writes: 8,
  Reads: 16,
  Queued: 32,
  Snapshot: 64,
  End: 128,
  Ordered: 256,
  Ticket: 512,
} as const;

/** Groups of gates, as bits. `operations/admission.ts` has the gates, in their order. */
export const Gate = {
  /** Every kind passes these. */
  Arrival: 1,
  Turn: 2,
  Confirm: 4,
  Open: 8,
  Write: 16,
  Ending: 32,
  Lock: 64,
  Pause: 128,
  Resolved: 256,
  Lease: 512,
} as const;

/** What the rest of kvs needs to know about a kind of operation. */
export interface Traits {
  /** Value of the label `operation` of the metrics. An ordered request has its own. */
  readonly label: Label;
  /** A write gets a request number, and its outcome may be unknown (D4). */
  readonly access: 'read' | 'write';
  /**
   * What it names. `space`: an ordered namespace. `log`: a bucket that stands for all buckets of
   * its log.
   */
  readonly target: 'key' | 'keys' | 'space' | 'bucket' | 'log';
  /** Kinds of namespace, other than hashed ones, whose keys it may name. */
  readonly alsoIn: readonly ('ordered' | 'causal')[];
  /** The bits of `Part` that it may have. */
  readonly parts: number;
  /** The bits of `Gate` that it passes at the primary before it is carried out. */
  readonly gates: number;
}

/** The reads come first, and the writes follow from `set` on. */
export const LABELS = [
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
type Label = (typeof LABELS)[number];

const { Value, Ttl, After, Writes, Reads, Queued, Snapshot, End, Ordered } = Part;
const OfUpdate = Queued | Part.Ticket;
const { Arrival, Turn, Confirm, Write, Lock, Pause, Resolved, Lease } = Gate;
const Kind = OperationKind;
const BOTH = ['ordered', 'causal'] as const;

/** A kind without a row does not compile. */
export const TRAITS = {
  [Kind.Get]: row('get', 'read', 'key', BOTH, After | OfUpdate, Turn | Lock | Lease),
  [Kind.ConfirmedGet]: row('get', 'read', 'key', ['ordered'], 0, Confirm | Lock | Lease),
  [Kind.GetR]: row('getr', 'read', 'keys', [], Reads | OfUpdate, Lock | Lease),
  [Kind.ScanLog]: row('scan', 'read', 'log', ['causal'], 0, Resolved | Lease),
  [Kind.Count]: row('count', 'read', 'log', ['causal'], End, Resolved | Lease),
  [Kind.Follow]: row('watch', 'read', 'bucket', [], Ordered, Lease),
  // These two pass `Lease` later, where their step or request needs it.
  [Kind.Snapshot]: row('other', 'read', 'log', ['causal'], Snapshot, 0),
  [Kind.OrderedRead]: row('other', 'read', 'space', ['ordered'], Ordered | OfUpdate, 0),
  [Kind.Set]: row('set', 'write', 'key', BOTH, After | Value | Ttl, Write | Lock | Pause),
  [Kind.Delete]: row('delete', 'write', 'key', BOTH, After, Write | Lock | Pause),
  [Kind.Add]: row('add', 'write', 'key', [], After | Value | Ttl, Write | Lock | Pause),
  [Kind.Expire]: row('expire', 'write', 'key', [], After | Ttl, Write | Lock | Pause),
  // Its lock is the only key of an ordered namespace. Further gates depend on the logs of its keys.
  [Kind.SetR]: row('setr', 'write', 'keys', ['ordered'], After | Writes | Queued, Write),
  [Kind.Clear]: row('clear', 'write', 'log', [], After | End, Write),
  [Kind.OrderedWrite]: row('other', 'write', 'space', ['ordered'], After | Ordered, Write),
} as const satisfies Record<OperationKind, Traits>;

/** The kinds that read one key. Their validation and their permission need no code. */
export type KeyRead = {
  [K in OperationKind]: (typeof TRAITS)[K] extends { access: 'read'; target: 'key' } ? K : never;
}[OperationKind];

function row<Access extends Traits['access'], Target extends Traits['target']>(
  label: Label,
  access: Access,
  target: Target,
  alsoIn: Traits['alsoIn'],
  parts: number,
  gates: number,
): Traits & { readonly access: Access; readonly target: Target } {
  return { label, access, target, alsoIn, parts, gates: Arrival | gates };
}

/** True if this number from the wire is a kind. The other functions take only those. */
export function isKind(number: number): number is OperationKind {
  return number in TRAITS;
}

export function isRead(kind: OperationKind): boolean {
  return TRAITS[kind].access === 'read';
}

/** True if the operation uses all buckets of the log that has its bucket. */
export function isOfLog(kind: OperationKind): boolean {
  return TRAITS[kind].target === 'log';
}

/** True if the operation names a bucket instead of keys. */
export function isOfBucket(kind: OperationKind): boolean {
  const { target } = TRAITS[kind];
  return target === 'bucket' || target === 'log';
}

/** True if an operation of this kind may have all of these bits of `Part`. */
export function takes(kind: OperationKind, parts: number): boolean {
  return (parts & ~TRAITS[kind].parts) === 0;
}
