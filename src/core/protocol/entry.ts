import type { Code } from '../common/codes.js';
import type { Ballot, BucketId, ClientId, Key, Sequence, Version } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import { NO_RECORDS, sizeOf, type StoredRecord, type Draft } from '../common/operation.js';
import type { Revision } from '../common/ordered.js';

/** The numbers are those of `EntryKind` on the wire and on the disk. */
export const EntryKind = {
  Set: 1,
  Delete: 2,
  Intent: 3,
  Resolve: 4,
  Decision: 5,
  /** Drops confirmed decisions. The key of each of its writes is the name of a group. */
  Forget: 6,
  /** Changes nothing: every replica digests a range of its records as they are here. */
  Digest: 7,
  /**
   * A decision to commit, which also applies the writes of this bucket. If no other bucket takes
   * part, it may also be a refusal.
   */
  Commit: 8,
  /** Last entry of a log that buckets share. Each bucket continues with its own log. */
  End: 9,
  /**
   * Changes no record. A new primary logs it first, so that the ballot of the last entry shows
   * which of two logs is more complete (Raft, §5.4). Later ones record the time (`LogClock`), by
   * which results of silent clients are dropped.
   */
  Begin: 10,
  /** The primary may propose learners to the view leader from here on, in this bucket epoch. */
  Propose: 11,
  /** A set that an add made. Its value is the sum, which retries of the add get as their answer. */
  Add: 12,
} as const;

export type EntryKind = (typeof EntryKind)[keyof typeof EntryKind];

/** The request of an entry that no client has asked for. */
export const NO_REQUEST = { client: '', clientSequence: 0, resolvedBelow: 0 };

/** One key's change inside a transaction; `value` null deletes. */
export interface EntryWrite {
  readonly key: Key;
  readonly value: Uint8Array | null;
}

/** What an intent, resolve, decision, forget or commit carries beside its (client, number). */
export interface TransactionBody {
  readonly coordinatorBucket: BucketId;
  /** Buckets that take part; set for an intent, a decision and a commit. */
  readonly participants: readonly BucketId[];
  /** Writes that an intent prepares, or that a commit applies in its own bucket. */
  readonly writes: readonly EntryWrite[];
  /** Outcome; set for a resolve, a decision and a commit. For a group: a member commits. */
  readonly commit: boolean;
  /** Reason of a decision or commit that aborts, for people. */
  readonly detail: string;
  /** Answer to a commit that aborts; absent in all other entries. */
  readonly refusal?: Code;
  /** Set for the intent, the decision and the resolve of a two-phase commit. */
  readonly group?: GroupBody;
  /** Set for a commit in one log that has adds: their sums. */
  readonly sums?: readonly number[];
}

/** One transaction of a group. It has the same index in all entries and messages of the group. */
export interface GroupMember {
  readonly client: ClientId;
  readonly clientSequence: number;
  readonly resolvedBelow: number;
  /** Bucket of its first key, with which its result moves to other logs. */
  readonly home: BucketId;
  /** Number of its writes in the entry or message. They follow those of the previous member. */
  readonly writes: number;
  /** Number of existing keys that it deletes: in an intent those of the log, in a decision all. */
  readonly deleted: number;
  /** Set if it has adds: their sums, in an intent those of the log, in a decision all. */
  readonly sums?: readonly number[];
  /** Set in an intent if it has checks: their keys, which are locked and not written. */
  readonly checked?: readonly Key[];
}

export interface GroupBody {
  readonly name: string;
  /** Empty in a resolve, because the intent has them. */
  readonly members: readonly GroupMember[];
  /** Version of each member; 0 or absent if it does not commit. Empty in an intent. */
  readonly versions: readonly Version[];
}

const NO_MEMBERS: readonly GroupMember[] = [];
/** Most bytes of an encoded member without its lists, and of a version or a sum. */
export const MEMBER_BYTES = 48;
const NUMBER_BYTES = 8;

export function membersOf({ transaction }: Entry): readonly GroupMember[] {
  return transaction?.group?.members ?? NO_MEMBERS;
}

export function hasAddsOrChecks(member: GroupMember): boolean {
  return (member.sums ?? member.checked) !== undefined;
}

/** True if the entry has fields that need `STEPS_PROTOCOL`. */
export function hasSteps(entry: Entry): boolean {
  return entry.transaction?.sums !== undefined || membersOf(entry).some(hasAddsOrChecks);
}

/** Returns the writes of each member. */
export function byMember<T>(members: readonly GroupMember[], writes: readonly T[]): T[][] {
  let end = 0;
  return members.map((member) => writes.slice(end, (end += member.writes)));
}

export interface CommittedWrite extends EntryWrite {
  readonly version: Version;
}

/**
 * Returns the writes of a commit, or those of an intent that `versions` commit, oldest first.
 * Several members of a group may write the same key.
 */
export function committedWrites(
  entry: Entry,
  versions = entry.transaction?.group?.versions ?? [],
): CommittedWrite[] {
  const { writes = [], group } = entry.transaction ?? {};
  const committed: CommittedWrite[] = [];
  for (const [at, own] of (group ? byMember(group.members, writes) : [writes]).entries()) {
    const version = group ? (versions[at] ?? 0) : entry.version;
    if (version > 0) for (const { key, value } of own) committed.push({ key, value, version });
  }
  return committed;
}

/** The keys that a digest entry names. Replicas read only their first part: see `Scrub`. */
export interface DigestedRange {
  /** A bucket or causal store of the group that is checked. */
  readonly storeId: BucketId;
  readonly start: Key;
  /** Not included; '' is after all keys. */
  readonly end: Key;
}

