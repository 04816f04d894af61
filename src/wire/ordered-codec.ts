import { Buffer } from 'node:buffer';

import { type KeptRun, RunsResult } from '../core/common/kept-run.js';
import { KeptVersion } from '../core/common/kept-version.js';
import {
  isUnsorted,
  type KeyRange,
  type KeyVersion,
  type OrderedAnswer,
  type OrderedRequest,
  type StepResult,
  type LeaseId,
} from '../core/common/ordered.js';
import type { ProtobufReader } from './protobuf-reader.js';
import { ProtobufWriter } from './protobuf-writer.js';
import { RANGES } from './ranges.js';

/**
 * Converts reads and watches of ordered namespaces and their answers directly between bytes and
 * core types, as declared in `proto/kvs/v1/ordered.proto`. Other requests are left to the generated
 * code.
 */

/** Tags: field number times eight, plus the wire type (0 a number, 2 bytes). */
const Version = {
  key: 10,
  value: 18,
  deleted: 24,
  created: 32,
  modified: 40,
  writes: 48,
  lease: 56,
};
const Result = { versions: 10, count: 16, more: 24, restAt: 32, succeeded: 40 };
const Change = { revision: 8, versions: 18, previous: 26 };
const Answer = { revision: 8, succeeded: 16, results: 26, changes: 34, buckets: 50, newest: 56 };
const Request = { read: 10, changes: 26 };
const Range = { start: 10, end: 18 };
const Read = {
  range: 10,
  revision: 16,
  limit: 24,
  reverse: 32,
  keysOnly: 40,
  countOnly: 48,
  withTotal: 56,
};
const Watch = { range: 10, after: 16, waitMs: 24, previous: 32 };

/** Upper limit for all fields of a message except bytes and nested messages. */
const OVERHEAD_BYTES = 64;
/** Usual size of a version beside its key and value. */
const VERSION_BYTES = 16;
/** Largest size of the number of a bucket. */
const BUCKET_BYTES = 5;
const NO_BYTES = Buffer.alloc(0);
const writer = new ProtobufWriter();
const MOST = {
  key: RANGES.KeyRange.start.most,
  limit: RANGES.OrderedRead.limit.most,
  waitMs: RANGES.OrderedWatch.waitMs.most,
} as const;

/** True for an answer that `writeAnswer` can write. */
export function isHotAnswer({ leases, changes }: OrderedAnswer): boolean {
  return leases.length === 0 && changes.every(({ deleted }) => deleted === undefined);
}

/** Returns about the size of an encoded answer. */
export function guessOfAnswer({ results, changes }: OrderedAnswer): number {
  let guess = VERSION_BYTES;
  for (const step of results) guess += guessOfStep(step);
  for (const { versions, previous } of changes)
    guess += guessOf(versions) + guessOf(previous ?? []);
  return guess;
}

export function writeAnswer(
  out: ProtobufWriter,
  tag: number,
  answer: OrderedAnswer,
  guess = guessOfAnswer(answer),
): void {
  const { revision, succeeded, results, changes, buckets } = answer;
  // All at once, because growing step by step would copy a page of 3 MiB again.
  out.reserve(guess + (guess >> 4) + OVERHEAD_BYTES);
  const start = out.begin(tag, guess);
  out.number(Answer.revision, revision);
  out.boolean(Answer.succeeded, succeeded);
  for (const step of results) {
    const { count, hasMore = false, restAt = 0, succeeded: isMet = false } = step;
    const inner = guessOfStep(step);
    out.reserve(OVERHEAD_BYTES);
    const result = out.begin(Answer.results, inner);
    if (step instanceof RunsResult) writeRuns(out, step);
    else writeVersions(out, Result.versions, step.versions);
    out.reserve(OVERHEAD_BYTES);
    out.number(Result.count, count);
    out.boolean(Result.more, hasMore);
    out.number(Result.restAt, restAt);
    out.boolean(Result.succeeded, isMet);
    out.end(result, inner);
  }
  for (const { revision: changed, versions, previous } of changes) {
    const inner = guessOf(versions) + guessOf(previous ?? []);
    out.reserve(OVERHEAD_BYTES);
    const change = out.begin(Answer.changes, inner);
    out.number(Change.revision, changed);
    writeVersions(out, Change.versions, versions);
    if (previous !== undefined) writeVersions(out, Change.previous, previous);
    out.end(change, inner);
  }
  out.reserve(OVERHEAD_BYTES + BUCKET_BYTES * buckets.length);
  out.packed(Answer.buckets, buckets);
  out.number(Answer.newest, answer.newest ?? 0);
  out.end(start, guess);
}

function guessOfStep(step: StepResult): number {
  if (!(step instanceof RunsResult)) return guessOf(step.versions);
  return step.parts.reduce((sum, { run, from, to }) => {
    const { starts } = encodingOf(run);
    return sum + starts[to]! - starts[from]!;
  }, 0);
}

