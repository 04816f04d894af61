import { Buffer } from 'node:buffer';

import {
  type DigestedRange,
  Entry,
  entryBytes,
  EntryKind,
  type TransactionBody,
} from '../core/protocol/entry.js';
import { EntryRun } from '../core/protocol/entry-run.js';
import type { Ballot, Sequence } from '../core/common/ids.js';
import { decoded } from './binary.js';
import { carriesBody, entryFromWire } from './convert-entry.js';
import * as wire from './gen/kvs/v1/peer.js';
import { ProtobufReader } from './protobuf-reader.js';
import { ProtobufWriter } from './protobuf-writer.js';
import { RANGES } from './ranges.js';
import { isPlainBody, readTransaction, writeTransaction } from './transaction-codec.js';

/**
 * Entries as bytes: the `entries` of a `Prepare`, as declared in `proto/kvs/v1/peer.proto`. The log
 * stores the same bytes, so a secondary stores what it received without decoding it.
 */

/** Tags: field number times eight, plus the wire type (0 a number, 2 bytes). */
export const ENTRIES = 58;
const TRANSACTION = 90;
const REPLACED = 106;
/** Upper limit for all fields except key and value. */
const OVERHEAD_BYTES = 160;
const ENTRY_BYTES = 58;
const EMPTY_VALUE = new Uint8Array(0);

const writer = new ProtobufWriter(true);

/** Returns the encoded entries. They are encoded once for each run. */
export function encodedRun(run: EntryRun): Uint8Array {
  if (run.encoded === null) {
    for (const entry of run.entries) writeEntry(writer, entry);
    run.encoded = writer.take();
  }
  return run.encoded;
}

function writeEntry(out: ProtobufWriter, entry: Entry): void {
  const { key, client } = entry;
  const value = entry.value ?? EMPTY_VALUE;
  const guess = ENTRY_BYTES + entryBytes(entry);
  out.reserve(OVERHEAD_BYTES + key.length + value.length + client.length);
  const start = out.begin(ENTRIES, guess);
  out.number(8, entry.kind);
  out.number(16, entry.sequence);
  out.number(24, entry.ballot);
  out.number(32, entry.version);
  out.number(40, entry.atMs);
  out.binary(50, client);
  out.number(56, entry.clientSequence);
  out.number(64, entry.resolvedBelow);
  out.binary(74, key);
  out.bytes(82, value);
  if (entry.transaction !== null) writeTransaction(out, TRANSACTION, entry.transaction);
  out.number(96, entry.previous);
  if (entry.replaced.length > 0) writeReplaced(out, entry);
  out.number(112, entry.revision);
  out.number(120, entry.deleted);
  out.farNumber(16, entry.intent);
  if (entry.digested !== null) writeDigested(out, entry.digested);
  out.end(start, guess);
}

function writeDigested(out: ProtobufWriter, { storeId, start, end }: DigestedRange): void {
  out.reserve(OVERHEAD_BYTES + start.length + end.length);
  out.farNumber(17, storeId);
  if (start !== '') out.farAscii(24, start);
  if (end !== '') out.farAscii(25, end);
}

function writeReplaced(out: ProtobufWriter, { replaced }: Entry): void {
  for (const { key, value, version } of replaced) {
    const guess = key.length + value.length;
    out.reserve(OVERHEAD_BYTES + guess);
    const start = out.begin(REPLACED, guess);
    out.binary(10, key);
    out.bytes(18, value);
    out.number(24, version);
    out.end(start, guess);
  }
}

/** Entries that were received as bytes and checked by `readRun`. */
class ReceivedRun extends EntryRun {
  protected override decode(): readonly Entry[] {
    return readEntries(this.encoded as Buffer, true) ?? super.decode();
  }
}

/**
 * Decodes the entries of `encodedRun`; null if there are other fields, too. `lends`: values may
 * refer to `encoded` until they are in the store. Throws WireError.
 */
export function readEntries(encoded: Buffer, lends = false): Entry[] | null {
  const input = new ProtobufReader(encoded, lends);
  const entries: Entry[] = [];
  while (input.at < encoded.length) {
    if (input.varint() !== ENTRIES) return null;
    input.end = input.lengthEnd();
    entries.push(readEntry(input));
    input.end = encoded.length;
  }
  return entries;
}

/**
 * Reads the entries that begin at `input.at` with their first tag and follow the one at `previous`.
 * They are checked, not decoded, so that a server that stores them can decode them later. Returns
 * null if they are not valid or need `readEntries`.
 */
