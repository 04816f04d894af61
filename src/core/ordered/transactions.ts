import {
  type Space,
  answerAt,
  type HeldLock,
  type KeyRange,
  type LeaseId,
  type LeaseStatus,
  onlyKeyOf,
  type OrderedAnswer,
  type Revision,
  type Step,
} from '../common/ordered.js';
import { newestRow } from './rows.js';
import { Code } from '../common/codes.js';
import { LIMITS } from '../common/limits.js';
import { LOCK_LOST, type Operation } from '../common/operation.js';
import type { DedupResult } from '../protocol/messages.js';
import type { ReplicationContext } from '../replication/replication-context.js';
import {
  evaluate,
  type Evaluation,
  mayWrite,
  type Present,
  rangesOf,
  type TransactRequest,
} from './evaluate.js';
import { attachObjection } from './lease-access.js';
import type { Leases } from './leases.js';
import type { OrderedLog } from './ordered-log.js';
import { sizeOfResults } from './page.js';
import type { RangeReader, ReadRanges } from './range-reader.js';
import type { SpaceWriter } from './space-writer.js';
import { loggedBytes } from './transaction-writes.js';

const READS_TOO_MUCH =
  'the transaction reads more than 3 MiB, or its conditions and steps name too many keys in all';

/** The state that a transaction is judged by. */
interface Base {
  readonly revision: Revision;
  readonly present: Present;
  /** Like `present`, but its values are only valid until the next write. */
  readonly compared?: Present;
}

/**
 * The transactions of ordered namespaces (O1). Each is judged when it arrives, against the newest
 * logged state, and logged as one entry, also if it changes nothing. So a late copy of the request
 * cannot take effect after the client was told that the conditions did not hold (D4).
 */
export class OrderedTransactions {
  /** Ranges that were just read for a request, while it is routed again. */
  private fetched: (Base & { readonly request: number }) | null = null;

  constructor(
    private readonly spaces: SpaceWriter,
    private readonly log: OrderedLog,
    private readonly host: ReplicationContext,
    private readonly reader: RangeReader,
    private readonly leases: Leases,
  ) {}

  submit(request: number, operation: Operation, space: Space, transaction: TransactRequest): void {
    const isWrite = mayWrite(transaction);
    const { log, spaces } = this;
    if (isWrite ? !log.admitWrite(request, operation) : log.unleased(request, operation)) {
      spaces.release(space, request);
      return;
    }
    if (isWrite && !spaces.reservations.isFreeFor(space, request)) {
      const why = 'a transaction reads ranges of the namespace';
      this.host.parking.add(request, operation, log.id, Code.Unavailable, why, space.prefix);
      return;
    }
    const { under } = transaction;
    if (under !== undefined && this.isLost(request, operation, space, under)) {
      spaces.release(space, request);
      return;
    }
    const base = this.baseOf(request, operation, space, transaction, isWrite);
    if (base === null) return;
    const evaluation = evaluate(transaction, base.present, base.revision + 1, base.compared);
    const { succeeded, results, changed } = evaluation;
    if (this.isRefused(request, operation, space, transaction, evaluation)) return;
    if (!isWrite) {
      spaces.answer(request, space, answerAt(base.revision, { succeeded, results }));
      return;
    }
    for (const grant of evaluation.grants) this.leases.provide(space, grant, operation.identity);
    const answer = this.answerOf(space, transaction, evaluation);
    const entry =
      changed.size > 0
        ? spaces.write(operation, space, Array.from(changed.values()), answer)
        : spaces.logRows(operation, space, [], answerAt(base.revision, answer));
    log.awaits(entry.sequence, request, operation, 'written');
    this.reportRanges(operation, succeeded ? transaction.success : transaction.failure, changed);
    if (evaluation.grants.length > 0) this.leases.keepPace(space);
  }