function writeRuns(out: ProtobufWriter, { parts }: RunsResult): void {
  for (const { run, from, to } of parts) {
    const { bytes, starts } = encodingOf(run);
    const part = bytes.subarray(starts[from], starts[to]);
    out.reserve(part.length);
    out.raw(part);
  }
}

function encodingOf(run: KeptRun): NonNullable<KeptRun['encoded']> {
  if (run.encoded !== null) return run.encoded;
  const starts = [0];
  for (const version of run.versions) {
    writeUncached(writer, Result.versions, version);
    starts.push(writer.at);
  }
  // In memory of its own, because short buffers share theirs.
  run.encoded = { bytes: new Uint8Array(writer.take()), starts };
  return run.encoded;
}

function guessOf(versions: readonly KeyVersion[]): number {
  let bytes = 8;
  for (const { key, value } of versions) {
    bytes += VERSION_BYTES + 4 + key.length + (value === null ? 0 : value.length);
  }
  return bytes;
}

function writeVersions(out: ProtobufWriter, tag: number, versions: readonly KeyVersion[]): void {
  for (const version of versions) {
    if (version instanceof KeptVersion) {
      const encoded = version.encoded ?? encode(version);
      out.reserve(encoded.length + OVERHEAD_BYTES);
      out.message(tag, encoded);
    } else writeUncached(out, tag, version);
  }
}

function writeUncached(out: ProtobufWriter, tag: number, version: KeyVersion): void {
  const guess = version.key.length + (version.value?.length ?? 0) + VERSION_BYTES;
  out.reserve(guess + OVERHEAD_BYTES);
  const start = out.begin(tag, guess);
  writeVersion(out, version);
  out.end(start, guess);
}

/** Returns where the value ends. */
function writeVersion(out: ProtobufWriter, version: KeyVersion): number {
  const { key, value, created, modified, writes, lease } = version;
  out.binary(Version.key, key);
  out.bytes(Version.value, value ?? NO_BYTES);
  const valueEnd = out.at;
  out.boolean(Version.deleted, value === null);
  out.number(Version.created, created);
  out.number(Version.modified, modified);
  out.number(Version.writes, writes);
  out.int64(Version.lease, lease);
  return valueEnd;
}

/** Encodes a version that will be sent again. */
function encode(version: KeptVersion): Uint8Array {
  const size = version.value?.length ?? 0;
  writer.reserve(version.key.length + size + OVERHEAD_BYTES);
  const valueEnd = writeVersion(writer, version);
  // In memory of its own, because short buffers share theirs.
  const encoded = new Uint8Array(writer.take());
  version.encodeAs(encoded, valueEnd - size);
  return encoded;
}

/** Reads the answer up to `input.end`. Returns null if the generated code must decode it. */
export function readAnswer(input: ProtobufReader): OrderedAnswer | null {
  const { end } = input;
  let revision = 0;
  let succeeded = false;
  let newest = 0;
  const results: OrderedAnswer['results'][number][] = [];
  const changes: OrderedAnswer['changes'][number][] = [];
  while (input.at < end) {
    const tag = input.varint();
    if (tag === Answer.revision) revision = input.varint();
    else if (tag === Answer.succeeded) succeeded = input.varint() !== 0;
    else if (tag === Answer.newest) newest = input.varint();
    else if (tag === Answer.results) {
      input.end = input.lengthEnd();
      input.share();
      const records: KeyVersion[] = [];
      let count = 0;
      while (input.at < input.end) {
        const field = input.varint();
        if (field === Result.versions) {
          const version = readVersion(input);
          if (version === null || version.value === null) return null;
          records.push(version);
        } else if (field === Result.count) count = input.varint();
        else return null;
      }
      results.push({ versions: records, count });
      input.end = end;
    } else if (tag === Answer.changes) {
      input.end = input.lengthEnd();
      const versions: KeyVersion[] = [];
      const previous: KeyVersion[] = [];
      let changed = 0;
      while (input.at < input.end) {
        const field = input.varint();
        if (field === Change.revision) changed = input.varint();
        else if (field === Change.versions || field === Change.previous) {
          const version = readVersion(input);
          if (version === null) return null;
          (field === Change.versions ? versions : previous).push(version);
        } else return null;
      }
      changes.push({ revision: changed, versions, previous });
      input.end = end;
    } else return null;
  }
  const answer = { revision, succeeded, results, changes, leases: [], buckets: [] };
  return newest > 0 ? { ...answer, newest } : answer;
}

/**
 * Returns null if the generated code must decode the version. Scans spend most of their time here,
 * so short numbers are read without calls.
 */
