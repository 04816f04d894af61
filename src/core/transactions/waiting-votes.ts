import { Code } from '../common/codes.js';
import type { BucketId, Key, Sequence } from '../common/ids.js';
import { Result, sizeOf } from '../common/operation.js';
import { ownerOf, Shares } from '../common/shares.js';
import type { GroupMember } from '../protocol/entry.js';
import type { VoteRequest } from '../protocol/messages.js';
import type { Environment, HostWith } from '../protocol/server-context.js';
import type { KeyLocks } from './key-locks.js';
import { KeyQueues, type Waiter } from './key-queues.js';

/** Memory of a waiting vote request and of each member, beside keys and values, bytes. */
const REQUEST_BYTES = 768;
const MEMBER_BYTES = 256;
/** A coordinator that has sent no probe for this multiple of `resendMs` is gone. */
const FORGOTTEN_RESENDS = 8;

/** A vote request, with its place in the queues. */
export interface WaitingVote extends Waiter {
  readonly name: string;
  readonly bytes: number;
  readonly user: string;
  readonly request: VoteRequest;
  /** When the request or its last probe arrived, monotonic ms. */
  heardMs: number;
  /** By the index of a member: the first uncommitted entry because of which it was not met. */
  unmetAt?: Map<number, Sequence>;
  /** Absent until its rows are looked for. A request gets one fetch. */
  rows?: 'fetching' | 'fetched';
}

/**
 * The requests that wait for keys of a log. A release wakes only the next one of each key (T1).
 *
 * An operation on several keys of this log alone needs no locks, but a moment at which all its keys
 * are free. It waits in `ParkedOperations`, and has a place here so that such a moment comes.
 */
export class WaitingVotes {
  readonly shares: Shares;
  private readonly votes = new Map<string, WaitingVote>();
  private readonly operations = new Map<number, Waiter & { readonly transaction: string }>();
  /** The request of the last attempt of each transaction in `operations`. */
  private readonly attempts = new Map<string, number>();
  private readonly queues = new KeyQueues<Waiter | WaitingVote>();

  constructor(
    private readonly host: HostWith<'peers' | 'parking'>,
    private readonly locks: KeyLocks,
  ) {
    this.shares = Shares.of('votes', host.settings.bounds);
  }

  get size(): number {
    return this.votes.size + this.operations.size;
  }

  has(name: string): boolean {
    return this.votes.has(name);
  }

  /** Returns the place that the request has, or would have. */
  placeOf(request: VoteRequest): WaitingVote {
    const { now } = this.host;
    const { group: name, members, writes, mayWait, waitedMs } = request;
    const known = this.votes.get(name);
    if (known !== undefined) return known;
    const keys = mayWait ? Array.from(new Set(writes.map(({ key }) => key))) : [];
    const bytes = REQUEST_BYTES + MEMBER_BYTES * members.length + sizeOf(writes);
    const user = userOf(members);
    return { name, user, request, keys, bytes, sinceMs: now - waitedMs, heardMs: now };
  }

  /** Returns the place of a group, and notes that its coordinator still waits. */
  renew(name: string): WaitingVote | undefined {
    const vote = this.votes.get(name);
    if (vote !== undefined) vote.heardMs = this.host.now;
    return vote;
  }

  /** True if the keys are free, and no older request waits for one of them. */
  isDue(waiter: Waiter): boolean {
    const isFree = (key: Key): boolean => this.locks.holder(key) === undefined;
    return this.queues.isFirst(waiter) && waiter.keys.every(isFree);
  }

  /** Drops the request if its user has no room. The coordinator repeats it with its age. */
  add(vote: WaitingVote): void {
    if (this.votes.has(vote.name) || !this.shares.hasCapacity(vote.user)) return;
    this.shares.add(vote.user, vote.bytes);
    this.votes.set(vote.name, vote);
    this.queues.add(vote);
  }

  delete(name: string): void {
    const vote = this.votes.get(name);
    if (vote === undefined) return;
    this.shares.add(vote.user, -vote.bytes);
    this.votes.delete(name);
    this.queues.delete(vote);
    this.wake(vote.keys);
  }

  /**
   * `transaction`: the name of a write; empty for a read. Its repeat takes over the age of the
   * earlier attempt, whose request is returned.
   */
  addOperation(request: number, keys: readonly Key[], transaction: string): number | undefined {
    if (this.operations.has(request)) return undefined;
    const earlier = this.attempts.get(transaction);
    const former = earlier === undefined ? undefined : this.operations.get(earlier);
    const sinceMs = former?.sinceMs ?? this.host.parking.sinceMs(request);
    const waiter = { keys, sinceMs, transaction };
    if (transaction !== '') this.attempts.set(transaction, request);
    this.operations.set(request, waiter);
    this.queues.add(waiter);
    return earlier;
  }

  deleteOperation(request: number): void {
    const waiter = this.operations.size === 0 ? undefined : this.operations.get(request);
    if (waiter === undefined) return;
    this.operations.delete(request);
    if (this.attempts.get(waiter.transaction) === request) this.attempts.delete(waiter.transaction);
    this.queues.delete(waiter);
    this.wake(waiter.keys);
  }

  /** Judges the next request of each key again. */
  wake(keys: readonly Key[]): void {
    if (this.votes.size === 0) return;
    for (const waiter of this.queues.firstOf(keys)) if ('name' in waiter) this.judge(waiter);
  }

  /** Drops requests that no caller waits for, and judges those that wait for more than keys. */
  tick(): void {
    const { now, settings, parking } = this.host;
    for (const request of this.operations.keys()) {
      if (!parking.has(request)) this.deleteOperation(request);
    }
    for (const vote of this.votes.values()) {
      if (now - vote.heardMs >= FORGOTTEN_RESENDS * settings.resendMs) this.delete(vote.name);
      else this.judge(vote);
    }
  }

  judge(vote: WaitingVote): void {
    // Sent as a message, because the handler of messages catches errors of damaged records.
    if (this.isDue(vote)) this.host.peers.send(this.host.self, vote.request);
  }
}

/** Returns the tag of the user that all members of a group have. */
export function userOf(members: readonly GroupMember[]): string {
  return ownerOf(members[0]?.client ?? '');
}

/**
 * Returns the refusal of one of two attempts of a transaction that waits for others. The other one
 * keeps the place. It shows the client that the cluster works, so that it can wait longer (T1).
 */
export function stillQueued(host: Environment, bucket: BucketId): Result {
  const result = Result.from(host, bucket, Code.Unavailable);
  result.detail = 'the transaction waits for other transactions on one of its keys';
  result.more = true;
  return result;
}
