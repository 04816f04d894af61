import type { BucketId, Epoch } from '../core/common/ids.js';
import { type Draft, isLongPoll, type Operation, type Result } from '../core/common/operation.js';
import type { LogRow } from '../core/view/view.js';
import type { Asker, ExchangeClient, LinkBroken } from '../transport/streams/exchange-client.js';
import type { CallPlace, OrderedCall } from './call-order.js';
import type { Lane } from './lanes.js';
import type { Timeout } from './timeout.js';
import type { ViewSource } from './view-source.js';

/** Receives the outcome of an operation, once. */
export interface ResultReceiver {
  done(result: Result): void;
  /** Default: the timeout of the operation, as a deadline. */
  readonly timeout?: Timeout;
  /** Takes over the place of a transaction that has had a conflict, in order to repeat it. */
  readonly onConflict?: ((place: CallPlace) => void) | undefined;
}

/** What the router needs of the source of views. */
export type Views = Pick<ViewSource, 'view' | 'newer' | 'revalidate' | 'suspect'> &
  Partial<Pick<ViewSource, 'entries' | 'replaced' | 'late'>>;

interface AttemptCallbacks {
  onResult(call: Call, result: Result, address: string, now?: number): void;
  onBroken(call: Call, broken: LinkBroken, address: string): void;
  onSilent(call: Call): void;
}

/** One operation until its outcome is reported. Times are monotonic ms. */
export class Call implements Asker, OrderedCall {
  isEnded = false;
  place: CallPlace | null = null;
  /** The part of its lane's window that the call takes; 0 while it waits. */
  cost = 0;
  /** Attempts since the call got its turn, and how many of them are unanswered. */
  attempts = 0;
  open = 0;
  /** Infinity until the first attempt. */
  firstSentMs = Infinity;
  /** The stream of the last attempt that was no hedge. */
  mainLink: ExchangeClient | null = null;
  /** Of the last attempt: its stream, the row of the view, and when the server gives it up. */
  link: ExchangeClient | null = null;
  row: LogRow | undefined = undefined;
  timeoutMs = 0;
  expiresMs = 0;
  /** When the open attempt is late, or else when the next one is due; Infinity before the first. */
  dueMs = Infinity;
  /** True if an attempt that is no longer open may have taken effect, or still may. */
  mayHaveEffect = false;
  /** The refusal after which no attempt is sent. One that is still open may yet succeed. */
  finalRefusal: Result | null = null;
  /** The last refusal of any attempt, which explains a timeout. */
  lastRefusal: Result | null = null;
  /** When a server first did not know the user. */
  deniedMs: number | null = null;
  /** See `WriteClock`. */
  refusedClocks = 0;
  leastClock = 0;

  constructor(
    readonly number: number,
    /** The operation as the next attempt sends it. */
    readonly operation: Draft<Operation>,
    readonly receiver: ResultReceiver,
    readonly timeout: Timeout,
    readonly isOrdered: boolean,
    readonly bucket: BucketId,
    readonly lane: Lane<Call>,
    private readonly router: AttemptCallbacks,
  ) {}

  get address(): string {
    return this.link?.address ?? '';
  }

  get bucketEpoch(): Epoch {
    return this.row?.epoch ?? 0;
  }

  /** True if the server holds the call until a change, or until it is the turn of an update. */
  get isLongPoll(): boolean {
    const { operation } = this;
    return isLongPoll(operation) || (operation.isQueued && operation.writes === null);
  }

  /** True if an attempt may have taken effect, or still may. */
  get isUnsure(): boolean {
    return this.mayHaveEffect || this.open > 0;
  }

  /** When the stream of an open attempt last made progress in a slow transfer. */
  get transferMs(): number {
    if (this.open === 0) return -Infinity;
    return Math.max(this.link!.transferMs, this.mainLink!.transferMs);
  }

  /** A call that waits for earlier ones on its keys leaves it to them to detect an outage. */
  get deadlineMs(): number {
    const { timeout, lane } = this;
    return this.place?.isWaiting === true ? timeout.latestMs : timeout.deadlineMs(lane.progressMs);
  }

  onSilent(address: string): void {
    if (address === this.address) this.router.onSilent(this);
  }

  onResult(result: Result, address: string, now?: number): void {
    this.open -= 1;
    this.router.onResult(this, result, address, now);
  }

  onBroken(broken: LinkBroken, address: string): void {
    this.open -= 1;
    this.router.onBroken(this, broken, address);
  }
}
