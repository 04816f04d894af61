import { Buffer } from 'node:buffer';

import { HEAD_BYTES } from '../http2/frame.js';
import { PREFIX_BYTES, writePrefix } from './message-reader.js';

/**
 * Returns the message behind its prefix and `HEAD_BYTES` free bytes, for `Stream.write`.
 * `headroom`: number of free bytes before the message; if they are enough, nothing is copied.
 */
export function frameFor(message: Buffer, headroom: number): Buffer {
  const frame = withHeadroom(message, HEAD_BYTES + PREFIX_BYTES, headroom);
  writePrefix(frame, HEAD_BYTES, message.length);
  return frame;
}

/** Returns `HEAD_BYTES` free bytes, and then each message behind its prefix. */
export function frameForAll(messages: readonly Buffer[]): Buffer {
  const size = messages.reduce((sum, { length }) => sum + PREFIX_BYTES + length, HEAD_BYTES);
  const frame = Buffer.allocUnsafe(size);
  let at = HEAD_BYTES;
  for (const message of messages) {
    writePrefix(frame, at, message.length);
    frame.set(message, at + PREFIX_BYTES);
    at += PREFIX_BYTES + message.length;
  }
  return frame;
}

/** Returns `bytes` behind `size` free bytes. Copies them only if `headroom` is too small. */
export function withHeadroom(bytes: Buffer, size: number, headroom: number): Buffer {
  if (headroom >= size) {
    return Buffer.from(bytes.buffer, bytes.byteOffset - size, size + bytes.length);
  }
  const copy = Buffer.allocUnsafe(size + bytes.length);
  bytes.copy(copy, size);
  return copy;
}
