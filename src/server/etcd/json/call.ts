import { Buffer } from 'node:buffer';

import { Code } from '../../../core/common/codes.js';
import type { Semaphore } from '../../../transport/fair-queue.js';
import { CODE_FIELD, STATUS } from '../../../transport/grpc/call-error.js';
import { frameFor } from '../../../transport/grpc/frame-for.js';
import type { ServiceError } from '../../../transport/grpc/handlers.js';
import { statusBlock } from '../../../transport/grpc/status-fields.js';
import { serviceError } from '../../../transport/grpc-errors.js';
import { HEAD_BYTES } from '../../../transport/http2/frame.js';
import { decodeFields, type HeaderFields, valueOf } from '../../../transport/http2/hpack.js';
import type { MemoryShare } from '../../../transport/http2/memory.js';
import type { CallStream, OnWritten, StreamOwner } from '../../../transport/http2/stream.js';
import { NO_MEMORY, OBJECT_BYTES } from '../../../transport/limits.js';
import { scheduler } from '../../../transport/scheduler.js';
import { frameOfText, NO_TRAILERS, sendHead, sendText } from '../../../transport/http-answers.js';
import { errorLine, errorText, httpStatusOf } from './answers.js';
import type { ByteSource, JsonCodec, Pieces } from './codec.js';
import type { JsonReader } from './reader.js';

/** Part of the body that one step reads. It can hold 128 requests, which take about 1 ms. */
const STEP_BYTES = 256;
/** The client is not read, or nothing is converted for it, while more than this waits. */
const WAITING_BYTES = 64 * 1024;
/** A longer text is sent in parts. Some clients take each part of a stream for one message. */
const PART_BYTES = 4 * 1024 * 1024;
/** Memory of the call and its parser. */
const CALL_BYTES = 4096;
const EMPTY = Buffer.alloc(0);
const LATE = { code: STATUS.DEADLINE_EXCEEDED, details: 'context deadline exceeded' };
const CLOSED = new Error('the stream is closed');

/** What the gRPC call has written: messages, or a part of one. `at`: the next byte to convert. */
interface Output {
  readonly frame: Uint8Array;
  readonly written: OnWritten | undefined;
  at: number;
}

interface JsonCallOptions {
  /** From `Grpc-Timeout`. A gRPC client would cancel its call then. */
  readonly deadline: Date | number;
  readonly codec: Promise<JsonCodec>;
  /** Returns the semaphore for the calls of a user. */
  readonly semaphoreOf: (user: string) => Semaphore;
  /** Begins the gRPC call on this stream. */
  readonly begin: (stream: CallStream) => StreamOwner;
}

/**
 * One request to the JSON gateway. It owns the client's stream, and is itself the stream of a gRPC
 * call, which therefore has the checks and limits of any other. It converts in short steps, and
 * passes back-pressure on in both directions.
 */
export class JsonCall implements StreamOwner, CallStream, ByteSource {
  private readonly call: StreamOwner;
  private readonly deadlineMs: number;
  /** False while the call waits for the semaphore. It gets no request until then. */
  private isAdmitted = false;
  private leave: (() => void) | null;
  /** Null while it is loaded. */
  private codec: JsonCodec | null = null;
  /** Null before and after the body. */
  private reader: JsonReader | null = null;
  private unread: Buffer = EMPTY;
  private body: 'arriving' | 'arrived' | 'read' = 'arriving';
  private isPaused = false;
  private readonly outputs = new Set<Output>();
  /** Outputs that are converted, until the system has taken their text. */
  private readonly sending = new Set<Output>();
  /** The rest of the message that is being converted, and its text that is not sent yet. */
  private pieces: Pieces | null = null;
  private text = '';
  taken = 0;
  private unsentBytes = 0;
  private hasHead = false;
  /** The encoded status of the call; null while it runs. */
  private trailers: Buffer | null = null;
  /** True when the answer has finished or the client is gone. */
  private isOver = false;
  /** Memory that is counted for everything but the outputs. */
  private counted = 0;

  constructor(
    private readonly stream: CallStream,
    { deadline, codec, semaphoreOf, begin }: JsonCallOptions,
  ) {
    this.deadlineMs = Number(deadline);
    this.call = begin(this);
    // After `begin`, which assigns the connection to the user of a token.
    this.leave = semaphoreOf(this.memory.ownerName).enter(this.memory, () => {
      this.isAdmitted = true;
      this.schedule();
    });
    codec.then((loaded) => this.onLoaded(loaded)).catch((error: unknown) => this.fail(error));
  }

