import { Buffer } from 'node:buffer';

import { ACCEPTED_FIELD, STATUS } from './call-error.js';
import { encodeFields, type HeaderField } from '../http2/hpack.js';
import type { ServiceError } from './handlers.js';

/** First fields of every gRPC answer. */
const HEAD: readonly HeaderField[] = [
  [':status', '200'],
  ['content-type', 'application/grpc'],
];
/** Largest error text that is sent. */
const TEXT_BYTES = 4096;

export const HEAD_BLOCK = encodeFields(HEAD);
export const ACCEPTED_BLOCK = encodeFields([...HEAD, [ACCEPTED_FIELD, '1']]);
export const OK_BLOCK = encodeFields([['grpc-status', '0']]);

/** Encodes the fields that end an answer. `isWhole`: the answer consists of these fields only. */
export function statusBlock(error: Partial<ServiceError>, isWhole: boolean): Buffer {
  const { code = STATUS.UNKNOWN, details = '', trailers = {} } = error;
  const fields: HeaderField[] = isWhole ? [...HEAD] : [];
  fields.push(['grpc-status', String(code)], ['grpc-message', encodeText(details)]);
  return encodeFields([...fields, ...Object.entries(trailers)]);
}

/** Percent-encoded UTF-8, cut between characters. */
function encodeText(text: string): string {
  // Replaces half a surrogate pair, which `encodeURI` would reject.
  const sound = Buffer.from(text.slice(0, TEXT_BYTES)).toString();
  const encoded = encodeURI(sound);
  if (encoded.length <= TEXT_BYTES) return encoded;
  let short = '';
  for (const character of sound) {
    const next = encodeURI(character);
    if (short.length + next.length > TEXT_BYTES) break;
    short += next;
  }
  return short;
}