export function readRun(input: ProtobufReader, previous: Sequence): EntryRun | null {
  const { at: start, end, buffer } = input;
  let sequence = previous;
  let ballot: Ballot = 0;
  while (input.at < end) {
    if (input.varint() !== ENTRIES) return null;
    const entryEnd = input.lengthEnd();
    // Kind, sequence and ballot come first, in the declared order; the first two are never 0.
    if (input.varint() !== 8) return null;
    const kind = input.varint();
    const isCommit = kind === EntryKind.Commit;
    let hasBody = false;
    if (!isWrite(kind) && !isCommit) return null;
    if (input.varint() !== 16 || input.varint() !== sequence + 1) return null;
    sequence += 1;
    if (input.varint() !== 24) return null;
    ballot = input.varint();
    while (input.at < entryEnd) {
      const tag = input.varint();
      if (tag === TRANSACTION && isCommit && !hasBody) {
        hasBody = true;
        input.end = input.lengthEnd();
        const isPlain = isPlainBody(input);
        input.end = end;
        if (!isPlain) return null;
        continue;
      }
      const { at } = input;
      const most = PLAIN[tag] ?? 0;
      if (most === 0) return null;
      input.skip(tag);
      if (input.at - at > most || (tag === CLIENT && input.at - at !== most)) return null;
    }
    if (input.at !== entryEnd || hasBody !== isCommit) return null;
  }
  if (sequence === previous) return null;
  return new ReceivedRun(previous + 1, sequence, ballot, null, keptPart(buffer, start, end));
}

/** Returns a part that may be kept: a copy if the frame is more than twice as large. */
function keptPart(frame: Buffer, start: number, end: number): Buffer {
  const part = frame.subarray(start, end);
  return 2 * part.length >= frame.buffer.byteLength ? part : Buffer.from(part);
}

const CLIENT = 50;
/**
 * Most bytes of each field that follows the ballot of a set or delete. A field of bytes begins with
 * its length, which takes 1 to 4 bytes.
 */
const PLAIN = new Uint32Array(128);
for (const tag of [32, 40, 56, 64, 96, 112, 120]) PLAIN[tag] = 8;
PLAIN[CLIENT] = 1 + RANGES.Entry.client.most;
PLAIN[74] = 2 + RANGES.Entry.key.most;
PLAIN[82] = 4 + RANGES.Entry.value.most;

/** True for an entry that writes one key. */
function isWrite(kind: number): boolean {
  return kind === EntryKind.Set || kind === EntryKind.Delete || kind === EntryKind.Add;
}

function readEntry(input: ProtobufReader): Entry {
  const { at: start, end } = input;
  const entry = Entry.draft(EntryKind.Set, 0, 0);
  let kind = 0;
  let value: Uint8Array = EMPTY_VALUE;
  let transaction: TransactionBody | null = null;
  let isPlain = true;
  while (input.at < end && isPlain) {
    switch (input.varint()) {
      case 8:
        kind = input.varint();
        break;
      case 16:
        entry.sequence = input.varint();
        break;
      case 24:
        entry.ballot = input.varint();
        break;
      case 32:
        entry.version = input.varint();
        break;
      case 40:
        entry.atMs = input.varint();
        break;
      case 50:
        entry.client = input.client();
        break;
      case 56:
        entry.clientSequence = input.varint();
        break;
      case 64:
        entry.resolvedBelow = input.varint();
        break;
      case 74:
        entry.key = input.binary();
        break;
      case 82:
        value = input.bytes();
        break;
      case TRANSACTION: {
        // The fields of repeated transactions are merged, which is left to the generated code.
        if (transaction !== null) isPlain = false;
        const { lends } = input;
        // An intent is kept until its transaction is resolved, so its values are copied.
        input.lends &&= kind === EntryKind.Commit;
        input.end = input.lengthEnd();
        transaction = readTransaction(input);
        input.end = end;
        input.lends = lends;
        if (transaction === null) isPlain = false;
        break;
      }
      case 96:
        entry.previous = input.varint();
        break;
      case 112:
        entry.revision = input.varint();
        break;
      case 120:
        entry.deleted = input.varint();
        break;
      case 128:
        entry.intent = input.varint();
        break;
      default:
        isPlain = false;
    }
  }
  if (!isPlain || !(transaction === null ? isWrite(kind) : carriesBody(kind))) {
    input.at = end;
    return entryFromWire(decoded(wire.Entry, input.buffer.subarray(start, end)));
  }
  entry.kind = kind as EntryKind;
  entry.value = kind === EntryKind.Set || kind === EntryKind.Add ? value : null;
  entry.transaction = transaction;
  return entry;
}
