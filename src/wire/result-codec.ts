import type { Buffer } from 'node:buffer';

import { NO_RECORDS, type AnsweredRecord, Result } from '../core/common/operation.js';
import type { Lineage, OrderedAnswer } from '../core/common/ordered.js';
import { decoded } from './binary.js';
import { codeFromWire, resultFromWire, resultToWire } from './convert-operation.js';
import * as wire from './gen/kvs/v1/kv.js';
import { guessOfAnswer, isHotAnswer, readAnswer, writeAnswer } from './ordered-codec.js';
import { ProtobufReader } from './protobuf-reader.js';
import type { ProtobufWriter } from './protobuf-writer.js';

/** Converts `ExchangeResponse` as `exchange-codec.ts` converts requests. */

/** Tags: field number times eight, plus the wire type (0 a number, 2 bytes). */
const Tag = { results: 10, records: 90, ordered: 122 } as const;
/** Upper limit for all fields of a result except the value and the answer of a namespace. */
const OVERHEAD_BYTES = 180;
/** Usual size of a record beside its key and value. */
const RECORD_BYTES = 8;
const EMPTY_VALUE = new Uint8Array(0);

/** Adds a result to a response. */
export function writeResult(out: ProtobufWriter, result: Result, id: number): void {
  const { ordered } = result;
  const isRare =
    result.context !== null ||
    result.sums.length > 0 ||
    (ordered !== null && !isHotAnswer(ordered));
  if (result.detail !== '' || result.passed !== '' || result.snapshot !== null || isRare) {
    const bytes = wire.OperationResult.encode(resultToWire(result, id)).finish();
    out.reserve(bytes.length + OVERHEAD_BYTES);
    out.message(Tag.results, bytes);
    return;
  }
  const value = result.value ?? EMPTY_VALUE;
  const answerBytes = ordered === null ? 0 : guessOfAnswer(ordered);
  const guess = value.length + answerBytes + 24;
  out.reserve(value.length + OVERHEAD_BYTES);
  const start = out.begin(Tag.results, guess);
  out.number(8, id);
  out.number(16, result.code);
  out.boolean(24, result.found);
  out.bytes(34, value);
  out.number(40, result.version);
  out.number(48, result.previous);
  out.number(56, result.epoch);
  out.number(64, result.bucket);
  out.number(72, result.server);
  if (result.records.length > 0) writeRecords(out, result.records);
  out.boolean(96, result.more);
  out.number(104, result.participants);
  if (ordered !== null) writeAnswer(out, Tag.ordered, ordered, answerBytes);
  if (result.lineage !== null) {
    const { created, writes, lease } = result.lineage;
    out.farNumber(16, created);
    out.farNumber(17, writes);
    out.int64(18 * 8, lease);
  }
  out.farNumber(19, result.count);
  out.farNumber(20, result.log);
  out.farNumber(21, result.ballot);
  out.farNumber(22, result.deletes);
  out.farNumber(23, result.ttlMs);
  out.end(start, guess);
}

function writeRecords(out: ProtobufWriter, records: readonly AnsweredRecord[]): void {
  for (const { key, value, version, ttlMs = 0 } of records) {
    const guess = key.length + value.length + RECORD_BYTES;
    out.reserve(guess + OVERHEAD_BYTES);
    const start = out.begin(Tag.records, guess);
    out.binary(10, key);
    out.bytes(18, value);
    out.number(24, version);
    out.number(32, ttlMs);
    out.end(start, guess);
  }
  out.reserve(OVERHEAD_BYTES);
}

/** Returns null if the generated code must decode the record. */
function readRecord(input: ProtobufReader): AnsweredRecord | null {
  const { end } = input;
  input.end = input.lengthEnd();
  let key = '';
  let value: Uint8Array = EMPTY_VALUE;
  let version = 0;
  let ttlMs = 0;
  while (input.at < input.end) {
    const tag = input.varint();
    if (tag === 10) key = input.binary();
    else if (tag === 18) value = input.bytes();
    else if (tag === 24) version = input.varint();
    else if (tag === 32) ttlMs = input.varint();
    else return null;
  }
  input.end = end;
  return ttlMs === 0 ? { key, value, version } : { key, value, version, ttlMs };
}

