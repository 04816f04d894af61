import { Buffer } from 'node:buffer';

import { clock, type Timer } from '../../runtime/clock.js';
import type { ClientOwner } from '../http2/client-connection.js';
import { Reason } from '../http2/frame.js';
import { type HeaderField, type HeaderFields, valueOf } from '../http2/hpack.js';
import type { OnWritten, Stream } from '../http2/stream.js';
import { MESSAGE_BYTES } from '../limits.js';
import { NO_ANSWER, NOT_SERVED, ACCEPTED_FIELD, CallError, STATUS } from './call-error.js';
import {
  ANSWER_MS,
  type Call,
  type Callable,
  type CallCallbacks,
  type CallOptions,
} from './channel.js';
import { frameFor } from './frame-for.js';
import { MessageReader } from './message-reader.js';
import { endIn, timeoutFields } from './request-fields.js';
import { Pinger, WANTS_SIGNS } from './signs-of-life.js';

const EMPTY = Buffer.alloc(0);

/** What a call uses of its channel. */
export interface CallRoute {
  readonly pingMs: number;
  /** Time that the connection took to open, ms. */
  readonly openingMs: number;
  /** Sends the head of the request with these fields. */
  open(fields: readonly HeaderField[]): Stream;
  /** Called for each part of the answer. */
  onHeard(): void;
}

/** One call of a `LibraryChannel`, of any kind of method. */
export class LibraryCall<Request, Response> implements ClientOwner, Call<Request> {
  private stream: Stream | null = null;
  private reader: MessageReader | null = null;
  private route: CallRoute | null = null;
  private pinger: Pinger | null = null;
  private acceptTimer: Timer | null = null;
  /** True once the request may leave, and once its end has. */
  private isSending = false;
  private isEnded = false;
  /** What was written before the request could leave. */
  private readonly early: ((stream: Stream) => void)[] = [];
  private readonly deadlineMs: number;
  private timer: Timer | null = null;
  /** True if a part of the answer has arrived since the timer was set. */
  private isFlowing = false;
  private isOver = false;
  private isCancelled = false;

  constructor(
    private readonly method: Callable<Request, Response>,
    private readonly options: CallOptions,
    private readonly callbacks: CallCallbacks<Response>,
    /** Called as soon as the call needs its connection no more. */
    private readonly onOver: (end: CallError) => void,
  ) {
    const { timeoutMs = Infinity } = options;
    this.deadlineMs = clock.now() + timeoutMs;
    if (timeoutMs < Infinity) this.wait(timeoutMs, (options.flowingMs ?? 0) - timeoutMs);
    if (options.acceptMs !== undefined) this.awaitHead(options.acceptMs);
  }

  /** `spareMs`: the further time for an answer that is arriving. */
  private wait(waitMs: number, spareMs: number): void {
    const look = (): void => {
      if (!this.isFlowing || this.isOver || spareMs <= 0) this.timeOut();
      else this.wait(Math.min(waitMs, spareMs), spareMs - waitMs);
    };
    this.isFlowing = false;
    // The answer may have arrived already if only the event loop is late.
    this.timer = clock.setTimeout(() => clock.setImmediate(look), waitMs).unref();
  }

  /** Called by the channel when it has a connection. */
  begin(route: CallRoute): void {
    const leftMs = Math.ceil(this.deadlineMs - clock.now());
    if (leftMs <= 0) this.timeOut();
    if (this.isOver) return;
    const { acceptMs, isPinged = false, fields = [] } = this.options;
    const signs = isPinged || acceptMs !== undefined ? [WANTS_SIGNS] : [];
    const stream = route.open([...fields, ...signs, ...timeoutFields(leftMs)]);
    this.route = route;
    this.stream = stream;
    this.reader = new MessageReader(
      (bytes) => this.receive(bytes),
      (why) => this.fail(STATUS.RESOURCE_EXHAUSTED, why),
      stream.memory,
    );
    if (isPinged) this.startPings(stream, route.pingMs);
    if (acceptMs === undefined) this.sendEarly();
    else this.awaitHead(acceptMs + 2 * route.openingMs);
  }

