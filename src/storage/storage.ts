import { join } from 'node:path';

import type { Entry } from '../core/protocol/entry.js';
import type { BucketId, LogId, Sequence } from '../core/common/ids.js';
import { type DiskUse, isTight } from '../core/protocol/disk-use.js';
import type { ReplicaMeta } from '../core/protocol/messages.js';
import { STEPS_PROTOCOL } from '../core/common/operation.js';
import { type LogRecord, storesSteps, type Unread } from '../core/protocol/outbox.js';
import type { PlaceId } from '../core/protocol/server-context.js';
import { type Replacement, replacementsIn } from '../core/server/log-replay.js';
import { learnersOf, protocolOf, type View } from '../core/view/view.js';
import { DataDirectory, ENGINE, LOG } from './data-directory.js';
import type { DirectoryIdentity } from './data-directory.js';
import { freeBytesAt } from './disk-space.js';
import { BatchMark } from './engine/batch-mark.js';
import { DEFAULT_ENGINE_SETTINGS, Engine } from './engine/engine.js';
import type { EngineSettings } from './engine/engine.js';
import { CHECKPOINT_ROWS, loggedRows, SMALL_BYTES } from './engine/restart-reads.js';
import { TableScrub } from './engine/table-scrub.js';
import type { LogFiles } from './log/files.js';
import { DEFAULT_LOG_SETTINGS, Log } from './log/log.js';
import type { LogSettings } from './log/log.js';
import { Reclaimer } from './reclaimer.js';
import { releaseReserve, Reserve, shrinkReserve } from './reserve.js';
import { damaged, remedyFor, StorageError, toError, typed } from './storage-error.js';
import { sized } from './test-sizes.js';

export interface StorageSettings {
  readonly log: LogSettings;
  readonly engine: EngineSettings;
  /** True if the process is a server and no test, so compactions may get a lower priority. */
  readonly ownsProcess?: boolean;
  /** True if damaged tables are used as they are, although reads may then return older values. */
  readonly trustsTables?: boolean;
  /** A start verifies the tables if they have at most this size. Default: `SMALL_BYTES`. */
  readonly verifiedBytes?: number;
  /** Determines the size of the `Reserve`. Default: there is none. */
  readonly minFreeBytes?: number;
  /** Names the running kernel, among whose devices the file system is: see `DiskUse`. */
  readonly machine?: string;
  /** Default: `CHECKPOINT_BYTES`. */
  readonly checkpointBytes?: number;
}

export const DEFAULT_STORAGE_SETTINGS: StorageSettings = {
  log: DEFAULT_LOG_SETTINGS,
  engine: DEFAULT_ENGINE_SETTINGS,
};

export interface StoragePorts {
  /** Called once when the disk failed. The process must exit. */
  readonly onFatal: (error: StorageError) => void;
  /** Called for damage after which the server continues. */
  readonly onDamage?: (error: StorageError) => void;
  readonly files?: LogFiles;
}

/**
 * A checkpoint is due when the log and its rows have grown by `CHECKPOINT_BYTES` together, and the
 * log by `CHECKPOINT_SHARE` times the size of the last checkpoint. Each writes all new rows to the
 * engine, so rare checkpoints give keys more time to be overwritten. A restart replays the log
 * since the last one. Restart times are in docs/decisions/0015.
 */
const CHECKPOINT_BYTES = sized('checkpoint', 20 * 1024 * 1024);
const CHECKPOINT_SHARE = 4;

/** Large values count this part, because a replay looks up fewer rows for each byte. */
const LARGE_SHARE = 1 / 2;

/**
 * Writes are delayed while a checkpoint is under way, and a restart would replay more log than
 * this. Each further `step` of it halves their rate.
 */
const LONG_REPLAY = { bytes: sized('longReplay', 36 * 1024 * 1024), step: 1 / 16 } as const;

/**
 * A learner that the log does not reach compares all records. That costs more than a replay of this
 * share of their size. The bound is for the index of the log, which is in memory.
 */
const FOR_LEARNERS = { share: 1 / 2, mostBytes: 2 * 2 ** 30 } as const;

/** With this free space, the engine is not asked for its tables, because that takes its mutex. */
const AMPLE_BYTES = 8 * 2 ** 30;

/** Rows take up to this multiple of their size in files, with indexes and checksums. */
const FORMAT_FACTOR = 17 / 16;

