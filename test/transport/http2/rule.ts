// What the rules of `frame-rules.ts` and `message-rules.ts` are made of.
import { Buffer } from 'node:buffer';

import { headers, message, requestFields } from '../raw-client.js';

/** What the server must do: end the connection or stream 1 with a reason, or go on. */
export type Outcome =
  { readonly connection: number } | { readonly stream: number; readonly id?: number } | 'continues';

export interface Rule {
  readonly section: string;
  readonly rule: string;
  /** Sent first; what follows is sent when the server has answered stream 1. */
  readonly answered?: readonly Buffer[];
  readonly send: readonly Buffer[];
  readonly outcome: Outcome;
}

/** Flags of frames. */
export const END = 1;
export const WHOLE = 4;
/** Ends when the server answers. */
export const CHECK = requestFields('/grpc.health.v1.Health/Check');
/** Stays open after the client has ended its side. */
export const WATCH = requestFields('/grpc.health.v1.Health/Watch');
export const EMPTY_MESSAGE = message(Buffer.alloc(0));
export const open = headers(1, WATCH, WHOLE);

export const bytes = (...values: number[]): Buffer => Buffer.from(values);

export function rule(
  section: string,
  text: string,
  send: readonly Buffer[],
  outcome: Outcome,
  answered?: readonly Buffer[],
): Rule {
  return { section, rule: text, send, outcome, ...(answered !== undefined && { answered }) };
}

export const onConnection = (reason: number): Outcome => ({ connection: reason });
export const onStream = (reason: number, id = 1): Outcome => ({ stream: reason, id });
