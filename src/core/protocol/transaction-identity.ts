/**
 * A client may give the same id and number to different requests, and a retry may be in another
 * group. So locks, intents and decisions go by the name of the group, which is never used again.
 */
import { murmur3 } from '../common/hash.js';
import type { BucketId } from '../common/ids.js';
import { type Entry, EntryKind } from './entry.js';
import type { TransactionId } from './messages.js';

/** Returns the name under which a retry finds a transaction that is under way. */
export function transactionName(id: TransactionId, home: BucketId): string {
  return `${id.clientSequence}:${home}:${id.client}`;
}

/** Returns the name of the group that an entry belongs to, or ''. */
export function nameIn(entry: Entry): string {
  return entry.transaction?.group?.name ?? '';
}

/** True if the entry decides a two-phase commit. */
export function isDecision({ kind, transaction }: Entry): boolean {
  if (kind !== EntryKind.Commit) return kind === EntryKind.Decision;
  return transaction?.group !== undefined;
}

/** Returns the hash by which a result names the group that decided it, from 1 to 2³⁰. */
export function fingerprintOf(group: string): number {
  return (murmur3(group) >>> 2) + 1;
}
