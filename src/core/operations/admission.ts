import { Code } from '../common/codes.js';
import type { Key } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import { OperationKind, Gate, isRead, TRAITS } from '../common/operation-kinds.js';
import {
  BEFORE_STEPS,
  changesOf,
  isAddOrCheck,
  keepsValue,
  type Operation,
  OUT_OF_ORDER,
  STEPS_PROTOCOL,
} from '../common/operation.js';
import { putsOf, reservePercentOf, type Space } from '../common/ordered.js';
import type { HashedRecords } from '../hashed/hashed-records.js';
import type { ReplacedValues } from '../hashed/replaced-values.js';
import { isForOrdered, type OrderedSpaces } from '../ordered/ordered-spaces.js';
import { Entry, entryBytes } from '../protocol/entry.js';
import { MANY_ROWS } from '../protocol/fetches.js';
import type { DedupResult } from '../protocol/messages.js';
import {
  BEFORE_LOSS,
  LOST_REQUESTS,
  RESOLVED,
  SOON_AFTER_LOSS,
} from '../protocol/request-results.js';
import { transactionName } from '../protocol/transaction-identity.js';
import { type Gates, PROCEED, refuse, type Stop, type Verdict, wait } from '../protocol/verdict.js';
import type { Primary } from '../replication/primary.js';
import type { HostWith } from '../protocol/server-context.js';
import type { Participant } from '../transactions/participant.js';
import { stillQueued } from '../transactions/waiting-votes.js';
import { protocolOf } from '../view/view.js';
import type { NewClients } from './new-clients.js';
import type { UncommittedRequests } from './uncommitted-requests.js';
import { UpdateReservations } from './update-reservations.js';
import { isOverdue, UpdateTurns } from './update-turns.js';
import type { WaitingForCommit } from './waiting-for-commit.js';
import { WritePauses } from './write-pauses.js';

/**
 * Limit on the bytes of uncommitted entries of `expire`, which changes a key's TTL. Such a request
 * is small, but its entry repeats the whole value, so limits on request sizes do not bound them.
 */
const KEPT_VALUE_BYTES = 8 * 1024 * 1024;
const ENDS = wait('the servers are reorganizing the data that the request needs');
const { Arrival, Turn, Confirm, Open, Write, Ending, Lock, Pause, Resolved, Lease } = Gate;

/** The parts of `Serving` that the gates use. */
interface AdmissionCallbacks {
  readonly participant: Participant;
  readonly ordered: OrderedSpaces;
  readonly records: HashedRecords;
  readonly replaced: ReplacedValues;
  readonly newClients: NewClients;
  readonly pending: UncommittedRequests;
  readonly waits: WaitingForCommit;
  answerAgain(request: number, operation: Operation, first: DedupResult): void;
}

/**
 * Decides whether the primary of a log executes an operation now. `passes` lists the gates in
 * their order, and `TRAITS` says which of them a kind passes. A gate returns a verdict: proceed,
 * wait or refuse. Only `stop` parks or answers the operation. Code that executes an operation
 * calls `passes` again if it needs more, such as the lease to report a failed condition.
 *
 * Example: a client sends `set(k)` as its request 7, while a transaction locks k.
 *
 * 1. A set has `Write | Lock | Pause`. The gates up to `quota` return `PROCEED`, and `locks`
 *    returns a wait for k. `stop` parks the set.
 * 2. The transaction is resolved, and the set is routed again. It begins at the first gate, because
 *    a disk may have filled meanwhile. All gates proceed, and `HashedKeys` logs entry 41.
 * 3. The connection breaks, and the client repeats request 7. `duplicate` finds entry 41, which is
 *    not committed, so the repeat waits for that commit and gets the same result.
 * 4. A repeat after the commit gets the recorded result, also from a full disk. That is why
 *    `duplicate` precedes the limits: their refusal would say that nothing was written (D4).
 *
 * A new gate is a method and a row in `passes`. It may run many times for one request, and
 * allocates nothing to let a plain get or set proceed.
 */
export class Admission implements Gates {
  readonly turns = new UpdateTurns();
  private readonly reservations: UpdateReservations;
  private readonly pauses = new WritePauses();
  /** For each waiting range read, the two-phase commits that were unresolved when it arrived. */
  private readonly awaited = new Map<number, { sinceMs: number; names: readonly string[] }>();
  /**
   * Tracks `expire` entries for `KEPT_VALUE_BYTES`. `bytes` is their total size since the last time
   * that all were committed. `last` is the log position of the newest.
   */
  private readonly kept = { bytes: 0, last: 0 };
  /** True while a read waits for the replicas to confirm that this server is still the primary. */
  private isConfirming = false;

