import {
  isHold,
  isLongPoll,
  isWrite,
  type Operation,
  sizeOf,
} from '../../core/common/operation.js';
import { isOfBucket, OperationKind } from '../../core/common/operation-kinds.js';
import { onlyKeyOf, putsOf } from '../../core/common/ordered.js';
import { clock, type Timer } from '../../runtime/clock.js';
import type { MemoryShare } from '../../transport/http2/memory.js';
import { scheduler } from '../../transport/scheduler.js';

/** Bytes of requests and expected answers in one window, and of unread answers of a connection. */
export const WINDOW_BYTES = 4 * 1024 * 1024;
/** While all windows of a user hold this much, each shrinks to `LEAST_BYTES`. */
export const USER_BYTES = 4 * WINDOW_BYTES;
const LEAST_BYTES = WINDOW_BYTES / 8;
/** Least cost of an operation, because the estimate may be wrong: 64 reads or 512 writes fit. */
const READ_BYTES = WINDOW_BYTES / 64;
const WRITE_BYTES = WINDOW_BYTES / 512;
/** Expected size of an answer before the first has arrived. */
const FIRST_BYTES = WINDOW_BYTES / 4;
/** Factor by which a smaller or faster answer lowers an estimate. */
const DECAY = 3 / 4;
/** Interval at which a window with waiting operations is checked, ms. */
const LOOK_MS = 20;
/**
 * Operations stop counting if none has finished for this time, ms: they wait for a key or a log.
 */
export const STALL_MS = 500;
/** From this delay on operations are taken to queue; and the longest wait that follows, ms. */
export const QUEUED_MS = { least: 100, most: 1000 } as const;

/** What an operation under way takes of its window. */
export interface WindowPlace {
  readonly bytes: number;
  readonly round: number;
  readonly beganMs: number;
}

/** That of a long poll, which is no work while it waits. */
const FREE: WindowPlace = { bytes: 0, round: -1, beganMs: 0 };

interface Waiting {
  readonly operation: Operation;
  readonly isWanted: () => boolean;
  readonly resolve: (admission: WindowPlace | null) => void;
}

type Connection = Pick<MemoryShare, 'ownerName' | 'unsentBytes' | 'isNew'>;

type Windows = Map<number | string, WorkWindow>;

const windows = new WeakMap<Connection, Windows>();
/** For each user with operations under way: their bytes, and the time that recent ones took. */
const loads = new Map<string, { bytes: number; delayMs: number }>();

/**
 * Returns the window of a connection for operations of this kind, so that its small requests do not
 * wait behind its own lists.
 */
export function windowFor(connection: Connection, { kind, ordered }: Operation): WorkWindow {
  const isRange = ordered?.type === 'read' && onlyKeyOf(ordered.range) === null;
  // A hold of the history would expire if its renewal waited for a slow client, as large reads do.
  const isHeld = ordered?.type === 'read' && isHold(ordered.options);
  const name = isRange ? 'range' : isHeld ? 'hold' : (ordered?.type ?? kind);
  const own = windows.getOrInsertComputed(connection, () => new Map());
  let window = own.get(name);
  if (window === undefined) {
    const isSmall = kind === OperationKind.Set || kind === OperationKind.Delete;
    own.set(name, (window = new WorkWindow(connection, own, isSmall)));
  }
  return window;
}

/**
 * Bounds the work that the calls of one connection have under way, here or at a primary, so that
 * other connections of the user wait behind one window at most (promise R1). A small request can
 * cause a large answer, so each counts with the size of recent answers. Further operations wait in
 * the order of their arrival, and begin in the connection's turn. Their calls count their memory.
 */
export class WorkWindow {
  private usedBytes = 0;
  private expectedBytes: number;
  /** True if the last answer was large. Only then do operations wait for a client that reads. */
  private isLarge = false;
  /** Admissions of earlier rounds do not count any more. */
  private round = 0;
  /** When an operation last began or finished. */
  private movedMs = 0;
  private readonly waiting = new Set<Waiting>();
  private timer: Timer | null = null;

  private readonly user: string;
  private readonly openedMs = clock.now();

  constructor(
    private readonly connection: Connection,
    private readonly siblings: Windows,
    /** False while the size of answers is a guess. */
    private isKnown: boolean,
  ) {
    this.expectedBytes = isKnown ? 0 : FIRST_BYTES;
    this.user = connection.ownerName;
  }

