import { Code } from '../common/codes.js';
import type { BucketId, LogId } from '../common/ids.js';
import { isWrite, type Operation } from '../common/operation.js';
import { Turns } from '../common/turns.js';
import type { NeededRow, Outbox } from './outbox.js';
import type { Slices } from './slices.js';

/** Bound of the fetches under way for clients. A row counts as its key and one page of a disk. */
const UNDER_WAY_BYTES = 512 * 1024;
const ROW_BYTES = 4096;
/** Rows that a fetch counts as at most, because the store reads only some of them at a time. */
const COUNTED_ROWS = 20;
/** Fetches for one piece of work. Rows may name further rows, be evicted, or be damaged. */
const MOST_ROUNDS = 8;
/** Work with more rows looks for cold ones also on a fast disk, which it may find to be slow. */
export const MANY_ROWS = 32;
const LATE = 'the disk is overloaded with reads';

interface FetchHost {
  readonly now: number;
  readonly outbox: Outbox;
  readonly requests: {
    readonly slices: Slices;
    refuse(request: number, at: LogId | BucketId, code: Code, detail: string): void;
  };
  expect(done: () => void): number;
}

interface Fetch {
  readonly user: string;
  readonly rows: readonly NeededRow[];
  readonly done: () => void;
}

/** An operation that waits for its rows, or for an earlier write that does. */
interface Waiting {
  readonly request: number;
  readonly operation: Operation;
  readonly at: LogId | BucketId;
  readonly untilMs: number;
  /** Operations that name this one in `after`. */
  readonly followers: Waiting[];
  fetch?: Fetch;
}

/**
 * Lets work wait while its rows are read from a slow disk (docs/decisions/0045). A fetch only warms
 * the store's memory. The work then begins again and reads as always, which blocks if a row is
 * still missing. So no answer depends on a fetch, and all work proceeds after `MOST_ROUNDS`.
 *
 * `OpenOperations` bounds the operations that wait, and their users take turns.
 */
export class Fetches {
  private readonly queue = new Turns<Fetch>(({ user }) => user);
  private underWayBytes = 0;
  private readonly waiting = new Set<Waiting>();
  /** The writes among them, by client and number. */
  private readonly writes = new Map<string, Waiting>();
  private readonly rounds = new WeakMap<Operation, number>();

  constructor(private readonly host: FetchHost) {}

  /** True if an operation with these cold rows should `wait`. */
  delays(operation: Operation, rows: readonly NeededRow[]): boolean {
    if (this.earlierOf(operation) !== undefined) return true;
    return rows.length > 0 && (this.rounds.get(operation) ?? 0) < MOST_ROUNDS;
  }

  /** Routes the operation again after the fetch, or after the writes that it follows (D8). */
  wait(request: number, operation: Operation, at: Waiting['at'], rows: readonly NeededRow[]): void {
    const { client, clientSequence, identity: user, timeoutMs } = operation;
    const untilMs = this.host.now + timeoutMs;
    const one: Waiting = { request, operation, at, untilMs, followers: [] };
    const earlier = this.earlierOf(operation);
    if (client !== '' && isWrite(operation)) this.writes.set(`${clientSequence} ${client}`, one);
    if (earlier !== undefined) {
      earlier.followers.push(one);
      return;
    }
    this.rounds.set(operation, (this.rounds.get(operation) ?? 0) + 1);
    this.waiting.add(one);
    one.fetch = { user, rows, done: () => this.resume([one]) };
    this.add(one.fetch);
  }

  /** Calls `done`, maybe at once, when `cold` finds no more rows to fetch. */
  before(user: string, cold: () => readonly NeededRow[], done: () => void, rounds = MOST_ROUNDS) {
    const rows = rounds === 0 ? [] : cold();
    if (rows.length === 0) done();
    else this.add({ user, rows, done: () => this.before(user, cold, done, rounds - 1) });
  }

  /** Fetches rows for writes that are accepted already. The caller bounds these fetches. */
  urgently(rows: readonly NeededRow[], done: () => void): void {
    this.host.outbox.fetch(this.host.expect(done), rows, true);
  }

  /** Refuses the operations whose fetch has not begun within their timeout. */
  tick(): void {
    for (const one of this.waiting) {
      if (this.host.now < one.untilMs || !this.queue.delete(one.fetch!)) continue;
      this.forget(one);
      this.host.requests.refuse(one.request, one.at, Code.Unavailable, LATE);
      this.resume(one.followers);
    }
  }

  private earlierOf(operation: Operation): Waiting | undefined {
    const { client, clientSequence, after } = operation;
    if (after === null || this.writes.size === 0) return undefined;
    // Writes that name each other must not wait for each other.
    const earlier = after.filter((number) => number < clientSequence || !isWrite(operation));
    return earlier.map((number) => this.writes.get(`${number} ${client}`)).find(Boolean);
  }

  private resume(due: Waiting[]): void {
    for (const one of due) {
      this.forget(one);
      this.host.requests.slices.route(one.request, one.operation);
      for (const follower of one.followers) due.push(follower);
    }
  }

  private forget(one: Waiting): void {
    this.waiting.delete(one);
    const name = `${one.operation.clientSequence} ${one.operation.client}`;
    if (this.writes.get(name) === one) this.writes.delete(name);
  }

  private add(fetch: Fetch): void {
    this.queue.add(fetch);
    this.beginQueued();
  }

  private beginQueued(): void {
    while (this.underWayBytes < UNDER_WAY_BYTES && !this.queue.isEmpty) {
      const { rows, done } = this.queue.take()!;
      const bytes = rows
        .slice(0, COUNTED_ROWS)
        .reduce((sum, { key }) => sum + key.length + ROW_BYTES, 0);
      this.underWayBytes += bytes;
      const token = this.host.expect(() => {
        this.underWayBytes -= bytes;
        this.beginQueued();
        done();
      });
      this.host.outbox.fetch(token, rows, false);
    }
  }
}