  constructor(
    private readonly primary: Primary,
    private readonly serving: AdmissionCallbacks,
    private readonly host: HostWith<'requests' | 'peers' | 'parking' | 'quotas'>,
  ) {
    this.reservations = new UpdateReservations(primary.state.id, host);
  }

  /**
   * Runs the admission checks (gates) for the operation's kind, and returns true if the operation
   * may execute now. `space` is the ordered namespace of its keys, if they are in one.
   */
  admits(request: number, operation: Operation, space?: Space): boolean {
    const { gates } = TRAITS[operation.kind];
    // Ordered namespaces skip two checks, because only hashed keys are locked by transactions or
    // paused by a `getr`.
    const own = space === undefined ? gates : gates & ~(Lock | Pause);
    return this.passes(own, request, operation, undefined, space);
  }

  /**
   * Runs the admission checks (gates) in the bit mask `gates`, and returns true if all pass.
   * Otherwise the operation is parked or answered; `??=` skips the remaining checks. If `key` is
   * set, it is checked instead of the operation's keys.
   */
  passes(gates: number, request: number, operation: Operation, key?: Key, space?: Space): boolean {
    let verdict: Verdict = PROCEED;
    if (gates & Arrival) verdict ??= this.ready();
    if (gates & Arrival) verdict ??= this.coldRows(operation, space);
    if (gates & Turn) verdict ??= this.callOrder(operation);
    if (gates & Arrival) verdict ??= this.reservation(request, operation);
    if (gates & Turn) verdict ??= this.updateTurn(request, operation);
    if (gates & Confirm) verdict ??= this.confirmation(request);
    if (space !== undefined) verdict ??= this.restore(operation, space);
    if (gates & (Write | Open)) verdict ??= this.openLog(operation);
    if (gates & Write) verdict ??= this.duplicate(operation);
    if (gates & Write) verdict ??= this.callOrder(operation);
    if (gates & Write) verdict ??= this.protocol(operation);
    if (gates & Write) verdict ??= this.clientIds(operation);
    if (gates & Write) verdict ??= this.keptValues(operation);
    if (gates & Write) verdict ??= this.freeSpace(operation);
    if (gates & Write) verdict ??= this.quota(request, operation);
    if (gates & Ending) verdict ??= this.endingLog();
    if (gates & Lock) verdict ??= this.locks(request, operation, key);
    if (gates & Pause) verdict ??= this.pause(operation, key);
    if (gates & Resolved) verdict ??= this.earlierTransactions(request);
    if (gates & Lease) verdict ??= this.lease(request);
    if (verdict !== PROCEED) this.stop(request, operation, verdict);
    return verdict === PROCEED;
  }

  /**
   * Parks or answers an operation that failed a check. The operation also gives up its place in the
   * queues for locked keys, unless it waits for a key. Keeping that place would block transactions,
   * and they would block a split or merge of the log that the operation may be waiting for.
   */
  private stop(request: number, operation: Operation, stop: Stop): void {
    const { host, serving } = this;
    const { waiting } = serving.participant;
    const { id } = this.primary.state;
    if (stop.type === 'wait') {
      if (stop.key === undefined) waiting.deleteOperation(request);
      host.parking.add(request, operation, stop.at ?? id, stop.code, stop.why, stop.key);
      return;
    }
    if (stop.type === 'awaitCommit')
      serving.waits.add(stop.sequence, request, operation, stop.next);
    else if (stop.type === 'fetch') host.fetches.wait(request, operation, id, stop.rows);
    else if (stop.type === 'repeat') serving.answerAgain(request, operation, stop.first);
    else host.requests.refuse(request, stop.at ?? id, stop.code, stop.why, stop.version);
    waiting.deleteOperation(request);
  }

  /** A new primary first commits its inherited entries, and waits for the old lease to expire. */
  private ready(): Verdict {
    return this.primary.ready ? PROCEED : wait('a new primary is taking over');
  }

  /**
   * Makes the operation wait until its records are loaded from a slow disk into memory. Even a
   * write that reads nothing waits, because applying it would otherwise block on the disk, and
   * delay all later commits. This check runs before those that reserve something, such as quota.
   */
  private coldRows(operation: Operation, space?: Space): Verdict {
    const { store, fetches } = this.host;
    const { reads, writes, after } = operation;
    const mayMiss = store.isSlow || ((reads?.keys ?? writes)?.length ?? 0) > MANY_ROWS;
    if (!mayMiss && after === null) return PROCEED;
    const { ordered, records } = this.serving;
    const rows = !mayMiss
      ? []
      : space
        ? ordered.coldRows(operation, space)
        : records.coldRows(operation);
    return fetches.delays(operation, rows) ? { type: 'fetch', rows } : PROCEED;
  }