/** The replay waits for the engine when this number of bytes is in memory. */
const REPLAY_OVERLAY_BYTES = sized('replay', 32 * 1024 * 1024);

/** Returns the defaults, with the sizes of files and buffers multiplied by `scale`. */
export function scaledSettings(scale: number): StorageSettings {
  const { log, engine } = DEFAULT_STORAGE_SETTINGS;
  return {
    log: { ...log, segmentBytes: scale * log.segmentBytes, retainBytes: scale * log.retainBytes },
    engine: {
      ...engine,
      writeBufferBytes: scale * engine.writeBufferBytes,
      valueFileBytes: scale * engine.valueFileBytes,
    },
    checkpointBytes: scale * CHECKPOINT_BYTES,
  };
}

/** A table has failed its checksums. Unlike an error of a read, that does not pass. */
export class DamagedTable extends StorageError {
  constructor(
    { message }: StorageError,
    readonly identity: DirectoryIdentity,
  ) {
    super('DAMAGED', message);
  }
}

/** Opens the storage of a server. Throws StorageError, UnknownFormat or IncompatibleBuild. */
export async function openStorage(
  path: string,
  settings: StorageSettings,
  ports: StoragePorts,
): Promise<Storage> {
  let failed = false;
  const onFatal = (error: StorageError): void => {
    if (!failed) ports.onFatal(error);
    failed = true;
  };
  const opened: { close(): Promise<void> }[] = [];
  try {
    const { minFreeBytes = 0, trustsTables = false, verifiedBytes = SMALL_BYTES } = settings;
    await releaseReserve(path, minFreeBytes);
    const directory = await DataDirectory.open(path, settings.ownsProcess);
    opened.push(directory);
    const mark = await BatchMark.open(join(path, ENGINE));
    opened.push(mark);
    const scrub = new TableScrub(join(path, ENGINE), mark, { ...ports, onFatal });
    try {
      // A salvage must note all damage first, because its compactions give that valid checksums.
      await scrub.checkAll(trustsTables ? Infinity : verifiedBytes);
    } catch (error) {
      if (!trustsTables) {
        throw error instanceof StorageError ? new DamagedTable(error, directory.identity) : error;
      }
    }
    const engineSettings = { ...settings.engine, trustsTables };
    const store = await Engine.open(join(path, ENGINE), engineSettings, { onFatal, mark });
    opened.push(store);
    const replayFrom = store.saved.loadReplayFrom();
    // Zeros are written faster than the disk is measured, and must not make it full.
    const logSettings = { ...settings.log, ...(minFreeBytes > 0 && { zeroBytes: minFreeBytes }) };
    const log = await Log.open(join(path, LOG), logSettings, { ...ports, onFatal }, replayFrom);
    opened.push(log);
    checkSpan(path, log, replayFrom, store.saved.loadLogEnd());
    store.follow(() => log.flushedEnd);
    if (store.recordBytes === 0 && !store.saved.isKnown) await checkNew(path, log);
    await store.saved.makeKnown();
    const view = store.saved.loadView();
    const metas = await store.saved.loadMetas();
    const freeBytes = await freeBytesAt(path);
    // The replay also writes the rows again that the engine got after the last checkpoint.
    await shrinkReserve(path, store.growthBytes(log.end - replayFrom) - freeBytes);
    const { pauseAfter } = store.housekeeping;
    const uses = (): number => store.housekeeping.uses + store.layeredBytes;
    if (!trustsTables) scrub.start(() => store.tables(), uses, pauseAfter);
    const guards = { mark, scrub, reserve: new Reserve(path, minFreeBytes, settings.machine) };
    const storage = new Storage(
      directory,
      guards,
      log,
      store,
      metas,
      view,
      settings.checkpointBytes,
    );
    // Before the first write, because the zeros ahead of the log would take the last space.
    if (freeBytes < minFreeBytes) storage.isShort = true;
    return storage;
  } catch (error) {
    for (const part of opened.toReversed()) await part.close().catch(() => undefined);
    throw typed(error, path);
  }
}

/** Checks that the log has everything that the engine may lack, and is as new as the engine. */
function checkSpan(path: string, log: Log, replayFrom: number, logEnd: number): void {
  if (replayFrom >= log.start && logEnd <= log.end) return;
  throw damaged(
    `In ${path}, log files are missing: the write-ahead log has bytes ${log.start} to ` +
      `${log.end}, but the storage engine needs ${replayFrom} to ${logEnd}. Nothing was changed.`,
  );
}

