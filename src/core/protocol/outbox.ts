import type { CausalChange } from './causal-change.js';
import { type Entry, hasSteps } from './entry.js';
import type { EntryRun } from './entry-run.js';
import type { BucketId, Key, LogId, Ordinal, Sequence, Version } from '../common/ids.js';
import type { ReplicaMeta, LeaderMessage, PeerMessage } from './messages.js';
import type { Operation, Result, StoredRecord } from '../common/operation.js';
import type { KeyRange, LeaseId, Revision } from '../common/ordered.js';
import type { View, ViewDelta } from '../view/view.js';

/**
 * One record of a server's log. Everything durable goes through this one log, in this order:
 * - entries: entries of a replicated log; they replace any logged tail from the first one on
 * - cut: entries of the replicated log after `sequence` are void
 * - installed: the log continues from the snapshot `meta`, as a partial copy; its earlier entries
 *   are void
 * - received: the new `ReplicaState.received` of a partial copy
 * - copied: the partial copy is complete, and its records are durable in the state store
 * - dropped: the log is not held here any more, and the records of these buckets are deleted
 * - regrouped: split or merged logs continue in new ones, which have all of their buckets
 * - causal: a change of the bucket's causal store
 * - unread: a read that a release waits for has become due, or has finished
 * - view, viewDelta: this view is to be adopted
 */
export type LogRecord =
  | {
      readonly type: 'entries';
      readonly log: LogId;
      readonly run: EntryRun;
      /** Commit point when they were logged. */
      readonly commitPoint: Sequence;
    }
  | { readonly type: 'cut'; readonly log: LogId; readonly sequence: Sequence }
  | { readonly type: 'committed'; readonly log: LogId; readonly sequence: Sequence }
  | { readonly type: 'installed'; readonly log: LogId; readonly meta: ReplicaMeta }
  | ({ readonly type: 'received'; readonly log: LogId } & RecordCounts)
  | { readonly type: 'copied'; readonly log: LogId }
  | { readonly type: 'dropped'; readonly log: LogId; readonly buckets: readonly BucketId[] }
  | {
      readonly type: 'regrouped';
      readonly former: readonly LogId[];
      readonly successors: readonly Successor[];
    }
  | { readonly type: 'causal'; readonly bucket: BucketId; readonly change: CausalChange }
  | ({ readonly type: 'unread' } & Unread)
  | { readonly type: 'view'; readonly view: View }
  /** Follows the latest earlier view in the log or in the checkpoint. */
  | { readonly type: 'viewDelta'; readonly delta: ViewDelta };

/** True if the record has a form that needs `STEPS_PROTOCOL`. */
export function storesSteps(record: LogRecord): boolean {
  if (record.type !== 'installed') {
    return record.type === 'entries' && record.run.entries.some(hasSteps);
  }
  const { intents, dedup } = record.meta;
  const hasSums = dedup.some(({ results }) => results.some(([, { sums }]) => sums !== undefined));
  return hasSums || intents.some(hasSteps);
}

/** Records that a server has to read before it releases the copy of another one (M2). */
export interface Unread {
  /** Buckets and causal stores. */
  readonly storeIds: readonly BucketId[];
  /** pass: they must be read · backfill: a backfill may do that instead · none: they are read */
  readonly due: 'pass' | 'backfill' | 'none';
}

/** The read that is due for each bucket and causal store. */
export type DueReads = ReadonlyMap<BucketId, Unread['due']>;

/** Most damaged records that a digest names: the first ones in the order of keys. */
export const MOST_DAMAGED = 16_384;

/**
 * Why records are digested. Only the digests of a `scrub` depend on their content.
 * - scrub: replicas are compared, and damage is found
 * - search: further damage is found near a damaged record
 * - release: a view change waits, so the read has no pauses; lost causal records count as damaged
 * - recount: the store corrects its counts; otherwise a wrong number of records is damage
 */
export type DigestPurpose = 'scrub' | 'search' | 'release' | 'recount';

/**
 * Selects the first part of a range. The part ends with the record that reaches `records` or
 * `bytes`, so at the same key on equal replicas, unless its time is over before.
 *
 * Parts with the same purpose that follow each other without a gap, from the first key to the last
 * one, are a *pass*. At its end the store checks the number of records.
 */
export interface DigestOptions extends KeyRange {
  readonly purpose: DigestPurpose;
  readonly records: number;
  readonly bytes: number;
  /** The store begins no further read after this time, because it keeps old rows meanwhile. */
  readonly ms: number;
}

/** What the store has found in the first part of a range. */
export interface Digested {
  /** One for each bucket, which is equal for equal records; '' if it is damaged. */
  readonly digests: readonly string[];
  /** End of the part. It is after the start. */
  readonly end: Key;
  /** Number of records in the part. */
  readonly records: number;
  readonly damage?: readonly DamagedBucket[];
}