function readVersion(input: ProtobufReader): KeyVersion | null {
  const { buffer } = input;
  const end = input.lengthEnd();
  let { at } = input;
  let key = '';
  let value: Buffer = NO_BYTES;
  let isDeleted = false;
  let created = 0;
  let modified = 0;
  let writes = 0;
  let lease: LeaseId = 0;
  while (at + 1 < end) {
    const tag = buffer[at]!;
    if (tag === Version.lease) {
      input.at = at + 1;
      lease = input.int64();
      ({ at } = input);
      continue;
    }
    let number = buffer[at + 1]!;
    at += 2;
    if (number >= 0x80) {
      if (at < end && buffer[at]! < 0x80) number = (number & 0x7f) | (buffer[at++]! << 7);
      // `varint` may throw for the bytes of an unknown field.
      else if (tag > Version.lease) return null;
      else {
        input.at = at - 1;
        number = input.varint();
        ({ at } = input);
      }
    }
    if (tag === Version.key || tag === Version.value) {
      if (at + number > end) return null;
      if (tag === Version.key) key = buffer.toString('latin1', at, at + number);
      else value = input.copy(at, at + number);
      at += number;
    } else if (tag === Version.created) created = number;
    else if (tag === Version.modified) modified = number;
    else if (tag === Version.writes) writes = number;
    else if (tag === Version.deleted) isDeleted = number !== 0;
    else return null;
  }
  if (at !== end) return null;
  input.at = end;
  return { key, value: isDeleted ? null : value, created, modified, writes, lease };
}

/** True for a request that `writeOrdered` can write. */
export function isHotRequest(request: OrderedRequest): boolean {
  if (request.type !== 'read') return request.type === 'changes' && request.within === undefined;
  const { namesOnly, withLengths, holdsHistory } = request.options;
  return isUnsorted(request.options) && !(namesOnly || withLengths || holdsHistory);
}

/** Writes a read or a watch. Returns false if the generated code must write the request. */
export function writeOrdered(out: ProtobufWriter, field: number, request: OrderedRequest): boolean {
  if ((request.type !== 'read' && request.type !== 'changes') || !isHotRequest(request))
    return false;
  const { range } = request;
  const guess = range.start.length + range.end.length + 24;
  out.reserve(guess + OVERHEAD_BYTES);
  const start = out.beginFar(field, guess);
  const inner = out.begin(request.type === 'read' ? Request.read : Request.changes, guess);
  const part = out.begin(Read.range, guess);
  out.binary(Range.start, range.start);
  out.binary(Range.end, range.end);
  out.end(part, guess);
  if (request.type === 'read') {
    const { revision, limit, isReverse, keysOnly, countOnly } = request.options;
    out.number(Read.revision, revision);
    out.number(Read.limit, limit);
    out.boolean(Read.reverse, isReverse);
    out.boolean(Read.keysOnly, keysOnly);
    out.boolean(Read.countOnly, countOnly);
    out.boolean(Read.withTotal, request.options.withTotal === true);
  } else {
    out.number(Watch.after, request.after);
    out.number(Watch.waitMs, request.waitMs);
    out.boolean(Watch.previous, request.previous);
  }
  out.end(inner, guess);
  out.end(start, guess);
  return true;
}

/** Reads a request up to `input.end`. Returns null if the generated code must decode it. */
export function readOrdered(input: ProtobufReader): OrderedRequest | null {
  const { end } = input;
  const tag = input.varint();
  if (tag !== Request.read && tag !== Request.changes) return null;
  const innerEnd = input.lengthEnd();
  if (innerEnd !== end) return null;
  let range: KeyRange | null = null;
  // The fields of both requests have the same numbers; those of a watch are fewer.
  const numbers = [0, 0, 0, 0, 0, 0];
  while (input.at < end) {
    const field = input.varint();
    if (field === Read.range) {
      input.end = input.lengthEnd();
      range = readRange(input);
      input.end = end;
      if (range === null) return null;
    } else if (field >= 16 && field <= Read.withTotal && field % 8 === 0) {
      numbers[field / 8 - 2] = input.varint();
    } else return null;
  }
  if (range === null) return null;
  const [first = 0, second = 0, third = 0, keysOnly = 0, countOnly = 0, withTotal = 0] = numbers;
  if (tag === Request.changes) {
    if (second > MOST.waitMs || keysOnly + countOnly + withTotal > 0) return null;
    return { type: 'changes', range, after: first, waitMs: second, previous: third > 0 };
  }
  if (second > MOST.limit) return null;
  return {
    type: 'read',
    range,
    options: {
      revision: first,
      limit: second,
      isReverse: third > 0,
      keysOnly: keysOnly > 0,
      countOnly: countOnly > 0,
      ...(withTotal > 0 && { withTotal: true }),
    },
  };
}

function readRange(input: ProtobufReader): KeyRange | null {
  let start = '';
  let end = '';
  while (input.at < input.end) {
    const tag = input.varint();
    if (tag === Range.start) start = input.binary();
    else if (tag === Range.end) end = input.binary();
    else return null;
  }
  return start.length <= MOST.key && end.length <= MOST.key ? { start, end } : null;
}
