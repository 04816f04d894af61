import { Buffer } from 'node:buffer';
import { EventEmitter } from 'node:events';

import { Code } from '../../core/common/codes.js';
import { WireError } from '../../wire/binary.js';
import { KeyValueServiceService } from '../../wire/gen/kvs/v1/kv.js';
import { refusalOf } from '../checked.js';
import { type HeaderFields, valueOf } from '../http2/hpack.js';
import type { MemoryShare } from '../http2/memory.js';
import type { CallStream, StreamOwner, OnWritten } from '../http2/stream.js';
import { CALL_BYTES, NO_MEMORY, OBJECT_BYTES, STREAM_LIMITS } from '../limits.js';
import { serviceError } from '../grpc-errors.js';
import { frameFor, frameForAll } from './frame-for.js';
import type { Quota } from '../security/client-limits.js';
import type { Identity } from '../security/identity.js';
import { ENCODINGS, inflate } from './inflate.js';
import { MessageReader } from './message-reader.js';
import { deadlineOf, encodingOf, type Method, needsLeader } from './method.js';
import { PartedMessage, sendParts } from './parted-message.js';
import { SIGNS_FIELD, SignsOfLife } from './signs-of-life.js';
import { ACCEPTED_BLOCK, HEAD_BLOCK, OK_BLOCK, statusBlock } from './status-fields.js';
import { STATUS } from './call-error.js';
import type { ServiceError } from './handlers.js';

interface Received {
  readonly bytes: Buffer;
  readonly isCompressed: boolean;
}

/** What is written while a parted message is sent. Null: the end of the call. */
interface Queued {
  readonly message: Buffer | PartedMessage | null;
  readonly written: OnWritten | undefined;
}

/** Number of waiting messages that are delivered at once. */
const AT_ONCE = 256;
/** More than our own clients send before they have an answer. Then the connection is not read. */
const MOST_RECEIVED = 2 * STREAM_LIMITS.outstandingBytes;

/** Largest request of a call that streams only its answers, because it is kept with the call. */
const KEPT_REQUEST_BYTES = 1024;
/** That of a watch has keys and a token. It is counted as memory of the call. */
const WATCH_REQUEST_BYTES = 128 * 1024;

/** Returns the bytes that a waiting message is counted for. */
function costOf(bytes: Buffer): number {
  return bytes.length + OBJECT_BYTES;
}

function queuedBytes({ message }: Queued): number {
  return Buffer.isBuffer(message) ? costOf(message) : OBJECT_BYTES;
}

/**
 * The server's end of a streaming call. For its handler it looks like a call of grpc-js: `data` and
 * `end` come from the client, an emitted `error` with code and details closes the call, and
 * `cancelled` means that the client is gone.
 */
export class StreamCall extends EventEmitter implements StreamOwner {
  /** The request, if the client sends only one message. */
  request: unknown = null;
  // Parsed at once, because the fields may be large and are not kept.
  private readonly deadline: Date | number;
  private readonly encoding: string;
  readonly needsLeader: boolean;
  private readonly reader: MessageReader;
  /** Null unless the client has asked for them. */
  private readonly signs: SignsOfLife | null;
  private paused = false;
  private isInflating = false;
  /** Messages that arrived while the handler or the decompression was busy. */
  private received: Received[] = [];
  /** Memory that is counted for `received`. */
  private receivedBytes = 0;
  /** Index of the next message in `received`. */
  private next = 0;
  private isDelivering = false;
  private isRead = false;
  private hasHead = false;
  private isOver = false;
  /** Bytes given to the stream and not sent yet. */
  private unsentBytes = 0;
  /** Memory that is counted for the call itself. */
  private ownBytes = 0;
  /** Null unless a parted message is being sent. */
  private queued: Queued[] | null = null;