/**
 * Checks that the log can fill a new engine. It cannot if the server holds buckets that came as
 * snapshots, because their records were only in the former engine.
 */
async function checkNew(path: string, log: Log): Promise<void> {
  const snapshots = new Set<BucketId>();
  await log.visit(log.start, (_position, record) => {
    if (record.type === 'installed') for (const one of record.meta.buckets) snapshots.add(one);
    else if (record.type === 'dropped') for (const one of record.buckets) snapshots.delete(one);
    return undefined;
  });
  if (snapshots.size === 0) return;
  throw damaged(
    `The storage engine in ${path} is missing, and its records cannot all be rebuilt from the ` +
      'write-ahead log. Nothing was changed.',
  );
}

/** The durable storage of one server. The log is the database; the engine lags behind it. */
export class Storage {
  /** Position at which a replay after a crash starts. */
  private replayFrom: number;
  /** Log → last entry that the checkpoint includes. */
  private readonly applied = new Map<PlaceId, Sequence>();
  private checkpointedEnd: number;
  /** `Engine.layeredBytes` at the last checkpoint. */
  private checkpointedRows = 0;
  /** `Engine.layeredLargeBytes` at the last checkpoint. */
  private checkpointedLarge = 0;
  /** `Engine.layeredRows` at the last checkpoint. */
  private checkpointedCount = 0;
  /** End of the log, and the two sizes of rows, at the last complete checkpoint. */
  private durable: { readonly end: number; readonly rows: number; readonly large: number };
  private lastCheckpointBytes = 0;
  private saves = false;
  private readonly reclaimer: Reclaimer;

  constructor(
    readonly directory: DataDirectory,
    private readonly guards: { mark: BatchMark; scrub: TableScrub; reserve: Reserve },
    private readonly log: Log,
    readonly store: Engine,
    /** As of the last checkpoint. */
    readonly metas: ReadonlyMap<PlaceId, ReplicaMeta>,
    /** As of the last checkpoint. */
    readonly view: View | null,
    private readonly checkpointBytes = CHECKPOINT_BYTES,
  ) {
    this.replayFrom = store.saved.loadReplayFrom();
    this.checkpointedEnd = this.replayFrom;
    this.durable = { end: this.replayFrom, rows: 0, large: 0 };
    for (const [bucket, meta] of metas) this.applied.set(bucket, meta.sequence);
    this.reclaimer = new Reclaimer(store, join(directory.path, LOG), guards.reserve);
    this.reclaimer.start();
  }

  /** The space of the data directory, measured every few seconds; null at first. */
  get use(): DiskUse | null {
    return this.reclaimer.use;
  }

  get identity(): DirectoryIdentity {
    return this.directory.identity;
  }

  /** See `DataDirectory.hasGoneBack`. */
  get hasGoneBack(): boolean {
    return this.directory.hasGoneBack;
  }

  join(clusterId: string, ordinal: number): Promise<void> {
    return this.directory.join(clusterId, ordinal);
  }

  /** Returns where logs begin again in what the checkpoint may lack. Call it before `replay`. */
  async replacements(): Promise<Replacement[]> {
    const { log, store, replayFrom } = this;
    const found: Replacement[] = [];
    for (const position of log.index.milestonesFrom(replayFrom)) {
      const record = await log.recordAt(position);
      if (record.type === 'installed') store.pinLogEnd();
      found.push(...replacementsIn(position, record, store.saved.end));
    }
    return found;
  }

  /** Visits every record that the checkpoint may lack, in order. May be called again. */
  async replay(visitor: (position: number, record: LogRecord) => void): Promise<void> {
    await this.log.visit(this.replayFrom, (position, record) => {
      visitor(position, record);
      const isBehind = this.store.overlayBytes > REPLAY_OVERLAY_BYTES;
      return isBehind ? this.store.settled() : undefined;
    });
  }

  /** Visits every record that the write-ahead log still has, in order. */
  visitRetained(visitor: (record: LogRecord) => void): Promise<void> {
    return this.log.visit(this.log.start, (_, record) => void visitor(record));
  }

  /**
   * True if the disk is short of space. Checkpoints then keep no log for the catch-up of other
   * servers, and the engine keeps less garbage.
   */
  get isShort(): boolean {
    return this.saves;
  }

