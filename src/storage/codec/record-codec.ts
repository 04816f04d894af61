import type { Buffer } from 'node:buffer';

import type { BucketId, LogId, Sequence } from '../../core/common/ids.js';
import { EntryRun } from '../../core/protocol/entry-run.js';
import type { ReplicaMeta, DedupResult, DedupRow } from '../../core/protocol/messages.js';
import type { LogRecord, Unread } from '../../core/protocol/outbox.js';
import { withOptional } from '../../core/protocol/request-results.js';
import type { PlaceId } from '../../core/protocol/server-context.js';
import type { View } from '../../core/view/view.js';
import { decodeReplicaMeta, encodeReplicaMeta } from '../../wire/convert-entry.js';
import { decodeDelta, decodeView, encodeDelta, encodeView } from '../../wire/convert-view.js';
import { encodedRun, readEntries } from '../../wire/entry-codec.js';
import { damaged, type StorageError } from '../storage-error.js';
import { ByteReader, ByteWriter } from './bytes.js';
import { readCausal, readCausalMeta, writeCausal, writeCausalMeta } from './causal-codec.js';

/**
 * The records of a server's log and of its checkpoints. Entries, views and the state of a replica
 * are stored as the protobuf of their messages. A change of a layout needs new numbers in
 * `core/common/formats.ts`.
 */

/** Types of records by their first byte. */
const TYPES = [
  undefined,
  'entries',
  'cut',
  'installed',
  'dropped',
  'view',
  'viewDelta',
  'causal',
  'regrouped',
  'copied',
  'received',
  'unread',
  'committed',
] as const satisfies readonly (LogRecord['type'] | undefined)[];

/** Fields of a record for the log's index; cheap to read. Fields that do not apply are 0. */
export interface RecordHead {
  readonly type: LogRecord['type'];
  /** The log, or the bucket of a causal change. */
  readonly of: PlaceId;
  /**
   * Sequence of the first entry, a cut, a commit point, or an installed bucket's meta; epoch of a
   * view or delta.
   */
  readonly sequence: Sequence;
  /** Sequence of the last entry; for other records equal to `sequence`. */
  readonly last: Sequence;
  /** Logs that were split or merged by this record. */
  readonly former: readonly LogId[];
}

const NONE: readonly LogId[] = [];

/** Layout: type, log or bucket (u32), sequence (8 bytes), then what the type adds. */
export function writeRecord(out: ByteWriter, record: LogRecord): void {
  if (record.type === 'entries') {
    // No object is made for the head, because most records have this type.
    const { run, commitPoint } = record;
    writeHead(out, 1, record.log, run.first);
    out.number(run.last);
    out.number(commitPoint);
    out.bytes(encodedRun(run));
    return;
  }
  const head = headOf(record);
  writeHead(out, TYPES.indexOf(head.type), head.of, head.sequence);
  switch (record.type) {
    case 'installed':
      writeMeta(out, record.meta);
      break;
    case 'view':
      out.bytes(encodeView(record.view));
      break;
    case 'viewDelta':
      out.bytes(encodeDelta(record.delta));
      break;
    case 'causal':
      writeCausal(out, record.change);
      break;
    case 'dropped':
      writeBuckets(out, record.buckets);
      break;
    case 'regrouped':
      out.list(record.former, (log) => out.u32(log));
      out.list(record.successors, ({ log, buckets }) => {
        out.u32(log);
        writeBuckets(out, buckets);
      });
      break;
    case 'received':
      out.number(record.records);
      out.number(record.bytes);
      break;
    case 'unread':
      writeUnread(out, record);
      break;
    case 'cut':
    case 'committed':
    case 'copied':
      break;
  }
}

function writeBuckets(out: ByteWriter, buckets: readonly BucketId[]): void {
  out.list(buckets, (bucket) => out.u32(bucket));
}

function readBuckets(input: ByteReader): BucketId[] {
  return input.list(() => input.u32());
}

const DUE = ['pass', 'backfill', 'none'] as const;

function writeUnread(out: ByteWriter, { storeIds, due }: Unread): void {
  out.u8(DUE.indexOf(due));
  writeBuckets(out, storeIds);
}

