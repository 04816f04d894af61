import type { Buffer } from 'node:buffer';
import { accessSync } from 'node:fs';
import { crc32 } from 'node:zlib';

import { type Entry, entryBytes } from '../../core/protocol/entry.js';
import type { LogId, Sequence } from '../../core/common/ids.js';
import { ByteWriter } from '../codec/bytes.js';
import { realFiles, writeFully } from './files.js';
import type { LogFiles } from './files.js';
import { EntryIndex, type RecordPosition } from './entry-index.js';
import { LogReader } from './reader.js';
import { Preallocation } from './preallocation.js';
import { createSegment, draftSegment, openSegments, scanOlder } from './scan.js';
import type { Segment } from './scan.js';
import { FRAME_HEADER_BYTES, SEGMENT_HEADER_BYTES, frameMark } from './segment.js';
import type { LogRecord } from '../../core/protocol/outbox.js';
import { headOf, readRecord, writeRecord } from '../codec/record-codec.js';
import { remedyFor, StorageError, systemCode, toError } from '../storage-error.js';
import { sized } from '../test-sizes.js';

export interface LogSettings {
  /** Size of a segment file. At startup, the last segment is read completely. */
  readonly segmentBytes: number;
  /**
   * Bytes of the write-ahead log that are kept for the catch-up of other servers, even if this
   * server no longer needs them.
   */
  readonly retainBytes: number;
  /**
   * Most bytes of the log's file that are preallocated while the server is idle. Default: a whole
   * segment.
   */
  readonly zeroBytes?: number;
  /**
   * True to check after each write that the file has not been deleted (D2). Writes to a deleted
   * file succeed, and a store without replicas would acknowledge them.
   */
  readonly checksPath?: boolean;
}

export const DEFAULT_LOG_SETTINGS: LogSettings = {
  segmentBytes: sized('logSegment', 32 * 1024 * 1024),
  retainBytes: sized('retainedLog', 256 * 1024 * 1024),
};

export interface LogPorts {
  /**
   * Called once, when a write has failed. Nothing becomes durable afterwards; the process must
   * exit.
   */
  readonly onFatal: (error: StorageError) => void;
  /** Called for damage in a part of the log that only other servers need. It is not fatal. */
  readonly onDamage?: (error: StorageError) => void;
  readonly files?: LogFiles;
}

/**
 * Bytes per read of the log for another server's catch-up. It is large, because each read takes a
 * turn of the event loop, and reading must outpace new writes.
 */
const CATCH_UP_WINDOW_BYTES = 1024 * 1024;
const REPLAY_WINDOW_BYTES = 4 * 1024 * 1024;
/**
 * A group commit of up to this many bytes, about one or two writes, may be written synchronously.
 */
const LONE_BYTES = 1024;
/**
 * A synchronous write may block the event loop this long, ms. Longer ones make later writes use the
 * thread pool for a while.
 */
const QUICK_MS = 1;
/**
 * Penalty for a slow synchronous write: for each ms that it took beyond `QUICK_MS`, later writes
 * use the thread pool for this many ms.
 */
const POOL_FACTOR = 20;
/**
 * Total time, in ms, by which synchronous writes may exceed `QUICK_MS` before writes switch to the
 * thread pool, because even fast disks are slow at times. The allowance refills over time.
 */
const TOLERATED_MS = 20;

/**
 * The write-ahead log of a server, with group commit. One write and one flush are in progress at a
 * time, and records appended meanwhile form the next group.
 */
export class Log {
  /** Position after the last appended record. Positions count bytes since the log was created. */
  end: number;
  /**
   * Called when a group commit is durable, with its duration. `hasBlocked` is true if the write
   * blocked the event loop.
   */
  onFlush: (ms: number, hasBlocked: boolean) => void = () => undefined;
  /** True if the disk is short of space, so only records that this server needs are kept. */
  private isShort = false;
  private durableEnd: number;
  private gathering = new ByteWriter(64 * 1024);
  private writing = new ByteWriter(64 * 1024);
  /** Callbacks that wait for the next group commit, and for the one that is being written. */
  private nextCallbacks: (() => void)[] = [];
  private callbacks: (() => void)[] = [];
  private notifying = false;
  /** True if a group commit is being written, or is scheduled. */
  private busy = false;
  /** Callbacks that run when all appended records are written, or when writing has failed. */
  private onIdle: (() => void)[] = [];
  private failed = false;
  /** Until this time, monotonic ms, no write is synchronous, because the disk was slow recently. */
  private poolUntilMs = 0;
  /** Number of group commits whose write has started. */
  private groupsTaken = 0;
  /** Number of entries and other records that wait for the next group commit. */
  private writes = 0;
  private readonly preallocation: Preallocation;
  /**
   * Resolves when the records before `indexedFrom`, which startup did not read, are indexed. Null
   * until another server needs them to catch up.
   */
  private older: Promise<void> | null = null;

