/**
 * A client may give the same id and number to different requests, so these do not identify a
 * transaction. Its *name* also has the bucket of its coordinator, whose log decides each name once.
 * Its *fingerprint* tells it from one that an earlier primary began under that name.
 */
import { murmur3 } from '../common/hash.js';
import type { BucketId } from '../common/ids.js';
import type { ConditionalWrite } from '../common/operation.js';
import { type Entry, EntryKind } from './entry.js';
import type { TransactionId } from './messages.js';

export function transactionName(id: TransactionId, coordinatorBucket: BucketId): string {
  return `${id.clientSequence}:${coordinatorBucket}:${id.client}`;
}

/** Returns the name of the transaction that an entry belongs to. */
export function nameIn(entry: Entry): string {
  return transactionName(entry, entry.transaction?.coordinatorBucket ?? 0);
}

/** True if the entry decides a two-phase commit. With a lock, it may have one participant. */
export function isDecision({ kind, transaction }: Entry): boolean {
  if (kind !== EntryKind.Commit) return kind === EntryKind.Decision;
  const { coordinatorBucket = 0, participants = [] } = transaction ?? {};
  return participants.some((bucket) => bucket !== coordinatorBucket);
}

const FNV_PRIME = 0x01000193;

/**
 * Returns a hash of the writes of a `setr`, from 1 to 2³² - 1. A client that constructs a collision
 * can only mix its own writes, so the hash need not be cryptographic.
 */
export function fingerprintOf(writes: readonly ConditionalWrite[]): number {
  let hash = 1;
  for (const { key, value, condition, ifVersion, ttlMs = 0 } of writes) {
    hash = murmur3(`${condition} ${ifVersion} ${ttlMs} ${value?.length} ${key}`, hash) | 0;
    if (value === null) continue;
    for (let at = 0; at < value.length; at += 1) hash = Math.imul(hash ^ value[at]!, FNV_PRIME);
  }
  return hash >>> 0 || 1;
}
