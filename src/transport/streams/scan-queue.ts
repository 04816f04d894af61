import { Code } from '../../core/common/codes.js';
import { LIMITS } from '../../core/common/limits.js';
import {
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
/** Interval at which a stream without any scan under way looks for memory, ms. */
const LOOK_MS = 10;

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
  private underWay = 0;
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
    if (operation.kind === OperationKind.Follow) this.follow(waiting);
    else this.waiting.add(waiting);
  }

  /** Takes an operation that arrived at `sinceMs`, and for whose answer there was no room. */
  postpone(operation: Operation, id: number, answers: Answers, sinceMs: number): void {
    this.waiting.add({ operation, id, answers, sinceMs });
    if (!isOfBucket(operation.kind)) this.postponed += 1;
    this.beginSoon();
  }

  /**
   * Submits the request of a watcher without counting its answer, because most wait long.
   * If there is no room for the changes when they come, it is repeated as a scan.
   */
  private follow(waiting: Waiting): void {
    const { operation, id, answers } = waiting;
    const answer = (_: number, result: Result): void => {
      const isSmall = (result.ordered?.changes.length ?? 0) === 0;
      const hasCapacity =
        this.unreadBytes() + ANSWER_BYTES <= MOST_BYTES && this.memory.hasCapacity(ANSWER_BYTES);
      if (isSmall || hasCapacity || this.isClosed) answers.answer(id, result);
      else this.postpone(operation, id, answers, waiting.sinceMs);
    };
    const { from } = answers;
    this.sink.submit([operation], [id], from === undefined ? { answer } : { from, answer });
  }

  /** Begins the scans for which there is room. Call when some were added or answers were read. */
  begin(): void {
    // A scan may be answered at once.
    if (this.waiting.size === 0 || this.isBeginning) return;
    this.isBeginning = true;
    for (const first of this.waiting) {
      const leftMs = first.operation.timeoutMs - Math.floor(performance.now() - first.sinceMs);
      const isLate = leftMs <= 0;
      if (!isLate && !this.takeCapacity()) break;
      this.waiting.delete(first);
      if (!isOfBucket(first.operation.kind)) this.postponed -= 1;
      if (isLate) {
        this.sink.onRefused?.(first.operation, Code.Overloaded);
        first.answers.answer(first.id, refused(Code.Overloaded, NO_MEMORY));
      } else this.submit(first, leftMs);
    }
    this.isBeginning = false;
    if (this.waiting.size > 0 && this.underWay === 0) this.beginSoon();
  }

  private beginSoon(): void {
    this.timer ??= setTimeout(() => {
      this.timer = null;
      this.begin();
    }, LOOK_MS);
  }

  private takeCapacity(): boolean {
    const { memory, underWay } = this;
    if (this.unreadBytes() + (underWay + 1) * ANSWER_BYTES > MOST_BYTES) return false;
    // The first scan has the same right to memory as any other request.
    return underWay === 0 ? memory.take(ANSWER_BYTES) : memory.takeSpare(ANSWER_BYTES);
  }

  private submit({ operation: sent, id, answers }: Waiting, leftMs: number): void {
    const operation = readdressed(sent, sent.bucketEpoch, leftMs, sent.hops);
    this.underWay += 1;
    const answer = (_: number, result: Result): void => {
      this.underWay -= 1;
      this.memory.add(-ANSWER_BYTES);
      answers.answer(id, result);
      this.begin();
    };
    const { from } = answers;
    this.sink.submit([operation], [id], from === undefined ? { answer } : { from, answer });
  }

  /** Refuses what waits, because the client is gone. */
  close(): void {
    this.isClosed = true;
    if (this.timer !== null) clearTimeout(this.timer);
    const all = Array.from(this.waiting);
    this.waiting.clear();
    for (const { answers, id } of all) answers.answer(id, refused(Code.Overloaded, NO_MEMORY));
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