  constructor(
    private readonly stream: CallStream,
    private readonly method: Method,
    fields: HeaderFields,
    readonly sender: Identity,
    readonly quota: Quota | null = null,
  ) {
    super();
    this.deadline = deadlineOf(fields);
    this.encoding = encodingOf(fields);
    this.needsLeader = needsLeader(fields);
    const wantsSigns = valueOf(fields, SIGNS_FIELD) !== undefined;
    this.signs = wantsSigns ? new SignsOfLife((sign) => this.sendSign(sign)) : null;
    this.reader = new MessageReader(
      (bytes, isCompressed) => this.onMessage(bytes, isCompressed),
      (why) => this.fail({ code: STATUS.RESOURCE_EXHAUSTED, details: why }),
      stream.memory,
    );
    this.on('error', (error: Partial<ServiceError>) => this.refuse(error));
    const ownBytes = stream.id === 1 ? 0 : CALL_BYTES;
    if (ownBytes > 0 && !this.memory.take(ownBytes)) {
      this.refuse(serviceError(Code.Overloaded, NO_MEMORY));
      return;
    }
    this.ownBytes = ownBytes;
    if (method.definition.requestStream) this.start();
  }

  get memory(): MemoryShare {
    return this.stream.memory;
  }

  /** True when the call has been closed, by either side. */
  get cancelled(): boolean {
    return this.isOver;
  }

  getDeadline(): Date | number {
    return this.deadline;
  }

  private start(): void {
    const { definition, handle } = this.method;
    handle(this, (error, value) => {
      if (error !== null) this.refuse(error);
      else if (!this.isOver) {
        if (!definition.responseStream) this.write(value);
        this.end();
      }
    });
  }

  /**
   * Sends a message. `written` is called when the system has taken it. `headroom`: number of free
   * bytes before the message; the frame head is written there if it fits.
   */
  write(message: unknown, written?: OnWritten, headroom = 0): boolean {
    if (!this.mayContinue()) {
      written?.(new Error('the gRPC call has already finished'));
      return false;
    }
    return this.send(
      frameFor(this.method.definition.responseSerialize(message), headroom),
      written,
    );
  }

  /** Sends messages with one write to the socket. Any of them may be a `PartedMessage`. */
  writeAll(messages: readonly unknown[], written?: OnWritten): void {
    const { responseSerialize: encode } = this.method.definition;
    if (!this.mayContinue()) written?.(new Error('the gRPC call has already finished'));
    else if (messages.length === 0) written?.();
    else if (!messages.some((message) => message instanceof PartedMessage)) {
      this.send(frameForAll(messages.map((message) => encode(message))), written);
    } else {
      for (const [at, message] of messages.entries()) {
        const own = at === messages.length - 1 ? written : undefined;
        if (message instanceof PartedMessage) this.sendParted(message, own);
        else this.write(message, own);
      }
    }
  }

  private sendParted(message: PartedMessage, written: OnWritten | undefined): void {
    if (this.queued !== null) {
      this.enqueue({ message, written });
      return;
    }
    const beforeWrite = (): void => {
      if (!this.mayContinue()) throw new Error('the gRPC call has already finished');
      this.begin();
    };
    const queued: Queued[] = [];
    this.queued = queued;
    const send = async (): Promise<void> => {
      const error = await sendParts(this.stream, message, { beforeWrite });
      this.queued = null;
      if (error !== null && !this.isOver) this.fail(error);
      for (const later of queued) this.dequeue(later);
      written?.(error && new Error(error.details));
    };
    void send();
  }

  private enqueue(queued: Queued): void {
    const bytes = queuedBytes(queued);
    this.queued!.push(queued);
    this.memory.add(bytes);
    if (!this.memory.hasCapacity(0, true)) this.fail(serviceError(Code.Overloaded, NO_MEMORY));
  }

  private dequeue(queued: Queued): void {
    const { message, written } = queued;
    this.memory.add(-queuedBytes(queued));
    if (this.isOver) written?.(new Error('the gRPC call has already finished'));
    else if (message === null) this.end();
    else if (message instanceof PartedMessage) this.sendParted(message, written);
    else this.send(message, written);
  }

  private send(frame: Buffer, written: OnWritten | undefined): boolean {
    if (this.queued !== null) {
      this.enqueue({ message: frame, written });
      return false;
    }
    this.begin();
    if (written !== undefined) return this.stream.write(frame, written);
    this.unsentBytes += frame.length;
    if (this.unsentBytes > STREAM_LIMITS.waitingBytes) {
      this.fail({
        code: STATUS.RESOURCE_EXHAUSTED,
        details: 'the client does not read the messages of this stream',
      });
      return false;
    }
    return this.stream.write(frame, () => (this.unsentBytes -= frame.length));
  }

