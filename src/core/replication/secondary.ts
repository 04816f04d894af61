import { assert } from '../common/assert.js';
import type { ReplicaState } from './replica-state.js';
import { type Entry, EntryKind } from '../protocol/entry.js';
import { EntryRun } from '../protocol/entry-run.js';
import type { Environment, HostWith } from '../protocol/server-context.js';
import { fetchAhead, readyUpTo } from './entry-rows.js';
import type { LogHostWith } from './replication-context.js';
import { ballotEpoch, type Ordinal, type Sequence } from '../common/ids.js';
import { type Prepare, PrepareAck, RefusedBecause } from '../protocol/messages.js';
import { rowOf } from '../view/log-layout.js';

/**
 * Handles a prepare on a secondary: logs the entries in order and durably, then acknowledges
 * (PacificA §2.3). The check of the previous entry is Raft's (§5.3); because of it a resent or
 * reordered message can never leave a hole or an entry of another history. Committed entries are
 * applied in batches with the next tick, because the primary waits only for the acknowledgement.
 *
 * The caller has checked the sender and the ballot against the view.
 */
export function onPrepare(
  state: ReplicaState,
  from: Ordinal,
  message: Prepare,
  host: LogHostWith<'peers' | 'integrity' | 'applier' | 'running'>,
): void {
  assert(message.ballot >= state.promised, 'a replica never follows an older ballot');
  const row = rowOf(host.running, state.id);
  assert(row?.replicas[0] === from, 'a replica follows only the primary of its view');
  assert(ballotEpoch(message.ballot) >= (row?.epoch ?? 0), 'a replica follows no older epoch');
  if (message.ballot > state.promised) {
    state.promised = message.ballot;
    state.matched = state.commitPoint;
  }
  if (!follows(state, message)) {
    refuse(from, message, state.matched, RefusedBecause.Gap, host);
    return;
  }
  state.followed = message.ballot;
  const { run } = message;
  const end = run?.last ?? message.previousSequence;
  if (run !== null) logRun(state, run, host);
  if (message.settle && state.last > end) settle(state, end, message, host);
  if (end > state.matched) state.matched = end;
  const committed = Math.min(message.commitPoint, state.matched);
  if (committed > state.committed) state.committed = committed;
  // A message without entries is the primary's way to ask how far this replica has applied the log.
  // So committed entries are applied now, before the answer.
  const isLearner = row?.replicas.includes(host.self) === false;
  if (run === null) applyFetched(state, host, isLearner ? LEARNED_AT_ONCE : APPLIED_AT_ONCE);
  fetchAhead(state, host);
  if (state.commitPoint < state.committed) host.applier.applyLater(state);
  acknowledge(state, from, isLearner, host);
}

/**
 * Acknowledges the received entries once they are durable (D2), also if they were duplicates. Two
 * limits slow down the primary: a learner with a backlog acknowledges only what it has applied, and
 * any replica acknowledges at most `MOST_UNFETCHED` entries whose records it still has to read from
 * disk.
 */
export function acknowledge(
  state: ReplicaState,
  primary: Ordinal,
  isLearner: boolean,
  host: Environment,
): void {
  const { id, matched, commitPoint, promised } = state;
  assert(matched <= state.last, 'a replica acknowledges only entries that it holds');
  const fetched = state.isFetching
    ? Math.max(commitPoint, state.fetchedUpTo) + MOST_UNFETCHED
    : Infinity;
  const upTo = isLearner && hasBacklog(state) ? commitPoint : Math.min(matched, fetched);
  host.outbox.sendAfter(primary, new PrepareAck(id, promised, upTo, commitPoint));
}

/** True if a learner has more committed entries to apply than fit into one step. */
export function hasBacklog(state: ReplicaState): boolean {
  return !state.awaitsPage && state.knownCommitted - state.commitPoint > LEARNED_AT_ONCE;
}

export function refuse(
  to: Ordinal,
  message: Prepare,
  have: Sequence,
  reason: RefusedBecause,
  host: HostWith<'peers'>,
): void {
  const { log, ballot } = message;
  const bucketEpoch = rowOf(host.view, log)?.epoch ?? 0;
  host.peers.send(to, { type: 'prepareRefused', log, ballot, bucketEpoch, have, reason });
}

/** Entries applied in one step. Each may replace a record that must be read from the disk. */
export const APPLIED_AT_ONCE = 4096;
/** Entries that a learner applies in one step. With cold caches, each may take 1 ms. */
export const LEARNED_AT_ONCE = 256;

/**
 * Applying an entry may need its record from disk. A replica acknowledges at most this many entries
 * whose records it has not read yet.
 */
const MOST_UNFETCHED = 256;

/** Like `applyCommitted`, but stops at an entry that would wait for the disk. */
export function applyFetched(
  state: ReplicaState,
  host: LogHostWith<'integrity' | 'applier'>,
  most: number,
): number {
  const before = state.commitPoint;
  const end = Math.min(state.knownCommitted, before + most);
  for (let applied = 1; applied > 0;) {
    applied = applyCommitted(state, host, readyUpTo(state, end, host) - state.commitPoint);
  }
  return state.commitPoint - before;
}

/** Applies at most `most` entries that are known to be committed, and returns their number. */
export function applyCommitted(
  state: ReplicaState,
  host: HostWith<'integrity'>,
  most = Infinity,
): number {
  if (state.awaitsPage) return 0;
  const before = state.commitPoint;
  const end = Math.min(state.committed, state.matched, before + most);
  state.commitUpTo(end, host.store, (entry) => {
    if (entry.kind === EntryKind.Digest) host.integrity.onDigestEntry(state, entry);
  });
  return state.commitPoint - before;
}

function follows(state: ReplicaState, message: Prepare): boolean {
  if (message.previousSequence < state.commitPoint) return true;
  return state.ballotAt(message.previousSequence) === message.previousBallot;
}

/**
 * Appends and persists the entries of a batch that are missing here. Truncates conflicting ones.
 */
export function logRun(state: ReplicaState, run: EntryRun, host: Environment): void {
  const { id, commitPoint } = state;
  let logged: EntryRun | null = run;
  if (run.first === state.last + 1) state.appendRun(run);
  else logged = appendMissing(state, run);
  if (logged !== null) {
    state.clock.hear(host.now);
    host.outbox.persist({ type: 'entries', log: id, run: logged, commitPoint });
  }
}

/**
 * Appends the entries of a batch that are missing or differ here. Returns them, or null if there
 * are none.
 */
function appendMissing(state: ReplicaState, run: EntryRun): EntryRun | null {
  const missing: Entry[] = [];
  for (const entry of run.entries) {
    if (entry.sequence <= state.commitPoint) continue;
    const held = state.prepared.get(entry.sequence);
    if (held !== undefined) {
      if (held.ballot === entry.ballot) continue;
      // A conflicting entry was never committed, or the primary would have it.
      state.cutAfter(entry.sequence - 1);
    }
    state.append(entry);
    missing.push(entry);
  }
  return missing.length === 0 ? null : EntryRun.of(missing);
}

/**
 * Truncates a former primary's entries after `end`, where the new primary's log ends. Entries with
 * this message's ballot (like a Raft term) are kept: they come from the new primary, and have
 * overtaken this message.
 */
function settle(state: ReplicaState, end: Sequence, message: Prepare, host: Environment): void {
  const next = state.prepared.get(end + 1);
  if (next === undefined || next.ballot === message.ballot) return;
  assert(end >= state.commitPoint, 'an applied entry is never cut');
  state.cutAfter(end);
  host.outbox.persist({ type: 'cut', log: state.id, sequence: end });
}
