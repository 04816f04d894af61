import { ChangePhase, type View, type ViewParameters } from '../view/view.js';
import { CommitLatency } from './commit-latency.js';

/**
 * Limits a burst or a chunk of copied data to the bytes that the rate limit allows in this many
 * seconds.
 */
const BURST_S = 0.02;
/**
 * One request of a learner fetches at most the bytes that the rate limit allows in this time, s.
 */
const REQUEST_S = 0.05;
/**
 * Smallest and largest chunk of data that moves between servers, as multiples of the `chunkBytes`
 * setting.
 */
const CHUNK = { least: 0.25, most: 4 } as const;
/**
 * Bounds of the adaptive rate of copying, bytes per second. The rate starts at `least`, and only an
 * overload lowers it to `overloaded`. It is kept that high because data has fewer replicas until
 * the copy is done.
 */
const RATE = { overloaded: 8 * 2 ** 20, least: 24 * 2 ** 20, most: 2 ** 31 } as const;
/**
 * With the adaptive rate, each record is charged this many extra bytes for its CPU time. It costs
 * least if it was sent as a stored row, and loaded into a table.
 */
const RECORD_BYTES = { loaded: 96, other: 768 } as const;
/** The rate is adjusted at this interval, ms. */
const JUDGE_MS = 200;
/** Factors by which one adjustment raises or lowers the rate of copying. */
const FASTER = 1.25;
const SLOWER = 0.6;

/**
 * Limits concurrent catch-ups, and the bytes that this server fetches per second, so that copying
 * does not slow clients.
 *
 * Without a configured limit, the rate adapts to the commit latency of this server and of the
 * primaries that it follows: it grows while commits are fast, and falls when they are slow. This is
 * delay-based congestion control, as in LEDBAT (RFC 6817), but the increase is multiplicative,
 * because rates differ by a factor of 1,000.
 */
export class TransferThrottle {
  private transfers = 0;
  private budget = 0;
  private rate: number = RATE.least;
  private tickMs: number;
  private judgedMs: number;
  /** True if a primary has reported slow commits since the rate was last adjusted. */
  private isLate = false;
  /** True if load has delayed this server or a replica of its logs since the last adjustment. */
  private isOverloaded = false;
  /**
   * True if the rate limit has delayed copying since the last adjustment. Otherwise a higher rate
   * would be of no use.
   */
  private isBinding = false;
  readonly commits = new CommitLatency();

  constructor(
    private readonly settings: { readonly transfersAtOnce: number; readonly chunkBytes: number },
    now: number,
  ) {
    this.tickMs = now;
    this.judgedMs = now;
  }

  /** Takes one of the limited slots for concurrent catch-ups. Returns false if none is free. */
  begin(): boolean {
    if (!this.free) return false;
    this.transfers += 1;
    return true;
  }

  /** True when a transfer may begin. */
  get free(): boolean {
    return this.transfers < this.settings.transfersAtOnce;
  }

  end(): void {
    this.transfers -= 1;
  }

  /** Bytes that may be fetched now; negative when the rate is used up. */
  get left(): number {
    if (this.budget < 0) this.isBinding = true;
    return this.budget;
  }

  /**
   * Bytes in one chunk of copied records. Small chunks delay clients less, large ones have less
   * overhead.
   */
  chunkBytes(parameters: ViewParameters): number {
    const { chunkBytes } = this.settings;
    const least = Math.ceil(chunkBytes * CHUNK.least);
    const most = this.mostChunkBytes;
    return Math.round(Math.min(most, Math.max(least, this.rateOf(parameters) * BURST_S)));
  }

  /** Most bytes that one request for copied records fetches, unless a single page has more. */
  requestBytes(parameters: ViewParameters): number {
    return this.rateOf(parameters) * REQUEST_S;
  }

  get mostChunkBytes(): number {
    return this.settings.chunkBytes * CHUNK.most;
  }

  /** `loadedRows`: the part of `records` that cost least. */
  charge(bytes: number, records: number, parameters: ViewParameters, loadedRows = 0): void {
    const { loaded, other } = RECORD_BYTES;
    const workBytes = loaded * loadedRows + other * (records - loadedRows);
    this.budget -= bytes + (parameters.rebalanceRateBytes === 0 ? workBytes : 0);
  }

  /**
   * Call when a primary that this server follows reports slow commits. The rate of copying then
   * falls.
   */
  onLate(): void {
    this.isLate = true;
  }

  /**
   * Call when a server is so loaded that its delays approach `slowAfterMs`, at which it would be
   * marked as slow. The rate of copying then falls.
   */
  onOverload(): void {
    this.isOverloaded = true;
  }

  tick(now: number, { parameters, change }: View): void {
    this.commits.tick(now, change.phase === ChangePhase.Move);
    if (now - this.judgedMs >= JUDGE_MS) this.judge(now);
    const rate = this.rateOf(parameters);
    const burst = Math.max(rate * BURST_S, this.settings.chunkBytes * CHUNK.least);
    this.budget = Math.min(burst, this.budget + (rate * (now - this.tickMs)) / 1000);
    this.tickMs = now;
  }

  private rateOf({ rebalanceRateBytes }: ViewParameters): number {
    return rebalanceRateBytes === 0 ? this.rate : rebalanceRateBytes;
  }

  private judge(now: number): void {
    if (this.isOverloaded) this.rate = Math.max(RATE.overloaded, this.rate * SLOWER);
    else if (this.rate < RATE.least) this.rate = Math.min(RATE.least, this.rate * FASTER);
    else if (this.isLate || this.commits.isLate)
      this.rate = Math.max(RATE.least, this.rate * SLOWER);
    else if (this.isBinding) this.rate = Math.min(RATE.most, this.rate * FASTER);
    this.judgedMs = now;
    this.isLate = false;
    this.isOverloaded = false;
    this.isBinding = false;
  }
}