  /**
   * Keeps a client's calls in order (D8). The earlier writes that the operation lists in `after`
   * must already be in this log, and a read also waits for their commit. An aborted `setr` counts
   * as missing, because the client may still send it again as a new request.
   */
  private callOrder(operation: Operation): Verdict {
    const { client, after, kind } = operation;
    if (after === null) return PROCEED;
    const { dedup, prepared } = this.primary.state;
    let last = 0;
    for (const number of after) {
      const sequence = this.serving.pending.find(client, number);
      const known = sequence === undefined ? dedup.lookup(client, number) : prepared.get(sequence)!;
      if (typeof known === 'string' || !(isForOrdered(operation) || hasEffect(known))) {
        return refuse(Code.Unavailable, OUT_OF_ORDER);
      }
      last = Math.max(last, sequence ?? 0);
    }
    return isRead(kind) && last > 0 ? awaitCommit(last, 'again') : PROCEED;
  }

  /** Lets the read of an update wait for older updates of several keys. */
  private reservation(request: number, operation: Operation): Verdict {
    if (operation.ticket === 0) return PROCEED;
    const verdict = this.reservations.admit(request, operation);
    // A place in the queues for locked keys would block the transaction that the read waits for.
    if (verdict !== PROCEED) this.serving.participant.waiting.deleteOperation(request);
    return verdict;
  }

  /**
   * Lets contending read-modify-write updates read a key one at a time, so that their writes do not
   * conflict: see `UpdateTurns`.
   */
  private updateTurn(request: number, { key, isQueued, timeoutMs }: Operation): Verdict {
    const { host, turns } = this;
    if (!isQueued || isOverdue(host.now - host.parking.sinceMs(request), timeoutMs)) return PROCEED;
    // The turn is checked before the key's lock, so that a queued update keeps one reason for
    // waiting. Parked operations are grouped by reason, so otherwise every transaction that locks
    // the key would move all queued updates to another group.
    if (turns.isTaken(key))
      return wait('the update is queued behind other updates of the key', key, Code.Conflict);
    // Checks the lock and the lease before the read takes its turn. If it had to wait for them
    // afterwards, it would go to the back of the queue.
    const verdict = this.lock(key) ?? this.lease(request);
    if (verdict === PROCEED) turns.take(key, host.now);
    return verdict;
  }

  /**
   * Waits until the replicas answer beacons (lease renewals) sent after the request arrived, which
   * proves that this server is still the primary, like Raft's ReadIndex. All reads of a tick share
   * one round.
   */
  private confirmation(request: number): Verdict {
    if (this.primary.confirmedMs > this.host.parking.sinceMs(request)) return PROCEED;
    this.isConfirming = true;
    this.host.peers.hastenBeacons();
    return wait(
      'the primary cannot confirm that it is still the primary: another replica does not answer',
    );
  }

  /** An ordered namespace is unavailable while a backup is restored into it. */
  private restore(operation: Operation, space: Space): Verdict {
    return this.serving.ordered.enter(operation, space);
  }

  /** A new entry needs enough replicas (D2), and a log that is not closed for a split or merge. */
  private openLog({ kind }: Operation): Verdict {
    if (this.primary.writable) return PROCEED;
    if (this.primary.isClosed) return ENDS;
    const what = isRead(kind) ? 'to delete an expired value, as the read requires' : 'for a write';
    return wait(`there are too few in-sync replicas ${what}`, undefined, Code.NotEnoughReplicas);
  }

  /**
   * Deduplicates writes by client id and request number. A write proceeds only if no earlier
   * attempt can have been logged (D4).
   */
  private duplicate(operation: Operation): Verdict {
    const { client, clientSequence, firstEpoch } = operation;
    if (client === '') return PROCEED;
    if (client === LOST_REQUESTS.client) {
      return refuse(
        Code.Invalid,
        'the request has a client id that kvs reserves; use 16 random bytes as the id',
      );
    }
    const first = this.primary.state.dedup.lookup(client, clientSequence);
    if (first === 'resolved') {
      return { ...refuse(Code.AlreadyResolved, RESOLVED), version: clientSequence };
    }
    // If an operator gave up part of the log (`--accept-data-loss`), an earlier attempt may have
    // committed in that part. So the retry of a write that was first sent before the loss is
    // refused, unless the remaining log shows that the write committed.
    if ((first === 'new' || !first.committed) && this.mayPrecedeLoss(operation)) {
      return refuse(Code.StaleEpoch, firstEpoch > 0 ? BEFORE_LOSS : SOON_AFTER_LOSS);
    }
    if (first !== 'new') return { type: 'repeat', first };
    const sequence = this.serving.pending.find(client, clientSequence);
    return sequence === undefined ? PROCEED : awaitCommit(sequence, 'written');
  }

