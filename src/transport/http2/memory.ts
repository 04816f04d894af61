import { constrainedMemory } from 'node:process';
import { totalmem } from 'node:os';

import { clock } from '../../runtime/clock.js';
import { STRANGERS, UNLIMITED } from '../security/identity.js';

const MiB = 1024 * 1024;
/** Part of the machine's memory for requests and answers. The worst case is 2.25 times that. */
const PART = 1 / 8;
const MOST_BYTES = 512 * MiB;
/** Part of the memory that one user may use. */
const USER_PART = 1 / 2;
/** Part for all clients without an identity, which can only check the health. */
const STRANGERS_PART = 1 / 64;
/** Limit of a user's share for those of its connections that use less than their equal part. */
const SMALL_FACTOR = 1.5;
/** Limit for a message of an open stream, because other operations depend on the stream. */
const BEGUN_FACTOR = 1.25;
/** Part for messages that arrive in pieces. It is free for them, whatever else is in memory. */
const ARRIVING_PART = BEGUN_FACTOR - 1;
/** Limit for servers, because clients wait for operations that depend on their messages. */
const PEER_FACTOR = 1.5;
/** A connection that gave back no memory for this time is stuck, as no request takes longer, ms. */
const STUCK_MS = 65_000;
/** Shortest interval between two searches for stuck connections, ms. */
const LOOK_MS = 1000;
const NEW_MS = 250;
/** Size of a small first request, with the opening of its connection. */
export const FIRST_BYTES = 1024;
/** A larger chunk from a socket shows a backlog. */
export const SMALL_CHUNK_BYTES = 16 * 1024;

/** Returns the limit for this machine, or for the memory that the system grants this process. */
function bytesHere(): number {
  const limit = constrainedMemory();
  const all = limit > 0 ? Math.min(limit, totalmem()) : totalmem();
  return Math.min(MOST_BYTES, all * PART);
}

/** What the connections of one owner (see `ownerOf`) use together. */
class Account {
  used = 0;
  /** Bytes of `used` in messages that have not arrived completely. */
  arriving = 0;
  connections = 0;

  constructor(
    readonly owner: string,
    readonly mostBytes: number,
  ) {}
}

/**
 * Memory that the connections of one port share: requests that are read or carried out, and answers
 * that the clients have not read. When it or a user's share is used up, requests are refused. A
 * user or a connection that uses less than its equal part is still served (promises R1 and R2).
 */
export class Memory {
  used = 0;
  /** See `Account.arriving`. */
  arriving = 0;
  private readonly shares = new Set<MemoryShare>();
  /** Accounts that have connections or use memory, by owner. */
  readonly accounts = new Map<string, Account>();
  private lookedMs = -Infinity;

  constructor(readonly bytes = bytesHere()) {}

  /** `onStuck` must close the connection, which calls `leave` when it is closed. */
  share(onStuck: () => void): MemoryShare {
    const share = new MemoryShare(this, onStuck);
    this.shares.add(share);
    return share;
  }

  leave(share: MemoryShare): void {
    if (this.shares.delete(share)) share.close();
  }

  accountOf(owner: string): Account {
    const part = owner === UNLIMITED ? Infinity : owner === STRANGERS ? STRANGERS_PART : USER_PART;
    return this.accounts.getOrInsertComputed(owner, () => new Account(owner, this.bytes * part));
  }

  /** Closes connections that do not give back their memory. */
  relieve(): void {
    const now = clock.now();
    if (now - this.lookedMs < LOOK_MS) return;
    this.lookedMs = now;
    for (const share of Array.from(this.shares)) if (share.isStuck(now)) share.onStuck();
  }
}

/** The memory that one connection uses. */
export class MemoryShare {
  private used = 0;
  private arriving = 0;
  /** When it began to use memory, or last gave some back. */
  private movedMs = 0;
  /** True if the other end is a server that sends its own messages. */
  isPeer = false;
  /** True if it is a server, also one that forwards. It does not wait for the turns of clients. */
  isOfServer = false;
  /** Bytes of answers that wait for the peer's windows, and whose senders do not wait for that. */
  unsentBytes = 0;

  /** See `Share`. */
  isNew = true;
  private readonly openedMs = clock.now();
  private receivedBytes = 0;

  private account: Account;
  private isOpen = true;

  constructor(
    private readonly memory: Memory,
    readonly onStuck: () => void,
  ) {
    this.account = memory.accountOf(UNLIMITED);
    this.account.connections += 1;
  }

  get isNewBulk(): boolean {
    return this.isNew && this.receivedBytes > FIRST_BYTES;
  }

  /** A connection is new until it sends a small chunk after `NEW_MS`: a backlog has none. */
  onChunk(bytes: number, now: number): void {
    this.receivedBytes += bytes;
    if (bytes <= SMALL_CHUNK_BYTES && now - this.openedMs >= NEW_MS) this.isNew = false;
  }

