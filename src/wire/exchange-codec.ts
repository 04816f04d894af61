import type { Buffer } from 'node:buffer';

import type { ClientId, Epoch, Key, Version } from '../core/common/ids.js';
import {
  ConditionKind,
  type ConditionalWrite,
  Operation,
  readdressed,
  sizeOf,
} from '../core/common/operation.js';
import { OperationKind, isKind, Part, takes, TRAITS } from '../core/common/operation-kinds.js';
import { LIMITS } from '../core/common/limits.js';
import type { OrderedRequest } from '../core/common/ordered.js';
import { type Context, NO_CONTEXT } from '../core/common/session-context.js';
import {
  conditionFromWire,
  maySpeakAsServer,
  operationFromWire,
  operationToWire,
} from './convert-operation.js';
import { CLIENT_ID_BYTES, decoded, fromBinary, WireError } from './binary.js';
import { checkNext, OutOfRange } from './check.js';
import { clientIdOf } from './client-id.js';
import * as wire from './gen/kvs/v1/kv.js';
import { isHotRequest, readOrdered, writeOrdered } from './ordered-codec.js';
import { ProtobufReader } from './protobuf-reader.js';
import type { ProtobufWriter } from './protobuf-writer.js';
import { RANGES } from './ranges.js';
import { readWrite, writeWrite } from './transaction-codec.js';

/**
 * Converts `ExchangeRequest` directly between bytes and core types, as
 * declared in `proto/kvs/v1/kv.proto`. Operations on keys and transactions have fast paths here.
 * Everything else (other kinds, records, contexts, refusals) is left to the generated code.
 */

/** Tags: field number times eight, plus the wire type (0 a number, 2 bytes). */
const Tag = {
  client: 10,
  resolvedBelow: 16,
  operations: 26,
  writes: 66,
  keys: 114,
  context: 130,
  contextEpoch: 24,
} as const;
const CONTEXT = 16;
const IDENTITY = 63;
const ORDERED = 64;
const KEYS_ONLY = 66;
const AFTER = 80;
const NUMBER_BYTES = 8;
/** Upper limit for all fields of an operation or result except key and value. */
const OVERHEAD_BYTES = 128;
/** Approximate overhead of one write of a transaction. */
const WRITE_BYTES = 6;
const NO_KEYS: readonly Key[] = [];
const EMPTY_VALUE = new Uint8Array(0);

/** Writes the head of a request; `writeOperation` adds to it. */
export function beginRequest(out: ProtobufWriter, client: ClientId, resolvedBelow: number): void {
  out.reserve(OVERHEAD_BYTES);
  out.bytes(Tag.client, fromBinary(client));
  out.number(Tag.resolvedBelow, resolvedBelow);
}

/** `bucketEpoch` and `timeoutMs` are those of this attempt. */
export function writeOperation(
  out: ProtobufWriter,
  operation: Operation,
  id: number,
  bucketEpoch: Epoch,
  timeoutMs: number,
): void {
  const { key, kind, writes, identity } = operation;
  const { ordered } = operation;
  const isHot = ordered === null || isHotRequest(ordered);
  const hasRange = operation.prefix !== '' || operation.end !== '';
  const hasFlag = operation.isQueued || (operation.reads?.holdMs ?? 0) > 0;
  const isRare = operation.snapshot !== null || hasRange || hasFlag || !isHot;
  const isPlain = operation.stamp === null && !operation.isReverse;
  const hasEnds = writes?.some(({ ttlMs = 0 }) => ttlMs > 0) ?? false;
  if (!isPlain || isRare || hasEnds || !isBrief(operation.context)) {
    const { hops } = operation;
    const addressed = readdressed(operation, bucketEpoch, timeoutMs, hops);
    const bytes = wire.Operation.encode(operationToWire(addressed, id)).finish();
    out.reserve(bytes.length + OVERHEAD_BYTES);
    out.message(Tag.operations, bytes);
    return;
  }
  const value = operation.value ?? EMPTY_VALUE;
  const payload = key.length + value.length + identity.length;
  const guess = payload + 24 + (writes === null ? 0 : sizeOf(writes) + writes.length * WRITE_BYTES);
  out.reserve(payload + OVERHEAD_BYTES);
  const start = out.begin(Tag.operations, guess);
  out.number(8, id);
  out.number(16, kind);
  out.binary(26, key);
  out.bytes(34, value);
  out.number(40, operation.condition);
  out.number(48, operation.ifVersion);
  out.number(56, operation.clientSequence);
  if (operation.firstEpoch !== 0) out.farNumber(19, operation.firstEpoch);
  if (operation.after !== null) {
    out.reserve(OVERHEAD_BYTES + identity.length + NUMBER_BYTES * operation.after.length);
    out.farNumbers(AFTER, operation.after);
  }
  if (writes !== null) {
    for (const write of writes) {
      writeWrite(out, Tag.writes, write, write.condition, write.ifVersion);
    }
    out.reserve(OVERHEAD_BYTES + identity.length);
  }
  out.number(72, operation.bucket);
  out.number(80, operation.limit);
  out.number(88, bucketEpoch);
  out.number(96, Math.ceil(timeoutMs));
  out.number(104, operation.hops);
  for (const one of operation.reads?.keys ?? NO_KEYS) {
    out.reserve(OVERHEAD_BYTES + identity.length + one.length);
    // `binary` omits an empty key, which the server must refuse.
    if (one === '') out.message(Tag.keys, EMPTY_VALUE);
    else out.binary(Tag.keys, one);
  }
  if (operation.context !== null) {
    const inner = out.beginShort(CONTEXT);
    out.number(Tag.contextEpoch, operation.context.epoch);
    out.endShort(inner);
  }
  if (operation.ttlMs !== 0) out.farNumber(17, operation.ttlMs);
  if (identity !== '') out.farAscii(IDENTITY, identity);
  if (ordered !== null) writeOrdered(out, ORDERED, ordered);
  if (operation.keysOnly || operation.ticket > 0) {
    out.reserve(OVERHEAD_BYTES);
    out.farNumber(KEYS_ONLY, Number(operation.keysOnly));
    out.farNumber(24, operation.ticket);
  }
  out.end(start, guess);
}

