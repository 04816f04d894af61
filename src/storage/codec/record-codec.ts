import type { Buffer } from 'node:buffer';

import {
  Entry,
  EntryKind,
  type EntryWrite,
  type TransactionBody,
} from '../../core/protocol/entry.js';
import { MOST_BUCKETS } from '../../core/common/limits.js';
import type { BucketId, LogId, Sequence } from '../../core/common/ids.js';
import type { ReplicaMeta, DedupResult, DedupRow, Origin } from '../../core/protocol/messages.js';
import type { LogRecord } from '../../core/protocol/outbox.js';
import type { PlaceId } from '../../core/protocol/server-context.js';
import type { Namespace } from '../../core/view/namespace.js';
import type { View, ViewDelta } from '../../core/view/view.js';
import { EntryRun } from '../../core/protocol/entry-run.js';
import { WireError } from '../../wire/binary.js';
import { encodedRun, readEntries } from '../../wire/entry-codec.js';
import { ByteReader, ByteWriter } from './bytes.js';
import { StorageError } from '../storage-error.js';
import { readCausal, readCausalMeta, writeCausal, writeCausalMeta } from './causal-codec.js';
import { readFormerView } from './former-view.js';
import { decodeDelta, decodeView, encodeDelta, encodeView } from '../../wire/convert-view.js';

/**
 * First byte of every record. A change of the layout below needs a new number, and so does an entry
 * that earlier builds would skip. 2: may contain a commit. 3: a record has a run of entries, as
 * messages have them; before, it had one. 4: logs that buckets share, and rows. 5: the horizon of a
 * causal half, and whether it is whole. 6: buckets are grouped into logs; views as messages have
 * them. 7: logs know from which ones they went on. 8: the history of ordered namespaces is in
 * blocks.
 */
const FORMAT = 8;
/** Last number of a result: the bucket in the high half, the participants in the low. */
const BUCKET_UNIT = 2 ** 16;
const RUNS = 3;
const GROUPED = 6;
const WITH_ORIGINS = 7;
const IN_BLOCKS = 8;
const OLDEST_FORMAT = 1;
const KINDS: ReadonlySet<number> = new Set(Object.values(EntryKind));

const TYPES = [
  '',
  'entries',
  'cut',
  'installed',
  'dropped',
  'view',
  'viewDelta',
  'causal',
  'regrouped',
  // Copies of rows, which earlier builds wrote. They are skipped.
  'rows',
] as const satisfies readonly ('' | 'rows' | LogRecord['type'])[];

/** Fields of a record for the log's index; cheap to read. Fields that do not apply are 0. */
export interface RecordHead {
  readonly type: LogRecord['type'] | 'rows';
  /** The log, or the bucket of a causal change. */
  readonly of: PlaceId;
  /**
   * Sequence of the first entry, a cut, or an installed bucket's meta; epoch of a view or delta.
   */
  readonly sequence: Sequence;
  /** Sequence of the last entry; for other records equal to `sequence`. */
  readonly last: Sequence;
  /** Logs that ended with this record. */
  readonly former: readonly LogId[];
}

const NONE: readonly LogId[] = [];
const NOTHING = new Uint8Array(0);

/** Layout: format, type, log or bucket (u32), sequence (8 bytes), then what the type adds. */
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
    case 'cut':
      break;
  }
}

function writeBuckets(out: ByteWriter, buckets: readonly BucketId[]): void {
  out.list(buckets, (bucket) => out.u32(bucket));
}

function readBuckets(input: ByteReader): BucketId[] {
  return input.list(() => input.u32());
}