  set isShort(isShort: boolean) {
    this.saves = isShort;
    if (isShort && this.store.isStarting) this.store.resume();
    this.reclaimer.save(isShort);
    this.log.save(isShort);
  }

  /**
   * Returns the space that must stay free beyond `minFreeBytes`. Half of that is for deletes, and
   * the other half may be too little for what the engine does with the writes accepted so far.
   */
  extraFreeBytes(freeBytes: number, minFreeBytes: number): number {
    if (freeBytes > 2 * minFreeBytes + AMPLE_BYTES) return 0;
    const { store, durable } = this;
    // Rows since the checkpoint are still in memory, or are written again after a crash.
    const largeBytes = store.layeredLargeBytes - durable.large;
    // Only the log shows rows that grew in their layer, and only the layers show a backfill.
    const rowBytes = Math.max(store.layeredBytes - durable.rows, this.log.end - durable.end);
    const growthBytes = largeBytes + store.growthBytes(Math.max(0, rowBytes - largeBytes));
    return Math.max(0, Math.ceil(FORMAT_FACTOR * growthBytes - minFreeBytes / 2));
  }

  /** True if the disk has no space for new copies (M4). */
  isTight(freeBytes: number): boolean {
    const { use, isShort } = this;
    // On a disk that is short of space, the log is as short as it can be.
    return use !== null && isTight({ ...use, freeBytes, ...(isShort && { logBytes: 0 }) });
  }

  /** Call it with each measurement of the free space: see `Reserve`. */
  adjustReserve(freeBytes: number, extraBytes: number): void {
    const { use, log } = this;
    if (use === null) return;
    const usedBytes = use.dataBytes + log.end - log.start;
    void this.guards.reserve.adjust(freeBytes, usedBytes, this.reclaimer.tableBytes, extraBytes);
  }

  /** See `Log.onFlush`. */
  observeFlushes(onFlush: Log['onFlush']): void {
    this.log.onFlush = onFlush;
  }

  /** See `Log.append`. Throws IncompatibleBuild for a view whose protocol version it lacks. */
  append(record: LogRecord): void {
    if (record.type === 'view' || record.type === 'viewDelta') {
      const { parameters } = record.type === 'view' ? record.view : record.delta;
      if (parameters !== null) this.directory.useProtocol(protocolOf({ parameters }));
    } else if (this.directory.protocol < STEPS_PROTOCOL && storesSteps(record)) {
      // The entries of a primary may arrive before the view that has finalized the upgrade.
      this.directory.useProtocol(STEPS_PROTOCOL);
    }
    this.log.append(record);
    if (record.type === 'installed') this.log.whenDurable(() => this.store.pinLogEnd());
  }

  /** See `Log.whenDurable`. Calls back at once if nothing is pending. */
  whenDurable(callback: () => void): void {
    this.log.whenDurable(callback);
  }

  /** See `Log.pendingGroup`. */
  get pendingGroup(): number {
    return this.log.pendingGroup;
  }

  /** See `Log.readEntries`: durable entries; null when they are not retained. */
  readEntries(
    log: LogId,
    from: Sequence,
    limitBytes: number,
    isFormer = false,
  ): Promise<Entry[] | null> {
    return this.log.readEntries(log, from, limitBytes, isFormer);
  }

  /** Grows with every write, by its size in the log and that of its rows. */
  get writtenBytes(): number {
    return this.log.end + this.store.layeredBytes;
  }

  /** Bytes appended since the last checkpoint began, which a restart may have to replay. */
  get bytesSinceCheckpoint(): number {
    return this.log.end - this.checkpointedEnd;
  }

  /** `Engine.backlog`, plus how far a checkpoint that is under way is behind the writes. */
  get backlog(): number {
    const { store, durable, checkpointedEnd } = this;
    if (checkpointedEnd === durable.end) return store.backlog;
    const { bytes, step } = LONG_REPLAY;
    // A large checkpoint begins late: see `CHECKPOINT_SHARE`.
    const mostEnd = Math.max(durable.end + bytes, checkpointedEnd + bytes / 4);
    return store.backlog + Math.max(0, this.log.end - mostEnd) / (step * bytes);
  }

