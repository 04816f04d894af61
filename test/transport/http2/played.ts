// The server's end of a connection over a socket that the test plays.
import { Buffer } from 'node:buffer';
import { Duplex } from 'node:stream';

import { jest } from '@jest/globals';

import { clock } from '../../../src/runtime/clock.js';
import { frameOf, FrameType, PREFACE, settingsOf } from '../../../src/transport/http2/frame.js';
import { encodeFields, type HeaderFields } from '../../../src/transport/http2/hpack.js';
import { type Serve, ServerConnection } from '../../../src/transport/http2/server-connection.js';

export interface Played {
  readonly connection: ServerConnection;
  /** Bytes that the client sends. */
  push(bytes: Buffer): void;
  /** What the server has written. */
  readonly written: Buffer[];
  isOpen(): boolean;
  /** The server does not read. */
  isPaused(): boolean;
}

/** `hello`: the client's first settings. `isRead` false: nothing that the server writes leaves. */
export function played(serve: Serve, hello = settingsOf([]), isRead = true): Played {
  const written: Buffer[] = [];
  const socket = Object.assign(
    new Duplex({
      read: () => undefined,
      write: (bytes: Buffer, _, done) => {
        written.push(Buffer.from(bytes));
        if (isRead) done();
      },
    }),
    { setTimeout: () => undefined },
  );
  const connection = new ServerConnection(socket as never, serve);
  const push = (bytes: Buffer): void => {
    // A connection reads what takes long in several turns. By this clock nothing does.
    const now = jest.spyOn(clock, 'now').mockReturnValue(clock.now());
    socket.emit('data', bytes);
    now.mockRestore();
  };
  push(Buffer.concat([PREFACE, hello]));
  return {
    connection,
    push,
    written,
    isOpen: () => !socket.destroyed && !socket.writableEnded,
    isPaused: () => socket.isPaused(),
  };
}

/** What every request has. */
export const REQUEST: HeaderFields = [
  [':method', 'POST'],
  [':scheme', 'http'],
  [':path', '/x'],
];

export function headers(stream: number, flags = 4, fields = REQUEST): Buffer {
  return frameOf(FrameType.Headers, flags, stream, encodeFields(fields));
}
