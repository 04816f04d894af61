// With protocol version 2, views are stored compressed. A build without it cannot decode them.
import { Buffer } from 'node:buffer';
import { deflateRawSync, inflateRawSync } from 'node:zlib';

import { protocolOf } from '../../../../dist/core/view/view.js';
import * as former from '../../../../dist/wire/convert-view.js';

export * from '../../../../dist/wire/convert-view.js';

/** No protobuf message begins with this byte. */
const COMPRESSED = 7;

export function encodeView(view) {
  const bytes = former.encodeView(view);
  if (protocolOf(view) < 2) return bytes;
  return Buffer.concat([Buffer.of(COMPRESSED), deflateRawSync(bytes)]);
}

export function decodeView(bytes) {
  return former.decodeView(bytes[0] === COMPRESSED ? inflateRawSync(bytes.subarray(1)) : bytes);
}