function writeHead(out: ByteWriter, type: number, of: PlaceId, sequence: Sequence): void {
  out.u8(FORMAT);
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
      return headWith('cut', record.log, record.sequence);
    case 'installed':
      return headWith('installed', record.log, record.meta.sequence);
    case 'dropped':
      return headWith('dropped', record.log, 0);
    case 'regrouped':
      return headWith('regrouped', 0, 0, record.former);
    case 'causal':
      return headWith(record.type, record.bucket, 0);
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

/** Decodes the head of a record. Throws StorageError for another format. */
export function readHead(payload: Buffer): RecordHead {
  return readHeadOf(new ByteReader(payload));
}

/**
 * Decodes a record; null if it has no meaning any more. Throws StorageError if `writeRecord` did
 * not write it.
 */
export function readRecord(payload: Buffer): LogRecord | null {
  const format = payload[0] ?? 0;
  return decode(payload, (input) => {
    const { type, of, sequence, former } = readHeadOf(input);
    const [log, bucket]: [number, number] = [of, of];
    if (format < GROUPED && (type === 'view' || type === 'viewDelta')) {
      input.skipRest();
      return { type: 'viewDelta', delta: formerDelta(sequence) };
    }
    if (format < GROUPED && !UNCHANGED.has(type)) throw notStopped();
    switch (type) {
      case 'entries': {
        const commitPoint = input.number();
        const isOne = format < RUNS;
        const entries = isOne ? [readEntry(input)] : entriesOf(input.passage());
        return { type, log, run: EntryRun.of(entries), commitPoint };
      }
      case 'cut':
        return { type, log, sequence };
      case 'installed':
        return { type, log, meta: readMeta(input, format) };
      case 'dropped':
        return { type, log, buckets: readBuckets(input) };
      case 'regrouped': {
        const successors = input.list(() => ({ log: input.u32(), buckets: readBuckets(input) }));
        return { type, former, successors };
      }
      case 'rows':
        input.skipRest();
        return null;
      case 'causal':
        return { type, bucket, change: readCausal(input, format) };
      case 'view':
        return { type, view: readView(input, format) };
      case 'viewDelta': {
        const delta = decodeDelta(input.passage());
        checkNamespaces(delta.namespaces?.values() ?? [], format);
        return { type, delta };
      }
    }
  });
}

/** Encodes the view of a checkpoint. */
export function encodeStoredView(view: View): Buffer {
  const out = new ByteWriter();
  out.u8(FORMAT);
  out.bytes(encodeView(view));
  return out.written();
}

/** Decodes the view of a checkpoint, also of earlier builds. */
export function decodeStoredView(payload: Buffer): View {
  return decode(payload, (input) => {
    const format = input.u8();
    checkFormat(format);
    if (format < GROUPED) return readFormerView(input);
    return readView(input, format);
  });
}

function readView(input: ByteReader, format: number): View {
  const view = decodeView(input.passage());
  checkNamespaces(view.namespaces.values(), format);
  return view;
}

/** Throws StorageError if there are ordered namespaces in a form that is not read any more. */
function checkNamespaces(namespaces: Iterable<Namespace>, format: number): void {
  if (format >= IN_BLOCKS) return;
  const all = Array.from(namespaces);
  const ordered = all.filter(({ history, deleted }) => history !== undefined && !deleted);
  if (ordered.length === 0) return;
  const names = ordered.map(({ name }) => name).join(', ');
  throw new StorageError(
    'UNKNOWN_FORMAT',
    `An earlier kvs wrote the ordered namespaces of this data directory (${names}), and this one ` +
      'cannot read them. Nothing was changed. Start all servers with that kvs, and run ' +
      '`kvs-client backup FILE`. Then start a new cluster with this kvs, and run ' +
      '`kvs-client restore FILE`.',
  );
}

/** Stands for a view that an earlier build logged. It follows no other view. */
function formerDelta(toEpoch: number): ViewDelta {
  const same = { parameters: null, members: [], rows: [], change: null };
  const lists = { namespaces: null, users: null };
  return { clusterId: '', fromEpoch: -1, toEpoch, ...same, ...lists, reason: '', atMs: 0 };
}

/**
 * Throws StorageError if the record is a view of an earlier build that is needed, because the
 * checkpoint has an older one.
 */
export function checkFormerView(record: LogRecord, checkpoint: View | null): void {
  if (record.type !== 'viewDelta' || record.delta.fromEpoch >= 0) return;
  if (record.delta.toEpoch > (checkpoint?.epoch ?? 0)) throw notStopped();
}

/** Records whose layout is the same in all formats from 3 on. */
const UNCHANGED: ReadonlySet<string> = new Set(['entries', 'cut', 'causal', 'rows']);

function notStopped(): StorageError {
  return new StorageError(
    'UNKNOWN_FORMAT',
    'The data directory is of an earlier kvs that was not stopped in order. Nothing was changed. ' +
      'Start that kvs once, stop it with SIGTERM, then start this one.',
  );
}

/** Encodes a bucket's meta as the engine stores it. */
export function encodeMeta(meta: ReplicaMeta): Buffer {
  const out = new ByteWriter();
  out.u8(FORMAT);
  writeMeta(out, meta);
  return out.written();
}

export function decodeMeta(payload: Buffer): ReplicaMeta {
  return decode(payload, (input) => {
    const format = input.u8();
    checkFormat(format);
    return readMeta(input, format);
  });
}

function decode<T>(payload: Buffer, read: (input: ByteReader) => T): T {
  const input = new ByteReader(payload);
  try {
    const value = read(input);
    if (!input.ended) throw new RangeError('bytes are left over');
    return value;
  } catch (error) {
    if (error instanceof StorageError) throw error;
    throw new StorageError('DAMAGED', 'A stored record cannot be decoded.', { cause: error });
  }
}

function readHeadOf(input: ByteReader): RecordHead {
  const format = input.u8();
  checkFormat(format);
  const number = input.u8();
  const type = TYPES[number];
  if (type === undefined || type === '') {
    throw new StorageError('UNKNOWN_FORMAT', `A stored record is of unknown type ${number}.`);
  }
  const [of, sequence] = [input.u32(), input.number()];
  const last = type === 'entries' && format >= RUNS ? input.number() : sequence;
  return { type, of, sequence, last, former: type === 'regrouped' ? formerIn() : NONE };

  /** In earlier formats, one log was divided. */
  function formerIn(): LogId[] {
    return format < GROUPED ? [Number(of)] : input.list(() => input.u32());
  }
}

/** The checksum was right, so an unreadable run was written by a later version of kvs. */
function entriesOf(bytes: Buffer): readonly Entry[] {
  try {
    const entries = readEntries(bytes);
    if (entries !== null && entries.length > 0) return entries;
  } catch (error) {
    if (!(error instanceof WireError)) throw error;
  }
  throw new StorageError(
    'UNKNOWN_FORMAT',
    'A stored entry is of a kind that this kvs does not know. Nothing was changed. ' +
      'Start the kvs that wrote it.',
  );
}

function checkFormat(format: number): void {
  if (format >= OLDEST_FORMAT && format <= FORMAT) return;
  throw new StorageError(
    'UNKNOWN_FORMAT',
    `A stored record has format ${format}; this kvs reads ${OLDEST_FORMAT} to ${FORMAT}. ` +
      'Nothing was changed. Start the kvs that wrote it.',
  );
}

/** Entries as messages have them. */
function writeEntries(out: ByteWriter, entries: readonly Entry[]): void {
  out.bytes(entries.length === 0 ? NOTHING : encodedRun(EntryRun.of(entries)));
}

function readAll(input: ByteReader, format: number): readonly Entry[] {
  if (format < GROUPED) return input.list(() => readEntry(input));
  const bytes = input.passage();
  return bytes.length === 0 ? [] : entriesOf(bytes);
}

/** Reads an entry as earlier builds stored it. */
function readEntry(input: ByteReader): Entry {
  const kind = input.u8();
  if (!KINDS.has(kind)) {
    throw new StorageError('UNKNOWN_FORMAT', `A stored entry is of unknown kind ${kind}.`);
  }
  const entry = Entry.draft(kind as EntryKind, input.number(), input.number());
  entry.version = input.number();
  entry.previous = input.number();
  entry.atMs = input.number();
  entry.client = input.binary();
  entry.clientSequence = input.number();
  entry.resolvedBelow = input.number();
  entry.key = input.binary();
  entry.value = input.optionalBytes();
  entry.transaction = input.boolean() ? readTransaction(input) : null;
  return entry;
}

function readTransaction(input: ByteReader): TransactionBody {
  // Earlier builds named the log here. Number `MOST_BUCKETS` was shared, also by bucket 0.
  const readBucket = (): BucketId => input.u32() % MOST_BUCKETS;
  return {
    coordinatorBucket: readBucket(),
    participants: input.list(readBucket),
    writes: input.list((): EntryWrite => ({ key: input.binary(), value: input.optionalBytes() })),
    commit: input.boolean(),
    detail: input.text(),
  };
}

function writeMeta(out: ByteWriter, meta: ReplicaMeta): void {
  writeBuckets(out, meta.buckets);
  out.number(meta.sequence);
  out.number(meta.ballot);
  out.number(meta.version);
  out.number(meta.clockMs);
  out.number(meta.life);
  out.list(meta.dedup, (row) => writeDedupRow(out, row));
  writeEntries(out, meta.intents);
  writeEntries(out, meta.decisions);
  out.list(meta.causal === null ? [] : [meta.causal], (causal) => writeCausalMeta(out, causal));
  out.list(meta.origins, ({ log, first, last, buckets }) => {
    out.u32(log);
    out.number(first);
    out.number(last);
    writeBuckets(out, buckets);
  });
}

function readMeta(input: ByteReader, format: number): ReplicaMeta {
  return {
    // Earlier builds had none: see `Storage`.
    buckets: format < GROUPED ? [] : readBuckets(input),
    sequence: input.number(),
    ballot: input.number(),
    version: input.number(),
    clockMs: input.number(),
    life: input.number(),
    dedup: input.list(() => readDedupRow(input)),
    intents: readAll(input, format),
    decisions: readAll(input, format),
    causal: input.list(() => readCausalMeta(input, format))[0] ?? null,
    origins: format < WITH_ORIGINS ? [] : input.list(() => readOrigin(input)),
  };
}

function readOrigin(input: ByteReader): Origin {
  const [log, first, last] = [input.u32(), input.number(), input.number()];
  return { log, first, last, buckets: readBuckets(input) };
}

function writeDedupRow(out: ByteWriter, row: DedupRow): void {
  out.binary(row.client);
  out.number(row.floor);
  out.number(row.atMs);
  out.list(row.results, ([clientSequence, result]) => {
    out.number(clientSequence);
    out.number(result.version);
    out.number(result.previous);
    out.boolean(result.found);
    out.boolean(result.committed);
    // Before logs were shared, the high half was 0.
    out.u32(result.participants + result.bucket * BUCKET_UNIT);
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
  const [found, committed, last] = [input.boolean(), input.boolean(), input.u32()];
  const bucket = Math.floor(last / BUCKET_UNIT);
  const participants = last % BUCKET_UNIT;
  return [clientSequence, { version, previous, found, committed, participants, bucket }];
}
