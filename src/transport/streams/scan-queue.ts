import { Code } from '../../core/common/codes.js';
import { LIMITS } from '../../core/common/limits.js';
import {
  isWrite,
  type Operation,
  readdressed,
  refused,
  type Result,
  sizeOf,
} from '../../core/common/operation.js';
import { isOfBucket, OperationKind } from '../../core/common/operation-kinds.js';
import { SCAN_BYTES } from '../../core/records/scan-pages.js';
import type { MemoryShare } from '../http2/memory.js';
import { NO_MEMORY } from '../limits.js';
import type { Answers, OperationSink } from './operation-sink.js';

/** Memory that a scan may take until it is answered: a page that ends with the largest record. */
const ANSWER_BYTES = SCAN_BYTES + LIMITS.keyBytes + LIMITS.valueBytes;
/** Memory of a record in an answer, in addition to its key and value. */
const RECORD_BYTES = 128;
/** Most bytes of the scans under way of one stream, and of its answers that are not read. */
export const MOST_BYTES = 32 * 1024 * 1024;
/** Least reservation, and the factor by which a smaller answer lowers it. */
const LEAST_BYTES = 16 * 1024;
const DECAY = 15 / 16;
/** Interval at which a queue looks for memory, and its most time in one turn, ms. */
const LOOK_MS = 10;
const SLICE_MS = 5;
const REFUSED = refused(Code.Overloaded, NO_MEMORY);

/** An operation that waits. `sinceMs`: when it arrived, monotonic ms. */
interface Waiting {
  readonly operation: Operation;
  readonly id: number;
  readonly answers: Answers;
  readonly sinceMs: number;
}

/**
 * The scans of one stream. A small request can cause a large answer, so memory for the answer is
 * counted before the scan begins, and scans wait while there is none. So do other operations once
 * their answers have filled the stream: see `Batch`.
 */
export class ScanQueue {
  /** In the order of their arrival. */
  private readonly waiting = new Set<Waiting>();
  /** Number of those that are no scans. */
  postponed = 0;
  /** What each of those reserves: the size of recent answers. */
  private expectedBytes = ANSWER_BYTES;
  private reservedBytes = 0;
  private isBeginning = false;
  private isClosed = false;
  private timer: NodeJS.Timeout | null = null;

  constructor(
    private readonly memory: MemoryShare,
    private readonly sink: OperationSink,
    /** Returns the bytes of answers that the client has not read. */
    private readonly unreadBytes: () => number,
  ) {}

  add(operation: Operation, id: number, answers: Answers): void {
    const waiting: Waiting = { operation, id, answers, sinceMs: performance.now() };
    // Most requests of watchers wait long, so they reserve nothing until they have changes.
    if (operation.kind === OperationKind.Follow) this.submit(waiting, operation.timeoutMs, 0);
    else this.waiting.add(waiting);
  }

  /** Takes an operation that arrived at `sinceMs`, and for whose answer there was no room. */
  postpone(operation: Operation, id: number, answers: Answers, sinceMs: number): void {
    this.waiting.add({ operation, id, answers, sinceMs });
    if (!isOfBucket(operation.kind) && this.postponed++ === 0) this.expectedBytes = ANSWER_BYTES;
    this.beginSoon();
  }

  /** Begins the scans for which there is room. Call when some were added or answers were read. */
  begin(): void {
    // A scan may be answered at once.
    if (this.waiting.size === 0 || this.isBeginning) return;
    this.isBeginning = true;
    const beganMs = performance.now();
    for (const first of this.waiting) {
      const { operation, sinceMs } = first;
      const now = performance.now();
      const leftMs = operation.timeoutMs - Math.floor(now - sinceMs);
      const isScan = isOfBucket(operation.kind);
      const bytes = isScan ? ANSWER_BYTES : this.expectedBytes;
      if (now - beganMs > SLICE_MS || (leftMs > 0 && !this.takeCapacity(bytes))) break;
      this.waiting.delete(first);
      if (!isScan) this.postponed -= 1;
      if (leftMs > 0) this.submit(first, leftMs, bytes);
      else {
        this.sink.onRefused?.(operation, Code.Overloaded);
        first.answers.answer(first.id, REFUSED);
      }
    }
    this.isBeginning = false;
    if (this.waiting.size > 0) this.beginSoon();
  }

  private beginSoon(): void {
    this.timer ??= setTimeout(() => {
      this.timer = null;
      this.begin();
    }, LOOK_MS);
  }

  private takeCapacity(bytes: number): boolean {
    const { memory, reservedBytes } = this;
    if (this.unreadBytes() + reservedBytes + bytes > MOST_BYTES) return false;
    // The first scan has the same right to memory as any other request.
    return reservedBytes === 0 ? memory.take(bytes) : memory.takeSpare(bytes);
  }

  /** A read whose answer exceeds `reserved`, and has no room either, waits again. */
  private submit(waiting: Waiting, leftMs: number, reserved: number): void {
    const { operation, id, answers, sinceMs } = waiting;
    this.reservedBytes += reserved;
    const answer = (_: number, result: Result): void => {
      this.reservedBytes -= reserved;
      this.memory.add(-reserved);
      const bytes = Math.min(ANSWER_BYTES, answerBytes(result));
      if (!isOfBucket(operation.kind)) {
        this.expectedBytes = Math.max(LEAST_BYTES, bytes, Math.floor(this.expectedBytes * DECAY));
      }
      const isKept = bytes <= reserved || isWrite(operation) || this.isClosed;
      if (isKept || (this.unreadBytes() + bytes <= MOST_BYTES && this.memory.hasCapacity(bytes))) {
        answers.answer(id, result);
      } else this.postpone(operation, id, answers, sinceMs);
      this.begin();
    };
    const { from = this } = answers;
    const objection = (): Result | null => (this.isClosed ? REFUSED : null);
    const { bucketEpoch, hops } = operation;
    const sent = readdressed(operation, bucketEpoch, leftMs, hops);
    this.sink.submit([sent], [id], { from, objection, answer });
  }

  /** Refuses what waits, because the client is gone. */
  close(): void {
    this.isClosed = true;
    if (this.timer !== null) clearTimeout(this.timer);
    const all = Array.from(this.waiting);
    this.waiting.clear();
    for (const { answers, id } of all) answers.answer(id, REFUSED);
  }
}

/** Returns the operations that are no scans, with their ids. The scans go to the queue. */
export function withoutScans(
  operations: readonly Operation[],
  ids: readonly number[],
  toQueue: (operation: Operation, id: number) => void,
): readonly [readonly Operation[], readonly number[]] {
  if (!operations.some(({ kind }) => isOfBucket(kind))) return [operations, ids];
  const others: Operation[] = [];
  const otherIds: number[] = [];
  for (const [index, operation] of operations.entries()) {
    if (isOfBucket(operation.kind)) toQueue(operation, ids[index]!);
    else {
      others.push(operation);
      otherIds.push(ids[index]!);
    }
  }
  return [others, otherIds];
}

function listBytes(list: Parameters<typeof sizeOf>[0]): number {
  return sizeOf(list) + list.length * RECORD_BYTES;
}

/** Returns the memory of an answer. */
export function answerBytes({ value, records, ordered }: Result): number {
  let bytes = (value?.length ?? 0) + listBytes(records);
  for (const { versions } of ordered?.results ?? []) bytes += listBytes(versions);
  for (const { versions, previous = [] } of ordered?.changes ?? []) {
    bytes += listBytes(versions) + listBytes(previous);
  }
  return bytes;
}
