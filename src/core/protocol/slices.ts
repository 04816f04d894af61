import { type Operation, sizeOf } from '../common/operation.js';
import { type Change, conditionsIn, type KeyVersion, stepsIn } from '../common/ordered.js';
import { Turns } from '../common/turns.js';

// Work is counted in bytes of answers, and other work as the bytes that take as long to send.

/** Counted for a changed key that is compared with a range. */
export const COMPARED_BYTES = 16;
/** Counted for an operation that is routed again, and for each of its keys and steps. */
const ROUTED_BYTES = 2048;
/** Counted instead for a watch, because it searches the changes in memory. */
const WATCH_BYTES = 32 * 1024;
/** Least size that a version counts as, because its objects and numbers take room, too. */
const LEAST_BYTES = 200;

/** Returns the size of versions for the limits of memory, of an answer and of a slice. */
export function countedBytes(versions: readonly KeyVersion[]): number {
  return Math.max(sizeOf(versions), LEAST_BYTES * versions.length);
}

interface Deferred {
  readonly request: number;
  readonly operation: Operation;
}

/**
 * Divides the work for waiting operations into slices, because one event may wake any number of
 * them (R2). Those beyond the slice of a batch are routed in later batches, and users take turns.
 */
export class Slices {
  private leftBytes: number;
  private readonly deferred = new Turns<Deferred>(({ operation }) => operation.identity);

  constructor(
    private readonly sliceBytes: number,
    private readonly host: { route(request: number, operation: Operation): void },
  ) {
    this.leftBytes = sliceBytes;
  }

  get isUsedUp(): boolean {
    return this.leftBytes <= 0;
  }

  spend(bytes: number): void {
    this.leftBytes -= bytes;
  }

  onAnswer(changes: readonly Change[]): void {
    for (const { versions, previous } of changes) {
      this.spend(countedBytes(versions) + (previous === undefined ? 0 : countedBytes(previous)));
    }
  }

  /** Routes an operation that has waited, now or in a later batch. */
  route(request: number, operation: Operation): void {
    if (this.isUsedUp) this.defer({ request, operation });
    else {
      this.spend(workOf(operation));
      this.host.route(request, operation);
    }
  }

  defer(waiting: Deferred): void {
    this.deferred.add(waiting);
  }

  /** Call at the end of a batch. Routes a slice of deferred operations; true if more are left. */
  resume(): boolean {
    this.leftBytes = this.sliceBytes;
    while (!this.deferred.isEmpty && !this.isUsedUp) {
      const { request, operation } = this.deferred.take()!;
      this.route(request, operation);
    }
    this.leftBytes = this.sliceBytes;
    return !this.deferred.isEmpty;
  }
}

function workOf({ writes, reads, ordered }: Operation): number {
  if (ordered !== null && 'waitMs' in ordered) return WATCH_BYTES;
  let parts = writes?.length ?? reads?.keys.length ?? 0;
  if (ordered?.type === 'transact') {
    parts = conditionsIn(ordered).length + stepsIn(ordered).length;
  }
  return ROUTED_BYTES * (1 + parts);
}