  /** Answers a retry of a logged transaction: what it read is still in the history (D4). */
  answerAgain(
    request: number,
    operation: Operation,
    space: Space,
    transaction: TransactRequest,
    { previous: revision, committed: hasChanged }: DedupResult,
  ): void {
    if (this.log.unleased(request, operation)) return;
    const base = hasChanged ? revision - 1 : revision;
    this.reader.readAll(space, rangesOf(transaction), base, (read) => {
      if (read.type === 'damaged') {
        this.host.onDamaged(request, operation, this.log.id);
        return;
      }
      // A former primary may have dropped its records while they were read.
      if (!this.log.mayAnswer(request)) {
        this.host.route(request, operation);
        return;
      }
      const isKept = this.spaces.rows.stateOf(space, true).compacted <= base;
      if (read.type === 'read' && isKept) {
        const evaluation = evaluate(transaction, read.present, base + 1);
        const answer = answerAt(revision, this.answerOf(space, transaction, evaluation));
        this.spaces.answer(request, space, answer);
        return;
      }
      const why = 'the transaction took effect, but what it read is not in the history any more';
      this.host.refuse(request, this.log.id, Code.AlreadyResolved, why);
    });
  }

  /** The answer has the time left for the leases of the keys that the transaction adds to. */
  private answerOf(
    space: Space,
    { success, failure }: TransactRequest,
    { succeeded, results, changed }: Evaluation,
  ): Partial<OrderedAnswer> {
    const leases: LeaseStatus[] = [];
    for (const step of succeeded ? success : failure) {
      const lease = step.type === 'add' ? (changed.get(step.key)?.lease ?? 0) : 0;
      if (lease === 0) continue;
      const { ttlMs = 0 } = this.spaces.rows.leaseOf(space, lease) ?? {};
      leases.push({ lease, ttlMs, remainingMs: this.leases.timeLeft(space, lease) });
    }
    return { succeeded, results, leases };
  }

  /**
   * Returns true if the lock is lost, and refuses the transaction once that is committed. The
   * refusal needs no entry, because a late copy of the request finds the lock lost, too (D4).
   */
  private isLost(request: number, operation: Operation, space: Space, lock: HeldLock): boolean {
    const { host, log, spaces } = this;
    if (spaces.rows.peek(space, lock.key, false)?.created === lock.created) return false;
    const pending = spaces.rows.pendingAt(space, newestRow(lock.key));
    if (pending > 0) log.awaits(pending, request, operation, 'again');
    else if (!log.unleased(request, operation)) {
      host.refuse(request, log.id, Code.LockLost, LOCK_LOST);
    }
    return true;
  }

  /** Reports the keys that a transaction deleted, unless its steps name each of them. */
  private reportRanges(
    { identity: user, key: prefix }: Operation,
    steps: readonly Step[],
    changed: Evaluation['changed'],
  ): void {
    if (!steps.some(deletesRange)) return;
    const deleted = Array.from(changed.values()).filter(({ value }) => value === null);
    const [first] = deleted;
    if (first === undefined) return;
    const keys = deleted.map(({ key }) => prefix + key);
    const { modified: revision } = first;
    this.host.outbox.deleted({ cause: 'DeleteRange', user, keys, revision, lease: 0 });
  }

