import { Code } from '../core/common/codes.js';
import type { ClientId, Epoch } from '../core/common/ids.js';
import type { Draft, Operation, Result } from '../core/common/operation.js';
import { perProcess, thisProcess } from '../runtime/this-process.js';

/** Most client ids of closed connections that a process keeps for its next connections. */
const MOST_UNUSED = 4096;
const unused = perProcess((): Numbering[] => []);

/**
 * Numbers a client's writes, and tracks the number below which all are resolved: answered or
 * abandoned. Servers drop remembered results below that mark (D4).
 */
export class Numbering {
  private floor: number;
  private readonly resolvedAbove = new Set<number>();

  constructor(
    readonly id: ClientId = thisProcess.randomBytes(16).toString('latin1'),
    private last = 0,
  ) {
    this.floor = last + 1;
  }

  /**
   * Continues the numbering of a closed connection, if there is one. Servers keep each id for ten
   * minutes, so a program that connects for each request must not use a new one each time (R2).
   */
  static take(): Numbering {
    return unused().pop() ?? new Numbering();
  }

  /** Passes the id on to a later connection. Call once, when no more writes can be sent. */
  release(): void {
    if (unused().length < MOST_UNUSED) unused().push(new Numbering(this.id, this.last));
  }

  /** Returns a number for a new write. */
  next(): number {
    return ++this.last;
  }

  /** Numbers a write. Call when it is first sent, because servers refuse numbers far behind. */
  assign(operation: Draft<Operation>, epoch: Epoch): void {
    operation.clientSequence = this.next();
    operation.resolvedBelow = this.floor;
    operation.firstEpoch = epoch;
  }

  /** Every write with a smaller number is resolved. */
  get resolvedBelow(): number {
    return this.floor;
  }

  /** Marks a write as resolved. Reads have the number 0, which has no effect. */
  resolve(number: number): void {
    if (number === this.floor) this.floor += 1;
    else if (number > this.floor) this.resolvedAbove.add(number);
    else return;
    while (this.resolvedAbove.size > 0 && this.resolvedAbove.delete(this.floor)) this.floor += 1;
  }
}

/** True if the attempt had no effect, because too many later writes have overtaken its number. */
export function isOvertaken({ code, version }: Result): boolean {
  return code === Code.AlreadyResolved && version > 0;
}
