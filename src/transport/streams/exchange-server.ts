import type { Buffer } from 'node:buffer';

import { Code } from '../../core/common/codes.js';
import { LIMITS } from '../../core/common/limits.js';
import { type Operation, readdressed, refused, type Result } from '../../core/common/operation.js';
import { WireError } from '../../wire/binary.js';
import { readRequest } from '../../wire/exchange-codec.js';
import { ProtobufWriter } from '../../wire/protobuf-writer.js';
import { writeResult } from '../../wire/result-codec.js';
import { STATUS } from '../grpc/call-error.js';
import { NO_MEMORY, OBJECT_BYTES, STREAM_LIMITS } from '../limits.js';
import { IS_OVER } from '../security/guard.js';
import { Role, timeLeftOf, userOf } from '../security/identity.js';
import { Batch } from './batch.js';
import { LARGE_BYTES } from './exchange-client.js';
import type { FrameCall } from './frame-call.js';
import type { OperationSink } from './operation-sink.js';
import { Outflow } from './outflow.js';
import { MOST_BYTES, ScanQueue, withoutScans } from './scan-queue.js';
import { Throttle } from './throttle.js';

const OVERLOADED = refused(Code.Overloaded, NO_MEMORY);

/** A frame may have this many invalid operations, which are refused. More close the stream. */
const MOST_REFUSED = 16;
/**
 * Answers are normally buffered until the event loop's turn ends. From this number on they may be
 * sent earlier, once at least half of the open operations are answered.
 */
const HALF = 32;
/**
 * Once this many answers are buffered, they are sent without waiting for the end of the event
 * loop's turn.
 */
const MANY = 128;

/**
 * The server's side of an `Exchange` stream. It receives frames of operations, and sends the
 * answers of one turn of the event loop in one frame. It sends them earlier once half of the open
 * operations are answered, so that client and server work in parallel. Replicated writes are
 * answered early only at `MANY` answers: the client would otherwise split its next writes into two
 * batches, and each batch costs time on every replica.
 *
 * If a client does not read its answers, the server stops reading its requests, and postpones large
 * answers (`Batch`). If the buffered answers still exceed the client's memory budget, the stream is
 * closed.
 */
export class ExchangeServer {
  isOpen = true;
  private outstanding = 0;
  /** Bytes of the operations that are not answered. */
  private outstandingBytes = 0;
  /** Number of answers since the last flush. */
  private answered = 0;
  /** True if the client has finished sending requests, but still reads answers. */
  private isEnding = false;
  /** True while the operations of a received frame are being passed to the server. */
  private passing = false;
  private scheduled = false;
  private readonly out = new ProtobufWriter();
  /** Complete frames that wait for space in the send buffer, and their bytes. */
  private frames: Buffer[] = [];
  private framesBytes = 0;
  private readonly outflow: Outflow;
  /** Null if the client has no rate limit. */
  private readonly throttle: Throttle | null;
  /** Functions that submit the frames which arrived while the client was over its rate limit. */
  private readonly late: (() => void)[] = [];
  readonly scans: ScanQueue;

  constructor(
    private readonly call: FrameCall,
    private readonly sink: OperationSink,
  ) {
    this.outflow = new Outflow(call, () => this.flush());
    this.scans = new ScanQueue(call.memory, sink, () => this.unread);
    const resume = (): void => {
      if (call.sender.isOver()) this.cut(STATUS.ABORTED, IS_OVER);
      for (const carryOut of this.late.splice(0)) carryOut();
      this.resume();
    };
    const end = (): void => {
      this.isEnding = true;
      this.endWhenAnswered();
    };
    const { quota, sender } = call;
    this.throttle = quota === null ? null : new Throttle(quota, sender, resume, end);
    call.on('data', (frame: Buffer) => this.onFrame(frame));
    call.on('end', end);
    const close = (): void => {
      this.isOpen = false;
      this.frames = [];
      this.keep(-this.framesBytes);
      this.scans.close();
    };
    call.on('cancelled', close);
    call.on('error', close);
    call.accept?.();
  }

  /** Charges the bytes of buffered frames to the call's memory budget. */
  private keep(bytes: number): void {
    this.framesBytes += bytes;
    this.call.memory.add(bytes);
  }

  giveBack(bytes: number): void {
    this.outstandingBytes -= bytes;
    this.call.memory.add(-bytes);
  }

  answer(id: number, result: Result): void {
    this.outstanding -= 1;
    if (!this.isOpen) return;
    writeResult(this.out, result, id);
    if (this.out.at >= STREAM_LIMITS.frameBytes) {
      const frame = this.out.take();
      this.frames.push(frame);
      this.keep(frame.length);
    }
    this.answered += 1;
    const isHalf = this.answered >= HALF && this.answered >= this.outstanding;
    const isSplit = this.passing || this.sink.alone;
    const isLarge = this.out.at >= LARGE_BYTES;
    if (isLarge || this.answered >= MANY || (isHalf && isSplit)) this.flush();
    else this.flushSoon();
    if (this.isEnding) this.endWhenAnswered();
    const isTooMuch = this.framesBytes > 0 && !this.call.memory.hasCapacity(0, true);
    if (isTooMuch || this.unread > STREAM_LIMITS.waitingBytes) {
      this.cut(STATUS.RESOURCE_EXHAUSTED, 'the client does not read the answers on this stream');
    }
  }

