import type { ClientId } from '../core/common/ids.js';
import {
  ConditionKind,
  type ConditionalWrite,
  NO_RECORDS,
  Operation,
  Result,
  type AnsweredRecord,
} from '../core/common/operation.js';
import { type OperationKind, Part, takes } from '../core/common/operation-kinds.js';
import { Code } from '../core/common/codes.js';
import { LIMITS } from '../core/common/limits.js';
import { asBuffer, fromBinary, toBinary, WireError } from './binary.js';
import { contextFromWire, contextToWire } from './convert-causal.js';
import { int64Of } from '../core/common/int64.js';
import type { Lineage } from '../core/common/ordered.js';
import { answerFromWire, answerToWire, orderedFromWire, orderedToWire } from './convert-ordered.js';
import {
  partsFromWire,
  partsToWire,
  snapshotFromWire,
  snapshotToWire,
} from './convert-snapshot.js';
import type * as wire from './gen/kvs/v1/kv.js';

const CONDITIONS = new Set<number>(Object.values(ConditionKind));
const RESULT_CODES = new Set<number>(Object.values(Code));

export function conditionFromWire(kind: number): ConditionKind {
  if (!CONDITIONS.has(kind)) throw new WireError(`the request has the unknown condition ${kind}`);
  return kind as ConditionKind;
}

export function codeFromWire(code: number): Code {
  if (!RESULT_CODES.has(code))
    throw new WireError(`the answer has the unknown result code ${code}`);
  return code as Code;
}

export function writeToWire(write: ConditionalWrite): wire.Write {
  return {
    key: fromBinary(write.key),
    value: asBuffer(write.value),
    delete: write.value === null,
    condition: write.condition as number,
    ifVersion: write.ifVersion,
    ttlMs: write.ttlMs ?? 0,
  };
}

export function writeFromWire(write: wire.Write): ConditionalWrite {
  const { ifVersion, ttlMs } = write;
  const key = toBinary(write.key);
  const value = write.delete ? null : write.value;
  const condition = conditionFromWire(write.condition);
  const plain = { key, value, condition, ifVersion };
  return ttlMs > 0 ? { ...plain, ttlMs } : plain;
}

export function recordToWire(record: AnsweredRecord): wire.Record {
  const { key, value, version, ttlMs = 0 } = record;
  return { key: fromBinary(key), value: asBuffer(value), version, ttlMs };
}

export function recordFromWire({ key, value, version, ttlMs }: wire.Record): AnsweredRecord {
  const record = { key: toBinary(key), value, version };
  return ttlMs > 0 ? { ...record, ttlMs } : record;
}

export function operationToWire(operation: Operation, id: number): wire.Operation {
  return {
    id,
    kind: operation.kind as number,
    key: fromBinary(operation.key),
    value: asBuffer(operation.value),
    condition: operation.condition as number,
    ifVersion: operation.ifVersion,
    clientSequence: operation.clientSequence,
    firstEpoch: operation.firstEpoch,
    after: operation.after?.slice() ?? [],
    writes: operation.writes === null ? [] : operation.writes.map(writeToWire),
    bucket: operation.bucket,
    limit: operation.limit,
    bucketEpoch: operation.bucketEpoch,
    timeoutMs: Math.ceil(operation.timeoutMs),
    hops: operation.hops,
    keys: operation.reads?.keys.map(fromBinary) ?? [],
    holdMs: operation.reads?.holdMs ?? 0,
    ttlMs: operation.ttlMs,
    clock: operation.stamp?.clock ?? 0,
    firm: operation.stamp?.isFirm ?? false,
    prefix: fromBinary(operation.prefix),
    identity: operation.identity,
    reverse: operation.isReverse,
    keysOnly: operation.keysOnly,
    queued: operation.isQueued,
    ticket: operation.ticket,
    end: fromBinary(operation.end),
    ...(operation.context === null ? {} : { context: contextToWire(operation.context) }),
    ...(operation.ordered === null ? {} : { ordered: orderedToWire(operation.ordered) }),
    ...(operation.snapshot === null ? {} : { snapshot: snapshotToWire(operation.snapshot) }),
  };
}

/**
 * True if the sender may set the fields that are reserved for servers. `identity`: its name; null
 * for a server. Without certificates it is '', and servers cannot be told from clients.
 */
export function maySpeakAsServer(identity: string | null): boolean {
  return identity === null || identity === '';
}

/** Returns the operation of a user with the default in every field that is reserved for servers. */
function withoutServerFields(operation: wire.Operation): wire.Operation {
  const own = { ...operation, hops: 0, holdMs: 0 };
  const request = operation.ordered?.request;
  if (request?.$case !== 'follow') return own;
  const value = { ...request.value, log: 0, server: 0 };
  return { ...own, ordered: { request: { $case: 'follow', value } } };
}