  /** Replicas of the former release cannot follow the entries of adds and checks (C1). */
  private protocol({ writes, context }: Operation): Verdict {
    const { view } = this.host;
    if (protocolOf(view) >= STEPS_PROTOCOL || writes?.some(isAddOrCheck) !== true) return PROCEED;
    return (context?.epoch ?? 0) > view.epoch
      ? wait('this server waits for the latest cluster configuration')
      : refuse(Code.IncompatibleBuild, `${BEFORE_STEPS.why}; ${BEFORE_STEPS.hint}`);
  }

  /**
   * Refuses a new client if its user has no free slot in the table that deduplicates requests (R2).
   */
  private clientIds({ client }: Operation): Verdict {
    const why = client === '' ? '' : this.serving.newClients.objection(client, this.host.now);
    return why === '' ? PROCEED : refuse(Code.Overloaded, why);
  }

  /**
   * Makes an `expire` (a change of TTL) wait while the uncommitted `expire` entries exceed
   * `KEPT_VALUE_BYTES`. Each of them repeats a whole value.
   */
  private keptValues(operation: Operation): Verdict {
    const { bytes, last } = this.kept;
    const isFull = bytes > KEPT_VALUE_BYTES && last > this.primary.state.commitPoint;
    return isFull && keepsValue(operation) ? awaitCommit(last, 'again') : PROCEED;
  }

  /** While the disk of a replica is nearly full, a write needs its reserve, or stores nothing. */
  private freeSpace(operation: Operation): Verdict {
    const why = this.primary.lackOfSpace(reservePercentOf(operation.ordered));
    return why !== '' && storesData(operation) ? refuse(Code.DiskFull, why) : PROCEED;
  }

  /**
   * Refuses a write if its namespace has reached its quota, and makes it wait while the namespace's
   * size is uncertain (Q1).
   */
  private quota(request: number, operation: Operation): Verdict {
    return this.host.quotas.admit(request, operation);
  }

  /** Delays operations that involve other logs while this log is about to be split or merged. */
  private endingLog(): Verdict {
    return this.primary.isEnding ? ENDS : PROCEED;
  }

  /**
   * Makes the operation wait while a transaction locks one of its keys. A multi-key operation also
   * joins a queue for each key. Otherwise later transactions could starve it, by always holding at
   * least one of the keys (T1).
   */
  private locks(request: number, operation: Operation, only?: Key): Verdict {
    const { reads, writes, isQueued } = operation;
    if (only !== undefined || (reads ?? writes) === null) return this.lock(only ?? operation.key);
    const keys = reads?.keys ?? changesOf(operation).map(({ key }) => key);
    const holdMs = reads?.holdMs ?? 0;
    let verdict: Verdict = PROCEED;
    for (const key of keys) {
      // A multi-key read (`getr`) may pause writes of its keys. The pause starts now, even if the
      // read has to wait for a lock.
      if (holdMs > 0) this.pauses.hold(key, this.host.now, holdMs);
      verdict ??= this.lock(key);
    }
    if (verdict === PROCEED) this.serving.participant.waiting.deleteOperation(request);
    else if (keys.length > 1 || isQueued) this.enqueue(request, operation, keys);
    return verdict;
  }

  /** The value of a key is unknown until the transaction that locks it is resolved (D3). */
  private lock(key: Key): Verdict {
    const { participant } = this.serving;
    const holder = participant.locks.holder(key);
    if (holder === undefined) return PROCEED;
    participant.hasten(holder);
    return wait('the key is locked by a multi-key write (setr) that has not finished yet', key);
  }

  /**
   * Makes a write wait while a multi-key read or back-pressure has paused writes of one of its
   * keys.
   */
  private pause(operation: Operation, key = operation.key): Verdict {
    const why = 'writes to the key are paused briefly, for a multi-key read or because of overload';
    if (operation.writes === null) return this.isPaused(key) ? wait(why, key) : PROCEED;
    for (const one of changesOf(operation)) if (this.isPaused(one.key)) return wait(why, one.key);
    return PROCEED;
  }

