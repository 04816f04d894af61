import type { Sequence } from '../common/ids.js';
import type { Operation, Result } from '../common/operation.js';
import { WindowMap } from '../common/window-map.js';

/** A request that waits for an entry to commit, because its answer depends on it. */
export class Waiting {
  /** The next request that waits for the same entry. */
  next: Waiting | null = null;
  /** On the first request of an entry: the last one. */
  last: Waiting = this;

  constructor(
    readonly request: number,
    readonly operation: Operation,
    /** The prepared answer. 'written': answer with what the entry wrote. 'again': begin again. */
    readonly result: Result | 'written' | 'again',
  ) {}
}

/** Requests of one log that wait for entries to commit, in the order of their arrival. */
export class WaitingForCommit {
  private readonly waiting = new WindowMap<Waiting>();

  add(sequence: Sequence, request: number, operation: Operation, result: Waiting['result']): void {
    const waiting = new Waiting(request, operation, result);
    const first = this.waiting.get(sequence);
    if (first === undefined) {
      this.waiting.set(sequence, waiting);
      return;
    }
    first.last.next = waiting;
    first.last = waiting;
  }

  /** Call when the entry is committed. Returns the first request that waited for it, or null. */
  take(sequence: Sequence): Waiting | null {
    const first = this.waiting.get(sequence);
    if (first === undefined) return null;
    this.waiting.delete(sequence);
    return first;
  }

  /** Removes and returns all requests. */
  drain(): Waiting[] {
    const all: Waiting[] = [];
    for (const [, first] of this.waiting.entries()) {
      for (let one: Waiting | null = first; one !== null; one = one.next) all.push(one);
    }
    this.waiting.clear();
    return all;
  }
}