  private sendSign(sign: Buffer): void {
    if (this.isOver || this.queued !== null) return;
    this.begin();
    this.stream.write(frameFor(sign, 0));
  }

  /** See `FrameCall.accept`. */
  accept(): void {
    this.begin(ACCEPTED_BLOCK);
  }

  private begin(head = HEAD_BLOCK): void {
    if (!this.hasHead) this.stream.head(head);
    this.hasHead = true;
  }

  /** Closes the call with status OK after everything that was written. */
  end(): void {
    if (this.isOver) return;
    if (this.queued !== null) {
      this.enqueue({ message: null, written: undefined });
      return;
    }
    this.begin();
    this.finish(OK_BLOCK);
  }

  /** Refuses the call and informs its handler. */
  private fail(error: Partial<ServiceError>): void {
    this.emit('error', error);
  }

  private refuse(error: Partial<ServiceError>): void {
    if (!this.isOver) this.finish(statusBlock(error, !this.hasHead));
  }

  private finish(trailers: Buffer): void {
    this.isOver = true;
    this.signs?.setDelaying(false);
    this.reader.stop();
    this.dropReceived();
    this.stream.end(trailers);
  }

  /**
   * Delivers nothing until `resume`. Unless `isHeld`, messages of our own clients are still read
   * and kept, and they receive signs of life.
   */
  pause(isHeld = true): void {
    this.paused = true;
    this.signs?.setDelaying(!isHeld && !this.isOver);
    this.stream.pause(isHeld || this.receivedBytes > MOST_RECEIVED);
  }

  resume(): void {
    if (!this.paused) return;
    this.paused = false;
    this.signs?.setDelaying(false);
    this.stream.resume();
    this.deliver();
  }

  /** True if further messages have arrived, and wait for `resume`. */
  get hasBacklog(): boolean {
    return this.next < this.received.length;
  }

  isPaused(): boolean {
    return this.paused;
  }

  onData(chunk: Buffer, start: number, end: number, last: boolean): void {
    if (this.isOver) return;
    this.reader.read(chunk, start, end);
    if (this.reader.isInside) this.signs?.onPart();
    if (!last || this.isOver) return;
    if (this.reader.isInside) {
      this.fail({
        code: STATUS.INTERNAL,
        details: 'the last gRPC message of the request is truncated',
      });
      return;
    }
    this.isRead = true;
    this.deliver();
  }

  onTime(): void {
    this.mayContinue();
  }

  /** Returns false if the call is over. Closes it if its sender is not accepted any more. */
  private mayContinue(): boolean {
    const refusal = this.isOver ? null : this.method.refusal(this.sender);
    // Not the status of the refusal, which would mean that nothing of the call had an effect.
    if (refusal !== null) this.fail({ code: STATUS.ABORTED, details: refusal.details ?? '' });
    return !this.isOver;
  }

  onDrain(): void {
    // As if the client had sent all it wanted: what it has sent is still answered.
    if (this.method.definition.requestStream && !this.isOver && !this.isRead) this.emit('end');
  }

  onGone(): void {
    const wasOver = this.isOver;
    this.isOver = true;
    this.signs?.setDelaying(false);
    this.reader.stop();
    this.dropReceived();
    this.stream.finish();
    if (!wasOver) this.emit('cancelled');
  }

  private onMessage(bytes: Buffer, isCompressed: boolean): void {
    if (!this.paused && !isCompressed && this.next === this.received.length) {
      this.emitMessage(bytes);
    } else if (this.memory.take(costOf(bytes), true)) {
      // Copied, because a part of a chunk would keep the whole chunk in memory.
      this.received.push({ bytes: Buffer.from(bytes), isCompressed });
      this.receivedBytes += costOf(bytes);
      if (this.paused && this.receivedBytes > MOST_RECEIVED) this.stream.pause();
      this.deliver();
    } else this.fail(serviceError(Code.Overloaded, NO_MEMORY));
  }

