import { Buffer } from 'node:buffer';
import { STATUS_CODES } from 'node:http';

import { HEAD_BYTES } from '../../../transport/http2/frame.js';
import { encodeFields, type HeaderFields, valueOf } from '../../../transport/http2/hpack.js';
import type { CallStream } from '../../../transport/http2/stream.js';

/** The HTTP status of each gRPC status, by its number (google/rpc/code.proto). */
const HTTP_STATUS = [
  200, 499, 500, 400, 504, 404, 409, 403, 429, 400, 409, 400, 501, 500, 503, 500, 401,
];
export const NO_TRAILERS = Buffer.alloc(0);

export function httpStatusOf(code: number): number {
  return HTTP_STATUS[code] ?? 500;
}

/** Returns the body of a failed unary call. Clients read the text from either field. */
export function errorText(code: number, message: string): string {
  return JSON.stringify({ error: message, message, code });
}

/** Returns the last line of a failed stream. Builds of etcd 3.5 differ in the name of the code. */
export function errorLine(code: number, message: string): string {
  const http = httpStatusOf(code);
  const error = {
    grpc_code: code,
    http_code: http,
    message,
    http_status: STATUS_CODES[http],
    code,
  };
  return `${JSON.stringify({ error })}\n`;
}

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
