// With protocol version 2, servers compress log entries for each other. A build without it would
// skip such messages, so no write would be committed.
import { Buffer } from 'node:buffer';
import process from 'node:process';
import { deflateRawSync, inflateRawSync } from 'node:zlib';

import * as former from '../../../../dist/wire/peer-codec.js';
import { ProtobufReader } from '../../../../dist/wire/protobuf-reader.js';
import { ProtobufWriter } from '../../../../dist/wire/protobuf-writer.js';

export * from '../../../../dist/wire/peer-codec.js';

/** Tag of a new field 15 of `SendRequest`. */
const COMPRESSED = 122;
const plain = new ProtobufWriter();
let hasReceived = false;

/** The active protocol version of this server. */
export const active = { protocol: 1 };

export function writePeerMessage(out, message) {
  const isCompressed = active.protocol >= 2 && message.type === 'prepare';
  former.writePeerMessage(isCompressed ? plain : out, message);
  if (!isCompressed) return;
  const bytes = deflateRawSync(plain.take(), { level: 1 });
  out.reserve(bytes.length + 16);
  out.message(COMPRESSED, bytes);
}

/** Reads both forms at any time, because the sender may have a newer view. */
export function readPeerRequest(bytes) {
  const input = new ProtobufReader(bytes);
  const fields = [];
  while (input.at < bytes.length) {
    const { at } = input;
    const tag = input.varint();
    if (tag !== COMPRESSED) {
      input.skip(tag);
      fields.push(bytes.subarray(at, input.at));
      continue;
    }
    const end = input.lengthEnd();
    fields.push(inflateRawSync(bytes.subarray(input.at, end)));
    input.at = end;
    if (!hasReceived) process.stderr.write('received compressed entries\n');
    hasReceived = true;
  }
  return former.readPeerRequest(Buffer.concat(fields));
}