  private constructor(
    directory: string,
    private readonly settings: LogSettings,
    private readonly ports: LogPorts,
    private readonly files: LogFiles,
    private readonly segments: Segment[],
    readonly index: EntryIndex,
    /** Records before this position are not indexed yet. */
    private readonly indexedFrom: number,
  ) {
    this.end = this.last.end;
    this.durableEnd = this.end;
    this.preallocation = new Preallocation(files, directory, settings, this.last);
  }

  /**
   * Opens the log, and cuts off a last write that a crash left incomplete. Throws StorageError.
   * Only the records from position `from` on, which this server must replay, are indexed now. Older
   * ones are indexed when another server first needs them.
   */
  static async open(
    directory: string,
    settings: LogSettings,
    ports: LogPorts,
    from = 0,
  ): Promise<Log> {
    const files = ports.files ?? realFiles;
    await files.makeDirectory(directory);
    const index = new EntryIndex();
    const segments = await openSegments(files, directory, index, from);
    if (segments.length === 0) {
      const draft = await draftSegment(files, directory, 1, settings.segmentBytes);
      segments.push(await createSegment(files, directory, null, draft));
    }
    return new Log(directory, settings, ports, files, segments, index, from);
  }

  /** Every record before this position is durable. */
  get flushedEnd(): number {
    return this.durableEnd;
  }

  /** Position of the oldest record that is retained. */
  get start(): number {
    return this.segments[0]?.base ?? this.end;
  }

  /** Adds the record to the next group commit. */
  append(record: LogRecord): void {
    if (this.failed) return;
    const out = this.gathering;
    const back = out.at;
    const at = out.skip(FRAME_HEADER_BYTES);
    writeRecord(out, record);
    const length = out.at - at - FRAME_HEADER_BYTES;
    const mark = frameMark(this.last.salt, this.end, length, back);
    out.patchU32(at, length);
    out.patchU32(at + 4, back);
    out.patchU32(at + 8, mark);
    const payload = out.buffer.subarray(at + FRAME_HEADER_BYTES, out.at);
    out.patchU32(at + 12, crc32(payload, mark));
    if (record.type === 'entries') {
      const { first, last } = record.run;
      this.index.noteEntries(record.log, first, last, this.end);
    } else this.index.note(headOf(record), this.end);
    this.writes += writesIn(record);
    this.end += out.at - at;
    this.schedule();
  }

  /**
   * Number of the group commit that makes everything appended so far durable; 0 if it already is.
   */
  get pendingGroup(): number {
    if (this.gathering.at > 0) return this.groupsTaken + 1;
    return this.durableEnd < this.end ? this.groupsTaken : 0;
  }

  /**
   * Calls back when everything appended so far is durable, or before returning if it already is.
   * Callbacks run in the order of the calls, and never after a failure.
   */
  whenDurable(callback: () => void): void {
    if (this.failed) return;
    if (this.gathering.at > 0) this.nextCallbacks.push(callback);
    else if (this.durableEnd < this.end || this.notifying) this.callbacks.push(callback);
    else callback();
  }

