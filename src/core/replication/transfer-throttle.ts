import { LoopDelay } from '../common/loop-delay.js';
import type { ViewParameters } from '../view/view.js';

/** A burst, and a chunk, may have the bytes that the rate allows in this time, s. */
const BURST_S = 0.02;
/** Smallest and largest chunk of a move, as multiples of the `chunkBytes` setting. */
const CHUNK = { least: 0.25, most: 4 } as const;
/**
 * Bytes per second of a move without a fixed limit. It begins with the least, which a busy machine
 * gets, too: until the move ends, a lost replica is missing.
 */
const RATE = { least: 3 * 2 ** 20, most: 2 ** 30 } as const;
/** The rate is judged at this interval, ms. */
const JUDGE_MS = 100;
/** Delays of event loops, ms: above `high` moves yield, below `low` they may go faster. */
const DELAY = { low: 3, high: 6 } as const;
/** Growth of the rate at one interval, with clients and without. */
const FASTER = { busy: 1.05, quiet: 1.15 } as const;
const SLOWER = 0.5;

/**
 * Limits concurrent transfers and what is moved per second, so that copying does not slow clients.
 *
 * Without a fixed limit the rate follows the event loops of this server and of those that it sends
 * to: it grows while they are on time, and is halved when they are late. So a move is as fast as
 * the machines allow, and yields to clients. (Additive increase and multiplicative decrease by
 * delay, as in LEDBAT, RFC 6817; the increase is a factor, since rates differ by a thousand.)
 */
export class TransferThrottle {
  private transfers = 0;
  private budget = 0;
  private rate: number = RATE.least;
  private tickMs: number;
  private judgedMs: number;
  /** Longest delay that a receiver has reported since the rate was last judged. */
  private theirs = 0;
  /** True when the budget was used up since then. */
  private isBinding = false;
  /** Delay of this server's event loop. */
  readonly delay = new LoopDelay();

  constructor(
    private readonly settings: { readonly transfersAtOnce: number; readonly chunkBytes: number },
    now: number,
  ) {
    this.tickMs = now;
    this.judgedMs = now;
  }

  /** Takes a permit for a transfer. Returns false if none is free. */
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

  /** Bytes that may go to learners now; negative when the rate is used up. */
  get left(): number {
    if (this.budget < 0) this.isBinding = true;
    return this.budget;
  }

  /** Size of one chunk. Small chunks delay clients less, large ones cost less. */
  chunkBytes(parameters: ViewParameters): number {
    const { chunkBytes } = this.settings;
    const least = Math.ceil(chunkBytes * CHUNK.least);
    const most = chunkBytes * CHUNK.most;
    return Math.round(Math.min(most, Math.max(least, this.rateOf(parameters) * BURST_S)));
  }

  charge(bytes: number): void {
    this.budget -= bytes;
  }

  /** Takes the delay of a receiver's event loop. */
  heard(delayMs: number): void {
    this.theirs = Math.max(this.theirs, delayMs);
  }

  tick(now: number, parameters: ViewParameters): void {
    this.delay.tick(now);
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
    const delayMs = Math.max(this.delay.ms, this.theirs);
    if (delayMs > DELAY.high) this.rate = Math.max(RATE.least, this.rate * SLOWER);
    else if (delayMs < DELAY.low && this.isBinding) {
      const faster = this.delay.isQuiet ? FASTER.quiet : FASTER.busy;
      this.rate = Math.min(RATE.most, this.rate * faster);
    }
    this.judgedMs = now;
    this.theirs = 0;
    this.isBinding = false;
  }
}
