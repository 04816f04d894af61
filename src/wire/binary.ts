import { Buffer } from 'node:buffer';

/** Length of the client id that goes with the numbers of its requests. */
export const CLIENT_ID_BYTES = 16;

/** Returns a key or client id as a binary string, as core stores it: one character per byte. */
export function toBinary(bytes: Uint8Array): string {
  return asBuffer(bytes).toString('latin1');
}

export function fromBinary(text: string): Buffer {
  return Buffer.from(text, 'latin1');
}

/** Returns a value for the generated code, which needs a Buffer, without a copy. */
export function asBuffer(value: Uint8Array | null): Buffer {
  if (value === null) return EMPTY;
  return Buffer.isBuffer(value)
    ? value
    : Buffer.from(value.buffer, value.byteOffset, value.byteLength);
}

const EMPTY = Buffer.alloc(0);

/** A received message violates the protocol. No part of it was carried out. */
export class WireError extends Error {
  override readonly name = 'WireError';
}

/** Returns a part of a message that must be present. */
export function required<T>(part: T | undefined, name: string): T {
  if (part === undefined) throw new WireError(`the message has no ${name}`);
  return part;
}

/** Decodes a message with the generated code, and turns its many kinds of errors into WireError. */
export function decoded<T>(message: { decode(bytes: Uint8Array): T }, bytes: Uint8Array): T {
  try {
    return message.decode(bytes);
  } catch (error) {
    throw new WireError(`the message is not valid: ${String(error)}`);
  }
}