  /** Counts the connection for this owner (see `ownerOf`) from now on. */
  assign(owner: string): void {
    if (!this.isOpen || owner === this.account.owner) return;
    this.account.used -= this.used;
    this.account.arriving -= this.arriving;
    this.account.connections -= 1;
    this.forgetUnused();
    this.account = this.memory.accountOf(owner);
    this.account.used += this.used;
    this.account.arriving += this.arriving;
    this.account.connections += 1;
  }

  /** Operations under way still count for the owner, until they give their memory back. */
  close(): void {
    this.isOpen = false;
    this.account.connections -= 1;
    this.forgetUnused();
  }

  private forgetUnused(): void {
    const { account, memory } = this;
    if (account.connections > 0 || account.used > 0) return;
    if (memory.accounts.get(account.owner) === account) memory.accounts.delete(account.owner);
  }

  /** See `ownerOf`. */
  get ownerName(): string {
    return this.account.owner;
  }

  get isOfStranger(): boolean {
    return this.account.owner === STRANGERS;
  }

  /** Bytes that the owner may use, regardless of other owners. */
  private get ownersPart(): number {
    return Math.min(this.account.mostBytes, this.memory.bytes / this.memory.accounts.size);
  }

  /** Bytes that the connection may use, regardless of the owner's other connections. */
  private get part(): number {
    return this.ownersPart / Math.max(1, this.account.connections);
  }

  /**
   * Takes `bytes` if there is room for them. `isBegun`: a refusal would close a stream, and the
   * outcome of all operations under way there would be unknown.
   */
  take(bytes: number, isBegun = false): boolean {
    if (!this.hasCapacity(bytes, isBegun)) {
      this.memory.relieve();
      return false;
    }
    this.add(bytes);
    return true;
  }

  /**
   * Takes `bytes` for a message that arrives in pieces; a refusal closes its stream. Such messages
   * have a reserve, because the equal parts of late connections can exceed `BEGUN_FACTOR`.
   */
  takeArriving(bytes: number): boolean {
    const { account, memory } = this;
    const isReserved =
      memory.arriving + bytes <= memory.bytes * ARRIVING_PART &&
      account.arriving + bytes <= account.mostBytes * ARRIVING_PART;
    const hasCapacity = isReserved || this.hasCapacity(bytes, true);
    if (hasCapacity) this.addArriving(bytes);
    else memory.relieve();
    return hasCapacity;
  }

  /** Like `add`, for the bytes of `takeArriving`. */
  addArriving(bytes: number): void {
    this.arriving += bytes;
    this.account.arriving += bytes;
    this.memory.arriving += bytes;
    this.add(bytes);
  }

  /** Bytes that `takeSpare` grants while the port is idle. */
  get mostSpare(): number {
    return Math.min(this.memory.bytes, this.account.mostBytes) / 2;
  }

  /** Takes `bytes` for work that can wait, if half of the memory is left to other requests. */
  takeSpare(bytes: number): boolean {
    const hasCapacity = this.hasSpare(bytes);
    if (hasCapacity) this.add(bytes);
    return hasCapacity;
  }

  hasSpare(bytes: number): boolean {
    const { account, memory } = this;
    return memory.used + bytes <= memory.bytes / 2 && account.used + bytes <= account.mostBytes / 2;
  }

  /**
   * Takes `bytes` for state that stays: spare memory, or up to half of the equal part of the owner
   * or of the connection. The rest is left to requests.
   */
  takeLasting(bytes: number): boolean {
    const owners = this.account.used + bytes;
    const half = this.ownersPart / 2;
    const isSmall = this.used + bytes <= this.part / 2 && owners <= half * SMALL_FACTOR;
    if (owners > half && !isSmall) return this.takeSpare(bytes);
    this.add(bytes);
    return true;
  }

  hasCapacity(bytes: number, isBegun = false): boolean {
    const { account, memory, isPeer } = this;
    const owners = account.used + bytes;
    const factor = isPeer ? PEER_FACTOR : isBegun ? BEGUN_FACTOR : 1;
    const isFree = memory.used + bytes <= memory.bytes * factor;
    if ((isFree && owners <= account.mostBytes * factor) || owners <= this.ownersPart) return true;
    return this.used + bytes <= this.part && owners <= account.mostBytes * SMALL_FACTOR;
  }

  /** Counts bytes that are in memory already. A negative number gives them back. */
  add(bytes: number): void {
    if (bytes < 0 || this.used === 0) this.movedMs = clock.now();
    this.used += bytes;
    this.account.used += bytes;
    this.memory.used += bytes;
    if (!this.isOpen) this.forgetUnused();
  }

  isStuck(now: number): boolean {
    return this.used > this.part && now - this.movedMs > STUCK_MS;
  }
}
