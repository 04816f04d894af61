import { Buffer } from 'node:buffer';

import {
  type EntryWrite,
  type GroupBody,
  type GroupMember,
  MEMBER_BYTES,
  type TransactionBody,
} from '../core/protocol/entry.js';
import type { BucketId, Key, Version } from '../core/common/ids.js';
import { sizeOf } from '../core/common/operation.js';
import type { ProtobufReader } from './protobuf-reader.js';
import type { ProtobufWriter } from './protobuf-writer.js';
import { RANGES } from './ranges.js';

/**
 * Converts the body of a transaction's entry directly between bytes and core types, as declared in
 * `proto/kvs/v1/peer.proto`.
 */

/** Tags: field number times eight, plus the wire type (0 a number, 2 bytes). */
const Tag = { participants: 18, writes: 26, detail: 42, group: 66, sums: 74 } as const;
/** Upper limit for all fields except writes, participants and the detail. */
const OVERHEAD_BYTES = 64;
const NUMBER_BYTES = 5;
const VERSION_BYTES = 8;
const WRITE_BYTES = 6;
const MOST_BUCKET = 2 ** 32 - 1;
const NO_KEYS: readonly Key[] = [];
const EMPTY_VALUE = new Uint8Array(0);

export function writeTransaction(out: ProtobufWriter, tag: number, body: TransactionBody): void {
  const { coordinatorBucket, participants, writes, commit } = body;
  const detail = Buffer.from(body.detail);
  const small = OVERHEAD_BYTES + detail.length + participants.length * NUMBER_BYTES;
  const guess = small + writes.length * WRITE_BYTES + sizeOf(writes);
  out.reserve(small);
  const start = out.begin(tag, guess);
  out.number(8, coordinatorBucket);
  out.packed(Tag.participants, participants);
  for (const write of writes) writeWrite(out, Tag.writes, write, 0, 0);
  out.reserve(small);
  out.boolean(32, commit);
  out.bytes(Tag.detail, detail);
  // `readTransaction` leaves refusals, sums and checks to the generated code.
  out.number(48, body.refusal ?? 0);
  if (body.group !== undefined) writeGroup(out, body.group);
  if (body.sums !== undefined) writeSums(out, Tag.sums, body.sums);
  out.end(start, guess);
}

function writeGroup(out: ProtobufWriter, { name, members, versions }: GroupBody): void {
  const guess = name.length + members.length * MEMBER_BYTES + versions.length;
  out.reserve(OVERHEAD_BYTES + name.length);
  const start = out.begin(Tag.group, guess);
  out.binary(10, name);
  for (const member of members) writeMember(out, 18, member);
  // Also for the fields of the entry that follow.
  out.reserve(2 * OVERHEAD_BYTES + versions.length * VERSION_BYTES);
  out.packed(26, versions);
  out.end(start, guess);
}

function writeMember(out: ProtobufWriter, tag: number, member: GroupMember): void {
  out.reserve(OVERHEAD_BYTES + member.client.length);
  const start = out.begin(tag, MEMBER_BYTES);
  out.binary(10, member.client);
  out.number(16, member.clientSequence);
  out.number(24, member.resolvedBelow);
  out.number(32, member.home);
  out.number(40, member.writes);
  out.number(48, member.deleted);
  if (member.sums !== undefined) writeSums(out, 58, member.sums);
  for (const key of member.checked ?? NO_KEYS) {
    out.reserve(OVERHEAD_BYTES + key.length);
    out.binary(66, key);
  }
  out.end(start, MEMBER_BYTES);
}

function writeSums(out: ProtobufWriter, tag: number, sums: readonly number[]): void {
  // Also for the fields of the entry that follow.
  out.reserve(2 * OVERHEAD_BYTES + sums.length * VERSION_BYTES);
  out.packedSigned(tag, sums);
}

/** Writes a write of an entry or of an operation. Without a condition both fields of it are 0. */
export function writeWrite(
  out: ProtobufWriter,
  tag: number,
  { key, value }: EntryWrite,
  condition: number,
  ifVersion: Version,
): void {
  const guess = WRITE_BYTES + key.length + (value?.length ?? 0);
  out.reserve(OVERHEAD_BYTES + guess);
  const start = out.begin(tag, guess);
  out.binary(10, key);
  out.bytes(18, value ?? EMPTY_VALUE);
  out.boolean(24, value === null);
  out.number(32, condition);
  out.number(40, ifVersion);
  out.end(start, guess);
}