  /** Gives back the memory of a call that is over. */
  private dropReceived(): void {
    this.memory.add(-this.ownBytes);
    this.ownBytes = 0;
    // The memory of a message that is being decompressed is given back when that is done.
    const first = this.next + (this.isInflating ? 1 : 0);
    for (const { bytes } of this.received.slice(first)) this.memory.add(-costOf(bytes));
    this.received = [];
    this.next = 0;
  }

  /** Delivers waiting messages in order until the handler pauses, at most `AT_ONCE` at a time. */
  private deliver(): void {
    if (this.isDelivering) return;
    for (let left = AT_ONCE; this.next < this.received.length; left -= 1) {
      if (this.paused || this.isInflating) return;
      const { bytes, isCompressed } = this.received[this.next]!;
      if (isCompressed) {
        this.decompress(bytes);
        return;
      }
      if (left === 0) {
        this.isDelivering = true;
        setImmediate(() => {
          this.isDelivering = false;
          this.deliver();
        });
        return;
      }
      this.next += 1;
      this.receivedBytes -= costOf(bytes);
      this.memory.add(-costOf(bytes));
      this.emitMessage(bytes);
    }
    this.received = [];
    this.next = 0;
    if (!this.isRead || this.isOver) return;
    this.isRead = false;
    if (this.method.definition.requestStream) this.emit('end');
    else if (this.request === null) {
      this.fail({ code: STATUS.INTERNAL, details: 'the gRPC request has no message' });
    } else if (this.signs === null && this.mayContinue()) this.start();
  }

  private decompress(bytes: Buffer): void {
    const { encoding } = this;
    if (!ENCODINGS.has(encoding)) {
      const details = `messages compressed by ${encoding} are not accepted`;
      this.fail({ code: STATUS.UNIMPLEMENTED, details });
      return;
    }
    this.isInflating = true;
    this.stream.pause();
    inflate(bytes, this.memory, (plain) => {
      this.isInflating = false;
      if (this.isOver) {
        this.memory.add(-costOf(bytes));
        return;
      }
      if (plain === null) {
        this.fail({ code: STATUS.INTERNAL, details: 'a gRPC message cannot be decompressed' });
        return;
      }
      this.receivedBytes += plain.length - bytes.length;
      this.memory.add(plain.length - bytes.length);
      this.received[this.next] = { bytes: plain, isCompressed: false };
      if (!this.paused) this.stream.resume();
      this.deliver();
    });
  }

  /** Counts the only request of the call. Closes the call and returns false if it is too large. */
  private mayKeep(bytes: number): boolean {
    if (bytes <= KEPT_REQUEST_BYTES) return true;
    const isWatch = this.method.definition.path === KeyValueServiceService.watch.path;
    const most = isWatch ? WATCH_REQUEST_BYTES : KEPT_REQUEST_BYTES;
    if (bytes > most) {
      const details = `the request has ${bytes} bytes, more than ${most}, which is the limit`;
      this.fail({ code: STATUS.RESOURCE_EXHAUSTED, details });
    } else if (this.memory.take(bytes)) this.ownBytes += bytes;
    else this.fail(serviceError(Code.Overloaded, NO_MEMORY));
    return !this.isOver;
  }

  private emitMessage(bytes: Buffer): void {
    const { definition, read } = this.method;
    if (!this.mayContinue() || this.signs?.takes(bytes) === true) return;
    if (!definition.requestStream && !this.mayKeep(bytes.length)) return;
    let message: unknown;
    try {
      // A kept request is copied, because a part of a chunk would keep the whole chunk in memory.
      message = read(definition.requestStream ? bytes : Buffer.from(bytes));
    } catch (error) {
      if (error instanceof WireError) {
        this.fail(refusalOf(error));
        return;
      }
      const why = error instanceof Error ? error.message : String(error);
      this.fail({
        code: STATUS.INTERNAL,
        details: `the server cannot decode a gRPC message of the request: ${why}`,
      });
      return;
    }
    if (definition.requestStream) this.emit('data', message);
    else if (this.signs === null) this.request = message;
    else if (this.request === null) {
      // The client keeps its side open for pings.
      this.request = message;
      this.start();
    }
  }
}