/** True for the context of a strong namespace, which only has an epoch, and for none. */
function isBrief(context: Context | null): boolean {
  if (context === null) return true;
  const { clock, ended, seen, proof } = context;
  return clock === 0 && ended === 0 && seen.size === 0 && proof === undefined;
}

const MOST = {
  bucket: RANGES.Operation.bucket.most,
  limit: RANGES.Operation.limit.most,
  bucketEpoch: RANGES.Operation.bucketEpoch.most,
  hops: RANGES.Operation.hops.most,
  epoch: RANGES.Context.epoch.most,
  ttlMs: RANGES.Operation.ttlMs.most,
  writes: RANGES.Operation.writes.most,
  keys: RANGES.Operation.keys.most,
  after: RANGES.Operation.after.most,
  identity: RANGES.Operation.identity.most,
  operations: RANGES.ExchangeRequest.operations.most,
} as const;

/**
 * Decodes a frame of operations. Calls `take` for each in order, or `refuse` for one with a field
 * out of its range. `identity`: name of the client that sent the frame, which replaces the names in
 * the operations; null if the sender is a server, which forwards for several clients. Throws
 * WireError.
 */
export function readRequest(
  bytes: Buffer,
  identity: string | null,
  take: (operation: Operation, id: number) => void,
  refuse: (why: OutOfRange, id: number) => void = fail,
): void {
  const input = new ProtobufReader(bytes);
  let client = '';
  let resolvedBelow = 0;
  // The head may come last, so all parts are located before they are read.
  const bounds: number[] = [];
  while (input.at < bytes.length) {
    const tag = input.varint();
    if (tag === Tag.operations) {
      const end = input.lengthEnd();
      if (bounds.length === 2 * MOST.operations) {
        throw new WireError(
          `received a message with too many operations; it may have at most ${MOST.operations} ` +
            'operations',
        );
      }
      bounds.push(input.at, end);
      input.at = end;
    } else if (tag === Tag.client) client = clientIdOf(identity ?? '', clientOf(input));
    else if (tag === Tag.resolvedBelow) resolvedBelow = input.varint();
    else input.skip(tag);
  }
  for (let index = 0; index < bounds.length; index += 2) {
    const start = bounds[index] ?? 0;
    input.at = start;
    input.end = bounds[index + 1] ?? 0;
    try {
      readOperation(input, client, resolvedBelow, identity, take);
    } catch (error) {
      if (!(error instanceof OutOfRange)) throw error;
      input.at = start;
      // The reader may have stopped inside of a write.
      input.end = bounds[index + 1] ?? 0;
      refuse(error, idOf(input));
    }
  }
}

function clientOf(input: ProtobufReader): ClientId {
  const client = input.client();
  if (client === '' || client.length === CLIENT_ID_BYTES) return client;
  throw new WireError(
    `the client id in the request has ${client.length} bytes, but must have ${CLIENT_ID_BYTES} ` +
      'bytes',
  );
}

function fail(why: OutOfRange): never {
  throw why;
}

function idOf(input: ProtobufReader): number {
  let id = 0;
  while (input.at < input.end) {
    const tag = input.varint();
    if (tag === 8) id = input.varint();
    else input.skip(tag);
  }
  return id;
}