function readUnread(input: ByteReader): Unread {
  return { due: DUE[input.u8()] ?? 'pass', storeIds: readBuckets(input) };
}

function writeHead(out: ByteWriter, type: number, of: PlaceId, sequence: Sequence): void {
  out.u8(type);
  out.u32(of);
  out.number(sequence);
}

export function headOf(record: LogRecord): RecordHead {
  switch (record.type) {
    case 'entries': {
      const { log, run } = record;
      return { type: 'entries', of: log, sequence: run.first, last: run.last, former: NONE };
    }
    case 'cut':
    case 'committed':
      return headWith(record.type, record.log, record.sequence);
    case 'installed':
      return headWith('installed', record.log, record.meta.sequence);
    case 'dropped':
    case 'received':
    case 'copied':
      return headWith(record.type, record.log, 0);
    case 'regrouped':
      return headWith('regrouped', 0, 0, record.former);
    case 'causal':
      return headWith(record.type, record.bucket, 0);
    case 'unread':
      return headWith('unread', 0, 0);
    case 'view':
      return headWith('view', 0, record.view.epoch);
    case 'viewDelta':
      return headWith('viewDelta', 0, record.delta.toEpoch);
  }
}

function headWith(
  type: RecordHead['type'],
  of: PlaceId,
  sequence: number,
  former: readonly LogId[] = NONE,
): RecordHead {
  return { type, of, sequence, last: sequence, former };
}

/** Decodes the head of a record. Throws StorageError if `writeRecord` did not write it. */
export function readHead(payload: Buffer): RecordHead {
  try {
    return readHeadOf(new ByteReader(payload));
  } catch (error) {
    throw undecodable(error);
  }
}

function readHeadOf(input: ByteReader): RecordHead {
  const type = TYPES[input.u8()];
  if (type === undefined)
    throw new RangeError('a record of the write-ahead log has an unknown type');
  const [of, sequence] = [input.u32(), input.number()];
  const last = type === 'entries' ? input.number() : sequence;
  const former = type === 'regrouped' ? input.list(() => input.u32()) : NONE;
  return { type, of, sequence, last, former };
}

/** Decodes a record. Throws StorageError if `writeRecord` did not write it. */
export function readRecord(payload: Buffer): LogRecord {
  return decode(payload, (input) => {
    const { type, of, sequence, former } = readHeadOf(input);
    const [log, bucket]: [number, number] = [of, of];
    switch (type) {
      case 'entries': {
        const commitPoint = input.number();
        const entries = readEntries(input.passage()) ?? [];
        if (entries.length === 0)
          throw new RangeError('a record of the write-ahead log should hold entries, but has none');
        return { type, log, run: EntryRun.of(entries), commitPoint };
      }
      case 'cut':
      case 'committed':
        return { type, log, sequence };
      case 'copied':
        return { type, log };
      case 'received':
        return { type, log, records: input.number(), bytes: input.number() };
      case 'installed':
        return { type, log, meta: readMeta(input) };
      case 'dropped':
        return { type, log, buckets: readBuckets(input) };
      case 'regrouped': {
        const successors = input.list(() => ({ log: input.u32(), buckets: readBuckets(input) }));
        return { type, former, successors };
      }
      case 'causal':
        return { type, bucket, change: readCausal(input) };
      case 'unread':
        return { type, ...readUnread(input) };
      case 'view':
        return { type, view: decodeView(input.passage()) };
      case 'viewDelta':
        return { type, delta: decodeDelta(input.passage()) };
    }
  });
}

/** Decodes the view of a checkpoint. Throws StorageError. */
export function decodeStoredView(payload: Buffer): View {
  try {
    return decodeView(payload);
  } catch (error) {
    throw undecodable(error);
  }
}

/** Encodes the state of a replica for a checkpoint. */
export function encodeMeta(meta: ReplicaMeta): Buffer {
  const out = new ByteWriter();
  writeMeta(out, meta);
  return out.written();
}

/** Throws StorageError. */
export function decodeMeta(payload: Buffer): ReplicaMeta {
  return decode(payload, readMeta);
}

