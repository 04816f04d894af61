import { Code } from '../core/common/codes.js';
import type { Operation, Result } from '../core/common/operation.js';
import { KvsError } from '../runtime/kvs-error.js';
import type { Numbering } from './numbering.js';
import type { ResultReceiver } from './router.js';

/** The promise of one operation. */
export class PendingResult<T> implements ResultReceiver {
  constructor(
    private readonly numbering: Numbering,
    private readonly operation: Operation,
    private readonly read: (result: Result) => T,
    private readonly resolve: (value: T) => void,
    private readonly reject: (error: Error) => void,
  ) {}

  done(result: Result): void {
    this.numbering.resolve(this.operation.clientSequence);
    if (result.code === Code.Ok) this.resolve(this.read(result));
    else this.reject(KvsError.ofResult(result));
  }
}