/** Calls `take` for each result, in order. Throws WireError. */
export function readResponse(bytes: Buffer, take: (result: Result, id: number) => void): void {
  const input = new ProtobufReader(bytes);
  while (input.at < bytes.length) {
    const tag = input.varint();
    if (tag === Tag.results) {
      input.end = input.lengthEnd();
      readResult(input, take);
      input.end = bytes.length;
    } else input.skip(tag);
  }
}

function readResult(input: ProtobufReader, take: (result: Result, id: number) => void): void {
  const start = input.at;
  let id = 0;
  let code = 0;
  let found = false;
  let value: Uint8Array = EMPTY_VALUE;
  let version = 0;
  let previous = 0;
  let epoch = 0;
  let bucket = 0;
  let server = 0;
  let more = false;
  let participants = 0;
  let created = 0;
  let writes = 0;
  let lease: Lineage['lease'] = 0;
  let count = 0;
  let log = 0;
  let ballot = 0;
  let deletes = 0;
  let ttlMs = 0;
  let ordered: OrderedAnswer | null = null;
  const records: AnsweredRecord[] = [];
  while (input.at < input.end) {
    const tag = input.varint();
    switch (tag) {
      case 8:
        id = input.varint();
        break;
      case 16:
        code = input.varint();
        break;
      case 24:
        found = input.varint() !== 0;
        break;
      case 34:
        value = input.bytes();
        break;
      case 40:
        version = input.varint();
        break;
      case 48:
        previous = input.varint();
        break;
      case 56:
        epoch = input.varint();
        break;
      case 64:
        bucket = input.varint();
        break;
      case 72:
        server = input.varint();
        break;
      case 96:
        more = input.varint() !== 0;
        break;
      case 104:
        participants = input.varint();
        break;
      case Tag.records: {
        const { end } = input;
        const record = readRecord(input);
        if (record === null) {
          input.end = end;
          readRare(input, start, take);
          return;
        }
        records.push(record);
        break;
      }
      case Tag.ordered: {
        const { end } = input;
        input.end = input.lengthEnd();
        ordered = readAnswer(input);
        input.end = end;
        if (ordered === null) {
          readRare(input, start, take);
          return;
        }
        break;
      }
      case 128:
        created = input.varint();
        break;
      case 136:
        writes = input.varint();
        break;
      case 144:
        lease = input.int64();
        break;
      case 152:
        count = input.varint();
        break;
      case 160:
        log = input.varint();
        break;
      case 168:
        ballot = input.varint();
        break;
      case 176:
        deletes = input.varint();
        break;
      case 184:
        ttlMs = input.varint();
        break;
      default:
        readRare(input, start, take);
        return;
    }
  }
  const lineage: Lineage | null = created === 0 ? null : { created, writes, lease };
  const result = Result.draft(codeFromWire(code));
  result.found = found;
  result.value = found ? value : null;
  result.version = version;
  result.previous = previous;
  result.epoch = epoch;
  result.bucket = bucket;
  result.server = server;
  result.records = records.length === 0 ? NO_RECORDS : records;
  result.more = more;
  result.participants = participants;
  result.ordered = ordered;
  result.lineage = lineage;
  result.count = count;
  result.log = log;
  result.ballot = ballot;
  result.deletes = deletes;
  result.ttlMs = ttlMs;
  take(result, id);
}

/** Leaves a result to the generated code. */
function readRare(
  input: ProtobufReader,
  start: number,
  take: (result: Result, id: number) => void,
): void {
  const all = decoded(wire.OperationResult, input.buffer.subarray(start, input.end));
  input.at = input.end;
  take(resultFromWire(all), all.id);
}