  /** Returns true if the transaction is refused, or waits for the end of a lease. */
  private isRefused(
    request: number,
    operation: Operation,
    space: Space,
    { success, failure }: TransactRequest,
    { succeeded, results, changed, grants }: Evaluation,
  ): boolean {
    const bytes = loggedBytes(changed.values());
    let why = sizeOfResults(results) > LIMITS.getrBytes ? 'reads more than 3 MiB' : '';
    if (bytes > LIMITS.orderedBytes) why = `changes more than ${LIMITS.orderedKeys} keys or 3 MiB`;
    for (const step of succeeded ? success : failure) {
      const named = leaseNamedBy(step);
      const grant = grants.find((one) => one.lease === named);
      const lease = step.type === 'put' ? step.lease : (grant?.lease ?? 0);
      if (lease === 0) continue;
      if (grant ? this.leases.isEnding(space, lease) : !this.leases.isThere(space, lease)) {
        this.leases.refuse(request, operation, space, lease);
        return true;
      }
      const row = this.spaces.rows.leaseOf(space, lease);
      const { users } = this.host.view;
      const forbidden = attachObjection(users, operation.identity, space, lease, row);
      if (forbidden !== null) {
        this.host.refuse(request, this.log.id, Code.NotAllowed, forbidden);
        return true;
      }
      // One entry must be able to delete all of its keys.
      const { heldBytes = 0 } = row ?? {};
      if (heldBytes + bytes > LIMITS.orderedBytes) why = `gives lease ${lease} too many keys`;
    }
    if (why === '') return grants.length > 0 && this.leases.refusesNew(request, operation, space);
    this.host.refuse(request, this.log.id, Code.TooLarge, `the transaction ${why}`);
    return true;
  }

  /** Returns the state that a transaction is judged by. Null if ranges must be read before. */
  private baseOf(
    request: number,
    operation: Operation,
    space: Space,
    transaction: TransactRequest,
    isWrite: boolean,
  ): Base | null {
    const { rows } = this.spaces;
    const { revision } = rows.stateOf(space, !isWrite);
    const ranges = rangesOf(transaction);
    if (ranges.every((range) => onlyKeyOf(range) !== null)) {
      const present: Present = ({ start }) => {
        const version = rows.versionOf(space, start, !isWrite);
        return version === undefined ? [] : [version];
      };
      const compared: Present = ({ start }) => {
        const version = rows.peek(space, start, !isWrite);
        return version === undefined ? [] : [version];
      };
      return { present, revision, compared };
    }
    const { fetched } = this;
    if (fetched?.request === request && (!isWrite || fetched.revision === revision)) return fetched;
    this.fetch(request, operation, space, ranges, isWrite);
    return null;
  }

  /** Reads the ranges of a transaction, then routes it again. Other writes wait for it. */
  private fetch(
    request: number,
    operation: Operation,
    space: Space,
    ranges: readonly KeyRange[],
    isWrite: boolean,
  ): void {
    const { log, spaces } = this;
    if (isWrite) spaces.reservations.take(space, request);
    const pending = isWrite ? spaces.rows.pendingIn(space) : 0;
    if (pending > 0) {
      log.awaits(pending, request, operation, 'again');
      return;
    }
    const { revision } = spaces.rows.stateOf(space, true);
    this.reader.readAll(space, ranges, revision, (read) => {
      this.continue(request, operation, space, revision, read);
    });
  }

  private continue(
    request: number,
    operation: Operation,
    space: Space,
    revision: Revision,
    read: ReadRanges,
  ): void {
    const { host, log, spaces } = this;
    if (read.type === 'read') {
      // Versions may have been removed while they were read.
      const isWhole = spaces.rows.stateOf(space, true).compacted <= revision;
      this.fetched = isWhole ? { request, revision, present: read.present } : null;
      // The operation reserves the namespace anew if it must read again.
      spaces.reservations.end(space, request);
      host.route(request, operation);
      this.fetched = null;
      spaces.onFree(space);
      return;
    }
    spaces.release(space, request);
    if (read.type === 'damaged') host.onDamaged(request, operation, log.id);
    else host.refuse(request, log.id, Code.TooLarge, READS_TOO_MUCH);
  }
}

/** Returns the lease that a step may give its key; 0: none. */
function leaseNamedBy(step: Step): LeaseId {
  if (step.type === 'put') return step.lease;
  if (step.type === 'add') return step.ifNew?.lease ?? 0;
  return step.type === 'expire' ? (step.grant?.lease ?? 0) : 0;
}

function deletesRange(step: Step): boolean {
  return step.type === 'clear' || (step.type === 'delete' && onlyKeyOf(step.range) === null);
}