  private onLoaded(codec: JsonCodec): void {
    this.codec = codec;
    this.schedule();
  }

  // The owner of the client's stream

  onData(chunk: Buffer, start: number, end: number, last: boolean): void {
    if (this.body === 'read') return;
    if (this.reader?.isDone !== true) {
      this.unread = Buffer.concat([this.unread, chunk.subarray(start, end)]);
    }
    if (last) this.body = 'arrived';
    if (!this.memory.take(this.heldBytes - this.counted, true)) {
      this.abort(serviceError(Code.Overloaded, NO_MEMORY));
      return;
    }
    this.counted = this.heldBytes;
    if (this.unread.length > WAITING_BYTES) this.stream.pause();
    this.schedule();
  }

  onGone(why: string): void {
    this.isOver = true;
    this.drop();
    if (this.trailers === null) this.call.onGone(why);
    else this.stream.finish();
  }

  onTime(now: number): void {
    if (Date.now() >= this.deadlineMs) this.abort(LATE);
    else if (this.trailers === null) this.call.onTime?.(now);
  }

  onDrain(): void {
    // A body that has arrived ends the requests itself, after they were passed on.
    if (this.trailers === null && this.body === 'arriving') this.call.onDrain?.();
  }

  // The stream of the gRPC call

  get id(): number {
    return this.stream.id;
  }

  get memory(): MemoryShare {
    return this.stream.memory;
  }

  /** The HTTP status depends on what follows. */
  head(): void {}

  write(frame: Buffer, written?: OnWritten): boolean {
    const { memory, outputs } = this;
    const isSmall = outputs.size + this.sending.size === 0 && frame.length <= WAITING_BYTES;
    if (!isSmall && !memory.hasCapacity(frame.length + OBJECT_BYTES)) {
      this.abort(
        serviceError(Code.OutcomeUnknown, 'this server has no memory left for the answer'),
      );
    }
    return this.add({ frame, written, at: HEAD_BYTES }) && isSmall;
  }

  writePart(frame: Uint8Array, written: OnWritten): void {
    this.add({ frame, written, at: 0 });
  }

  private add(output: Output): boolean {
    if (this.isOver || this.trailers !== null) {
      output.written?.(CLOSED);
      return false;
    }
    this.memory.add(output.frame.length + OBJECT_BYTES);
    this.outputs.add(output);
    this.schedule();
    return true;
  }

  end(trailers: Buffer): void {
    if (this.isOver) this.stream.finish();
    this.trailers ??= trailers;
    this.stopReading();
    this.schedule();
  }

  pause(): void {
    this.isPaused = true;
  }

  resume(): void {
    this.isPaused = false;
    this.schedule();
  }

  /** A call that is under way keeps its place in the connection, also if the client is gone. */
  finish(): void {
    if (this.isOver) this.stream.finish();
  }

  // The conversion

  private schedule(): void {
    if (!this.isOver && this.codec !== null) scheduler.run(this.memory, this.step);
  }

  private readonly step = (): void => {
    if (this.isOver) return;
    try {
      if (this.writeSome() || this.readSome()) this.schedule();
    } catch (error) {
      this.fail(error);
    }
    this.recount();
  };

  private get heldBytes(): number {
    if (this.isOver) return 0;
    return CALL_BYTES + this.unread.length + (this.reader?.heldBytes ?? 0) + this.text.length;
  }

  private recount(): void {
    const { heldBytes, counted } = this;
    this.counted = heldBytes;
    if (heldBytes !== counted) this.memory.add(heldBytes - counted);
  }

  /** Passes a part of the body on. Returns false if there is nothing to do. */
  private readSome(): boolean {
    if (!this.isAdmitted || this.isPaused) return false;
    const isEnd = this.unread.length === 0;
    if (this.body === 'read' || (isEnd && this.body === 'arriving')) return false;
    const reader = (this.reader ??= this.codec!.newReader());
    let messages: Buffer[];
    try {
      messages = isEnd ? reader.end() : reader.read(this.unread.subarray(0, STEP_BYTES));
    } catch (error) {
      const { code, message } = error as Error & { code?: unknown };
      const details = `the JSON of the request is not accepted: ${message.slice(0, 300)}`;
      this.abort({ code: typeof code === 'number' ? code : STATUS.INVALID_ARGUMENT, details });
      return true;
    }
    const isLast = reader.isDone || this.unread.length <= STEP_BYTES;
    this.unread = isLast ? EMPTY : this.unread.subarray(STEP_BYTES);
    if (isLast) this.stream.resume();
    for (const message of messages) {
      const frame = frameFor(message, 0);
      this.call.onData(frame, HEAD_BYTES, frame.length, false);
    }
    if (isEnd) {
      this.stopReading();
      this.call.onData(EMPTY, 0, 0, true);
    }
    return true;
  }

