import { Buffer } from 'node:buffer';

import { Code } from '../../core/common/codes.js';
import { WireError } from '../../wire/binary.js';
import { refusalOf } from '../checked.js';
import { HEAD_BYTES } from '../http2/frame.js';
import { type HeaderFields, valueOf } from '../http2/hpack.js';
import type { MemoryShare } from '../http2/memory.js';
import type { CallStream, OnWritten, StreamOwner } from '../http2/stream.js';
import { CALL_BYTES, MESSAGE_BYTES, NO_MEMORY, OBJECT_BYTES } from '../limits.js';
import { serviceError } from '../grpc-errors.js';
import type { Quota } from '../security/client-limits.js';
import { IS_OVER } from '../security/guard.js';
import type { Identity } from '../security/identity.js';
import { Rule } from '../security/rules.js';
import { ENCODINGS, inflate } from './inflate.js';
import { PREFIX_BYTES, writePrefix } from './message-reader.js';
import { deadlineOf, encodingOf, type Method, needsLeader } from './method.js';
import { type PartedMessage, sendParts } from './parted-message.js';
import { SIGNS_FIELD } from './signs-of-life.js';
import { ACCEPTED_BLOCK, HEAD_BLOCK, OK_BLOCK, statusBlock } from './status-fields.js';
import { STATUS } from './call-error.js';
import type { ServiceError } from './handlers.js';

const EMPTY = Buffer.alloc(0);
/** Longer than any operation, which takes at most a minute, ms. */
const LONGEST_MS = 65_000;
const LATE = { code: STATUS.DEADLINE_EXCEEDED, details: 'the request did not arrive in time' };

/** A unary gRPC call: one request, one answer or refusal. */
export class UnaryCall implements StreamOwner {
  /** The decoded request, read by the handler. */
  request: unknown = null;
  /** True when the client is gone, so a handler with many steps may stop. */
  cancelled = false;
  /** Set by a handler that waits for a long time. */
  onCancelled: (() => void) | null = null;
  // Parsed at once, because the fields may be large and are not kept.
  private readonly deadline: Date | number;
  private readonly encoding: string;
  readonly needsLeader: boolean;
  private readonly beganMs = performance.now();
  private body: Buffer = EMPTY;
  private size = 0;
  private isServed = false;
  private hasHead = false;
  /** True once `answerInParts` was called. It finishes the call, whatever the handler returns. */
  private isParted = false;
  /** Runs while the client has used up its quota. */
  private waiting: NodeJS.Timeout | null = null;
  /** Bytes that are counted for this call until it is answered. */
  private counted = 0;

  constructor(
    private readonly stream: CallStream,
    private readonly method: Method,
    fields: HeaderFields,
    readonly sender: Identity,
    /** Null: the client is not limited. */
    readonly quota: Quota | null = null,
  ) {
    this.deadline = deadlineOf(fields);
    this.encoding = encodingOf(fields);
    this.needsLeader = needsLeader(fields);
    if (!this.count(stream.id === 1 ? OBJECT_BYTES : CALL_BYTES)) return;
    if (valueOf(fields, SIGNS_FIELD) !== undefined) this.begin(ACCEPTED_BLOCK);
  }

  get memory(): MemoryShare {
    return this.stream.memory;
  }

  /** Returns Infinity if there is no deadline. */
  getDeadline(): Date | number {
    return this.deadline;
  }

  onData(chunk: Buffer, start: number, end: number, last: boolean): void {
    if (this.isServed) return;
    if (!this.count(end - start)) return;
    if (last && this.size === 0) {
      this.serve(chunk.subarray(start, end));
      return;
    }
    this.keep(chunk, start, end);
    if (this.size > PREFIX_BYTES + MESSAGE_BYTES) {
      this.isServed = true;
      this.refuse({
        code: STATUS.RESOURCE_EXHAUSTED,
        details: `the request message is too large; the limit is ${MESSAGE_BYTES} bytes`,
      });
    } else if (last) this.serve(this.body.subarray(0, this.size));
  }

  onTime(now: number): void {
    if (this.isServed && this.waiting === null) return;
    const isLate = !this.isServed && now - this.beganMs >= LONGEST_MS;
    const refusal = isLate ? LATE : this.method.refusal(this.sender);
    if (refusal === null) return;
    this.isServed = true;
    if (this.waiting !== null) clearTimeout(this.waiting);
    this.waiting = null;
    this.refuse(refusal);
  }

  onGone(): void {
    this.cancelled = true;
    this.onCancelled?.();
    // An operation that has begun is carried out, and its completion finishes the stream.
    if (!this.isServed || this.waiting !== null) {
      this.giveBack();
      this.stream.finish();
    }
    if (this.waiting !== null) clearTimeout(this.waiting);
    this.isServed = true;
  }

  /** Counts memory for the request. Refuses the call and returns false if there is none. */
  private count(bytes: number): boolean {
    if (this.stream.memory.take(bytes)) {
      this.counted += bytes;
      return true;
    }
    this.isServed = true;
    this.refuse(serviceError(Code.Overloaded, NO_MEMORY));
    return false;
  }

  private giveBack(): void {
    this.stream.memory.add(-this.counted);
    this.counted = 0;
  }

