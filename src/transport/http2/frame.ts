import { Buffer } from 'node:buffer';

/** Frames, settings and error codes of HTTP/2 (RFC 9113). */

/** Frame types as on the wire (§6). */
export const FrameType = {
  Data: 0,
  Headers: 1,
  Priority: 2,
  ResetStream: 3,
  Settings: 4,
  PushPromise: 5,
  Ping: 6,
  GoAway: 7,
  WindowUpdate: 8,
  Continuation: 9,
} as const;

export const Flag = { Ack: 1, EndStream: 1, EndHeaders: 4, Padded: 8, Priority: 0x20 } as const;

/** Why a stream or a connection closes (§7). */
export const Reason = {
  None: 0,
  Protocol: 1,
  Internal: 2,
  FlowControl: 3,
  StreamClosed: 5,
  FrameSize: 6,
  Refused: 7,
  Cancel: 8,
  Compression: 9,
  Calm: 11,
} as const;

/** The peer broke a rule, and the connection must close (§5.4.1). */
export class ConnectionError extends Error {
  override readonly name = 'ConnectionError';

  constructor(
    /** One of `Reason`. */
    readonly reason: number,
    message: string,
  ) {
    super(message);
  }
}

export const Setting = {
  HeaderTableSize: 1,
  EnablePush: 2,
  MaxStreams: 3,
  InitialWindowSize: 4,
  MaxFrameSize: 5,
  MaxHeaderListSize: 6,
  /**
   * Sent by our own clients. The connection carries one stream with large messages. The setting is
   * not part of the standard, so other servers ignore it.
   */
  Direct: 0x6b76,
} as const;

export const HEAD_BYTES = 9;
/** Limits that hold until the peer's settings change them (§6.5.2). */
export const DEFAULT_WINDOW_BYTES = 65_535;
export const DEFAULT_FRAME_BYTES = 16_384;
export const LARGEST_WINDOW_BYTES = 2 ** 31 - 1;
export const LARGEST_FRAME_BYTES = 2 ** 24 - 1;

/** The first bytes of every client (§3.4). */
export const PREFACE = Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n');
const SETTING_BYTES = 6;

/** Returns the stream number: 31 bits, after a bit without meaning. */
export function streamOf(head: Buffer, at: number): number {
  return head.readUInt32BE(at + 5) % 2 ** 31;
}

export function writeHead(
  out: Buffer,
  length: number,
  type: number,
  flags: number,
  stream: number,
  at = 0,
): void {
  out.writeUIntBE(length, at, 3);
  out[at + 3] = type;
  out[at + 4] = flags;
  out.writeUInt32BE(stream, at + 5);
}

export function frameOf(type: number, flags: number, stream: number, payload: Buffer): Buffer {
  const out = Buffer.allocUnsafe(HEAD_BYTES + payload.length);
  writeHead(out, payload.length, type, flags, stream);
  payload.copy(out, HEAD_BYTES);
  return out;
}

export function settingsOf(settings: readonly (readonly [number, number])[]): Buffer {
  const payload = Buffer.alloc(SETTING_BYTES * settings.length);
  for (const [index, [id, value]] of settings.entries()) {
    payload.writeUInt16BE(id, index * SETTING_BYTES);
    payload.writeUInt32BE(value, index * SETTING_BYTES + 2);
  }
  return frameOf(FrameType.Settings, 0, 0, payload);
}

/** Calls `take` for each setting, after it was checked (§6.5.2). */
export function readSettings(payload: Buffer, take: (id: number, value: number) => void): void {
  for (let at = 0; at + SETTING_BYTES <= payload.length; at += SETTING_BYTES) {
    const [id, value] = [payload.readUInt16BE(at), payload.readUInt32BE(at + 2)];
    if (id === Setting.EnablePush && value > 1) {
      throw new ConnectionError(
        Reason.Protocol,
        'received an invalid HTTP/2 setting (ENABLE_PUSH is neither 0 nor 1)',
      );
    }
    if (id === Setting.InitialWindowSize && value > LARGEST_WINDOW_BYTES) {
      throw new ConnectionError(
        Reason.FlowControl,
        `received an invalid HTTP/2 setting (INITIAL_WINDOW_SIZE is too large: ${value})`,
      );
    }
    const isFrameSize = value >= DEFAULT_FRAME_BYTES && value <= LARGEST_FRAME_BYTES;
    if (id === Setting.MaxFrameSize && !isFrameSize) {
      throw new ConnectionError(
        Reason.Protocol,
        `received an invalid HTTP/2 setting (MAX_FRAME_SIZE is out of range: ${value})`,
      );
    }
    take(id, value);
  }
}

export function resetFrame(stream: number, reason: number): Buffer {
  const payload = Buffer.allocUnsafe(4);
  payload.writeUInt32BE(reason);
  return frameOf(FrameType.ResetStream, 0, stream, payload);
}

/** Encodes a WINDOW_UPDATE frame. `stream` 0 is the window of the connection. */
export function windowUpdate(stream: number, bytes: number): Buffer {
  const payload = Buffer.allocUnsafe(4);
  payload.writeUInt32BE(bytes);
  return frameOf(FrameType.WindowUpdate, 0, stream, payload);
}