/** A log that continues from split or merged ones. */
export interface Successor {
  readonly log: LogId;
  readonly buckets: readonly BucketId[];
}

/** A fault in the stored data, which must be reported to people (D7). */
export interface Alarm {
  /**
   * damaged: a record failed its checksum · lost: no replica has a copy of it · repaired: the
   * bucket has no damage any more · differs: two replicas hold different records · agrees: they are
   * equal again
   */
  readonly kind: 'damaged' | 'lost' | 'repaired' | 'differs' | 'agrees';
  readonly bucket: BucketId;
  readonly server: Ordinal;
  /** Position in the log at which the replicas were compared; otherwise 0. */
  readonly sequence: Sequence;
  readonly detail: string;
  /** The record that is lost. */
  readonly key?: Key;
}

/** A deletion of keys that no request names. */
export interface IndirectDeletion {
  readonly cause: 'DeleteRange' | 'RevokeLease' | 'ExpireLease';
  /** The user of the request, or the owner of an expired lease. */
  readonly user: string;
  /** Keys as they are stored. */
  readonly keys: readonly Key[];
  readonly revision: Revision;
  /** 0 for a range. */
  readonly lease: LeaseId;
  /** True if an earlier entry has decided it, and the permissions of that time apply. */
  readonly isSwept?: boolean;
}

/** Thrown by a state store that finds a record of the bucket damaged (D7). */
export class DamagedBucket extends Error {
  override readonly name = 'DamagedBucket';
  constructor(
    readonly bucket: BucketId,
    message: string,
    /** Key of the record; absent if it is unknown. */
    readonly key?: Key,
  ) {
    super(message);
  }
}

/**
 * The state of a damaged record. replaced: it can be read or written again · repairing: other
 * replicas are asked for it · lost: none has it
 */
export type Outlook = 'replaced' | 'repairing' | 'lost';

/**
 * Stands for a damaged record in a page. A store that is given one treats the key as damaged, and
 * keeps the fingerprint: see `StateStore.fingerprint`.
 */
export function damageMark(key: Key, fingerprint = 0): StoredRecord {
  const bytes = fingerprint === 0 ? [] : [24, 16, 8, 0].map((shift) => fingerprint >>> shift);
  return { key, value: Uint8Array.from(bytes), version: 0 };
}

/** Most bytes in the value of a `damageMark`. */
export const MARK_BYTES = 4;

export function isDamageMark({ version, value }: StoredRecord): boolean {
  return version === 0 && value.length <= MARK_BYTES;
}

export function fingerprintIn(mark: StoredRecord): number {
  return mark.value.reduce((sum, byte) => 256 * sum + byte, 0);
}

/** Selects a page of the records with keys in a range. */
export interface PageRequest extends KeyRange {
  /** Buckets that are read in one key order: either strong ones, or causal stores. */
  readonly buckets: readonly BucketId[];
  readonly isReverse?: boolean;
  /** True if only the heads of the values are needed (`headOfValue`). The rest may be missing. */
  readonly isHead?: boolean;
  /** Most records of the page, at least 1. */
  readonly records: number;
  /** The page ends with the record that reaches this size of keys and values, at the latest. */
  readonly bytes: number;
  /**
   * The page may end, even without a record, after passing this number of stored rows. If this is
   * set, a page may also end at a deleted key, after many others.
   */
  readonly rows?: number;
  /** True if the page may show the records of a later instant than that of the request. */
  readonly mayWait?: boolean;
  /** True for a pass over all records, most of which must come from the disk. */
  readonly isBulk?: boolean;
  /**
   * True: the page has a `damageMark` for each damaged record. Otherwise it may end before such a
   * record, or the scan fails.
   */
  readonly passesDamage?: boolean;
  /**
   * True if a forward page that passes damage may have `rows`. Its `records` are then in no order,
   * and it may have more than `records` of both.
   */
  readonly isRaw?: boolean;
}

/** Longer values of a `ScanPage` have their own memory. */
const SHARED_BYTES = 4096;

/** Returns a record or version whose value does not keep its whole `ScanPage` in memory. */
export function detached<T extends { readonly value: Uint8Array | null }>(one: T): T {
  const length = one.value?.length ?? 0;
  return length === 0 || length > SHARED_BYTES
    ? one
    : { ...one, value: new Uint8Array(one.value!) };
}

/** Records in the order of a scan. `more`: there may be records after the last one. */
export interface ScanPage {
  /** Short values share their memory. To keep a few of them for long, use `detached`. */
  readonly records: readonly StoredRecord[];
  readonly more: boolean;
  /** Set if the page ends after its last record: it has all records up to and with this key. */
  readonly passed?: Key;
  /** One for each `damageMark`; absent if there is none. */
  readonly damage?: readonly DamagedBucket[];
  /** Further records as they are stored, which may be damaged: see `ServerStore.recordsIn`. */
  readonly rows?: { readonly bytes: Uint8Array; readonly count: number };
}