  /** True if a checkpoint is worth its cost. */
  get checkpointDue(): boolean {
    const { bytesSinceCheckpoint } = this;
    const rows = this.store.layeredBytes - this.checkpointedRows;
    const largeRows = this.store.layeredLargeBytes - this.checkpointedLarge;
    // These bytes are in the log, too, unless a backfill brought them.
    const large = largeRows + Math.min(largeRows, bytesSinceCheckpoint);
    const isLong = bytesSinceCheckpoint + rows - (1 - LARGE_SHARE) * large >= this.checkpointBytes;
    const count = this.store.layeredRows - this.checkpointedCount;
    // The blocks of a small engine stay in the cache during a replay.
    const lookups =
      this.reclaimer.tableBytes > SMALL_BYTES ? loggedRows(count, rows, bytesSinceCheckpoint) : 0;
    if (!isLong && lookups < CHECKPOINT_ROWS) return false;
    // The rows of a backfill are in no log, and only a checkpoint stores its progress.
    return Math.max(bytesSinceCheckpoint, rows) > this.lastCheckpointBytes * CHECKPOINT_SHARE;
  }

  /**
   * Makes the state durable in the engine and frees the log before it. `metas` holds the current
   * meta of every bucket that changed since the last call (null: not held); `view` is the adopted
   * one. One call at a time.
   */
  async checkpoint(
    metas: ReadonlyMap<PlaceId, ReplicaMeta | null>,
    view: View | null,
    unread: readonly Unread[] = [],
  ): Promise<void> {
    const { end, index } = this.log;
    for (const [bucket, meta] of metas) {
      if (meta === null) this.applied.delete(bucket);
      else this.applied.set(bucket, meta.sequence);
      index.settle(bucket, meta?.sequence ?? null);
    }
    // Computed now, because records that are logged during the checkpoint can only need less.
    const epoch = view?.epoch ?? -1;
    const replayFrom = index.replayFrom(end, this.replayFrom, this.applied, epoch);
    this.checkpointedEnd = end;
    this.checkpointedRows = this.store.layeredBytes;
    this.checkpointedLarge = this.store.layeredLargeBytes;
    this.checkpointedCount = this.store.layeredRows;
    const included = { end, rows: this.checkpointedRows, large: this.checkpointedLarge };
    // The engine must never be ahead of the log, because a crash could then bring back effects
    // without their entries.
    await new Promise<void>((resolve) => this.log.whenDurable(resolve));
    this.lastCheckpointBytes = await this.store.checkpoint(metas, view, replayFrom, end, unread);
    this.replayFrom = replayFrom;
    this.durable = included;
    await this.log.truncateBefore(replayFrom, this.bytesForLearners(view));
  }

  /**
   * Stores `metas` and `view` as a checkpoint that needs no replay, and deletes the whole log, so
   * that no other server can catch up from it. Only for a server that does not run.
   */
  async replaceLog(
    metas: ReadonlyMap<PlaceId, ReplicaMeta | null>,
    view: View | null,
    unread: readonly Unread[],
  ): Promise<void> {
    const { end } = this.log;
    await this.store.settled();
    await this.store.checkpoint(metas, view, end, end, unread);
    await this.log.discard();
  }

  /** Returns how much log is worth keeping for replicas of logs here that are out of sync (M1). */
  private bytesForLearners(view: View | null): number {
    const held = Array.from(view?.logs.values() ?? []).filter(({ log }) => this.applied.has(log));
    if (!held.some((row) => learnersOf(row).length > 0)) return 0;
    return Math.min(FOR_LEARNERS.mostBytes, FOR_LEARNERS.share * this.store.recordBytes);
  }

  /** Writes everything to the disk and lets other processes open the directory. */
  async close(): Promise<void> {
    // A compaction may wait for rows, which are then written without pauses.
    const stopped = this.reclaimer.stop();
    try {
      await this.log.close();
      await this.store.settled().catch(() => undefined);
      await stopped;
      await this.store.close();
    } catch (error) {
      if (error instanceof StorageError) throw error;
      const cause = toError(error);
      const what = `The shutdown could not be completed: ${cause.message}.`;
      const kept = 'All acknowledged writes are safe in the write-ahead log.';
      throw new StorageError('FAILED', `${what} ${kept} ${remedyFor(cause)}`, { cause });
    } finally {
      await this.guards.reserve.close();
      await this.guards.scrub.stop();
      await this.guards.mark.close();
      await this.directory.close();
    }
  }
}