  private onFrame(frame: Buffer): void {
    if (!this.isOpen) return;
    const operations: Operation[] = [];
    const ids: number[] = [];
    let refusals = 0;
    try {
      readRequest(
        frame,
        userOf(this.call.sender),
        (operation, id) => {
          operations.push(operation);
          ids.push(id);
        },
        (why, id) => {
          refusals += 1;
          if (refusals > MOST_REFUSED)
            throw new WireError(`${why.message}; too many requests on this stream were invalid`);
          this.refuse(refused(why.code, why.message), id);
        },
      );
    } catch (error) {
      if (!(error instanceof WireError)) throw error;
      this.cut(STATUS.INVALID_ARGUMENT, error.message);
      return;
    }
    if (ids.length === 0) return;
    const { role } = this.call.sender;
    // The sender is a server, which forwards each user's operations on a separate connection. So
    // the connection's memory is charged to that user.
    if (role === Role.Server) this.call.memory.assign(operations[0]!.identity);
    // Marks a connection from another server, so its forwarded operations skip the clients' queue:
    // they have already waited at that server. Without certificates, only `hops` reveals a server.
    if (role !== Role.User && operations[0]!.hops > 0) this.call.memory.isOfServer = true;
    this.outstanding += ids.length;
    const bytes = frame.length + ids.length * OBJECT_BYTES;
    let refusal = this.throttle?.refusalOf(operations[0]!) ?? null;
    if (refusal === null && !this.call.memory.take(bytes)) refusal = OVERLOADED;
    if (refusal !== null) {
      for (const operation of operations) this.sink.onRefused?.(operation, refusal.code);
      for (const id of ids) this.answer(id, refusal);
      return;
    }
    this.outstandingBytes += bytes;
    if (this.throttle?.isOn === true) {
      this.late.push(() => this.submit(operations, ids, bytes, frame.length));
      this.call.pause(false);
    } else this.submit(operations, ids, bytes, frame.length);
  }

  private submit(
    sent: readonly Operation[],
    ids: readonly number[],
    bytes: number,
    frameBytes: number,
  ): void {
    if (!this.isOpen) {
      this.giveBack(bytes);
      return;
    }
    this.passing = true;
    const operations = endingWithin(sent, timeLeftOf(this.call.sender));
    const batch = new Batch(operations, ids, bytes, this);
    const toQueue = (scan: Operation, id: number): void => this.scans.add(scan, id, batch.reserved);
    const [others, otherIds] = withoutScans(operations, ids, toQueue);
    if (others.length > 0) this.sink.submit(others, otherIds, batch);
    if (others !== operations) this.scans.begin();
    this.passing = false;
    this.throttle?.take(ids.length, frameBytes);
    if (this.isFull()) this.call.pause();
    else if (this.throttle?.isOn === true) this.call.pause(false);
  }

  /** Refuses an operation that cannot be decoded. The others of the frame are executed. */
  private refuse(why: Result, id: number): void {
    this.sink.onRefused?.(null, why.code);
    this.outstanding += 1;
    this.answer(id, why);
  }

  private flushSoon(): void {
    if (this.scheduled) return;
    this.scheduled = true;
    setImmediate(() => {
      this.scheduled = false;
      this.flush();
    });
  }

  private flush(): void {
    this.answered = 0;
    while (this.isOpen && this.mayWrite && this.framesBytes + this.out.at > 0) this.writeNext();
    this.scans.begin();
    this.resume();
  }

  /**
   * True if a frame may be sent now. Small answers wait until earlier frames are sent, and so form
   * a batch. Large answers gain nothing from that, so they may be sent sooner.
   */
  private get mayWrite(): boolean {
    const { out, outflow } = this;
    return (
      outflow.hasCapacity || (out.at >= LARGE_BYTES && outflow.bytes < STREAM_LIMITS.frameBytes)
    );
  }

  private writeNext(): void {
    const frame = this.frames.shift();
    this.throttle?.take(0, frame?.length ?? this.out.at);
    if (frame === undefined) this.outflow.writeFrom(this.out);
    else {
      this.keep(-frame.length);
      this.outflow.write(frame);
    }
  }

  private endWhenAnswered(): void {
    if (!this.isOpen || this.outstanding > 0) return;
    this.flushAll();
    this.isOpen = false;
    this.call.end();
  }

  /** Writes all answers at once, regardless of the frames in flight. */
  private flushAll(): void {
    while (this.isOpen && this.framesBytes + this.out.at > 0) this.writeNext();
  }

  private resume(): void {
    const isSlowed = this.throttle?.isOn === true;
    if (!(isSlowed || this.call.isPaused()) || this.isFull()) return;
    if (isSlowed) this.call.pause(false);
    else this.call.resume();
  }

  get isShort(): boolean {
    return this.framesBytes > 0 && (this.unread > MOST_BYTES || !this.call.memory.hasSpare(0));
  }

  private get unread(): number {
    return this.framesBytes + this.out.at + this.outflow.bytes;
  }

  private isFull(): boolean {
    const { outstanding, outstandingBytes, pausedBytes } = STREAM_LIMITS;
    // The factor 2 keeps our client library, which obeys these limits, from being paused by them.
    // A paused stream is not read, so the library's pings would get no answer.
    if (this.outstanding >= 2 * outstanding || this.unread > pausedBytes) return true;
    return this.outstandingBytes > 2 * outstandingBytes || !this.call.memory.hasCapacity(0, true);
  }

  private cut(code: number, details: string): void {
    if (!this.isOpen) return;
    this.isOpen = false;
    this.frames = [];
    this.call.emit('error', { code, details });
  }
}

/** Returns the operations with timeouts of at most `leftMs`. */
function endingWithin(operations: readonly Operation[], leftMs: number): readonly Operation[] {
  if (leftMs >= LIMITS.timeoutMs) return operations;
  return operations.map((one) => {
    return readdressed(one, one.bucketEpoch, Math.min(one.timeoutMs, leftMs), one.hops);
  });
}
