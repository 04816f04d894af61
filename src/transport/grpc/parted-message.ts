import { Buffer } from 'node:buffer';

import type { CallStream } from '../http2/stream.js';
import { PREFIX_BYTES, writePrefix } from './message-reader.js';
import { STATUS } from './call-error.js';
import type { ServiceError } from './handlers.js';

/** Other streams of the connection have their turn after this number of bytes. */
const SLICE_BYTES = 256 * 1024;

/**
 * One gRPC message of a known length, whose encoded bytes are produced while it is sent.
 *
 * The next part is requested when the system has taken the previous one. Parts are not changed, and
 * their producer counts their memory. If it throws an error with a gRPC `code` and `details`, the
 * call fails with that status.
 */
export class PartedMessage {
  constructor(
    readonly bytes: number,
    readonly parts: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  ) {}
}

/** The call that sends a parted message. */
export interface PartsCallbacks {
  /** Called before each write, with its size. Throws the status of a call that may not continue. */
  beforeWrite(bytes: number): void;
}

/**
 * Sends the message. Resolves to null, or to the status with which the call must fail. In that case
 * the client has not received the last byte, so it cannot take a part for the whole message.
 */
export async function sendParts(
  stream: CallStream,
  { bytes, parts }: PartedMessage,
  call: PartsCallbacks,
): Promise<Partial<ServiceError> | null> {
  let prefix: Buffer | null = Buffer.alloc(PREFIX_BYTES);
  const write = async (part: Uint8Array): Promise<void> => {
    for (let at = 0; at < part.length || prefix !== null; at += SLICE_BYTES) {
      const slice = part.subarray(at, at + SLICE_BYTES);
      const sent = prefix === null ? slice : Buffer.concat([prefix, slice]);
      prefix = null;
      call.beforeWrite(sent.length);
      const error = await new Promise((resolve) => stream.writePart(sent, resolve));
      if (error) throw { code: STATUS.CANCELLED, details: 'the stream is closed' };
    }
  };
  try {
    writePrefix(prefix, 0, bytes);
    let left = bytes;
    // It is sent when the parts have finished without an error.
    let last: Uint8Array = new Uint8Array(0);
    for await (const part of parts) {
      left -= part.length;
      if (left < 0) break;
      if (left > 0) await write(part);
      else if (part.length > 0) last = part;
    }
    if (left !== 0)
      throw new Error(
        `the encoded answer does not have its computed size of ${bytes} bytes; this is ` +
          'a bug in kvs',
      );
    await write(last);
    return null;
  } catch (error) {
    const { code, details } = (error ?? {}) as Partial<ServiceError>;
    if (typeof code === 'number' && code !== STATUS.OK && details !== undefined) {
      return error as Partial<ServiceError>;
    }
    return {
      code: STATUS.INTERNAL,
      details: `the server could not encode or send its answer: ${String(error)}`,
    };
  }
}
