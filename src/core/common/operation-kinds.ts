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
const Kind = OperationKind;
const BOTH = ['ordered', 'causal'] as const;

/** A kind without a row does not compile. */
export const TRAITS: Readonly<Record<OperationKind, Traits>> = {
  [Kind.Get]: row('get', 'read', 'key', BOTH, After | Queued),
  [Kind.ConfirmedGet]: row('get', 'read', 'key', ['ordered'], 0),
  [Kind.GetR]: row('getr', 'read', 'keys', [], Reads),
  [Kind.ScanLog]: row('scan', 'read', 'log', ['causal'], 0),
  [Kind.Count]: row('count', 'read', 'log', ['causal'], End),
  [Kind.Follow]: row('watch', 'read', 'bucket', [], Ordered),
  [Kind.Snapshot]: row('other', 'read', 'log', ['causal'], Snapshot),
  [Kind.OrderedRead]: row('other', 'read', 'space', ['ordered'], Ordered),
  [Kind.Set]: row('set', 'write', 'key', BOTH, After | Value | Ttl),
  [Kind.Delete]: row('delete', 'write', 'key', BOTH, After),
  [Kind.Add]: row('add', 'write', 'key', [], After | Value | Ttl),
  [Kind.Expire]: row('expire', 'write', 'key', [], After | Ttl),
  // Its lock is the only key of an ordered namespace.
  [Kind.SetR]: row('setr', 'write', 'keys', ['ordered'], After | Writes | Queued),
  [Kind.Clear]: row('clear', 'write', 'log', [], After | End),
  [Kind.OrderedWrite]: row('other', 'write', 'space', ['ordered'], After | Ordered),
};

function row(
  label: Label,
  access: Traits['access'],
  target: Traits['target'],
  alsoIn: Traits['alsoIn'],
  parts: number,
): Traits {
  return { label, access, target, alsoIn, parts };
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
