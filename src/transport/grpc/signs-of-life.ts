// A route works while bytes of an answer arrive. A proxy answers the PING frames of HTTP/2 itself,
// so our pings are messages of the call (docs/internals/http2.md, "Signs of life").
import { NO_PONG } from './call-error.js';
import { Buffer } from 'node:buffer';

import { clock, type Timer } from '../../runtime/clock.js';
import type { HeaderField } from '../http2/hpack.js';
import { PREFIX_BYTES } from './message-reader.js';

/** Field of a request whose caller asks for signs of life. Other callers receive none. */
export const SIGNS_FIELD = 'kvs-signs';
export const WANTS_SIGNS: HeaderField = [SIGNS_FIELD, '1'];
/** Messages with only the protobuf field 2047, which no type has. A server returns each ping. */
const PING = Buffer.of(0xf8, 0x7f, 1);
const PULSE = Buffer.of(0xf8, 0x7f, 2);
/** Interval of the pulses of a server that cannot read the next ping yet, ms. */
const PULSE_MS = 200;
/** A ping that is delayed by this time while other bytes arrive has waited behind data, ms. */
const QUEUED_MS = 50;
/** Time for which the answer to a ping describes the route, ms. */
const FRESH_MS = 250;
/**
 * Interval of pings during a transfer, ms. A server closes a connection that is silent for 15 s,
 * and cannot see that its answer is still leaving the send buffer.
 */
const KEEP_OPEN_MS = 5000;

function isSign(message: Buffer, sign: Buffer): boolean {
  return message.length === sign.length && message.equals(sign);
}

/** When to ping a silent server, and how long to wait for it. */
export interface PingTimes {
  readonly pingMs: number;
  readonly answerMs: number;
}

export interface PingerCallbacks {
  send(message: Buffer): void;
  /** While this returns true, a server that has been heard since the last write is pinged, too. */
  isPolled(): boolean;
  /** A ping has had no answer for `pingMs`. */
  onSilent?(): void;
  /** A ping has had no answer for `answerMs`. */
  onDead(why: string): void;
}

/** The caller's end: decides whether the route of one streaming call works. */
export class Pinger {
  /** When bytes of the answer last arrived, monotonic ms. */
  heardMs = clock.now();
  /**
   * When bytes last arrived while a ping had waited for `pingMs`, monotonic ms. They are answers
   * ahead of the ping, or the pulses of a server that is still receiving the requests ahead of it.
   */
  transferMs = -Infinity;
  /** Time that the route took to open, ms. A slow link or server gets more for pings. */
  openingMs = 0;
  /** True while the caller does not read, so the server does not count as silent. */
  isPaused = false;
  private heardBytes = 0;
  private wroteMs = 0;
  /** When the ping was sent from which the server's time runs. */
  private pingedMs = -Infinity;
  private openPings = 0;
  /** When the newest ping was sent. */
  private newestMs = 0;
  /** When the oldest open ping was sent, and `heardBytes` at that time. */
  private oldestMs = 0;
  private oldestBytes = 0;
  /** When a ping was last answered, and when one was that had waited behind data. */
  private pongMs = -Infinity;
  private queuedPongMs = -Infinity;
  /** Runs until the server is heard after the last write, so an idle client is not woken. */
  private timer: Timer | null = null;
  private readonly lookMs: number;
  private isStopped = false;

  constructor(
    private readonly times: PingTimes,
    private readonly callbacks: PingerCallbacks,
  ) {
    this.lookMs = Math.min(times.pingMs, times.answerMs);
  }

  /** Call for each part of the answer, before its messages are read. */
  hear(bytes: number, now: number): void {
    // The first bytes after a ping may be only its late answer.
    const isAhead = this.openPings > 0 && this.heardBytes > this.oldestBytes;
    if (isAhead && now - this.oldestMs >= this.times.pingMs) {
      this.transferMs = now;
      if (now - this.newestMs >= KEEP_OPEN_MS) this.send();
    }
    this.heardBytes += bytes;
    this.heardMs = now;
  }

  /** Call for each message of the answer. Returns true if it is only a sign of life. */
  takes(message: Buffer): boolean {
    if (!isSign(message, PING)) return isSign(message, PULSE);
    if (this.openPings === 0) return true;
    this.openPings -= 1;
    this.pongMs = this.heardMs;
    const isAlone = this.heardBytes - this.oldestBytes <= PREFIX_BYTES + PING.length;
    const isLate = this.pongMs - this.oldestMs >= QUEUED_MS + this.openingMs;
    if (isLate && !isAlone) this.queuedPongMs = this.pongMs;
    return true;
  }