  /** Copies a part of the body, because a reference would keep the whole chunk in memory. */
  private keep(chunk: Buffer, start: number, end: number): void {
    const size = this.size + end - start;
    if (size > this.body.length) {
      const larger = Buffer.allocUnsafeSlow(Math.max(size, 2 * this.body.length));
      this.body.copy(larger, 0, 0, this.size);
      this.body = larger;
    }
    chunk.copy(this.body, this.size, start, end);
    this.size = size;
  }

  private serve(body: Buffer): void {
    this.isServed = true;
    if (body.length < PREFIX_BYTES || body.readUInt32BE(1) !== body.length - PREFIX_BYTES) {
      this.fail('the request cannot be read', 'the body is not exactly one gRPC message');
      return;
    }
    const message = body.subarray(PREFIX_BYTES);
    if (body[0] === 0) {
      this.runInTime(message);
      return;
    }
    const { encoding } = this;
    if (!ENCODINGS.has(encoding)) {
      const details = `messages compressed by ${encoding} are not accepted`;
      this.refuse({ code: STATUS.UNIMPLEMENTED, details });
      return;
    }
    inflate(Buffer.from(message), this.stream.memory, (plain) => {
      if (plain === null)
        this.fail('the request cannot be read', 'its gRPC message cannot be decompressed');
      else if (this.count(plain.length)) this.runInTime(plain);
    });
  }

  /** Runs the call as soon as the quota of its client allows it. */
  private runInTime(message: Buffer): void {
    const { quota } = this;
    if (quota === null) {
      this.run(message);
      return;
    }
    const { waitMs } = quota;
    const leftMs = Math.min(LONGEST_MS, Number(this.deadline) - Date.now());
    if (waitMs >= leftMs) {
      // It takes nothing from the quota, as otherwise late calls could use up all of it.
      const details =
        'the client has reached its rate limit on this server, and cannot be served before ' +
        'the deadline';
      this.wait(leftMs, () => this.refuse(serviceError(Code.Overloaded, details)));
      return;
    }
    quota.take(1, message.length);
    if (waitMs === 0) this.run(message);
    else {
      // Copied, because a part of a chunk would keep the whole chunk in memory.
      const copy = Buffer.from(message);
      this.wait(waitMs, () => this.run(copy));
    }
  }

  private wait(ms: number, then: () => void): void {
    this.waiting = setTimeout(() => {
      this.waiting = null;
      then();
    }, ms);
  }

  private run(message: Buffer): void {
    const { read, handle, refusal, rule } = this.method;
    const why = refusal(this.sender);
    if (why !== null) {
      this.refuse(why);
      return;
    }
    try {
      this.request = read(message);
      this.body = EMPTY;
      let isOver = false;
      const handled: unknown = handle(this, (error, value) => {
        isOver = true;
        if (this.isParted) return;
        // An administrator's answer holds no data, and the command may have revoked its own token.
        if (rule === Rule.User && refusal(this.sender) !== null) {
          this.refuse(serviceError(Code.OutcomeUnknown, IS_OVER));
        } else if (error === null) this.answer(value);
        else this.refuse(error);
      });
      // A fault in one call must not crash the process (R1).
      if (handled instanceof Promise) {
        handled.catch((error: unknown) => {
          if (!isOver)
            this.fail('an internal error occurred while the server handled the request', error);
        });
      }
    } catch (error) {
      if (error instanceof WireError) this.refuse(refusalOf(error));
      else this.fail('an internal error occurred while the server handled the request', error);
    }
  }

  /** Answers the call. `written` is called when it has finished, with or without success. */
  async answerInParts(message: PartedMessage, written: OnWritten): Promise<void> {
    const { stream, method, sender } = this;
    const beforeWrite = (bytes: number): void => {
      if (method.refusal(sender) !== null) throw serviceError(Code.OutcomeUnknown, IS_OVER);
      this.quota?.take(0, bytes);
      this.begin();
    };
    this.isParted = true;
    const error = await sendParts(stream, message, { beforeWrite });
    this.giveBack();
    stream.end(error === null ? OK_BLOCK : statusBlock(error, !this.hasHead));
    written(error && new Error(error.details));
  }

  private answer(value: unknown): void {
    const { stream, method } = this;
    let message: Buffer;
    try {
      message = method.definition.responseSerialize(value);
    } catch (error) {
      this.fail('the server could not encode its answer', error);
      return;
    }
    this.giveBack();
    this.quota?.take(0, message.length);
    const frame = Buffer.allocUnsafe(HEAD_BYTES + PREFIX_BYTES + message.length);
    writePrefix(frame, HEAD_BYTES, message.length);
    message.copy(frame, HEAD_BYTES + PREFIX_BYTES);
    this.begin();
    stream.write(frame);
    stream.end(OK_BLOCK);
  }

  private begin(head = HEAD_BLOCK): void {
    if (!this.hasHead) this.stream.head(head);
    this.hasHead = true;
  }

  private fail(what: string, error: unknown): void {
    const why = error instanceof Error ? error.message : String(error);
    this.refuse({ code: STATUS.INTERNAL, details: `${what}: ${why}` });
  }

  private refuse(error: Partial<ServiceError>): void {
    this.giveBack();
    this.stream.end(statusBlock(error, !this.hasHead));
  }
}
