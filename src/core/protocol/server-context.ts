import type { BucketId, Key, LogId, Ordinal } from '../common/ids.js';
import type { Integrity, OnCompleted } from './integrity.js';
import type { Entry } from './entry.js';
import type { Fetches } from './fetches.js';
import type { FullDisks } from '../common/full-disks.js';
import type { PeerMessage } from './messages.js';
import type { Operation, Result } from '../common/operation.js';
import { HOLD_MS } from '../common/ordered.js';
import type { Outbox, ServerStore } from './outbox.js';
import type { Slices } from './slices.js';
import type { Code } from '../common/codes.js';
import type { ResourceBounds } from '../common/shares.js';
import type { LogRow, View } from '../view/view.js';
import type { Obstacle } from './verdict.js';

/** Timings of a server machine that are not part of the view. Milliseconds. */
export interface ServerSettings {
  /** Interval of ticks, and time without activity before a rest: see `TickSchedule`. */
  readonly tickMs: number;
  readonly restAfterMs: number;
  readonly heartbeatIntervalMs: number;
  /** Unacknowledged messages are sent again after this time. */
  readonly resendMs: number;
  /** Time after a start in which only the view leader can confirm the stored view. */
  readonly viewWaitMs: number;
  /**
   * Least time between two batches of causal writes to the other replicas, which are not to be
   * woken for each write. The first one leaves at once. See docs/decisions/0011.
   */
  readonly gossipPaceMs: number;
  /** A participant requests the decision for an older intent; see also `resendPauseMs`. */
  readonly intentAgeMs: number;
  /**
   * A lease gets a checkpoint this long after its grant or last renewal. Until then, the next
   * primary gives it its whole time to live, because a failover uses up much of a short lease.
   */
  readonly leaseCheckpointMs: number;
  /**
   * True if leases also count the time in which the server is stopped, by the wall clock. The store
   * of `open` runs only while processes are attached, and they read the same clock.
   */
  readonly leasesUseWallClock: boolean;
  /** See `HOLD_MS`. */
  readonly holdMs: number;
  /** Learners that a server catches up at a time, and pages or parts that it fetches at a time. */
  readonly transfersAtOnce: number;
  /** Bytes of a snapshot chunk. Pages of records have a multiple: see `TransferThrottle`. */
  readonly chunkBytes: number;
  /** Interval at which a group of buckets is compared between its replicas. */
  readonly digestEveryMs: number;
  /** Limits of one digest of the scrub: see `DigestOptions`. They are equal on all servers. */
  readonly digestLimits: { readonly records: number; readonly bytes: number; readonly ms: number };
  /** Most bytes of one log that are sent to a replica without an acknowledgement. */
  readonly windowBytes: number;
  /** Memory for the caches of all logs: see `CacheBudget`. */
  readonly cacheBytes: number;
  /** Work for waiting operations in one batch of inputs: see `Slices`. */
  readonly sliceBytes: number;
  /** Keys of a range delete in one entry, at most `LIMITS.scanRecords`: see `RangeTombstone`. */
  readonly deletedAtOnce: number;
  readonly bounds: ResourceBounds;
}

export const DEFAULT_SERVER_SETTINGS: ServerSettings = {
  tickMs: 50,
  restAfterMs: 500,
  heartbeatIntervalMs: 250,
  resendMs: 200,
  viewWaitMs: 2000,
  gossipPaceMs: 10,
  intentAgeMs: 500,
  leaseCheckpointMs: 5000,
  leasesUseWallClock: false,
  holdMs: HOLD_MS,
  transfersAtOnce: 8,
  chunkBytes: 64 * 1024,
  digestEveryMs: 10_000,
  digestLimits: { records: 8192, bytes: 16 * 1024 * 1024, ms: 15_000 },
  windowBytes: 4 * 1024 * 1024,
  cacheBytes: 64 * 1024 * 1024,
  sliceBytes: 8 * 1024 * 1024,
  deletedAtOnce: 1024,
  bounds: {},
};

/** Where an operation belongs: to a log, or to a bucket of a causal namespace. */
export type PlaceId = LogId | BucketId;