  /**
   * Makes a scan or count wait for the two-phase commits that were open when it arrived, because
   * the client may already know that they committed. Later ones are ignored, or the read could
   * starve.
   */
  private earlierTransactions(request: number): Verdict {
    const { intents } = this.primary.state;
    const known = this.awaited.get(request);
    const names = (known?.names ?? Array.from(intents.keys())).filter((name) => intents.has(name));
    if (names.length === 0) {
      this.awaited.delete(request);
      return PROCEED;
    }
    this.awaited.set(request, { sinceMs: known?.sinceMs ?? this.host.now, names });
    for (const name of names) this.serving.participant.hasten(name);
    return wait('an earlier multi-key write (setr) has not finished yet');
  }

  /** Without the lease, another primary may have acknowledged newer writes (D1). */
  private lease(request: number): Verdict {
    return this.primary.holdsLease ? PROCEED : this.confirmation(request);
  }

  mayAnswer(request: number): boolean {
    return this.primary.holdsLease || this.primary.confirmedMs > this.host.parking.sinceMs(request);
  }

  /**
   * True while writes of the key must wait: for a multi-key read (`WritePauses`), or because
   * uncommitted entries hold too many old values for watchers (`ReplacedValues`).
   */
  isPaused(key: Key): boolean {
    return this.pauses.on(key, this.host.now) || this.serving.replaced.delays(key);
  }

  /**
   * Adds the operation to the queues of those waiting for its locked keys. A retry takes the place
   * of its earlier attempt, which gets the answer "still queued".
   */
  private enqueue(request: number, operation: Operation, keys: readonly Key[]): void {
    const { host, primary } = this;
    const { waiting } = this.serving.participant;
    const home = primary.state.bucketOf(operation.key);
    const name = operation.kind === OperationKind.SetR ? transactionName(operation, home) : '';
    const earlier = waiting.addOperation(request, keys, name);
    if (earlier === undefined || !operation.isQueued) return;
    if (!host.parking.remove(earlier, primary.state.id, keys)) return;
    waiting.deleteOperation(earlier);
    host.requests.answer(earlier, stillQueued(host, primary.state.bucketOf(keys[0]!)));
  }

  /**
   * True if an earlier attempt of this write may be in a part of the log that was given up with
   * `--accept-data-loss` (D4).
   */
  private mayPrecedeLoss({ firstEpoch }: Operation): boolean {
    const { primary } = this;
    if (firstEpoch >= primary.founded) return false;
    return firstEpoch > 0 || primary.state.dedup.lacksResults(primary.clockMs);
  }

  onLogged(entry: Entry, operation: Operation): void {
    if (!keepsValue(operation)) return;
    if (this.kept.last <= this.primary.state.commitPoint) this.kept.bytes = 0;
    this.kept.bytes += entryBytes(entry);
    this.kept.last = entry.sequence;
  }

  get isWaiting(): boolean {
    return this.isConfirming || this.pauses.any || this.reservations.any;
  }

  tick(): void {
    const { now } = this.host;
    this.turns.sweep(now);
    this.retryWaiting();
    this.reservations.sweep();
    this.pauses.sweep(now);
    for (const [request, { sinceMs }] of this.awaited) {
      if (now - sinceMs < LIMITS.timeoutMs) break;
      this.awaited.delete(request);
    }
  }

  /**
   * Call when a replica has answered a beacon (lease renewal). Retries the reads that wait for
   * that.
   */
  onBeaconAnswer(): void {
    if (this.isConfirming && this.primary.ready) this.retryWaiting();
  }

  private retryWaiting(): void {
    this.isConfirming = false;
    this.host.parking.retry(this.primary.state.id);
  }
}

function awaitCommit(sequence: number, next: 'written' | 'again'): Stop {
  return { type: 'awaitCommit', sequence, next };
}

function hasEffect(write: Entry | DedupResult): boolean {
  return write instanceof Entry ? write.transaction?.commit !== false : write.committed;
}

function storesData(operation: Operation): boolean {
  const { kind, ordered, writes } = operation;
  // An `expire` and the grant of a lease carry no value, but still need disk space: `expire` stores
  // the old value again, and a lease is stored as a record.
  if (kind === OperationKind.Expire || ordered?.type === 'grant') return true;
  const puts = ordered ? putsOf(ordered) : writes ? changesOf(operation) : [operation];
  return puts.some(({ value }) => value !== null);
}
