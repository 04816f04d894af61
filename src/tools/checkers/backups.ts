import type { Key } from '../../core/common/ids.js';
import type { StoredRecord } from '../../core/common/operation.js';
import type { Call, History, Violation } from './history.js';
import { checkTotal } from './transactions.js';

/** The records of a backup, and its place among the calls of the history. */
export interface TakenBackup {
  readonly invoked: number;
  readonly completed: number;
  readonly records: ReadonlyMap<Key, StoredRecord>;
}

interface Bank {
  readonly accounts: readonly Key[];
  readonly total: number;
}

/**
 * B1: checks that a backup has the state of one instant while it was taken. The versions of a key
 * only grow, so they show which of the acknowledged writes it has.
 */
export function checkBackup(history: History, backup: TakenBackup, bank: Bank): Violation[] {
  const { records, invoked, completed } = backup;
  const { accounts, total } = bank;
  const changes = history.calls.flatMap((call) => call.changes);
  const deleted = new Set(changes.filter(({ value }) => value === null).map(({ key }) => key));
  let lastIn: Call | null = null;
  let firstOut: Call | null = null;
  for (const call of history.calls) {
    if (call.isRead || call.outcome !== 'ok') continue;
    const { version } = call.result!;
    const isIn = call.changes.some(({ key }) => (records.get(key)?.version ?? 0) >= version);
    const isOut = call.changes.some(({ key }) => {
      const record = records.get(key);
      if (record !== undefined) return record.version < version;
      return !deleted.has(key);
    });
    if (isIn && isOut) return broken('has a part of a transaction', call);
    if (isIn) lastIn = call;
    if (isOut && call.completed < (firstOut?.completed ?? Infinity)) firstOut = call;
  }
  if (firstOut !== null && firstOut.completed < invoked) {
    return broken('lacks a write that was acknowledged before it', firstOut);
  }
  if (lastIn !== null && lastIn.invoked > completed) {
    return broken('has a write that began after its snapshot', lastIn);
  }
  if (lastIn !== null && firstOut !== null && firstOut.completed < lastIn.invoked) {
    return broken('has a write, but not one that was acknowledged before', lastIn, firstOut);
  }
  const expected = accounts.some((key) => records.has(key)) ? total : 0;
  return checkTotal(accounts, records, expected).map((one) => ({ ...one, promise: 'B1' }));
}

function broken(what: string, ...calls: Call[]): Violation[] {
  const described = calls.map((call) => call.describe()).join(' and ');
  return [{ promise: 'B1', what: `a backup ${what}: ${described}`, keys: calls[0]!.keys }];
}
