import type { Key, Sequence } from '../common/ids.js';
import { type Entry, EntryKind, type EntryWrite } from '../protocol/entry.js';
import { MANY_ROWS } from '../protocol/fetches.js';
import { DamagedBucket, type NeededRow, type RecordWriter } from '../protocol/outbox.js';
import type { Environment } from '../protocol/server-context.js';
import { nameIn } from '../protocol/transaction-identity.js';
import { applyTransaction, isTransaction } from '../records/history-block.js';
import type { LogHostWith } from './replication-context.js';
import type { ReplicaState } from './replica-state.js';

/** A fetch ends with the entry that reaches this number of rows. */
const FETCHED_AT_ONCE = 128;
/** Rows that are written before the speed of the disk is looked at again. */
const WRITTEN_AT_ONCE = 64;

/**
 * Returns the entry up to which the next step may apply the log without waiting for the disk: at
 * most `end`, and the commit point while a fetch is needed. Even a blind write reads the old row.
 */
export function readyUpTo(
  state: ReplicaState,
  end: Sequence,
  host: LogHostWith<'applier'>,
): Sequence {
  let at = state.commitPoint;
  if (at >= end) return at;
  const { prepared } = state;
  for (let rows = 0; !host.store.isSlow;) {
    if (at === end || rows >= WRITTEN_AT_ONCE) return at;
    const entry = prepared.get(++at)!;
    const count = entry.transaction === null ? 1 : writesOf(entry, state).length;
    if (count > MANY_ROWS) addCold(entry, state, host, []);
    rows += count;
  }
  fetchAhead(state, host);
  return Math.max(state.commitPoint, Math.min(end, state.fetchedUpTo));
}

/** Fetches the rows of the next prepared entries. Each entry gets one attempt, so logs advance. */
export function fetchAhead(state: ReplicaState, host: LogHostWith<'applier'>): void {
  if (!host.store.isSlow || state.isFetching) return;
  const rows: NeededRow[] = [];
  let at = Math.max(state.fetchedUpTo, state.commitPoint);
  while (at < state.last && rows.length < FETCHED_AT_ONCE) {
    addCold(state.prepared.get(++at)!, state, host, rows);
    if (rows.length === 0) state.fetchedUpTo = at;
  }
  if (rows.length === 0) return;
  state.isFetching = true;
  host.fetches.urgently(rows, () => {
    state.isFetching = false;
    state.fetchedUpTo = Math.min(at, state.last);
    host.applier.onFetched(state);
  });
}

function addCold(
  entry: Entry,
  state: ReplicaState,
  { store }: Environment,
  rows: NeededRow[],
): void {
  const need = (key: Key, isHead = true): 0 => {
    const row = { bucket: state.bucketOf(key), key, isHead };
    if (!store.warm(row)) rows.push(row);
    return 0;
  };
  const lister: RecordWriter = {
    put: (_, { key }) => need(key),
    append: (_, { key }) => need(key, false),
    remove: (_, key) => need(key),
  };
  try {
    for (const write of writesOf(entry, state)) {
      if (isTransaction(write)) applyTransaction(write, 0, 0, lister);
      else need(write.key);
    }
  } catch (error) {
    // A malformed entry is reported when it is applied.
    if (!(error instanceof DamagedBucket)) throw error;
  }
}

/** An intent counts, because its resolve may be fetched before the intent is applied. */
function writesOf(entry: Entry, { intents }: ReplicaState): readonly EntryWrite[] {
  const { kind } = entry;
  if (kind === EntryKind.Set || kind === EntryKind.Delete || kind === EntryKind.Add) return [entry];
  if (kind === EntryKind.Forget) return [];
  const source = kind === EntryKind.Resolve ? intents.get(nameIn(entry)) : entry;
  return source?.transaction?.writes ?? [];
}