  /**
   * Reads the durable entries of a replicated log, starting at sequence number `from`, up to about
   * `limitBytes` but at least one entry. Returns [] if none is durable yet, and null if they were
   * already deleted. `isFormer`: true if that replicated log has been dropped, split or merged.
   */
  async readEntries(
    log: LogId,
    from: Sequence,
    limitBytes: number,
    isFormer = false,
  ): Promise<Entry[] | null> {
    const { index } = this;
    const find = (): readonly RecordPosition[] | null =>
      isFormer ? index.formerPlacesFrom(log, from) : index.placesFrom(log, from);
    let places = find();
    if (places === null && this.start < this.indexedFrom) {
      await (this.older ??= this.readOlder());
      places = find();
    }
    if (places === null) return null;
    const reader = this.reader(Math.min(CATCH_UP_WINDOW_BYTES, Math.max(limitBytes, 4096)));
    const entries: Entry[] = [];
    // Takes the durable end once, because it advances while the reads below are awaited.
    const { durableEnd } = this;
    let bytes = 0;
    for (const { position, first, last } of places) {
      if (bytes >= limitBytes || position >= durableEnd) break;
      const payload = reader.inWindow(position) ?? (await this.retained(reader, position));
      if (payload === null) return null;
      const record = readRecord(payload);
      if (record.type !== 'entries') continue;
      const { run } = record;
      for (const entry of run.entries.slice(first - run.first, last - run.first + 1)) {
        if (bytes >= limitBytes) break;
        entries.push(entry);
        bytes += entryBytes(entry);
      }
    }
    return entries;
  }

  /**
   * Calls `visitor` with every durable record from `from` on, in order. If it returns a promise,
   * the next call waits for it.
   */
  async visit(
    from: number,
    visitor: (position: number, record: LogRecord) => Promise<void> | undefined,
  ): Promise<void> {
    const reader = this.reader(REPLAY_WINDOW_BYTES);
    for (let position = from; position < this.durableEnd;) {
      const payload = reader.inWindow(position) ?? (await reader.payload(position));
      if (payload === null)
        throw new StorageError('FAILED', 'the write-ahead log was truncated while it was read');
      const wait = visitor(position, readRecord(payload));
      position += FRAME_HEADER_BYTES + payload.length;
      if (wait !== undefined) await wait;
    }
  }

  async recordAt(position: number): Promise<LogRecord> {
    const payload = await this.reader(4096).payload(position);
    if (payload === null)
      throw new StorageError('FAILED', 'the write-ahead log was truncated while it was read');
    return readRecord(payload);
  }

  /**
   * Sets whether the disk is short of space. If it is, no records are retained for other servers.
   */
  save(isShort: boolean): void {
    this.isShort = isShort;
    this.preallocation.save(isShort);
  }

  /**
   * Deletes the segments that end before `position`. Unless the disk is short of space, keeps the
   * newest `retainBytes` or `wantedBytes` of the log, whichever is more.
   */
  async truncateBefore(position: number, wantedBytes = 0): Promise<void> {
    const retained = this.isShort ? 0 : Math.max(wantedBytes, this.settings.retainBytes);
    const limit = Math.min(position, this.end - retained);
    for (;;) {
      const [oldest, next] = this.segments;
      if (oldest === undefined || next === undefined || next.base > limit) return;
      this.segments.shift();
      this.index.forgetBefore(next.base);
      if (next.base >= this.indexedFrom) this.index.forgetEnded();
      await this.files.remove(oldest.path);
      await oldest.file.close();
    }
  }

  /** Deletes all records. Positions continue. No write may be in progress. */
  async discard(): Promise<void> {
    if (this.last.base < this.end) this.segments.push(await this.preallocation.nextSegment(0));
    this.save(true);
    await this.truncateBefore(this.end);
  }

  /** Makes everything appended durable, then closes the files. */
  async close(): Promise<void> {
    if (this.busy) await new Promise<void>((resolve) => this.onIdle.push(resolve));
    await this.preallocation.close();
    for (const segment of this.segments) await segment.file.close();
  }

  private get last(): Segment {
    const last = this.segments.at(-1);
    if (last === undefined)
      throw new StorageError('FAILED', 'the write-ahead log has no segment file');
    return last;
  }

  private reader(windowBytes: number): LogReader {
    const segmentAt = (position: number): Segment | undefined =>
      this.segments.findLast((segment) => segment.base <= position);
    return new LogReader(segmentAt, windowBytes);
  }

  /**
   * Reads a record for another server's catch-up. Returns null if it is damaged, as if it were no
   * longer retained.
   */
  private async retained(reader: LogReader, position: number): Promise<Buffer | null> {
    try {
      return await reader.payload(position);
    } catch (error) {
      if (!(error instanceof StorageError)) throw error;
      this.ports.onDamage?.(error);
      return null;
    }
  }

