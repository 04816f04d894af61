import { Buffer } from 'node:buffer';

import type { MemoryShare } from '../http2/memory.js';
import { MESSAGE_BYTES, NO_MEMORY } from '../limits.js';

/** Prefix of each message: compression flag and length (gRPC over HTTP/2). */
export const PREFIX_BYTES = 5;
/** Memory for a message grows with what has arrived, not with the length that it claims. */
const GROWTH = 4;

export function writePrefix(out: Buffer, at: number, length: number): void {
  out[at] = 0;
  out.writeUInt32BE(length, at + 1);
}

/** Finds the messages in the body of one request or answer. */
export class MessageReader {
  private readonly prefix = Buffer.alloc(PREFIX_BYTES);
  private prefixAt = 0;
  private length = 0;
  private message: Buffer | null = null;
  private messageAt = 0;
  private isStopped = false;

  constructor(
    /** Receives a message as a part of a chunk or in memory of its own. */
    private readonly take: (message: Buffer, isCompressed: boolean) => void,
    private readonly refuse: (why: string) => void,
    /** Accounts for the message that is being gathered. */
    private readonly memory: MemoryShare,
  ) {}

  /** Stops reading and drops the message that is being gathered. */
  stop(): void {
    this.isStopped = true;
    this.drop();
  }

  private drop(): void {
    if (this.message !== null) this.memory.addArriving(-this.message.length);
    this.message = null;
  }

  /** Allocates memory for a message that arrives in parts. Refuses the message if there is none. */
  private gather(bytes: number): Buffer | null {
    if (this.memory.takeArriving(bytes)) return Buffer.allocUnsafeSlow(bytes);
    this.refuse(NO_MEMORY);
    this.stop();
    return null;
  }

  /** True if a message has begun and not ended. */
  get isInside(): boolean {
    return this.prefixAt > 0;
  }

  read(chunk: Buffer, start: number, end: number): void {
    for (let at = start; at < end && !this.isStopped;) {
      if (this.prefixAt === PREFIX_BYTES) at = this.readMessage(chunk, at, end);
      else {
        const to = Math.min(end, at + PREFIX_BYTES - this.prefixAt);
        chunk.copy(this.prefix, this.prefixAt, at, to);
        this.prefixAt += to - at;
        at = to;
        if (this.prefixAt < PREFIX_BYTES) return;
        this.length = this.prefix.readUInt32BE(1);
        if (this.length > MESSAGE_BYTES) {
          this.refuse(
            `received a message of ${this.length} bytes; at most ${MESSAGE_BYTES} are allowed`,
          );
          this.stop();
        } else if (this.length <= end - at) {
          const message = chunk.subarray(at, at + this.length);
          at += this.length;
          this.finish(message);
        } else this.message = this.gather(Math.min(this.length, GROWTH * (end - at)));
      }
    }
  }

  private readMessage(chunk: Buffer, start: number, end: number): number {
    const to = Math.min(end, start + this.length - this.messageAt);
    const size = this.messageAt + to - start;
    let message = this.message!;
    if (size > message.length) {
      const larger = this.gather(Math.min(this.length, GROWTH * size));
      if (larger === null) return end;
      message.copy(larger, 0, 0, this.messageAt);
      this.drop();
      this.message = message = larger;
    }
    chunk.copy(message, this.messageAt, start, to);
    this.messageAt = size;
    if (size === this.length) {
      this.drop();
      this.messageAt = 0;
      this.finish(message);
    }
    return to;
  }

  private finish(message: Buffer): void {
    this.prefixAt = 0;
    this.take(message, this.prefix[0] !== 0);
  }
}