/** Encodes the reads that are due, for a checkpoint. */
export function encodeUnread(unread: readonly Unread[]): Buffer {
  const out = new ByteWriter();
  out.list(unread, (one) => writeUnread(out, one));
  return out.written();
}

/** Throws StorageError. */
export function decodeUnread(payload: Buffer): Unread[] {
  return decode(payload, (input) => input.list(() => readUnread(input)));
}

function decode<T>(payload: Buffer, read: (input: ByteReader) => T): T {
  const input = new ByteReader(payload);
  try {
    const value = read(input);
    if (!input.ended) throw new RangeError('a stored record has extra bytes after its last field');
    return value;
  } catch (error) {
    throw undecodable(error);
  }
}

function undecodable(cause: unknown): StorageError {
  return damaged('A stored record cannot be decoded.', cause);
}

/**
 * Writes the state as a snapshot carries it, then the fields that are never sent. The table of
 * results has a layout of its own, because each checkpoint encodes up to `DEDUP_LIMITS.results` of
 * them without yielding, and the generated code takes 2 µs for each.
 */
function writeMeta(out: ByteWriter, meta: ReplicaMeta): void {
  out.bytes(encodeReplicaMeta({ ...meta, dedup: [] }));
  writeBuckets(out, meta.buckets);
  out.number(meta.life);
  out.list(meta.dedup, (row) => writeDedupRow(out, row));
  out.boolean(meta.causal !== null);
  if (meta.causal !== null) writeCausalMeta(out, meta.causal);
  out.boolean(meta.backfill !== undefined);
  if (meta.backfill === undefined) return;
  const { cursor, received } = meta.backfill;
  out.boolean(cursor !== null);
  if (cursor !== null) out.binary(cursor);
  out.number(received.records);
  out.number(received.bytes);
}

function readMeta(input: ByteReader): ReplicaMeta {
  return {
    ...decodeReplicaMeta(input.passage()),
    buckets: readBuckets(input),
    life: input.number(),
    dedup: input.list(() => readDedupRow(input)),
    causal: input.boolean() ? readCausalMeta(input) : null,
    ...(input.boolean() && {
      backfill: {
        cursor: input.boolean() ? input.binary() : null,
        received: { records: input.number(), bytes: input.number() },
      },
    }),
  };
}

/** The optional fields of a result. `Sums` includes the numbers, and needs directory format 21. */
const More = { None: 0, Numbers: 1, Sums: 2 } as const;

function writeDedupRow(out: ByteWriter, row: DedupRow): void {
  out.binary(row.client);
  out.number(row.floor);
  out.number(row.atMs);
  out.list(row.results, ([clientSequence, result]) => {
    out.number(clientSequence);
    out.number(result.version);
    out.number(result.previous);
    out.number(result.revision);
    out.boolean(result.found);
    out.boolean(result.committed);
    out.u32(result.participants);
    out.u32(result.bucket);
    const { fingerprint = 0, deleted = 0, sum = 0, sums } = result;
    const hasNumbers = fingerprint !== 0 || deleted !== 0 || sum !== 0;
    const more = sums !== undefined ? More.Sums : hasNumbers ? More.Numbers : More.None;
    out.u8(more);
    if (more !== More.None) for (const number of [fingerprint, deleted, sum]) out.number(number);
    if (sums !== undefined) out.list(sums, (one) => out.number(one));
  });
}

function readDedupRow(input: ByteReader): DedupRow {
  return {
    client: input.binary(),
    floor: input.number(),
    atMs: input.number(),
    results: input.list(() => readResult(input)),
  };
}

function readResult(input: ByteReader): readonly [number, DedupResult] {
  const [clientSequence, version, previous] = [input.number(), input.number(), input.number()];
  const [revision, found, committed] = [input.number(), input.boolean(), input.boolean()];
  const [participants, bucket] = [input.u32(), input.u32()];
  const result = { version, previous, revision, found, committed, participants, bucket };
  const more = input.u8();
  if (more === More.None) return [clientSequence, result];
  const [fingerprint, deleted, sum] = [input.number(), input.number(), input.number()];
  const sums = more === More.Sums ? input.list(() => input.number()) : undefined;
  return [clientSequence, withOptional(result, fingerprint, deleted, sum, sums)];
}
