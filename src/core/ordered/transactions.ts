import { assert } from '../common/assert.js';
import {
  type Space,
  answerAt,
  conditionsIn,
  type HeldLock,
  type KeyRange,
  type LeaseId,
  type LeaseStatus,
  only,
  onlyKeyOf,
  type OrderedAnswer,
  rangeOfStep,
  type Revision,
  type Step,
  stepsIn,
} from '../common/ordered.js';
import { newestRow, readableFrom, Row, unpackRangeTombstone } from './rows.js';
import { Code } from '../common/codes.js';
import { LIMITS } from '../common/limits.js';
import { LOCK_LOST, type Operation, Result } from '../common/operation.js';
import { OperationKind, Gate } from '../common/operation-kinds.js';
import type { Entry } from '../protocol/entry.js';
import { unionOf } from '../records/range-lists.js';
import type { DedupResult } from '../protocol/messages.js';
import { REUSED } from '../protocol/request-results.js';
import type { HostWith } from '../protocol/server-context.js';
import { mayChange } from '../view/access.js';
import { Evaluation, type LargeDeletes, type TransactRequest } from './evaluation.js';
import { attachObjection } from './leases/lease-access.js';
import type { Leases } from './leases/leases.js';
import type { OrderedLog } from './ordered-log.js';
import { type RangeReads, refusalAt } from './range-reads.js';
import { rangeQueueOf, RESERVED, RESERVED_MS } from './read-sets.js';
import type { Base } from './select.js';
import type { SpaceWriter } from './space-writer.js';
import { loggedBytes } from './transaction-writes.js';

const CHANGES_TOO_MUCH =
  'the transaction is too large: the keys and values that it changes exceed the size limit of ' +
  'one write; nothing was changed; split the transaction';

/**
 * The transactions of ordered namespaces (O1). Each is judged when it arrives, against the newest
 * logged state, and logged as one entry, also if it changes nothing. So a late copy of the request
 * cannot take effect after the client was told that the conditions did not hold (D4).
 */
export class OrderedTransactions {
  /** Set while a request is routed again after its ranges were read from the store. */
  private fetched: { readonly request: number; readonly evaluation: Evaluation } | null = null;
  /** Operations whose keys were written while they read them. They reserve them next. */
  private readonly conflicted = new WeakSet<Operation>();
  /** The sweep that an operation waits for, so that it is not evaluated at each tick. */
  private readonly awaited = new WeakMap<Operation, Revision>();

  constructor(
    private readonly spaces: SpaceWriter,
    private readonly log: OrderedLog,
    private readonly host: HostWith<'requests' | 'integrity' | 'parking'>,
    private readonly reads: RangeReads,
    private readonly leases: Leases,
  ) {}

  /** `loads`: times that the transaction has taken keys into memory. */
  submit(
    request: number,
    operation: Operation,
    space: Space,
    transaction: TransactRequest,
    loads = 0,
  ): void {
    const isWrite = operation.kind === OperationKind.OrderedWrite;
    const { log, spaces } = this;
    if (!isWrite && !log.passes(Gate.Lease, request, operation)) {
      spaces.release(space, request);
      return;
    }
    if (isWrite && spaces.readSets.isReserved(space, request, () => writtenBy(transaction))) {
      const queue = hasRange(transaction) ? rangeQueueOf(space) : space.prefix;
      this.conflicted.add(operation);
      spaces.readSets.end(space, request);
      this.host.parking.add(request, operation, log.id, Code.Unavailable, RESERVED, queue);
      return;
    }
    const { rangeTombstone } = spaces.rows.stateOf(space, false);
    if (rangeTombstone !== null && this.awaited.get(operation) === rangeTombstone.revision) {
      spaces.awaitSweep(request, operation, space);
      spaces.release(space, request);
      return;
    }
    const pending = isWrite && spaces.answers.isFull(space) ? spaces.rows.pendingIn(space) : 0;
    if (pending > 0) {
      log.awaits(pending, request, operation, 'again');
      spaces.release(space, request);
      return;
    }
    // A transaction that has begun to read was checked before, and its keys must not change now.
    const hasBegun = this.fetched?.request === request || spaces.readSets.has(space, request);
    const { under } = transaction;
    const ranges = () => unionOf(rangesOf(transaction).concat(under ? only(under.key) : []));
    if (!hasBegun && this.leases.queries.awaitsExpired(request, operation, space, ranges)) return;
    if (under !== undefined && this.refusesIfLockLost(request, operation, space, under)) {
      spaces.release(space, request);
      return;
    }
    const evaluation = this.evaluationOf(request, space, transaction, isWrite);
    if (evaluation === undefined) {
      const sorted = isWrite ? undefined : stepsIn(transaction).find(isSorted);
      const again = (count: number) => this.submit(request, operation, space, transaction, count);
      if (sorted && this.reads.awaitsLoad(space, rangeOfStep(sorted), loads, again)) return;
      this.fetch(request, operation, space, transaction, isWrite);
      return;
    }
    if (!this.refusesOrAwaits(request, operation, space, evaluation)) {
      this.carryOut(request, operation, space, evaluation, isWrite);
    }
    spaces.release(space, request);
  }