function readOperation(
  input: ProtobufReader,
  client: ClientId,
  resolvedBelow: number,
  identity: string | null,
  take: (operation: Operation, id: number) => void,
): void {
  const start = input.at;
  let id = 0;
  let kind = 0;
  let key = '';
  let value: Uint8Array = EMPTY_VALUE;
  let condition = 0;
  let ifVersion = 0;
  let clientSequence = 0;
  let firstEpoch = 0;
  let after: number[] | null = null;
  let writes: ConditionalWrite[] | null = null;
  let bucket = 0;
  let limit = 0;
  let bucketEpoch = 0;
  let timeoutMs = 0;
  let hops = 0;
  let ttlMs = 0;
  let ticket = 0;
  let keys: Key[] | null = null;
  let keysOnly = false;
  let named = '';
  let context: Context | null = null;
  let ordered: OrderedRequest | null = null;
  const { end } = input;
  let isPlain = true;
  while (input.at < end && isPlain) {
    switch (input.varint()) {
      case 8:
        id = input.varint();
        break;
      case 16:
        kind = input.varint();
        break;
      case 26:
        key = input.binary();
        break;
      case 34:
        value = input.bytes();
        break;
      case 40:
        condition = input.varint();
        break;
      case 48:
        ifVersion = input.varint();
        break;
      case 56:
        clientSequence = input.varint();
        break;
      case Tag.writes: {
        input.end = input.lengthEnd();
        const write = readWrite(input, conditionalWrite);
        input.end = end;
        if (write === null || writes?.length === MOST.writes) isPlain = false;
        else (writes ??= []).push(write);
        break;
      }
      case 72:
        bucket = input.varint();
        break;
      case 80:
        limit = input.varint();
        break;
      case 88:
        bucketEpoch = input.varint();
        break;
      case 96:
        timeoutMs = input.varint();
        break;
      case 104:
        hops = input.varint();
        break;
      case Tag.context: {
        const inner = input.lengthEnd();
        let epoch = 0;
        if (input.at < inner && input.varint() === Tag.contextEpoch) epoch = input.varint();
        if (input.at === inner && epoch <= MOST.epoch) context = contextAt(epoch);
        else isPlain = false;
        break;
      }
      case 136:
        ttlMs = input.varint();
        break;
      case 152:
        firstEpoch = input.varint();
        break;
      case Tag.keys:
        isPlain = (keys ??= []).push(input.binary()) <= MOST.keys;
        break;
      case 8 * KEYS_ONLY:
        keysOnly = input.varint() !== 0;
        break;
      case 192:
        ticket = input.varint();
        break;
      case 8 * AFTER + 2:
        input.end = input.lengthEnd();
        while (isPlain && input.at < input.end) {
          isPlain = (after ??= []).push(input.varint()) <= MOST.after;
        }
        input.end = end;
        break;
      case 8 * IDENTITY + 2:
        named = input.text();
        break;
      case 8 * ORDERED + 2:
        input.end = input.lengthEnd();
        ordered = readOrdered(input);
        isPlain = ordered !== null;
        input.end = end;
        break;
      default:
        isPlain = false;
    }
  }
  // `objection` in the core checks the lengths of keys and values.
  const isInRange =
    bucket <= MOST.bucket &&
    limit <= MOST.limit &&
    bucketEpoch <= MOST.bucketEpoch &&
    firstEpoch <= MOST.bucketEpoch &&
    hops <= MOST.hops &&
    ttlMs <= MOST.ttlMs &&
    named.length <= MOST.identity;
  const isOfThese =
    ordered !== null
      ? kind === OperationKind.OrderedRead && (writes ?? keys) === null
      : writes !== null
        ? kind === OperationKind.SetR && keys === null
        : keys !== null
          ? kind === OperationKind.GetR
          : isKind(kind) && TRAITS[kind].target === 'key';
  if (!isPlain || !isInRange || !isOfThese) {
    input.at = start;
    checkNext('Operation', input);
    const all = decoded(wire.Operation, input.buffer.subarray(start, end));
    take(operationFromWire(all, client, resolvedBelow, identity), all.id);
    return;
  }
  const operation = Operation.draft(
    kind as OperationKind, // Operations with several keys are routed by the first one.
    writes?.[0]?.key ?? keys?.[0] ?? key,
  );
  operation.value = takes(operation.kind, Part.Value) ? value : null;
  operation.condition = conditionOf(condition);
  operation.ifVersion = ifVersion;
  operation.client = client;
  operation.clientSequence = clientSequence;
  operation.resolvedBelow = resolvedBelow;
  operation.firstEpoch = firstEpoch;
  operation.after = after;
  operation.writes = writes;
  operation.bucket = bucket;
  operation.limit = limit;
  operation.bucketEpoch = bucketEpoch;
  operation.timeoutMs = Math.min(timeoutMs, LIMITS.timeoutMs);
  operation.hops = maySpeakAsServer(identity) ? hops : 0;
  operation.context = context;
  operation.ttlMs = ttlMs;
  operation.ticket = ticket;
  operation.keysOnly = keysOnly;
  operation.reads = keys && { keys, holdMs: 0 };
  operation.identity = identity ?? named;
  operation.ordered = ordered;
  take(operation, id);
}

/** The last context, since most operations have the same one. */
let lastContext = NO_CONTEXT;

function contextAt(epoch: Epoch): Context {
  if (lastContext.epoch !== epoch) lastContext = { ...NO_CONTEXT, epoch };
  return lastContext;
}

function conditionOf(number: number): ConditionKind {
  return number === ConditionKind.None ? ConditionKind.None : conditionFromWire(number);
}

function conditionalWrite(
  key: Key,
  value: Uint8Array | null,
  condition: number,
  ifVersion: Version,
): ConditionalWrite {
  return { key, value, condition: conditionOf(condition), ifVersion };
}
