import type { Buffer } from 'node:buffer';

import { type HeaderFields, valueOf } from '../http2/hpack.js';
import type { Identity } from '../security/identity.js';
import type { Rule } from '../security/rules.js';
import type { Done, MethodDefinition, ServiceError } from './handlers.js';

/** A handler as in grpc-js: gets a call and, unless the answer is a stream, a callback for it. */
export type Handler = (call: unknown, done: Done<unknown>) => void;

/** A method of a service and its handler. */
export interface Method {
  readonly definition: MethodDefinition;
  /** Decodes a request. Throws WireError if it is not valid. */
  readonly read: (bytes: Buffer) => unknown;
  readonly handle: Handler;
  readonly rule: Rule;
  /**
   * Returns why the sender may not use the method now; null if it may. Called when a call begins,
   * and again for each effect and each delivery (promise S2).
   */
  readonly refusal: (sender: Identity) => Partial<ServiceError> | null;
}

/** Returns the sender of a call that a `Listener` has given to its handler. */
export function senderOf(call: unknown): Identity {
  return (call as { readonly sender: Identity }).sender;
}

/** How a stream closed. `code` is OK if no error occurred. */
export interface Ended {
  readonly code: number;
  readonly details: string;
  /** Name of the refusal if a kvs process sent one. */
  readonly refusal?: string;
}

const UNIT_MS: Readonly<Record<string, number>> = {
  H: 3_600_000,
  M: 60_000,
  S: 1000,
  m: 1,
  u: 1e-3,
  n: 1e-6,
};
/** Later dates are beyond what `Date` can hold. */
const LONGEST_MS = 365 * 24 * 3_600_000;

/** Length of the longest name of an encoding, in characters. */
const LONGEST_NAME = 12;

/** Returns when the caller stops waiting; Infinity if it never does. */
export function deadlineOf(fields: HeaderFields): Date | number {
  const text = valueOf(fields, 'grpc-timeout') ?? '';
  const unit = UNIT_MS[text.slice(-1)];
  if (unit === undefined || !/^\d{1,8}.$/.test(text)) return Infinity;
  return new Date(Date.now() + Math.min(LONGEST_MS, Number.parseInt(text) * unit));
}

/** True if the client prefers a refusal to waiting for a primary: etcd's metadata `hasleader`. */
export function needsLeader(fields: HeaderFields): boolean {
  return valueOf(fields, 'hasleader') === 'true';
}

/** Returns the compression of a request's compressed messages; 'identity' if it has none. */
export function encodingOf(fields: HeaderFields): string {
  const encoding = valueOf(fields, 'grpc-encoding') ?? 'identity';
  return encoding.length <= LONGEST_NAME ? encoding : 'an unknown method';
}
