import { type Operation, sizeOf } from '../common/operation.js';
import type { Change, KeyVersion } from '../common/ordered.js';
import { Turns } from '../common/turns.js';

/** Work for watches in one batch of inputs, counted in bytes of answers. */
export const SLICE_BYTES = 8 * 1024 * 1024;
/** Counted for a change that is compared with a range. */
export const COMPARED_BYTES = 16;
/** Counted for a watch that is routed again, because it searches the changes in memory. */
const ROUTED_BYTES = 32 * 1024;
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
 * Divides the work for watches into slices, because one transaction may wake any number of them
 * (R2). Watches beyond the slice of a batch are routed again in later batches, and users take turns.
 */
export class WatchSlices {
  private leftBytes = SLICE_BYTES;
  private readonly deferred = new Turns<Deferred>(({ operation }) => operation.identity);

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

  defer(watch: Deferred): void {
    this.deferred.add(watch);
  }

  /** Call at the end of a batch. Routes a slice of the deferred watches; true if more are left. */
  resume(host: { route(request: number, operation: Operation): void }): boolean {
    this.leftBytes = SLICE_BYTES;
    while (!this.deferred.isEmpty && !this.isUsedUp) {
      const { request, operation } = this.deferred.take()!;
      this.spend(ROUTED_BYTES);
      host.route(request, operation);
    }
    this.leftBytes = SLICE_BYTES;
    return !this.deferred.isEmpty;
  }
}
