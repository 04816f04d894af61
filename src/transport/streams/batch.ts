import { Code } from '../../core/common/codes.js';
import {
  isWrite,
  keepsAlive,
  type Operation,
  refused,
  type Result,
} from '../../core/common/operation.js';
import { NO_MEMORY } from '../limits.js';
import type { Answers } from './operation-sink.js';
import { answerBytes, type ScanQueue } from './scan-queue.js';

const GONE = refused(Code.Unavailable, 'the client has closed its stream');
/** Never leaves the server. */
const POSTPONED = refused(Code.Overloaded, NO_MEMORY);
/** A stream has room for answers of this size to all its operations. */
const SMALL_BYTES = 1024;

/** The stream on which a frame has arrived. */
interface Stream {
  readonly isOpen: boolean;
  /** True if it has no room for further large answers. */
  readonly isShort: boolean;
  readonly scans: ScanQueue;
  answer(id: number, result: Result): void;
  giveBack(bytes: number): void;
}

/**
 * Operations of one frame. Their memory is counted until the last one is answered.
 *
 * The size of an answer is not known before it is read, and most are small. So operations begin at
 * once, until their answers have filled the stream. From then on those that may have a large one
 * wait in the `ScanQueue`, which reserves memory for each. A read that is already under way drops
 * its large answer, and is repeated from there.
 */
export class Batch implements Answers {
  private left: number;
  private readonly arrivedMs = performance.now();
  /** Takes the answers for which memory is reserved. */
  readonly reserved: Answers;

  constructor(
    private readonly operations: readonly Operation[],
    private readonly ids: readonly number[],
    readonly bytes: number,
    readonly from: Stream,
  ) {
    this.left = ids.length;
    this.reserved = { from, answer: (id, result) => this.deliver(id, result) };
  }

  objection(operation: Operation): Result | null {
    const { from } = this;
    if (!from.isOpen) return GONE;
    if (from.scans.postponed === 0 && !from.isShort) return null;
    const mayBeLarge = !isWrite(operation) || operation.ordered?.type === 'transact';
    return mayBeLarge && !keepsAlive(operation) ? POSTPONED : null;
  }

  answer(id: number, result: Result): void {
    const { from } = this;
    if (result === POSTPONED || (from.isShort && answerBytes(result) > SMALL_BYTES)) {
      const operation = this.operations[this.ids.indexOf(id)]!;
      if (from.isOpen && (result === POSTPONED || !isWrite(operation))) {
        return from.scans.postpone(operation, id, this.reserved, this.arrivedMs);
      }
    }
    this.deliver(id, result);
  }

  private deliver(id: number, result: Result): void {
    this.left -= 1;
    if (this.left === 0) this.from.giveBack(this.bytes);
    this.from.answer(id, result);
  }
}
