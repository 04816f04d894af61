import type { Key } from '../common/ids.js';
import {
  type ConditionalWrite,
  isAdd,
  isAddOrCheck,
  isCheck,
  type StoredRecord,
  withoutChecks,
} from '../common/operation.js';
import { type EntryWrite, type GroupMember, hasAddsOrChecks } from '../protocol/entry.js';
import type { MemberRefusal } from '../protocol/messages.js';
import type { ServedLog } from './served-log.js';

export type Locked = Pick<EntryWrite, 'key'>;

/** A log's verdict on each transaction of a vote request. */
export class Judgement {
  readonly members: GroupMember[] = [];
  /** The writes of the accepted transactions only. */
  readonly writes: EntryWrite[] = [];
  /** By the index of a member with adds or checks: what the log stores for it. */
  stored: Map<number, readonly EntryWrite[]> | undefined;
  /** See `Counters`. */
  counters: Map<Key, StoredRecord> | undefined;

  constructor(readonly refusals: MemberRefusal[] = []) {}

  /**
   * Accepts the steps of the last member. `defers`: plain writes get their stored form at the
   * decision. If this throws DamagedBucket, nothing is added.
   */
  accept(steps: readonly ConditionalWrite[], records: ServedLog['records'], defers: boolean): void {
    const isPlain = !steps.some(isAddOrCheck);
    const changes = withoutChecks(steps);
    const deleted = records.deletedBy(changes);
    const stored = defers && isPlain ? changes : records.stored(changes, this.counters);
    for (const write of stored) this.writes.push(write);
    const at = this.members.length - 1;
    const member = named(this.members[at]!, stored.length, deleted);
    this.members[at] = member;
    if (isPlain) return;
    const sums = records.sumsIn(changes, stored);
    const checked = steps.filter(isCheck).map(({ key }) => key);
    this.members[at] = { ...member, ...(sums && { sums }), ...(checked.length > 0 && { checked }) };
    (this.stored ??= new Map()).set(at, stored);
    for (const [place, { key, value }] of stored.entries()) {
      if (!isAdd(changes[place]!)) continue;
      (this.counters ??= new Map()).set(key, { key, value: value!, version: 0 });
    }
  }
}

/** Returns the keys that a group locks in a log: those that it writes or checks there. */
export function withChecked(
  writes: readonly EntryWrite[],
  members: readonly GroupMember[],
): readonly Locked[] {
  if (!members.some(hasAddsOrChecks)) return writes;
  return [...writes, ...members.flatMap(({ checked = [] }) => checked.map((key) => ({ key })))];
}

/** Returns a member without its sums and its checked keys. */
export function named(member: GroupMember, writes = 0, deleted = 0): GroupMember {
  const { client, clientSequence, resolvedBelow, home } = member;
  return { client, clientSequence, resolvedBelow, home, writes, deleted };
}