  private carryOut(
    request: number,
    operation: Operation,
    space: Space,
    evaluation: Evaluation,
    isWrite: boolean,
  ): void {
    const { log, spaces } = this;
    const { revision, succeeded, steps, results, changed, deleted: ranges, counts } = evaluation;
    // A compaction may come before the client reads the rest.
    for (const { restAt } of results) if (restAt !== undefined) this.reads.hold(space, restAt);
    if (!isWrite) {
      assert(changed.size === 0, 'a transaction that is not logged changes no key');
      spaces.answer(request, space, answerAt(revision, { succeeded, results }));
      return;
    }
    const newest = spaces.rows.stateOf(space, false).revision;
    assert(revision === newest, 'a write is judged against the newest logged state');
    for (const grant of evaluation.grants)
      this.leases.grants.provide(space, grant, operation.identity);
    const answer = this.answerOf(space, evaluation);
    const { versions } = evaluation;
    let entry: Entry;
    if (ranges.length > 0) {
      entry = spaces.writeWithRanges(operation, space, versions, { ranges, counts }, answer);
    } else if (versions.length > 0) entry = spaces.write(operation, space, versions, answer);
    else entry = spaces.logRows(operation, space, [], answerAt(revision, answer));
    log.awaits(entry.sequence, request, operation, 'written');
    this.reportRanges(operation, steps, changed);
    if (evaluation.grants.length > 0) this.leases.endings.keepPace(space, evaluation.grants.length);
  }

  /** Answers a retry of a logged transaction: what it read is still in the history (D4). */
  answerAgain(
    request: number,
    operation: Operation,
    space: Space,
    transaction: TransactRequest,
    { revision, committed: hasChanged }: DedupResult,
  ): void {
    if (!this.log.passes(Gate.Lease, request, operation)) return;
    const { host, log, reads } = this;
    const base = hasChanged ? revision - 1 : revision;
    // The result of another request with this number may have any value in place of a revision.
    if (base < 0 || revision > this.spaces.rows.stateOf(space, true).revision) {
      host.requests.refuse(request, log.id, Code.Invalid, REUSED);
      return;
    }
    const run = { space, revision: base, untilMs: host.now + operation.timeoutMs };
    // Counting millions of keys in the history would outlast each attempt.
    const { rows } = this.spaces;
    const row = hasChanged ? rows.committed(space, Row.rangeTombstone) : null;
    const rangeTombstone = row && unpackRangeTombstone(row);
    const known = rangeTombstone?.revision === revision ? { counts: rangeTombstone.counts } : {};
    reads.readings.inPages(run, this.evaluating(transaction, known), (outcome) => {
      if (outcome.type === 'damaged')
        host.integrity.onDamaged(outcome.damage, request, operation, log.id, true);
      else if (outcome.type === 'late') reads.onFailed(request, operation, space, outcome);
      else if (!log.mayAnswer(request)) {
        // A former primary may have dropped its records while they were read.
        host.requests.route(request, operation);
      } else if (outcome.type === 'read' && outcome.value.refusal === null) {
        this.spaces.answer(request, space, answerAt(revision, this.answerOf(space, outcome.value)));
      } else if (outcome.type === 'read' && outcome.value.hasFailedAdd && !hasChanged) {
        // Release 0.1.0 skips such an add, so a transaction that it has logged may have changes.
        host.requests.answer(request, Result.aborted(host, space.bucket, outcome.value.refusal!));
      } else {
        const why =
          `the transaction ${hasChanged ? 'took effect' : 'changed nothing'}, but the values ` +
          'that it read cannot be returned, because they are not in the history any more';
        host.requests.refuse(request, log.id, Code.AlreadyResolved, why);
      }
    });
  }

  /** The answer has the time left for the leases of the keys that the transaction adds to. */
  private answerOf(
    space: Space,
    { succeeded, steps, results, changed, unmet }: Evaluation,
  ): Partial<OrderedAnswer> {
    const leases: LeaseStatus[] = [];
    for (const step of steps) {
      const lease = step.type === 'add' ? (changed.get(step.key)?.lease ?? 0) : 0;
      if (lease === 0) continue;
      const { ttlMs = 0 } = this.spaces.rows.leaseOf(space, lease) ?? {};
      leases.push({ lease, ttlMs, remainingMs: this.leases.queries.timeLeft(space, lease) });
    }
    return { succeeded, results: unmet ? [unmet] : results, leases };
  }