/** Returns null if the generated code must decode the body. */
export function readTransaction(input: ProtobufReader): TransactionBody | null {
  const { end } = input;
  let coordinatorBucket = 0;
  let commit = false;
  let detail = '';
  let group: GroupBody | null = null;
  const participants: BucketId[] = [];
  const writes: EntryWrite[] = [];
  while (input.at < end) {
    switch (input.varint()) {
      case 8:
        coordinatorBucket = input.varint();
        break;
      case Tag.participants: {
        const listEnd = input.lengthEnd();
        while (input.at < listEnd) {
          const bucket = input.varint();
          // The generated code handles numbers with more than 32 bits.
          if (bucket > MOST_BUCKET) return null;
          participants.push(bucket);
        }
        break;
      }
      case Tag.writes: {
        input.end = input.lengthEnd();
        const write = readWrite(input, entryWrite);
        input.end = end;
        if (write === null) return null;
        writes.push(write);
        break;
      }
      case 32:
        commit = input.varint() !== 0;
        break;
      case Tag.detail:
        detail = input.text();
        break;
      case Tag.group:
        if (group !== null) return null;
        group = readGroup(input);
        if (group === null) return null;
        break;
      default:
        return null;
    }
  }
  if (group === null) return { coordinatorBucket, participants, writes, commit, detail };
  return { coordinatorBucket, participants, writes, commit, detail, group };
}

function readGroup(input: ProtobufReader): GroupBody | null {
  const end = input.lengthEnd();
  let name = '';
  const members: GroupMember[] = [];
  const versions: Version[] = [];
  while (input.at < end) {
    const tag = input.varint();
    if (tag === 10) name = input.binary();
    else if (tag === 18) {
      const member = readMember(input);
      if (member === null) return null;
      members.push(member);
    } else if (tag === 26) readNumbers(input, versions);
    else return null;
  }
  return input.at === end ? { name, members, versions } : null;
}

/** Appends a packed list whose tag was just read. */
function readNumbers(input: ProtobufReader, numbers: number[]): void {
  const end = input.lengthEnd();
  while (input.at < end) numbers.push(input.varint());
}

/** Reads a member whose tag was just read. Returns null if the generated code must decode it. */
function readMember(input: ProtobufReader): GroupMember | null {
  const end = input.lengthEnd();
  const one = { client: '', clientSequence: 0, resolvedBelow: 0, home: 0, writes: 0, deleted: 0 };
  while (input.at < end) {
    const tag = input.varint();
    if (tag === 10) one.client = input.client();
    else if (tag === 16) one.clientSequence = input.varint();
    else if (tag === 24) one.resolvedBelow = input.varint();
    else if (tag === 32) one.home = input.varint();
    else if (tag === 40) one.writes = input.varint();
    else if (tag === 48) one.deleted = input.varint();
    else return null;
  }
  return input.at === end && Math.max(one.home, one.writes, one.deleted) < 2 ** 32 ? one : null;
}

/** Most participants and writes of a body that `isPlainBody` accepts. */
const PLAIN_COUNT = 64;
const MOST = {
  bucket: RANGES.TransactionBody.coordinatorBucket.most,
  key: RANGES.EntryWrite.key.most,
  value: RANGES.EntryWrite.value.most,
} as const;

/**
 * True if the body up to `input.end` is valid and of a usual form, so that it may be decoded later.
 * Other valid bodies are left to the generated code.
 */
export function isPlainBody(input: ProtobufReader): boolean {
  const { end } = input;
  let count = 0;
  while (input.at < end) {
    const tag = input.varint();
    if (tag === 8) {
      if (input.varint() > MOST.bucket) return false;
    } else if (tag === Tag.participants) {
      const listEnd = input.lengthEnd();
      while (input.at < listEnd) {
        count += 1;
        if (input.varint() > MOST.bucket) return false;
      }
      if (input.at > listEnd) return false;
    } else if (tag === Tag.writes) {
      count += 1;
      if (!isPlainWrite(input, input.lengthEnd())) return false;
    } else if (tag === 32) input.varint();
    else return false;
  }
  return input.at === end && count <= PLAIN_COUNT;
}

function isPlainWrite(input: ProtobufReader, end: number): boolean {
  while (input.at < end) {
    const tag = input.varint();
    if (tag === 24) input.varint();
    else if (tag === 10 || tag === 18) {
      const next = input.lengthEnd();
      if (next - input.at > (tag === 10 ? MOST.key : MOST.value)) return false;
      input.at = next;
    } else return false;
  }
  return input.at === end;
}

function entryWrite(key: Key, value: Uint8Array | null): EntryWrite {
  return { key, value };
}

/** The counterpart of `writeWrite`. Returns null if the generated code must decode the write. */
export function readWrite<T>(
  input: ProtobufReader,
  make: (key: Key, value: Uint8Array | null, condition: number, ifVersion: Version) => T,
): T | null {
  let key = '';
  let value: Uint8Array = EMPTY_VALUE;
  let deletes = false;
  let condition = 0;
  let ifVersion = 0;
  while (input.at < input.end) {
    switch (input.varint()) {
      case 10:
        key = input.binary();
        break;
      case 18:
        value = input.bytes();
        break;
      case 24:
        deletes = input.varint() !== 0;
        break;
      case 32:
        condition = input.varint();
        break;
      case 40:
        ifVersion = input.varint();
        break;
      default:
        return null;
    }
  }
  return make(key, deletes ? null : value, condition, ifVersion);
}
