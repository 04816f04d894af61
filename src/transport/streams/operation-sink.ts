import type { Code } from '../../core/common/codes.js';
import type { Operation, Result } from '../../core/common/operation.js';

/** Receives the answers to operations, under the ids with which they were submitted. */
export interface Answers {
  /** The stream on which the answers leave. The operations of several streams take turns. */
  readonly from?: object;
  /** Returns the answer with which an operation is given back instead of begun; otherwise null. */
  objection?(operation: Operation): Result | null;
  answer(id: number, result: Result): void;
}

/** Carries out the operations of a frame. Each is answered once, maybe before `submit` returns. */
export interface OperationSink {
  /** True if no other server takes part in writes, so this one is idle while the client is busy. */
  readonly alone: boolean;
  submit(operations: readonly Operation[], ids: readonly number[], answers: Answers): void;
  /** Counts an operation that was refused instead of submitted. Null: it could not be read. */
  onRefused?(operation: Operation | null, code: Code): void;
}