  /** Returns null if the operation must wait with `enter`. */
  tryToEnter(operation: Operation): WindowPlace | null {
    if (isLongPoll(operation)) return FREE;
    return this.waiting.size === 0 && this.hasCapacity ? this.admit(operation) : null;
  }

  /** Resolves when there is room, or to null if the operation is not wanted any more. */
  enter(operation: Operation, isWanted: () => boolean): Promise<WindowPlace | null> {
    this.timer ??= clock.setInterval(() => this.look(), LOOK_MS);
    return new Promise((resolve) => this.waiting.add({ operation, isWanted, resolve }));
  }

  /** `answerBytes`: null for a refusal, which shows nothing about answers. */
  leave({ bytes, round, beganMs }: WindowPlace, answerBytes: number | null): void {
    if (round === FREE.round) return;
    if (round === this.round) this.count(-bytes);
    if (answerBytes !== null) {
      const formerBytes = this.isKnown ? Math.floor(this.expectedBytes * DECAY) : 0;
      this.isKnown = true;
      this.isLarge = answerBytes > WRITE_BYTES;
      this.expectedBytes = Math.max(answerBytes, formerBytes);
    }
    this.movedMs = clock.now();
    const load = loads.get(this.user);
    if (load !== undefined) {
      const tookMs = Math.min(QUEUED_MS.most, this.movedMs - beganMs);
      // A fast refusal may not have passed the queue.
      load.delayMs = Math.max(tookMs, load.delayMs * (answerBytes === null ? 1 : DECAY));
    }
    if (this.waiting.size > 0) scheduler.run(this.connection, this.beginNext);
  }

  private get hasCapacity(): boolean {
    const isUnread = this.isLarge && this.connection.unsentBytes >= WINDOW_BYTES;
    if (this.usedBytes >= WINDOW_BYTES || isUnread) return false;
    const load = loads.get(this.user);
    if (load === undefined) return true;
    // Windows do not slow a client that sends requests and closes. While there is a queue, a new
    // connection therefore waits here first, where its requests are dropped if it closes.
    const isQueue = load.bytes >= LEAST_BYTES && load.delayMs >= QUEUED_MS.least;
    if (isQueue && this.connection.isNew && clock.now() - this.openedMs < load.delayMs)
      return false;
    if (load.bytes < USER_BYTES) return true;
    // A flood of new connections gets one operation each, and the rest goes when they close.
    if (this.isKnown) return this.usedBytes < LEAST_BYTES;
    return this.siblings.values().every((one) => one.isKnown || one.usedBytes === 0);
  }

  private count(bytes: number): void {
    this.usedBytes += bytes;
    const load = loads.get(this.user) ?? { bytes: 0, delayMs: 0 };
    load.bytes += bytes;
    if (load.bytes > 0) loads.set(this.user, load);
    else loads.delete(this.user);
  }

  private admit(operation: Operation): WindowPlace {
    const { value, writes, ordered, kind } = operation;
    const values = writes ?? (ordered === null ? [] : putsOf(ordered));
    const least = isWrite(operation) && !isOfBucket(kind) ? WRITE_BYTES : READ_BYTES;
    const bytes = Math.max(least, (value?.length ?? 0) + sizeOf(values) + this.expectedBytes);
    this.count(bytes);
    this.movedMs = clock.now();
    return { bytes, round: this.round, beganMs: this.movedMs };
  }

  private readonly beginNext = (): void => {
    const [first] = this.waiting;
    if (first === undefined) return;
    const isWanted = first.isWanted();
    if (isWanted && !this.hasCapacity) return;
    this.waiting.delete(first);
    first.resolve(isWanted ? this.admit(first.operation) : null);
    if (this.waiting.size > 0) scheduler.run(this.connection, this.beginNext);
  };

  private look(): void {
    if (this.waiting.size === 0) {
      clock.clear(this.timer);
      this.timer = null;
      return;
    }
    if (this.usedBytes > 0 && clock.now() - this.movedMs >= STALL_MS) {
      this.round += 1;
      this.count(-this.usedBytes);
      if (!this.isLarge) this.expectedBytes >>= 1;
    }
    scheduler.run(this.connection, this.beginNext);
  }
}
