import type { Key, Version } from '../core/common/ids.js';
import { type ConditionalWrite, sizeOf } from '../core/common/operation.js';
import { type GroupMember, MEMBER_BYTES } from '../core/protocol/entry.js';
import type { VoteRequest } from '../core/protocol/messages.js';
import { conditionFromWire } from './convert-operation.js';
import type { ProtobufReader } from './protobuf-reader.js';
import type { ProtobufWriter } from './protobuf-writer.js';
import {
  readMember,
  readNumbers,
  readWrite,
  writeMember,
  writeWrite,
} from './transaction-codec.js';

/**
 * Converts a `VoteRequest` directly between bytes and core types, because it has the writes of all
 * members. The other messages of a group have only numbers for them.
 */

/** Its tag in a `PeerMessage`. */
export const VOTE_REQUEST = 82;
/** Upper limit for all fields except lists. */
const OVERHEAD_BYTES = 160;
const BUCKET_BYTES = 5;

/** False if the generated code must encode the request. */
export function isPlainRequest({ writes }: VoteRequest): boolean {
  return writes.every(({ ttlMs }) => !ttlMs);
}

/** Writes a `PeerMessage` with the request. */
export function writeVoteRequest(out: ProtobufWriter, tag: number, request: VoteRequest): void {
  const { participants, members, writes } = request;
  const guess = MEMBER_BYTES * members.length + sizeOf(writes);
  out.reserve(OVERHEAD_BYTES + BUCKET_BYTES * participants.length);
  const outer = out.begin(tag, guess);
  const inner = out.begin(VOTE_REQUEST, guess);
  out.binary(10, request.group);
  out.number(16, request.coordinatorBucket);
  out.number(24, request.bucket);
  out.number(32, request.log);
  out.packed(42, participants);
  for (const member of members) writeMember(out, 50, member);
  for (const write of writes) writeWrite(out, 58, write, write.condition, write.ifVersion);
  out.reserve(OVERHEAD_BYTES);
  out.number(64, request.waitedMs);
  out.boolean(72, request.hasNext);
  out.boolean(80, request.mayWait);
  out.end(inner, guess);
  out.end(outer, guess);
}

/** Reads a request whose ranges are checked. Returns null if the generated code must decode it. */
export function readVoteRequest(input: ProtobufReader): VoteRequest | null {
  const { end } = input;
  const request = {
    type: 'voteRequest' as const,
    group: '',
    coordinatorBucket: 0,
    bucket: 0,
    log: 0,
    participants: [] as number[],
    members: [] as GroupMember[],
    writes: [] as ConditionalWrite[],
    waitedMs: 0,
    hasNext: false,
    mayWait: false,
  };
  while (input.at < end) {
    const tag = input.varint();
    if (tag === 50) {
      const member = readMember(input);
      if (member === null) return null;
      request.members.push(member);
    } else if (tag === 58) {
      input.end = input.lengthEnd();
      const write = readWrite(input, writeOf);
      input.end = end;
      if (write === null) return null;
      request.writes.push(write);
    } else if (tag === 10) request.group = input.binary();
    else if (tag === 16) request.coordinatorBucket = input.varint();
    else if (tag === 24) request.bucket = input.varint();
    else if (tag === 32) request.log = input.varint();
    else if (tag === 42) readNumbers(input, request.participants);
    else if (tag === 64) request.waitedMs = input.varint();
    else if (tag === 72) request.hasNext = input.varint() !== 0;
    else if (tag === 80) request.mayWait = input.varint() !== 0;
    else return null;
  }
  return request;
}

function writeOf(
  key: Key,
  value: Uint8Array | null,
  condition: number,
  ifVersion: Version,
): ConditionalWrite {
  return { key, value, condition: conditionFromWire(condition), ifVersion };
}