  /**
   * Returns true if the lock is lost, and refuses the transaction once that is committed. The
   * refusal needs no entry, because a late copy of the request finds the lock lost, too (D4).
   */
  private refusesIfLockLost(
    request: number,
    operation: Operation,
    space: Space,
    lock: HeldLock,
  ): boolean {
    const { host, log, spaces } = this;
    if (spaces.rows.bareVersionOf(space, lock.key, false)?.created === lock.created) return false;
    const { rows } = spaces;
    const pending =
      rows.pendingAt(space, newestRow(lock.key)) || rows.pendingAt(space, Row.rangeTombstone);
    if (pending > 0) log.awaits(pending, request, operation, 'again');
    else if (log.passes(Gate.Lease, request, operation)) {
      host.requests.refuse(request, log.id, Code.LockLost, LOCK_LOST);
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

  /**
   * Returns true if the transaction is refused, or waits for the removal of a lease, or for a
   * sweep.
   */
  private refusesOrAwaits(
    request: number,
    operation: Operation,
    space: Space,
    { refusal, hasFailedAdd, unreadable, steps, versions, deleted, grants }: Evaluation,
  ): boolean {
    if (refusal !== null) {
      // As in etcd, the first step that fails decides.
      const ended = steps
        .map(leaseNeededBy)
        .find((one) => one && !this.leases.tables.isThere(space, one));
      const state = this.spaces.rows.stateOf(space, operation.kind !== OperationKind.OrderedWrite);
      if (ended !== undefined) this.leases.queries.refuse(request, operation, space, ended);
      else if (hasFailedAdd) this.spaces.logRefusal(request, operation, space, refusal);
      else if (unreadable === 0) this.refuse(request, operation, space, refusal);
      else if (unreadable > state.revision || readableFrom(state, unreadable) > unreadable) {
        this.refuse(request, operation, space, refusalAt(unreadable, state));
      } else {
        // The revision exists by now, so the transaction is evaluated again.
        this.fetched = null;
        const pending = this.spaces.rows.pendingIn(space);
        if (pending > 0) this.log.awaits(pending, request, operation, 'again');
        else this.host.requests.route(request, operation);
      }
      return true;
    }
    if (deleted.length > 0 && this.awaitsSweep(request, operation, space)) return true;
    for (const step of steps) {
      const named = leaseNamedBy(step);
      const grant = grants.find((one) => one.lease === named);
      const lease = step.type === 'put' ? step.lease : (grant?.lease ?? 0);
      if (lease === 0) continue;
      if (grant && this.leases.tables.isSwept(space, lease)) {
        return this.awaitsSweep(request, operation, space);
      }
      if (
        grant
          ? this.leases.tables.isEnding(space, lease)
          : !this.leases.tables.isThere(space, lease)
      ) {
        this.leases.queries.refuse(request, operation, space, lease);
        return true;
      }
      const row = this.spaces.rows.leaseOf(space, lease);
      const { users } = this.host.view;
      const forbidden = attachObjection(users, operation.identity, space, lease, row);
      if (forbidden !== null) {
        this.host.requests.refuse(request, this.log.id, Code.NotAllowed, forbidden);
        return true;
      }
      if (row?.endsWithKeys === true && this.leases.tables.mayHoldHidden(space, lease, false)) {
        return this.awaitsSweep(request, operation, space);
      }
    }
    if (loggedBytes(versions, deleted) <= LIMITS.orderedBytes) {
      return grants.length > 0 && this.leases.grants.refusesNew(request, operation);
    }
    this.host.requests.refuse(request, this.log.id, Code.TooLarge, CHANGES_TOO_MUCH);
    return true;
  }

  /** Lets the transaction wait, and returns true, if rows of the namespace are hidden. */
  private awaitsSweep(request: number, operation: Operation, space: Space): boolean {
    const { rangeTombstone } = this.spaces.rows.stateOf(space, false);
    if (rangeTombstone === null) return false;
    this.awaited.set(operation, rangeTombstone.revision);
    this.spaces.awaitSweep(request, operation, space);
    return true;
  }

  /** Refuses a transaction because of the state that it was judged by, once that is committed. */
  private refuse(
    request: number,
    operation: Operation,
    space: Space,
    { code, detail, version = 0 }: NonNullable<Evaluation['refusal']> & { version?: Revision },
  ): void {
    const { host, log } = this;
    const result = Result.from(host, space.bucket, code);
    result.detail = detail;
    result.version = version;
    const pending = this.spaces.rows.pendingIn(space);
    if (pending > 0) log.awaits(pending, request, operation, result);
    else if (log.passes(Gate.Lease, request, operation)) host.requests.answer(request, result);
  }

  /** Returns undefined if ranges must be read from the store before. */
  private evaluationOf(
    request: number,
    space: Space,
    transaction: TransactRequest,
    isWrite: boolean,
  ): Evaluation | undefined {
    const { fetched } = this;
    if (fetched?.request === request) {
      const { revision } = this.spaces.rows.stateOf(space, false);
      if (!isWrite || fetched.evaluation.moveTo(revision)) return fetched.evaluation;
    }
    return this.reads.readings.atOnce(space, !isWrite, this.evaluating(transaction));
  }

  /** Evaluates a transaction with the store, then routes it again: see `ReadSets`. */
  private fetch(
    request: number,
    operation: Operation,
    space: Space,
    transaction: TransactRequest,
    isWrite: boolean,
  ): void {
    const { host, log, reads, spaces } = this;
    // No request waits for a read set that is created and released in one call. A retry of the
    // waiting ones would include this transaction, if it waits for something else, and so never
    // finish.
    let mayBeAwaited = spaces.readSets.has(space, request);
    if (isWrite && !this.beginsReadSet(request, operation, space, transaction)) return;
    const { revision } = spaces.rows.stateOf(space, true);
    const run = { space, revision, untilMs: host.now + operation.timeoutMs, isValidated: isWrite };
    reads.readings.inPages(run, this.evaluating(transaction), (outcome) => {
      const isValid = !isWrite || spaces.readSets.end(space, request) === true;
      if (outcome.type !== 'read') reads.onFailed(request, operation, space, outcome);
      else if (isValid) {
        this.fetched = { request, evaluation: outcome.value };
        host.requests.route(request, operation);
        this.fetched = null;
      } else {
        this.conflicted.add(operation);
        host.parking.add(
          request,
          operation,
          log.id,
          Code.Unavailable,
          RESERVED,
          rangeQueueOf(space),
        );
      }
      if (isWrite && mayBeAwaited) spaces.onFree(space);
    });
    mayBeAwaited = true;
  }

  /** Returns false if the transaction waits, because it reads only committed keys. */
  private beginsReadSet(
    request: number,
    operation: Operation,
    space: Space,
    transaction: TransactRequest,
  ): boolean {
    const { host, log, spaces } = this;
    const ranges = unionOf(rangesOf(transaction));
    // After `moveTo` has failed, a read at the same revision would fail again.
    const isStale = this.fetched?.request === request;
    const pending = isStale ? spaces.rows.pendingIn(space) : spaces.pendingIn(space, ranges);
    if (pending > 0) this.conflicted.add(operation);
    // Other users must not keep writers waiting for long (R2).
    const isTrusted = mayChange(host.view.users, operation.identity, space.prefix);
    const mostMs = Math.max(RESERVED_MS, isTrusted ? operation.timeoutMs : 0);
    if (
      !spaces.readSets.begin(space, request, ranges, this.conflicted.has(operation) ? mostMs : 0)
    ) {
      host.parking.add(request, operation, log.id, Code.Unavailable, RESERVED, rangeQueueOf(space));
      return false;
    }
    if (pending > 0) log.awaits(pending, request, operation, 'again');
    return pending === 0;
  }

  private evaluating(
    transaction: TransactRequest,
    known?: Pick<LargeDeletes, 'counts'>,
  ): (base: Base) => ReturnType<Evaluation['run']> {
    const large = { listedKeys: this.host.settings.deletedAtOnce, ...known };
    return (base) => new Evaluation(transaction, base, large).run();
  }
}

/** Returns the lease that a step may give its key; 0: none. */
export function leaseNamedBy(step: Step): LeaseId {
  if (step.type === 'put') return step.lease;
  if (step.type === 'add') return step.ifNew?.lease ?? 0;
  return step.type === 'expire' ? (step.grant?.lease ?? 0) : 0;
}

/** Returns the lease that must exist for a step; 0: none. */
function leaseNeededBy(step: Step): LeaseId {
  return step.type === 'put' && !step.ttlMs ? step.lease : 0;
}

function rangesOf(transaction: TransactRequest): KeyRange[] {
  return [
    ...stepsIn(transaction).map(rangeOfStep),
    ...conditionsIn(transaction).map(({ range }) => range),
  ];
}

function writtenBy(transaction: TransactRequest): KeyRange[] {
  return stepsIn(transaction).flatMap((step) => (step.type === 'read' ? [] : rangeOfStep(step)));
}

/** True if a step or a condition names more than one key, so its work grows with the data. */
export function hasRange(transaction: TransactRequest): boolean {
  return rangesOf(transaction).some((range) => onlyKeyOf(range) === null);
}

function isSorted(step: Step): boolean {
  return step.type === 'read' && step.options?.sortBy !== undefined;
}

function deletesRange(step: Step): boolean {
  return step.type === 'clear' || (step.type === 'delete' && onlyKeyOf(step.range) === null);
}
