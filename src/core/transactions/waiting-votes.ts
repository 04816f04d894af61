import { murmur3 } from '../common/hash.js';
import { ownerOf, type Shares } from '../common/shares.js';
import type { VoteRequest } from '../protocol/messages.js';

/**
 * A transaction waits only for transactions with lower lots, or decided ones, so there is no
 * deadlock (wait-die of Rosenkrantz, Stearns and Lewis, System level concurrency control for
 * distributed database systems, 1978, with lots for ages: there is no common clock, and a retry
 * draws anew).
 */
export function hasLowerLot(transaction: string, other: string): boolean {
  return murmur3(transaction) < murmur3(other);
}

/**
 * Vote requests that cannot be answered yet, by transaction. The coordinator repeats each of them,
 * and sends an abort when it gives up.
 */
export class WaitingVotes {
  private readonly requests = new Map<string, VoteRequest>();

  constructor(readonly shares: Shares) {}

  get size(): number {
    return this.requests.size;
  }

  has(transaction: string): boolean {
    return this.requests.has(transaction);
  }

  /** Drops the request if its user has no room. Call `delete` before. */
  add(transaction: string, request: VoteRequest): void {
    const owner = ownerOf(request.client);
    if (!this.shares.hasRoom(owner)) return;
    this.shares.add(owner, 1);
    this.requests.set(transaction, request);
  }

  delete(transaction: string): void {
    const request = this.requests.get(transaction);
    if (request === undefined) return;
    this.shares.add(ownerOf(request.client), -1);
    this.requests.delete(transaction);
  }

  /** Removes all requests and returns them, lowest lot first, because others may wait for it. */
  take(): VoteRequest[] {
    const all = Array.from(this.requests, ([key, request]) => ({ lot: murmur3(key), request }));
    this.requests.clear();
    this.shares.clear();
    return all.toSorted((left, right) => left.lot - right.lot).map(({ request }) => request);
  }
}