/** A record that another server has sent. */
export interface CopiedRecord extends StoredRecord {
  readonly bucket: BucketId;
  /** The length of `value`, which may be costly to get. */
  readonly valueBytes: number;
}

export function copiedRecord(
  bucket: BucketId,
  { key, value, version }: StoredRecord,
): CopiedRecord {
  return { bucket, key, value, version, valueBytes: value.length };
}

/** Returns the end of the part of `range` that a forward page covers. */
export function endOfPage({ records, more, passed }: ScanPage, range: KeyRange): Key {
  return more ? `${passed ?? records.at(-1)!.key}\0` : range.end;
}

/** Selects a page of the part of a kept snapshot that has `bucket`, with all its buckets. */
export interface KeptPageRequest extends Omit<PageRequest, 'buckets' | 'isReverse' | 'isHead'> {
  readonly snapshot: string;
  readonly bucket: BucketId;
  /** Keys of that bucket, which are read in this order instead of the range, unless it is empty. */
  readonly keys: readonly Key[];
}

/** A write that a snapshot has, and the state store does not have yet. */
export interface KeptWrite {
  readonly key: Key;
  readonly bucket: BucketId;
  /** Null: the key has no record any more. */
  readonly record: StoredRecord | null;
}

/** A record that is about to be read. `isHead`: see `PageRequest`; a write needs only that. */
export interface NeededRow {
  readonly bucket: BucketId;
  readonly key: Key;
  readonly isHead: boolean;
}

/** A fetch begins no further read after values of this size, which no answer exceeds. */
export const FETCH_BYTES = 4 * 1024 * 1024;

/** Completion of asynchronous work that the server machine requested. */
export type Completion =
  /** Answer to `scan`. It has a record or `passed` if there may be `more`. */
  | ({ readonly type: 'scanned'; readonly token: number } & ScanPage)
  /** Answer to `scan`: the snapshot is not kept any more. */
  | { readonly type: 'released'; readonly token: number }
  /** Answer to `fetch`. */
  | { readonly type: 'fetched'; readonly token: number }
  /** Answer to `writeBack`. */
  | { readonly type: 'writtenBack'; readonly token: number }
  /** Answer to `readLog`: durable entries from `from` on; null if they are not kept any more. */
  | {
      readonly type: 'logRead';
      readonly token: number;
      readonly entries: readonly Entry[] | null;
    }
  /** Answer to `digest`. */
  | ({ readonly type: 'digested'; readonly token: number } & Digested)
  /** Instead of any other answer: a record failed its checksum. */
  | {
      readonly type: 'damaged';
      readonly token: number;
      readonly error: DamagedBucket;
    };

/**
 * Takes the effects of a server machine. The driver carries them out in this order: `send`,
 * `answer` and `toLeader` at once; `persist` in one durable group; `sendAfter` when that group and
 * all before it are durable (a crash before that must not have promised anything).
 */
export interface Outbox {
  send(to: Ordinal, message: PeerMessage): void;
  persist(record: LogRecord): void;
  /** Sends when everything persisted so far is durable. `to` may be the machine itself. */
  sendAfter(to: Ordinal, message: PeerMessage | SelfMessage): void;
  toLeader(message: LeaderMessage): void;
  /**
   * Copies the value, which is only valid until the next write to the store. Ignores all but the
   * first answer to a request: one that lost its permission is answered while it still waits.
   */
  answer(request: number, result: Result): void;
  /**
   * Sends the operation to another server, and its result to `onForwarded`. If the result is lost,
   * the operation goes to `submitAgain`. The machine's own requests are below 0.
   */
  forward(to: Ordinal, request: number, operation: Operation): void;
  /**
   * Reads a page as it is at the call. The store passes the records of all buckets here, up to the
   * last key of the page or to the end of the range. So read buckets together, and name the end.
   */
  scan(token: number, request: PageRequest | KeptPageRequest): void;
  /**
   * Tries to take rows into the store's memory, in this order and up to `FETCH_BYTES`. It changes
   * the result of no read, and leaves damage to the next one.
   */
  fetch(token: number, rows: readonly NeededRow[], isUrgent: boolean): void;
  /**
   * Keeps these buckets as they are at the call, with `writes`, as a part of a snapshot, for a
   * limited time. Ignores a part that it has, because the request may be a late copy.
   */
  keep(snapshot: string, buckets: readonly BucketId[], writes: readonly KeptWrite[]): void;
  release(snapshot: string): void;
  /** Makes all earlier writes to the state store durable. */
  writeBack(token: number): void;
  /**
   * Reads entries of a log that is held here, or, if `isFormer`, committed entries of one that was
   * held before.
   */
  readLog(token: number, log: LogId, from: Sequence, limitBytes: number, isFormer?: boolean): void;
  /** Digests the keys, versions and values of these buckets, as they are at the call. */
  digest(token: number, buckets: readonly BucketId[], options: DigestOptions): void;
  alarm(alarm: Alarm): void;
  /** Reports deleted keys for the audit log, when their entry is logged. */
  deleted(deletion: IndirectDeletion): void;
  /** Flushes a batch of inputs after `ms`, even if it is empty. */
  flushIn(ms: number): void;
}