/**
 * `client` is '' for an operation that is not protected against duplicates. `identity` replaces the
 * one in the message, unless it is null because the sender is a server.
 */
export function operationFromWire(
  sent: wire.Operation,
  client: ClientId,
  resolvedBelow: number,
  identity: string | null,
): Operation {
  const operation = maySpeakAsServer(identity) ? sent : withoutServerFields(sent);
  const writes = operation.writes.length === 0 ? null : operation.writes.map(writeFromWire);
  const keys = operation.keys.map(toBinary);
  const kind = operation.kind as number as OperationKind;
  // Operations with several keys are routed by the first one.
  const key = takes(kind, Part.Writes)
    ? writes?.[0]?.key
    : takes(kind, Part.Reads)
      ? keys[0]
      : null;
  const draft = Operation.draft(kind, key ?? toBinary(operation.key));
  draft.value = takes(kind, Part.Value) ? operation.value : null;
  draft.condition = conditionFromWire(operation.condition);
  draft.ifVersion = operation.ifVersion;
  draft.client = client;
  draft.clientSequence = operation.clientSequence;
  draft.resolvedBelow = resolvedBelow;
  draft.firstEpoch = operation.firstEpoch;
  draft.after = operation.after.length === 0 ? null : operation.after;
  draft.writes = writes;
  draft.bucket = operation.bucket;
  draft.limit = operation.limit;
  draft.bucketEpoch = operation.bucketEpoch;
  draft.timeoutMs = Math.min(operation.timeoutMs, LIMITS.timeoutMs);
  draft.hops = operation.hops;
  draft.reads = takes(kind, Part.Reads) ? { keys, holdMs: operation.holdMs } : null;
  draft.context = operation.context === undefined ? null : contextFromWire(operation.context);
  draft.ttlMs = operation.ttlMs;
  draft.stamp = operation.clock === 0 ? null : { clock: operation.clock, isFirm: operation.firm };
  draft.snapshot = operation.snapshot === undefined ? null : snapshotFromWire(operation.snapshot);
  draft.prefix = toBinary(operation.prefix);
  draft.identity = identity ?? operation.identity;
  draft.ordered = operation.ordered === undefined ? null : orderedFromWire(operation.ordered);
  draft.isReverse = operation.reverse;
  draft.keysOnly = operation.keysOnly;
  draft.isQueued = operation.queued;
  draft.ticket = operation.ticket;
  draft.end = toBinary(operation.end);
  return draft;
}

export function resultToWire(result: Result, id: number): wire.OperationResult {
  return {
    id,
    code: result.code as number,
    found: result.found,
    value: asBuffer(result.value),
    version: result.version,
    previous: result.previous,
    epoch: result.epoch,
    bucket: result.bucket,
    server: result.server,
    detail: result.detail,
    records: result.records.map(recordToWire),
    more: result.more,
    passed: fromBinary(result.passed),
    participants: result.participants,
    count: result.count,
    ttlMs: result.ttlMs,
    sums: result.sums,
    log: result.log,
    ballot: result.ballot,
    deletes: result.deletes,
    created: result.lineage?.created ?? 0,
    writes: result.lineage?.writes ?? 0,
    lease: String(result.lineage?.lease ?? 0),
    ...(result.context === null ? {} : { context: contextToWire(result.context) }),
    ...(result.ordered === null ? {} : { ordered: answerToWire(result.ordered) }),
    ...(result.snapshot === null ? {} : { snapshot: partsToWire(result.snapshot) }),
  };
}

/** Only `found` distinguishes an empty value from an absent one. */
export function resultFromWire(result: wire.OperationResult): Result {
  const draft = Result.draft(codeFromWire(result.code));
  draft.found = result.found;
  draft.value = result.found ? result.value : null;
  draft.version = result.version;
  draft.previous = result.previous;
  draft.epoch = result.epoch;
  draft.bucket = result.bucket;
  draft.server = result.server;
  draft.detail = result.detail;
  draft.records = result.records.length === 0 ? NO_RECORDS : result.records.map(recordFromWire);
  draft.more = result.more;
  draft.passed = toBinary(result.passed);
  draft.participants = result.participants;
  draft.count = result.count;
  draft.ttlMs = result.ttlMs;
  draft.sums = result.sums;
  draft.log = result.log;
  draft.ballot = result.ballot;
  draft.deletes = result.deletes;
  draft.context = result.context === undefined ? null : contextFromWire(result.context);
  draft.ordered = result.ordered === undefined ? null : answerFromWire(result.ordered);
  draft.snapshot = result.snapshot === undefined ? null : partsFromWire(result.snapshot);
  draft.lineage = result.created === 0 ? null : lineageOf(result);
  return draft;
}

function lineageOf({ created, writes, lease }: wire.OperationResult): Lineage {
  return { created, writes, lease: int64Of(lease) };
}