/** Operations that cannot be served yet. */
export interface WaitingOperations {
  /** Returns when the request first waited on this server; the present time if it has not. */
  sinceMs(request: number): number;
  /** True if the request has waited, and is neither answered nor forwarded yet. */
  has(request: number): boolean;
  /**
   * Keeps an operation until `retry`, or refuses it with `code` when its time is over. `key`: the
   * key that it waits for, if any.
   */
  add(request: number, operation: Operation, at: PlaceId, code: Code, why: string, key?: Key): void;
  /** Removes a request that waits for one of the keys. Returns false if it does not. */
  remove(request: number, at: PlaceId, keys: readonly Key[]): boolean;
  /** Retries the operations that wait at a place. `keys`: only these can have become free. */
  retry(at: PlaceId, keys?: readonly Key[] | null): void;
  retryAll(): void;
}

/** What every part of a server may use: its settings, view, clocks and disk. */
export interface Environment {
  readonly self: Ordinal;
  readonly settings: ServerSettings;
  readonly store: ServerStore;
  readonly fetches: Fetches;
  readonly diskSpace: FullDisks;
  readonly view: View;
  /** The view leader had registered this process when it made the view. */
  readonly isKnown: boolean;
  /** Monotonic ms of the step being taken. */
  readonly now: number;
  /** The time by which values of strong namespaces expire, in whole ms since 1970. */
  readonly wallMs: number;
  /** Like `wallMs`, by this machine's clock even if the other servers disagree. */
  readonly ownWallMs: number;
  /** Effects of the step being taken. */
  readonly outbox: Outbox;
  /** Returns a token for asynchronous work; `done` gets its completion, and the damage in it. */
  expect(done: OnCompleted): number;
}

/** The requests that a server has not answered yet. */
export interface Requests {
  readonly slices: Slices;
  /** Routes an operation as if it had just arrived. */
  route(request: number, operation: Operation): void;
  /** Notes that an operation may take effect, so that no refusal of it claims otherwise (D4). */
  markUncertain(request: number, operation: Operation): void;
  /** Routes an operation that may have taken effect already, or may still. */
  reroute(request: number, operation: Operation): void;
  answer(request: number, result: Result): void;
  refuse(request: number, at: PlaceId, code: Code, detail: string, version?: number): void;
  /** Hands an operation on a bucket with that row to another server. */
  forward(to: Ordinal, request: number, operation: Operation, row: LogRow): void;
  /** True until a request of a client or of another server is answered. */
  isOpen(request: number): boolean;
  /** Returns a request number, below 0, for an operation of this server; `done` gets its result. */
  expectResult(done: (result: Result) => void): number;
}

/** Messages to other servers and to the view leader. */
export interface Peers {
  /** Newest view received. It is adopted when it is durable (V1). */
  readonly newestView: View;
  /** Sends to a server, this one included. */
  send(to: Ordinal, message: PeerMessage): void;
  /** Sends to the primary of a bucket in this server's view. */
  sendToPrimary(bucket: BucketId, message: PeerMessage): void;
  /** Sends this server's view to a server that is behind, at most once per `resendMs`. */
  shareView(to: Ordinal): void;
  /** Sends beacons at the next tick, due or not. */
  hastenBeacons(): void;
  /** Sends a heartbeat at the next tick, because the view leader waits for its content. */
  hastenReport(): void;
}

/** What the coordinators of a server share. */
export interface Commits {
  /** Returns a name for a group of transactions that no other group ever has. */
  newName(): string;
  /** Calls `flush` at the end of this batch of inputs, before the logs send their entries. */
  flushLater(queues: { flush(): void }): void;
}

/** See `CopiedRecords`. */
export interface Copies {
  /** True while no further records may be requested, because the storage engine is behind. */
  readonly mustWait: boolean;
  /** Call when requested records are stored. */
  onStored(bytes: number, records: number): void;
}

export interface ServerParts {
  readonly copies: Copies;
  readonly commits: Commits;
  readonly requests: Requests;
  readonly peers: Peers;
  readonly integrity: Integrity;
  readonly parking: WaitingOperations;
  readonly quotas: {
    /** Call before a new write is logged. Reserves what it adds, or returns the obstacle. */
    admit(request: number, operation: Operation): Obstacle | null;
    /** Reserves what a new entry of a primary stores, until `release`. */
    onLogged(entry: Entry): void;
    release(entryOrRequest: Entry | number): void;
    /** Call when a write to the key is applied whose request another server has admitted. */
    onWritten(key: Key): void;
    isFull(namespace: number, part?: number): boolean;
  };
}

/** The environment, and the parts of a server that a class uses or passes on. */
export type HostWith<Name extends keyof ServerParts> = Environment & Pick<ServerParts, Name>;