/** Messages that a machine sends to itself when its persisted records are durable. */
export type SelfMessage =
  | { readonly type: 'adopt'; readonly view: View }
  | { readonly type: 'gaveUp'; readonly log: LogId }
  | { readonly type: 'installed'; readonly log: LogId; readonly transfer: number }
  | { readonly type: 'beat' }
  | { readonly type: 'causalDurable'; readonly number: number }
  | { readonly type: 'causalDropped'; readonly bucket: BucketId }
  | {
      readonly type: 'logged';
      readonly log: LogId;
      readonly ballot: number;
      readonly upTo: Sequence;
    };

/** Most records of one hint, since they have to stay in the processor's caches until their use. */
export const PREFETCHED = 256;

/**
 * The committed records of all buckets held here. Reads are synchronous. Writes may reach the disk
 * late, because the log replays them after a crash.
 */
export interface StateStore {
  /** True while rows that are not in memory should be fetched before their use: see `Fetches`. */
  readonly isSlow: boolean;
  /** True shortly after the start of a large store. Passes over its records wait meanwhile. */
  readonly isStarting: boolean;
  /** Takes a row into memory if the disk is fast. Returns false if it is cold: it needs a fetch. */
  warm(row: NeededRow): boolean;
  /** Returns the record, which later writes do not change. Throws DamagedBucket. */
  get(bucket: BucketId, key: Key): StoredRecord | undefined;
  /**
   * Like `get`, but the value is only valid until the next write to the store, or the next read of
   * a record that is not in memory. `isHead`: see `PageRequest`.
   */
  peek(bucket: BucketId, key: Key, isHead?: boolean): StoredRecord | undefined;
  /**
   * Copies the record. Returns the version that it replaces; 0: there was none, or a damaged one.
   */
  put(bucket: BucketId, record: StoredRecord): Version;
  /**
   * Adds the value to that of the record, if there is one. Does nothing to a record that has this
   * version or a later one. Throws DamagedBucket, and leaves the damaged record as it is.
   */
  append(bucket: BucketId, record: StoredRecord): void;
  remove(bucket: BucketId, key: Key): void;
  /**
   * Returns a checksum (32 bits) of the record as it was written, which is equal on all servers.
   * Most damage leaves it, so it proves that an old copy has the present record. 0: unknown.
   */
  fingerprint(bucket: BucketId, key: Key): number;
  /** Returns the fingerprint that this record would have. */
  fingerprintOf(bucket: BucketId, record: StoredRecord): number;
  /** Deletes every record of the bucket. */
  clear(bucket: BucketId): void;
  /** Records held and their size (key and value bytes), exact at every moment. */
  counts(bucket: BucketId): RecordCounts;
  /** The part of `counts` that a namespace has. Its `records` are only those with `isUserKey`. */
  countsIn(bucket: BucketId, namespace: number): RecordCounts;
  /** Hints that these records, at most `PREFETCHED`, are needed soon. Changes nothing. */
  prefetch(needed: readonly { readonly key: Key }[]): void;
}

/** The store of a running server, which also receives copies. */
export interface ServerStore extends StateStore {
  /** Announces `load`s into these buckets, which have no records. Changes no record. */
  beginCopy(buckets: readonly BucketId[]): void;
  /** Announces that no `load`s follow. A `clear` does that, too. */
  endCopy(buckets: readonly BucketId[]): void;
  /** Decodes the `rows` of a page. Returns null unless all of them are intact. */
  recordsIn(rows: Uint8Array): readonly CopiedRecord[] | null;
  /**
   * Has the effect of a `put` of each strong record. It is far cheaper for small records of new
   * keys after `beginCopy`, if the keys of one `copy` ascend. Returns the number of such records.
   */
  load(copy: number, records: readonly CopiedRecord[]): number;
}

/** The part of a store that applies entries. */
export type RecordWriter = Pick<StateStore, 'put' | 'append' | 'remove'>;

export interface RecordCounts {
  readonly records: number;
  readonly bytes: number;
}