/**
 * One entry of a replicated log. It states effects, never conditions, so that replay needs no
 * decisions. One class with a fixed shape, since every write makes one.
 */
export class Entry {
  readonly kind: EntryKind;
  readonly sequence: Sequence;
  /** The ballot under which the entry was first logged; kept when it is prepared again. */
  readonly ballot: Ballot;
  readonly version: Version;
  /**
   * For a delete, and the set of an expire, the version that it replaces; 0 for an absent key.
   * For other sets, it is found when the entry is applied: see `ReplicaState.previousOf`.
   */
  readonly previous: Version;
  /** Revision of the ordered namespace, with which a retry finds its answer. */
  readonly revision: Revision;
  /** Number of existing hashed keys that a commit within one log deletes. */
  readonly deleted: number;
  /** For a resolve, the sequence of the intent, which has the writes. */
  readonly intent: Sequence;
  /** Null unless the entry is a digest. */
  readonly digested: DigestedRange | null;
  /** Clock of the log (`LogClock`), by which leases and retries age. */
  readonly atMs: number;
  readonly client: ClientId;
  readonly clientSequence: number;
  readonly resolvedBelow: number;
  readonly key: Key;
  readonly value: Uint8Array | null;
  readonly transaction: TransactionBody | null;
  /** Records that the writes replace, without expiry times: see `ReplacedValues`. */
  readonly replaced: readonly StoredRecord[];

  private constructor(kind: EntryKind, sequence: Sequence, ballot: Ballot) {
    this.kind = kind;
    this.sequence = sequence;
    this.ballot = ballot;
    this.version = 0;
    this.previous = 0;
    this.revision = 0;
    this.deleted = 0;
    this.intent = 0;
    this.digested = null;
    this.atMs = 0;
    this.client = '';
    this.clientSequence = 0;
    this.resolvedBelow = 0;
    this.key = '';
    this.value = null;
    this.transaction = null;
    this.replaced = NO_RECORDS;
  }

  /** Returns an entry whose other fields are empty, for the caller to assign. */
  static draft(kind: EntryKind, sequence: Sequence, ballot: Ballot): Draft<Entry> {
    return new Entry(kind, sequence, ballot);
  }

  /** Like `draft`, outside of hot paths. Fields that are left out are empty. */
  static of(fields: Pick<Entry, 'kind' | 'sequence' | 'ballot'> & Partial<Entry>): Entry {
    return Object.assign(new Entry(fields.kind, fields.sequence, fields.ballot), fields);
  }
}

/** Fields that only some kinds of entries have. */
export type EntryDetails = Partial<
  Pick<Entry, 'previous' | 'revision' | 'deleted' | 'intent' | 'digested'>
>;

/** True for the entry of a delete or expire of a hashed key that existed. */
export function hasFound({ previous }: Entry): boolean {
  return previous > 0;
}

/** Approximate size of an entry in a message: the bytes of its values and keys. */
export function entryBytes({ key, value, transaction, replaced }: Entry): number {
  const bytes = key.length + (value?.length ?? 0) + (replaced.length > 0 ? sizeOf(replaced) : 0);
  if (transaction === null) return bytes;
  const { writes, group, sums } = transaction;
  const numbers = (sums?.length ?? 0) + (group?.versions.length ?? 0);
  const members = group?.members.reduce((sum, member) => sum + memberBytes(member), 0) ?? 0;
  return bytes + sizeOf(writes) + NUMBER_BYTES * numbers + members;
}

function memberBytes({ sums, checked }: GroupMember): number {
  const keys = checked?.reduce((sum, key) => sum + NUMBER_BYTES + key.length, 0) ?? 0;
  return MEMBER_BYTES + NUMBER_BYTES * (sums?.length ?? 0) + keys;
}

/** Bytes of the keys and values that the entries store. Deletes count as 0. */
export function addedBytes(entries: readonly Entry[]): number {
  const writes = entries.flatMap((entry) => entry.transaction?.writes ?? [entry]);
  return sizeOf(writes.filter(({ value }) => value !== null));
}

/** Most bytes that the encoding adds to the key and the value of a write or a replaced record. */
const FRAMING_BYTES = 24;

/** Thrown instead of logging an entry that no message could carry to the other replicas. */
export class EntryTooLarge extends Error {
  override readonly name = 'EntryTooLarge';
}

/** Throws EntryTooLarge, because an entry that cannot be replicated would stop its log (R1). */
export function checkSize(entry: Entry): void {
  const rows = (entry.transaction?.writes.length ?? 0) + entry.replaced.length;
  const bytes = entryBytes(entry) + FRAMING_BYTES * rows;
  if (bytes <= LIMITS.entryBytes) return;
  throw new EntryTooLarge(
    `the request is too large to replicate: it needs ${bytes} bytes, and the limit is ` +
      `${LIMITS.entryBytes}; no key was changed; split the request`,
  );
}

/** Copies a decision without its writes and members, to be kept after these were applied. */
export function withoutWrites(entry: Entry): Entry {
  const { transaction } = entry;
  const draft = Entry.draft(entry.kind, entry.sequence, entry.ballot);
  draft.version = entry.version;
  draft.atMs = entry.atMs;
  const group = transaction?.group && { group: { ...transaction.group, members: NO_MEMBERS } };
  draft.transaction = transaction && { ...transaction, writes: [], ...group };
  return draft;
}
