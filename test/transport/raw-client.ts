// A client of HTTP/2 that sends any frames, whether they are allowed or not.
import { Buffer } from 'node:buffer';
import { once } from 'node:events';
import { connect as connectSocket, type Socket } from 'node:net';

import { encodeFields, type HeaderFields } from '../../src/transport/http2/hpack.js';
import { Flag, frameOf, FrameType, PREFACE, settingsOf } from '../../src/transport/http2/frame.js';
import { undo } from './support.js';

export interface Frame {
  readonly type: number;
  readonly flags: number;
  readonly stream: number;
  readonly payload: Buffer;
}

const HEAD_BYTES = 9;

export class RawClient {
  /** Everything that the server has sent. */
  readonly frames: Frame[] = [];
  isClosed = false;
  private rest: Buffer = Buffer.alloc(0);
  private wake: () => void = () => undefined;

  constructor(readonly socket: Socket) {
    undo.push(() => socket.destroy());
    socket.on('error', () => undefined);
    socket.on('data', (chunk: Buffer) => this.read(chunk));
    socket.on('close', () => {
      this.isClosed = true;
      this.wake();
    });
  }

  send(...bytes: readonly Buffer[]): void {
    this.socket.write(Buffer.concat(bytes));
  }

  /** The first frame that fits, once it is there; null when the server closed before. */
  async find(fits: (frame: Frame) => boolean): Promise<Frame | null> {
    for (let at = 0; ;) {
      for (; at < this.frames.length; at += 1) if (fits(this.frames[at]!)) return this.frames[at]!;
      if (this.isClosed) return null;
      await new Promise<void>((resolve) => (this.wake = resolve));
    }
  }

  private read(chunk: Buffer): void {
    let rest = Buffer.concat([this.rest, chunk]);
    while (rest.length >= HEAD_BYTES && rest.length >= HEAD_BYTES + rest.readUIntBE(0, 3)) {
      const end = HEAD_BYTES + rest.readUIntBE(0, 3);
      const [type, flags, stream] = [rest[3]!, rest[4]!, rest.readUInt32BE(5)];
      this.frames.push({ type, flags, stream, payload: rest.subarray(HEAD_BYTES, end) });
      rest = rest.subarray(end);
    }
    this.rest = rest;
    this.wake();
  }
}

/** Connects and sends the preface, and `hello` after it: settings, unless told otherwise. */
export async function rawClient(
  address: string,
  hello = settingsOf([]),
  preface = PREFACE,
): Promise<RawClient> {
  const [host, port] = address.split(':');
  const socket = connectSocket({ host: host!, port: Number(port), noDelay: true });
  const client = new RawClient(socket);
  await once(socket, 'connect');
  client.send(preface, hello);
  return client;
}

/** The header fields of a request as gRPC has them. */
export function requestFields(path: string, type = 'application/grpc'): HeaderFields {
  return [
    [':method', 'POST'],
    [':scheme', 'http'],
    [':path', path],
    [':authority', 'x'],
    ['te', 'trailers'],
    ['content-type', type],
  ];
}

export function headers(
  stream: number,
  fields: HeaderFields,
  flags: number = Flag.EndHeaders | Flag.EndStream,
): Buffer {
  return frameOf(FrameType.Headers, flags, stream, encodeFields(fields));
}

export function data(stream: number, bytes: Buffer, flags = 0): Buffer {
  return frameOf(FrameType.Data, flags, stream, bytes);
}

/** A gRPC message with its prefix. */
export function message(bytes: Buffer): Buffer {
  const prefix = Buffer.alloc(5);
  prefix.writeUInt32BE(bytes.length, 1);
  return Buffer.concat([prefix, bytes]);
}

export function reset(stream: number, reason = 8): Buffer {
  return frameOf(FrameType.ResetStream, 0, stream, Buffer.of(0, 0, 0, reason));
}
