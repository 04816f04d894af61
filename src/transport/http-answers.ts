// Answers of a gRPC port to requests that are not gRPC.
import { Buffer } from 'node:buffer';

import { HEAD_BYTES } from './http2/frame.js';
import { encodeFields, type HeaderFields, valueOf } from './http2/hpack.js';
import type { CallStream } from './http2/stream.js';

export const NO_TRAILERS = Buffer.alloc(0);

/** Returns the text behind the free bytes that `CallStream.write` needs. */
export function frameOfText(text: string): Buffer {
  return Buffer.from(' '.repeat(HEAD_BYTES) + text);
}

/** Sends the header of an answer. `whole`: the frame with its whole body, if that is known. */
export function sendHead(
  stream: CallStream,
  status: number,
  whole: Buffer | null,
  more: HeaderFields = [],
): void {
  const length: HeaderFields = whole ? [['content-length', `${whole.length - HEAD_BYTES}`]] : [];
  const hasType = valueOf(more, 'content-type') !== undefined;
  const type: HeaderFields = hasType ? [] : [['content-type', 'application/json']];
  stream.head(encodeFields([[':status', String(status)], ...type, ...length, ...more]));
}

/** Sends a whole answer. */
export function sendText(
  stream: CallStream,
  status: number,
  text: string,
  more: HeaderFields = [],
): void {
  const frame = frameOfText(text);
  sendHead(stream, status, frame, more);
  stream.write(frame);
  stream.end(NO_TRAILERS);
}