  private async readOlder(): Promise<void> {
    const { onDamage = () => undefined } = this.ports;
    const older = await scanOlder(this.segments, this.indexedFrom, onDamage);
    older.forgetBefore(this.start);
    this.index.adopt(older);
  }

  /** Schedules the next group commit for the end of the next turn of the event loop. */
  private schedule(): void {
    if (this.busy) return;
    this.busy = true;
    setImmediate(() => setImmediate(() => void this.writeGroup()));
  }

  private async writeGroup(): Promise<void> {
    [this.gathering, this.writing] = [this.writing, this.gathering];
    this.callbacks = this.nextCallbacks;
    this.nextCallbacks = [];
    this.groupsTaken += 1;
    const groupEnd = this.end;
    const group = this.writing.written();
    const { preallocation, writes } = this;
    this.writes = 0;
    let offset = SEGMENT_HEADER_BYTES + this.last.end - this.last.base;
    const beganMs = performance.now();
    let hasBlocked = false;
    try {
      if (offset + group.length > preallocation.touched) await preallocation.take();
      if (offset + group.length > this.last.capacity) {
        this.segments.push(await preallocation.nextSegment(group.length));
        offset = SEGMENT_HEADER_BYTES;
      }
      hasBlocked = this.writeLone(group, offset);
      if (!hasBlocked) await writeFully(this.last.file, group, offset);
      if (this.settings.checksPath === true) accessSync(this.last.path);
    } catch (error) {
      this.fail(toError(error));
      return;
    }
    this.onFlush(performance.now() - beganMs, hasBlocked);
    this.finish(groupEnd, writes);
  }

  /**
   * Writes a small group commit synchronously, because using the thread pool would about double its
   * latency. Returns false if the caller must write it: the group is large, or the disk was slow
   * recently.
   */
  private writeLone(group: Buffer, offset: number): boolean {
    const { file } = this.last;
    const beganMs = performance.now();
    if (group.length > LONE_BYTES || beganMs < this.poolUntilMs) return false;
    if (file.writeNow?.(group, 0, group.length, offset) !== group.length) return false;
    const excessMs = Math.max(0, performance.now() - beganMs - QUICK_MS);
    const fromMs = Math.max(this.poolUntilMs, beganMs - TOLERATED_MS * POOL_FACTOR);
    this.poolUntilMs = fromMs + excessMs * POOL_FACTOR;
    return true;
  }

  private finish(groupEnd: number, writes: number): void {
    const bytes = groupEnd - this.last.end;
    this.last.end = groupEnd;
    this.durableEnd = groupEnd;
    this.writing.at = 0;
    this.notify();
    this.busy = false;
    if (!this.failed) this.preallocation.onWritten(bytes, writes);
    if (this.gathering.at > 0) this.schedule();
    else this.wakeIdle();
  }

  private wakeIdle(): void {
    for (const wake of this.onIdle.splice(0)) wake();
  }

  private notify(): void {
    this.notifying = true;
    // A callback that another callback adds joins the end of the list, so this loop reaches it.
    for (const callback of this.callbacks) callback();
    this.callbacks = [];
    this.notifying = false;
  }

  /** Stops the log for good. A failed flush is not retried, because a retry may falsely succeed. */
  private fail(cause: Error): void {
    if (this.failed) return;
    this.failed = true;
    this.busy = false;
    this.wakeIdle();
    this.callbacks = [];
    this.nextCallbacks = [];
    const outcome =
      systemCode(cause) === 'ENOENT'
        ? 'Files were removed while they were in use. Stop a store before you remove its files.'
        : `All acknowledged writes are kept. ${remedyFor(cause)}`;
    const message = `Writing ${this.last.path} failed: ${cause.message}. ${outcome}`;
    this.ports.onFatal(new StorageError('FAILED', message, { cause }));
  }
}

function writesIn(record: LogRecord): number {
  if (record.type === 'entries') return record.run.length;
  if (record.type !== 'causal') return 1;
  return Math.max(1, record.change.records.length + record.change.gone.length);
}
