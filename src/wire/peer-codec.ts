import { Buffer } from 'node:buffer';

import type { EntryRun } from '../core/protocol/entry-run.js';
import { type PeerMessage, Prepare, PrepareAck, type CopyPage } from '../core/protocol/messages.js';
import type { StoredRecord } from '../core/common/operation.js';
import { decoded, WireError } from './binary.js';
import { checkNext, checkRanges } from './check.js';
import { runOf } from './convert-entry.js';
import { peerMessageFromWire, peerMessageToWire } from './convert-peer.js';
import { encodedRun, ENTRIES, readEntries, readRun } from './entry-codec.js';
import * as wire from './gen/kvs/v1/peer.js';
import { ProtobufReader } from './protobuf-reader.js';
import type { ProtobufWriter } from './protobuf-writer.js';
import { RANGES } from './ranges.js';

/**
 * Converts the messages of a `SendRequest` directly between bytes and core types, as declared in
 * `proto/kvs/v1/peer.proto`. Prepares, their acknowledgements and the records of snapshots are
 * converted here. Everything else is converted by the generated code.
 */

/** Tags: field number times eight, plus the wire type (0 a number, 2 bytes). */
const Tag = {
  messages: 34,
  prepare: 10,
  prepareAck: 18,
  copyPage: 66,
  records: 50,
} as const;
/** Upper limit for all fields except key and value. */
const OVERHEAD_BYTES = 160;
const ACK_BYTES = 26;
const PREPARE_BYTES = 28;
const PAGE_BYTES = 32;
const RECORD_BYTES = 12;
const EMPTY_VALUE = new Uint8Array(0);
const NO_ENTRIES = new Uint8Array(0);

/** Adds a message to a request. */
export function writePeerMessage(out: ProtobufWriter, message: PeerMessage): void {
  if (message.type === 'prepare') writePrepare(out, message);
  else if (message.type === 'prepareAck') writeAck(out, message);
  else if (message.type === 'copyPage' && message.damaged.length === 0) writePage(out, message);
  else {
    const bytes = wire.PeerMessage.encode(peerMessageToWire(message)).finish();
    out.reserve(bytes.length + OVERHEAD_BYTES);
    out.message(Tag.messages, bytes);
  }
}

function writeAck(out: ProtobufWriter, message: PrepareAck): void {
  out.reserve(OVERHEAD_BYTES);
  const outer = out.begin(Tag.messages, ACK_BYTES);
  const inner = out.begin(Tag.prepareAck, ACK_BYTES);
  out.number(8, message.log);
  out.number(16, message.ballot);
  out.number(24, message.upTo);
  out.number(32, message.commitPoint);
  out.end(inner, ACK_BYTES);
  out.end(outer, ACK_BYTES);
}

function writePrepare(out: ProtobufWriter, message: Prepare): void {
  const entries = message.run === null ? NO_ENTRIES : encodedRun(message.run);
  const guess = PREPARE_BYTES + entries.length;
  out.reserve(OVERHEAD_BYTES + entries.length);
  const outer = out.begin(Tag.messages, guess);
  const inner = out.begin(Tag.prepare, guess);
  out.number(8, message.log);
  out.number(16, message.ballot);
  out.number(24, message.previousSequence);
  out.number(32, message.previousBallot);
  out.number(40, message.commitPoint);
  out.boolean(48, message.settle);
  out.raw(entries);
  out.end(inner, guess);
  out.end(outer, guess);
}

function writePage(out: ProtobufWriter, message: CopyPage): void {
  const { records, rows, end, matches } = message;
  let guess = PAGE_BYTES + message.start.length + end.length + matches.length + rows.length;
  out.reserve(OVERHEAD_BYTES + guess);
  for (const { key, value } of records) guess += RECORD_BYTES + key.length + value.length;
  const outer = out.begin(Tag.messages, guess);
  const inner = out.begin(Tag.copyPage, guess);
  out.number(8, message.id);
  out.boolean(16, message.isRefused);
  out.binary(26, end);
  out.bytes(34, matches);
  out.number(40, message.total);
  for (const record of records) writeRecord(out, record);
  out.reserve(OVERHEAD_BYTES + message.start.length + rows.length);
  out.number(64, message.sequence);
  out.binary(122, message.start);
  out.farNumber(16, Number(message.hasNext));
  out.farBytes(17, rows);
  out.end(inner, guess);
  out.end(outer, guess);
}

function writeRecord(out: ProtobufWriter, { key, value, version }: StoredRecord): void {
  const guess = RECORD_BYTES + key.length + value.length;
  out.reserve(OVERHEAD_BYTES + key.length + value.length);
  const start = out.begin(Tag.records, guess);
  out.binary(10, key);
  out.bytes(18, value);
  out.number(24, version);
  out.end(start, guess);
}

const MOST = {
  log: RANGES.PrepareAck.log.most,
  messages: RANGES.SendRequest.messages.most,
  bound: RANGES.CopyPage.end.most,
  matches: RANGES.CopyPage.matches.most,
  records: RANGES.CopyPage.records.most,
  rows: RANGES.CopyPage.rows.most,
  key: RANGES.Record.key.most,
  value: RANGES.Record.value.most,
} as const;

/** The head of a request: sender and receiver, without messages. */
export type SendHead = Pick<wire.SendRequest, 'clusterId' | 'from' | 'incarnation' | 'to'>;