  private startPings(stream: Stream, pingMs: number): void {
    this.pinger = new Pinger(
      { pingMs, answerMs: ANSWER_MS },
      {
        send: (ping) => void stream.write(frameFor(ping, 0)),
        isPolled: () => true,
        onDead: (why) => this.giveUp(why),
      },
    );
    this.pinger.expectLife();
  }

  /** The time runs for the connection, and again from the head of the request. */
  private awaitHead(waitMs: number): void {
    const look = (): void => {
      if (!this.isSending && this.acceptTimer === timer) this.giveUp(NO_ANSWER);
    };
    const timer = clock.setTimeout(() => clock.setImmediate(look), waitMs).unref();
    clock.clear(this.acceptTimer);
    this.acceptTimer = timer;
  }

  private sendEarly(): void {
    this.isSending = true;
    for (const step of this.early.splice(0)) step(this.stream!);
  }

  write(request: Request, written?: OnWritten): void {
    let bytes: Buffer;
    try {
      bytes = this.method.requestSerialize(request);
    } catch (error) {
      this.fail(STATUS.INVALID_ARGUMENT, `the request cannot be encoded: ${String(error)}`);
      return;
    }
    if (bytes.length > MESSAGE_BYTES) {
      const why =
        `the request is a message of ${bytes.length} bytes; at most ` +
        `${MESSAGE_BYTES} are allowed`;
      this.fail(STATUS.INVALID_ARGUMENT, why);
    } else this.withStream((stream) => stream.write(frameFor(bytes, 0), written));
  }

  end(): void {
    this.withStream((stream) => {
      this.isEnded = true;
      stream.end(EMPTY);
    });
  }

  cancel(why = 'the call was cancelled'): void {
    this.isCancelled ||= !this.isOver;
    this.fail(STATUS.CANCELLED, why);
  }

  onData(chunk: Buffer, start: number, end: number, last: boolean): void {
    this.isFlowing = true;
    this.route?.onHeard();
    this.pinger?.hear(end - start, clock.now());
    this.reader?.read(chunk, start, end);
    if (last) this.fail(STATUS.UNKNOWN, 'the server closed the stream');
  }

  onFields(fields: HeaderFields, last: boolean): void {
    const end = endIn(fields, last);
    this.route?.onHeard();
    if (end !== null) this.finish(end);
    else if (valueOf(fields, ACCEPTED_FIELD) !== undefined) this.sendEarly();
    else if (!this.isSending) this.fail(STATUS.UNIMPLEMENTED, NOT_SERVED);
  }

  onRefused(): void {
    this.finish(
      new CallError(STATUS.UNAVAILABLE, 'the server takes no more requests on this connection'),
      false,
    );
  }

  onGone(why: string): void {
    this.fail(STATUS.UNAVAILABLE, why);
  }

  private withStream(step: (stream: Stream) => void): void {
    if (this.isOver) return;
    if (this.isSending) step(this.stream!);
    else this.early.push(step);
  }

  private receive(bytes: Buffer): void {
    if (this.pinger?.takes(bytes) === true) return;
    let message: Response;
    try {
      message = this.method.responseDeserialize(bytes);
    } catch (error) {
      this.fail(STATUS.INTERNAL, `the server's answer is not valid: ${String(error)}`);
      return;
    }
    clock.setImmediate(() => {
      if (!this.isCancelled) this.callbacks.onMessage(message);
    });
  }

  private timeOut(): void {
    this.fail(STATUS.DEADLINE_EXCEEDED, NO_ANSWER);
  }

  private giveUp(why: string): void {
    const error = new CallError(STATUS.UNAVAILABLE, why);
    error.isSilent = true;
    this.finish(error);
  }

  private fail(status: number, why: string): void {
    if (!this.isOver) this.finish(new CallError(status, why));
  }

  private finish(end: CallError, isSent = this.isSending): void {
    if (this.isOver) return;
    this.isOver = true;
    end.isSent = isSent;
    clock.clear(this.timer);
    clock.clear(this.acceptTimer);
    this.pinger?.stop();
    this.reader?.stop();
    // The stream is closed when both sides have finished.
    if (this.isEnded && this.stream?.isRead === true) this.stream.finish();
    else this.stream?.reset(Reason.Cancel);
    clock.setImmediate(() => this.callbacks.onEnd(end.status === STATUS.OK ? null : end));
    this.onOver(end);
  }
}