  private stopReading(): void {
    if (this.body === 'read') return;
    this.body = 'read';
    this.reader = null;
    this.unread = EMPTY;
    this.recount();
    this.stream.resume();
  }

  /**
   * Converts a piece of an answer, or closes the stream. Returns false if there is nothing to do.
   */
  private writeSome(): boolean {
    if (this.unsentBytes > WAITING_BYTES) return false;
    if (this.outputs.size === 0) {
      if (this.trailers !== null && this.unsentBytes === 0)
        this.conclude(decodeFields(this.trailers));
      return false;
    }
    this.pieces ??= this.codec!.textOf(this);
    const { done, value } = this.pieces.next();
    if (done === true) this.pieces = null;
    else this.text += value ?? '';
    if (done === true || this.text.length >= PART_BYTES) this.send();
    return true;
  }

  take(most: number): Uint8Array {
    for (const output of this.outputs) {
      const bytes = output.frame.subarray(output.at, output.at + most);
      output.at += bytes.length;
      this.taken += bytes.length;
      if (bytes.length > 0) return bytes;
      // The message continues in the next part, which its sender writes when this one is released.
      this.release(output);
    }
    return EMPTY;
  }

  private send(): void {
    const output = this.outputs.values().next().value!;
    const frame = frameOfText(this.text);
    const isWhole = this.pieces === null;
    this.text = '';
    if (!this.hasHead)
      sendHead(this.stream, 200, isWhole && !this.codec!.isStreamed ? frame : null);
    this.hasHead = true;
    const isLast = isWhole && output.at === output.frame.length;
    if (isLast && this.outputs.delete(output)) this.sending.add(output);
    this.unsentBytes += frame.length;
    this.stream.write(frame, (error) => {
      this.unsentBytes -= frame.length;
      if (isLast) this.release(output, error);
      this.schedule();
    });
  }

  private release(output: Output, error?: Error | null): void {
    if (!this.sending.delete(output) && !this.outputs.delete(output)) return;
    this.memory.add(-output.frame.length - OBJECT_BYTES);
    output.written?.(error);
  }

  /** Finishes the answer with the status of the call. */
  private conclude(trailers: HeaderFields): void {
    const { stream } = this;
    const code = Number(valueOf(trailers, 'grpc-status'));
    const message = decodeURI(valueOf(trailers, 'grpc-message') ?? '');
    const format = this.codec?.isStreamed === true ? errorLine : errorText;
    const text = code === 0 ? '' : format(code, message);
    this.isOver = true;
    this.drop();
    if (this.hasHead) {
      if (text !== '') stream.write(frameOfText(text));
      stream.end(NO_TRAILERS);
      return;
    }
    const name = valueOf(trailers, CODE_FIELD);
    const more: HeaderFields = name === undefined ? [] : [[`grpc-metadata-${CODE_FIELD}`, name]];
    sendText(stream, httpStatusOf(code), text, more);
  }

  /** Cancels the call, and finishes the answer after what is being sent. */
  private abort(error: Partial<ServiceError>): void {
    if (this.isOver || this.trailers !== null) return;
    this.end(statusBlock(error, false));
    this.call.onGone(error.details ?? '');
  }

  /** Aborts the answer at once, after a fault of this program. */
  private fail(error: unknown): void {
    if (this.isOver) return;
    const details = `the request failed with an internal error of the server: ${String(error)}`;
    const refusal = { code: STATUS.INTERNAL, details };
    this.abort(refusal);
    this.conclude(decodeFields(statusBlock(refusal, false)));
  }

  /** Gives back all that the call holds. */
  private drop(): void {
    this.leave?.();
    this.leave = null;
    this.stopReading();
    this.text = '';
    this.recount();
    for (const output of [...this.sending, ...this.outputs]) this.release(output, CLOSED);
  }
}