  /**
   * True if messages may be late only because of the bytes ahead of them, in either direction. A
   * ping waits behind the same bytes, so this is false once one has returned promptly, and also if
   * nothing arrives for `pingMs`. Sends a ping if none is recent.
   */
  isBacklogged(now: number): boolean {
    const { pingMs } = this.times;
    if (now - this.heardMs >= pingMs) return false;
    if (now - this.pongMs >= FRESH_MS) this.ping();
    return this.openPings > 0 || now - this.queuedPongMs < pingMs;
  }

  /** Sends a ping unless one is open. The call fails if the server stays silent. */
  ping(): void {
    this.expectLife();
    if (this.openPings === 0) this.send();
  }

  /**
   * Pings the server unless it is heard soon. Call it for each write, and when messages wait for
   * room, because a dead connection would otherwise never be written to again.
   */
  expectLife(): void {
    this.wroteMs = clock.now();
    if (!this.isStopped) this.timer ??= clock.setInterval(() => this.look(), this.lookMs).unref();
  }

  /**
   * Call before a write if the server sends no messages, and writes are regular. The timer then
   * never fires: pings leave with the writes, at most twice `pingMs` after the last answer.
   */
  pingWithWrite(): void {
    const now = clock.now();
    const silent = (now - this.heardMs) / this.times.pingMs;
    // The timer judges an open ping, and sends the next one if no later write does.
    if (this.heardMs <= this.pingedMs || silent < 1 / 4 || (silent >= 1 && silent < 1.5)) return;
    this.clearTimer();
    if (silent >= 1) this.challenge(now);
  }

  stop(): void {
    this.isStopped = true;
    this.clearTimer();
  }

  private clearTimer(): void {
    clock.clear(this.timer);
    this.timer = null;
  }

  private challenge(now: number): void {
    this.pingedMs = now;
    this.send();
  }

  private send(): void {
    this.newestMs = clock.now();
    if (this.openPings++ === 0) {
      this.oldestMs = this.newestMs;
      this.oldestBytes = this.heardBytes;
    }
    this.callbacks.send(PING);
  }

  private look(): void {
    const now = clock.now();
    const { heardMs, callbacks } = this;
    const { pingMs, answerMs } = this.times;
    // The server would close a connection on which nothing arrives.
    if (this.isPaused) this.send();
    else if (heardMs < this.pingedMs) {
      // A timer may fire a millisecond early.
      const isOver = now - this.pingedMs + 1 >= answerMs + 2 * this.openingMs;
      // The answer may have arrived already if only the event loop is late.
      clock.setImmediate(() => {
        if (this.heardMs >= this.pingedMs || this.isStopped) return;
        if (isOver) callbacks.onDead(NO_PONG);
        else callbacks.onSilent?.();
      });
    } else if (callbacks.isPolled()) {
      if (now - this.pingedMs >= pingMs - this.lookMs / 2) this.challenge(now);
    } else if (heardMs > this.wroteMs) this.clearTimer();
    else if (now - heardMs >= pingMs) this.challenge(now);
  }
}

/** The server's end: answers pings, and sends pulses while a ping would have to wait. */
export class SignsOfLife {
  private pulsedMs = -Infinity;
  /** False until the caller sends, which it does only after the call is accepted. */
  private isAsked = false;
  private isDelaying = false;
  private timer: Timer | null = null;

  constructor(private readonly send: (message: Buffer) => void) {}

  /** Call for each message of the request. Returns true if it is only a ping. */
  takes(message: Buffer): boolean {
    this.isAsked = true;
    if (!isSign(message, PING)) return false;
    this.send(PING);
    return true;
  }

  /** Call when a part of a message has arrived. On a slow link, the rest may take seconds. */
  onPart(): void {
    const now = clock.now();
    if (now - this.pulsedMs < PULSE_MS) return;
    this.pulsedMs = now;
    this.send(PULSE);
  }

  /** `isDelaying`: the server lets messages wait on purpose, for example for a rate limit. */
  setDelaying(isDelaying: boolean): void {
    this.isDelaying = isDelaying;
    if (!isDelaying || !this.isAsked || this.timer !== null) return;
    const pulse = (): void => {
      this.timer = null;
      if (this.isDelaying) this.send(PULSE);
      this.setDelaying(this.isDelaying);
    };
    this.timer = clock.setTimeout(pulse, PULSE_MS).unref();
  }
}
