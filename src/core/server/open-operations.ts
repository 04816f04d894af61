import { assert } from '../common/assert.js';
import { LIMITS } from '../common/limits.js';
import { isWrite, type Operation, sizeOf } from '../common/operation.js';
import {
  type KeyRange,
  type OrderedRequest,
  type KeyStep,
  conditionsIn,
  stepsIn,
  versionsOf,
} from '../common/ordered.js';
import { type ResourceBounds, Shares, type Usage } from '../common/shares.js';
import { WindowMap } from '../common/window-map.js';
import { bytesOfRanges } from '../records/range-lists.js';

/**
 * Estimated bytes of memory for an operation, and for each further key or step in it, without keys
 * and values.
 */
const OPERATION_BYTES = 1024;
const PART_BYTES = 256;
/**
 * Estimated bytes of memory for a watched range, without its start and end keys. Those count three
 * times, because the index of watches has copies of them.
 */
const RANGE_BYTES = 1024;
/**
 * Lease renewals may exceed their user's memory limit by this many bytes, so that a backlog of
 * other requests expires no lease.
 */
const RENEWAL_BYTES = 4 * 1024 * 1024;
/**
 * An operation still open after this time, ms, will never be answered, for example because its read
 * hit a damaged record.
 */
const ABANDONED_MS = 2 * LIMITS.timeoutMs;

/**
 * Charges the memory of each operation to its user, from its arrival to its answer (R2). So one
 * limit covers everything that it may wait for: a key, a commit, a lease, the disk, another server
 * or a change.
 */
export class OpenOperations {
  private readonly open = new WindowMap<Operation>();
  /**
   * Open watches. They are not in `open`, which is fast only while its request numbers are close
   * together, and watches stay long.
   */
  private readonly watching = new Map<number, Operation>();
  private readonly operations: Shares;
  /** Watches wait for a long time, so they have a budget separate from other operations. */
  private readonly watches: Shares;
  /**
   * Bytes of the writes admitted since the disk stopped keeping up with writes, by user. The total
   * is limited, and the user with the most bytes is refused first.
   */
  private readonly reserve: Shares;
  private wasDiskBehind = false;
  private lastRequest = 0;
  /**
   * `request` was the newest request number at the time `atMs`. Requests up to that number that are
   * still open `ABANDONED_MS` later count as abandoned.
   */
  private mark = { request: 0, atMs: -Infinity };

  constructor(bounds: ResourceBounds) {
    this.operations = Shares.of('operations', bounds);
    this.watches = Shares.of('watches', bounds);
    this.reserve = Shares.of('reserve', bounds);
  }

  /** Charges the operation's memory to its user and returns '', or returns why it is refused. */
  admit(request: number, operation: Operation, isDiskBehind: boolean): string {
    assert(request > this.lastRequest, 'the numbers of requests rise');
    const shares = this.sharesOf(operation);
    const { identity } = operation;
    const spareBytes = operation.ordered?.type === 'renew' ? RENEWAL_BYTES : 0;
    if (!shares.hasCapacity(identity, -spareBytes)) return shares.refusal(identity);
    const bytes = memoryOf(operation);
    // Only writes are charged, because reads add nothing to the disk's backlog.
    if (isDiskBehind && isWrite(operation)) {
      if (!this.reserve.hasCapacity(identity)) return this.reserve.refusal(identity);
      this.reserve.add(identity, bytes);
    } else if (this.wasDiskBehind && !isDiskBehind) this.reserve.clear();
    this.wasDiskBehind = isDiskBehind;
    shares.add(identity, bytes);
    (shares === this.watches ? this.watching : this.open).set(request, operation);
    this.lastRequest = request;
    return '';
  }

  get(request: number): Operation | undefined {
    return this.open.get(request) ?? this.watching.get(request);
  }

  /** Returns a copy of the open requests, so that the caller may answer them while it iterates. */
  all(): (readonly [request: number, operation: Operation])[] {
    return [...this.open.entries(), ...this.watching].toSorted(([one], [other]) => one - other);
  }

  /** Call when the request is answered. */
  release(request: number): void {
    const operation = this.get(request);
    if (operation === undefined) return;
    const shares = this.sharesOf(operation);
    (shares === this.watches ? this.watching : this.open).delete(request);
    shares.add(operation.identity, -memoryOf(operation));
  }

  /** Returns the requests that were never answered. They would hold their memory share forever. */
  abandoned(now: number): number[] {
    const { request: last, atMs } = this.mark;
    if (now - atMs < ABANDONED_MS) return [];
    this.mark = { request: this.lastRequest, atMs: now };
    return this.all().flatMap(([request]) => (request <= last ? [request] : []));
  }

  get shares(): Shares[] {
    return [this.operations, this.watches, this.reserve];
  }

  /** True while an operation other than a watch is open. */
  get hasOperations(): boolean {
    return this.open.size > 0;
  }

  get watchCount(): number {
    return this.watching.size;
  }

  nearlyFull(): Usage[] {
    return [...this.operations.nearlyFull(), ...this.watches.nearlyFull()];
  }

  private sharesOf(operation: Operation): Shares {
    return isWatch(operation) ? this.watches : this.operations;
  }
}

export function isWatch({ ordered }: Operation): boolean {
  return ordered !== null && 'waitMs' in ordered;
}

/** Estimates the bytes that an operation takes until it is answered. */
export function memoryOf(operation: Operation): number {
  const { key, end, value, writes, reads, ordered, after, snapshot } = operation;
  let bytes = OPERATION_BYTES + key.length + end.length + (value?.length ?? 0);
  if (after !== null) bytes += 8 * after.length;
  if (writes !== null) bytes += PART_BYTES * writes.length + sizeOf(writes);
  if (reads !== null) for (const one of reads.keys) bytes += PART_BYTES + one.length;
  if (snapshot !== null) {
    bytes += PART_BYTES * snapshot.committed.length + snapshot.start.length + snapshot.end.length;
    for (const one of snapshot.keys) bytes += PART_BYTES + one.length;
  }
  return ordered === null ? bytes : bytes + memoryOfRequest(ordered);
}

function memoryOfRequest(request: OrderedRequest): number {
  if ('waitMs' in request) {
    const within = request.type === 'changes' ? bytesOfRanges(request.within) : 0;
    return RANGE_BYTES + 3 * rangeKeyBytes(request.range) + within;
  }
  if (request.type === 'read') return rangeKeyBytes(request.range);
  if (request.type === 'renew') return 8 * request.leases.length;
  if (request.type === 'restore') return sizeOf(versionsOf(request));
  if (request.type !== 'transact') return 0;
  let bytes = 0;
  for (const { range, value } of conditionsIn(request)) {
    bytes += PART_BYTES + rangeKeyBytes(range) + value.length;
  }
  for (const step of stepsIn(request)) bytes += memoryOfStep(step);
  return bytes;
}

function memoryOfStep(step: KeyStep): number {
  if ('range' in step) return PART_BYTES + rangeKeyBytes(step.range);
  return PART_BYTES + step.key.length + (step.type === 'put' ? step.value.length : 0);
}

function rangeKeyBytes({ start, end }: KeyRange): number {
  return start.length + end.length;
}