/** Decodes the messages of a request, and its head if there is one. Throws WireError. */
export function readPeerRequest(bytes: Buffer): {
  readonly head: SendHead | null;
  readonly messages: PeerMessage[];
} {
  const input = new ProtobufReader(bytes);
  const messages: PeerMessage[] = [];
  let hasHead = false;
  while (input.at < bytes.length) {
    const tag = input.varint();
    if (tag === Tag.messages) {
      input.end = input.lengthEnd();
      if (messages.length === MOST.messages) {
        throw new WireError(
          `another server sent too large a batch; it may have at most ${MOST.messages} messages`,
        );
      }
      messages.push(readMessage(input));
      input.end = bytes.length;
    } else {
      hasHead = true;
      input.skip(tag);
    }
  }
  if (hasHead) checkRanges('SendRequest', bytes);
  return { head: hasHead ? decoded(wire.SendRequest, bytes) : null, messages };
}

function readMessage(input: ProtobufReader): PeerMessage {
  const { at, end } = input;
  const tag = input.varint();
  if (tag === Tag.prepare || tag === Tag.prepareAck || tag === Tag.copyPage) {
    // If a message has several kinds, the last one counts. This is left to the generated code.
    const message = input.lengthEnd() === end ? readHot(tag, input) : null;
    if (message !== null) return message;
  }
  input.at = at;
  checkNext('PeerMessage', input);
  input.at = end;
  return peerMessageFromWire(decoded(wire.PeerMessage, input.buffer.subarray(at, end)));
}

/** Returns null if the generated code must decode the message. */
function readHot(tag: number, input: ProtobufReader): PeerMessage | null {
  if (tag === Tag.prepare) return readPrepare(input);
  return tag === Tag.prepareAck ? readAck(input) : readPage(input);
}

function readAck(input: ProtobufReader): PrepareAck | null {
  let log = 0;
  let ballot = 0;
  let upTo = 0;
  let commitPoint = 0;
  while (input.at < input.end) {
    switch (input.varint()) {
      case 8:
        log = input.varint();
        break;
      case 16:
        ballot = input.varint();
        break;
      case 24:
        upTo = input.varint();
        break;
      case 32:
        commitPoint = input.varint();
        break;
      default:
        return null;
    }
  }
  return log > MOST.log ? null : new PrepareAck(log, ballot, upTo, commitPoint);
}

function readPrepare(input: ProtobufReader): Prepare | null {
  const { at: first, end } = input;
  let log = 0;
  let ballot = 0;
  let previousSequence = 0;
  let previousBallot = 0;
  let commitPoint = 0;
  let settle = false;
  let run: EntryRun | null = null;
  while (input.at < end) {
    const start = input.at;
    switch (input.varint()) {
      case 8:
        log = input.varint();
        break;
      case 16:
        ballot = input.varint();
        break;
      case 24:
        previousSequence = input.varint();
        break;
      case 32:
        previousBallot = input.varint();
        break;
      case 40:
        commitPoint = input.varint();
        break;
      case 48:
        settle = input.varint() !== 0;
        break;
      case ENTRIES:
        // Entries come last. Any other order is left to the generated code.
        input.at = start;
        run = readRun(input, previousSequence);
        if (run === null) {
          input.at = first;
          checkNext('Prepare', input);
          const encoded = Buffer.from(input.buffer.subarray(start, end));
          const entries = readEntries(encoded, true);
          if (entries === null) return null;
          run = runOf(entries, previousSequence, encoded);
        }
        input.at = end;
        break;
      default:
        return null;
    }
  }
  if (log > MOST.log) return null;
  return new Prepare(log, ballot, previousSequence, previousBallot, commitPoint, settle, run);
}

function readPage(input: ProtobufReader): CopyPage | null {
  const { end } = input;
  let id = 0;
  let isRefused = false;
  let hasNext = false;
  let start = '';
  let bound = '';
  let matches: Uint8Array = EMPTY_VALUE;
  let rows: Uint8Array = EMPTY_VALUE;
  let total = 0;
  let sequence = 0;
  const records: StoredRecord[] = [];
  while (input.at < end) {
    switch (input.varint()) {
      case 8:
        id = input.varint();
        break;
      case 16:
        isRefused = input.varint() !== 0;
        break;
      case 26:
        bound = input.binary();
        break;
      case 34:
        matches = input.bytes();
        break;
      case 40:
        total = input.varint();
        break;
      case 64:
        sequence = input.varint();
        break;
      case 122:
        start = input.binary();
        break;
      case 128:
        hasNext = input.varint() !== 0;
        break;
      case 138:
        rows = input.bytes();
        break;
      case Tag.records: {
        input.end = input.lengthEnd();
        const record = readRecord(input);
        input.end = end;
        if (record === null || records.length === MOST.records) return null;
        records.push(record);
        break;
      }
      default:
        return null;
    }
  }
  if (Math.max(start.length, bound.length) > MOST.bound) return null;
  if (matches.length > MOST.matches || rows.length > MOST.rows) return null;
  return {
    type: 'copyPage',
    id,
    isRefused,
    hasNext,
    start,
    end: bound,
    records,
    rows,
    matches,
    total,
    damaged: [],
    sequence,
  };
}

function readRecord(input: ProtobufReader): StoredRecord | null {
  let key = '';
  let value: Uint8Array = EMPTY_VALUE;
  let version = 0;
  while (input.at < input.end) {
    switch (input.varint()) {
      case 10:
        key = input.binary();
        break;
      case 18:
        value = input.bytes();
        break;
      case 24:
        version = input.varint();
        break;
      default:
        return null;
    }
  }
  if (key.length > MOST.key || value.length > MOST.value) return null;
  return { key, value, version };
}
