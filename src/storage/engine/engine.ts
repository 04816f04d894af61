import type { BucketId, Key, Version } from '../../core/common/ids.js';
import type { ReplicaMeta } from '../../core/protocol/messages.js';
import { type StoredRecord } from '../../core/common/operation.js';
import {
  type CopiedRecord,
  DamagedBucket,
  type Digested,
  type DigestOptions,
  type DigestPurpose,
  isDamageMark,
  type KeptPageRequest,
  type KeptWrite,
  type NeededRow,
  type PageRequest,
  type RecordCounts,
  type ScanPage,
  type ServerStore,
  type Unread,
} from '../../core/protocol/outbox.js';
import type { PlaceId } from '../../core/protocol/server-context.js';
import { isBefore } from '../../core/records/range-lists.js';
import type { View } from '../../core/view/view.js';
import {
  compactRows,
  type Database,
  flushRows,
  growthBytes,
  levelsOf,
  openDatabase,
  type StoredCounts,
  tableBytesOf,
  removeReplacedTables,
  tablesOf,
} from './open.js';
import {
  BUCKETS,
  bucketOf,
  damagedKey,
  keyOf,
  recordBytes,
  recordKey,
  recordVersion,
} from './rows.js';
import { fingerprintOf, fingerprintOfRow } from './fingerprint.js';
import { Digest } from './digest.js';
import { Merge, pageOf, type Source } from './scan.js';
import { SharedReads } from './shared-reads.js';
import { inKeyOrder, Layer, recordsOf, SORTED_AT_ONCE } from './layer.js';
import { LoadedRows } from './loaded-rows.js';
import { recordsIn, rowsOfCopied } from './received-rows.js';
import { rawPageOf, rawRowsOf } from './raw-scan.js';
import { LARGE_BYTES } from './value-entries.js';
import { Housekeeping, TurnQueue } from './pace.js';
import { NOWHERE, type RowPlace } from './place-table.js';
import { deferralMs, loggedRows, mostLayerRows } from './restart-reads.js';
import { RowLoader } from './row-loader.js';
import { RowMemory } from './row-memory.js';
import { BucketCounts, NO_COUNTS } from './bucket-counts.js';
import { type StoredKey, StoredRows } from './stored-rows.js';
import { Tallies, type Tally } from './tally.js';
import type { Table } from './table-check.js';
import { ValueFiles } from './value-files.js';
import type { BatchMark } from './batch-mark.js';
import { ChainedLevel } from './chained-level.js';
import { Checkpoint } from './checkpoint.js';
import { Snapshots, type State } from './snapshots.js';
import { remedyFor, StorageError, toError } from '../storage-error.js';
import { sized } from '../test-sizes.js';

export interface EngineSettings {
  /** Memory for rows that were recently read or written, in bytes. See `RowMemory`. */
  readonly memoryBytes: number;
  /** Size of LevelDB's memtable, in bytes; up to twice as much is used. */
  readonly writeBufferBytes: number;
  /**
   * Large values are stored in files outside LevelDB. A new file is started after this many bytes,
   * before compression.
   */
  readonly valueFileBytes: number;
  /** Size of LevelDB's cache of table blocks whose checksums are verified, in bytes. */
  readonly blockBytes: number;
  /**
   * Memory for the indexes and Bloom filters of open LevelDB tables, in bytes. Reading a table that
   * is not open loads both.
   */
  readonly openTableBytes: number;
  /**
   * True to skip LevelDB's checksums, to salvage damaged tables. Reads may then return older
   * values.
   */
  readonly trustsTables?: boolean;
}

export const DEFAULT_ENGINE_SETTINGS: EngineSettings = {
  memoryBytes: sized('caches', 64 * 1024 * 1024),
  blockBytes: sized('caches', 64 * 1024 * 1024) / 8,
  openTableBytes: sized('caches', 64 * 1024 * 1024) / 4,
  writeBufferBytes: sized('writeBuffer', 16 * 1024 * 1024),
  valueFileBytes: sized('valueFile', 8 * 1024 * 1024),
};

export interface EnginePorts {
  /**
   * Called once, when a write has failed. Nothing more is written afterwards; the process must
   * exit.
   */
  readonly onFatal: (error: StorageError) => void;
  /** Records the last written batch outside LevelDB. Without it, lost batches are not detected. */
  readonly mark?: BatchMark;
}

/**
 * Writes are buffered for this time, or up to this number of bytes, before they go to LevelDB. A
 * row that is overwritten meanwhile is written only once.
 */
const DRAIN_DELAY_MS = sized('layerMs', 30_000);
const DRAIN_BYTES = sized('layer', 8 * 1024 * 1024);
/**
 * While a write buffer is written to LevelDB, the work pauses regularly to leave time for clients.
 * The pauses stop once the next buffer has grown to this many bytes.
 */
const BEHIND_BYTES = (3 / 8) * DRAIN_BYTES;

/**
 * A scan copies the buffered writes that it needs, including tombstones (deleted keys). Its first
 * attempt copies at most this many tombstones for each requested record.
 */
const DELETES_PER_RECORD = 16;
/**
 * Most tombstones in the write buffers that a scan skips before it returns an empty page: about 30
 * ms of work.
 */
const MANY_DELETES = sized('layerDeletes', 4096);
/**
 * A bulk scan copies at most this fraction of a page from the write buffers, and returns a shorter
 * page if that is not enough. Most records are in LevelDB, so copying a whole page from the buffers
 * would usually be wasted work.
 */
const BULK_FROM_LAYERS = 1 / 8;

const TABLE_BYTES = sized('table', 4 * 1024 * 1024);
const BLOCK_BYTES = sized('block', 4096);
/**
 * Size limit of LevelDB's level 1, as a multiple of the memtable's size. One compaction of level 0
 * moves this much data into level 1.
 */
const FIRST_LEVEL_BUFFERS = 4;

/**
 * The server slows down writes when LevelDB has more tables than this in level 0. At 12 tables
 * LevelDB would block all writes, for many seconds in a large database. LevelDB's own slowdown, 1
 * ms per batch, is too weak for our large batches.
 */
const USUAL_NEW_TABLES = 8;

/** Bytes that a record takes in a LevelDB table, beyond its key and value. */
const ROW_BYTES = 32;

/** The space that an engine takes on the disk. */
export interface EngineSpace {
  /** Size of LevelDB's files. */
  readonly tableBytes: number;
  /** Size that LevelDB's files would have without garbage and without compression. */
  readonly neededBytes: number;
  /** Size of the files outside LevelDB that hold large values. */
  readonly valueBytes: number;
}

interface Waiter {
  /** Number of the write buffer (layer) that must be in LevelDB before the wait is over. */
  readonly layer: number;
  /** False if writing to LevelDB may pause, so that it does not slow clients. */
  readonly isUrgent: boolean;
  readonly resolve: () => void;
  readonly reject: (error: Error) => void;
}

/** Size and version of the old record in LevelDB that a write replaces. */
interface Below {
  /** Bytes of key and value; null if there is no record. */
  readonly size: number | null;
  /** 0 if there is no record, or if it is damaged. */
  readonly version: Version;
}
const NOTHING: Below = { size: null, version: 0 };

/**
 * Stores the records of all buckets in LevelDB, behind a write buffer. Writes go into a buffer in
 * memory, called a *layer*, and are visible at once. One layer at a time is written (*drained*) to
 * LevelDB, in batches. Every batch is flushed to the disk, because a later flush covers only
 * LevelDB's current log file, and would not make batches in its older files durable. The new keys
 * of a copy wait in their layer as `LoadedRows`.
 */
export class Engine implements ServerStore {
  readonly housekeeping: Housekeeping;
  /** The write buffer (layer) that receives new writes. */
  private active = new Layer();
  /** The write buffer (layer) that is being written to LevelDB; older than `active`. */
  private draining = new Layer();
  /**
   * Delays writing the buffer to LevelDB, so that more writes share the batch; null if none is
   * scheduled.
   */
  private timer: NodeJS.Timeout | null = null;
  private writing = false;
  /** Number of write buffers (layers) that were or are being written to LevelDB. */
  private layersTaken = 0;
  /** Total `Layer.cost`, roughly bytes, of the write buffers handed to LevelDB so far. */
  private bytesTaken = 0;
  /** Total bytes of large values in the write buffers handed to LevelDB so far. */
  private largeTaken = 0;
  /** Total number of rows in the write buffers handed to LevelDB so far. */
  private rowsTaken = 0;
  /**
   * A write buffer with this many rows is written to LevelDB early. That limits the disk reads of a
   * restart after a crash, which must look up each row that was only buffered. `space` updates it.
   */
  private mostRows = Infinity;
  /** End of the write-ahead log when the current write buffer was created. */
  private layerLogEnd = 0;
  /**
   * Timer that starts compactions and other background work, which a large store defers after a
   * start; null once they run.
   */
  private deferral: NodeJS.Timeout | null = null;
  private waiting: Waiter[] = [];
  /** The current record counts, by bucket. */
  private readonly current = Array.from(
    { length: BUCKETS },
    (): BucketCounts | undefined => undefined,
  );
  /**
   * Cached results of `editionsOf`: for a list of buckets, the edition of each, a number in its
   * LevelDB keys that changes when the bucket is cleared. Reset when a write buffer goes to
   * LevelDB, or a bucket is cleared.
   */
  private editions = new WeakMap<readonly BucketId[], State['editions']>();
  private readonly turns = new TurnQueue();
  private readonly stored: StoredRows;
  private readonly loader: RowLoader;
  private readonly snapshots: Snapshots;
  private readonly tallies = new Tallies();
  /**
   * Running scans that hash the records of buckets (digests), oldest first. Each holds a LevelDB
   * snapshot.
   */
  private readonly digests = new Set<Digest>();
  /**
   * The longest time for which a scan in `digests` has held its LevelDB snapshot, ms. Updated
   * whenever such a scan finishes.
   */
  private endedDigestMs = 0;
  private failure: StorageError | null = null;

  /** What the last checkpoint stored besides records: the replicas' states and the view. */
  readonly saved: Checkpoint;
  private readonly shared: SharedReads;

  private constructor(
    private readonly database: Database,
    readonly values: ValueFiles,
    counts: StoredCounts,
    private readonly memory: RowMemory,
    private readonly ports: EnginePorts,
  ) {
    this.saved = new Checkpoint(database);
    this.shared = new SharedReads(database);
    values.onFailure = (error) => this.fail(error);
    this.housekeeping = new Housekeeping(values);
    this.snapshots = new Snapshots(database, values);
    this.stored = new StoredRows(database, values, memory, counts, {
      onFailure: (error) => this.fail(toError(error)),
      pauseAfter: this.housekeeping.pauseAfter,
    });
    this.loader = new RowLoader(
      database,
      values,
      memory,
      (bucket, key) => recordKey(bucket, this.stored.edition(bucket), key),
      (rowKey) => this.active.loaded?.find(rowKey) ?? this.draining.loaded?.find(rowKey),
    );
    for (const [bucket, stored] of counts) {
      this.current[bucket] = stored.copy();
      if (stored.total.records > 0) memory.lacks(bucket);
    }
  }

  /**
   * Opens the engine in a directory. Throws StorageError, with IN_USE if another process has it
   * open.
   */
  static async open(
    directory: string,
    settings: EngineSettings,
    ports: EnginePorts,
  ): Promise<Engine> {
    const database: Database = new ChainedLevel(directory, ports.mark, {
      // Compression halves the bytes that compactions write, which delay the write-ahead log on the
      // same disk.
      compression: true,
      cacheSize: settings.blockBytes,
      maxFileSize: TABLE_BYTES,
      blockSize: BLOCK_BYTES,
      verifies: settings.trustsTables !== true,
      openTableBytes: settings.openTableBytes,
      firstLevelBytes: sized('firstLevel', FIRST_LEVEL_BUFFERS * settings.writeBufferBytes),
      defersCompactions: true,
      writeBufferSize: settings.writeBufferBytes,
    });
    const counts = await openDatabase(database, directory);
    const values = await ValueFiles.open(database, settings.valueFileBytes).catch(
      async (error: unknown) => {
        await database.close();
        throw error;
      },
    );
    const engine = new Engine(database, values, counts, new RowMemory(settings.memoryBytes), ports);
    const waitMs = deferralMs(engine.tables().reduce((sum, [, bytes]) => sum + bytes, 0));
    if (waitMs === 0) engine.resume();
    else engine.deferral = setTimeout(() => engine.resume(), waitMs).unref();
    return engine;
  }

  get isStarting(): boolean {
    return this.deferral !== null;
  }

  /** Starts the background work that was deferred at the start. */
  resume(): void {
    if (this.deferral !== null) clearTimeout(this.deferral);
    this.deferral = null;
    this.database.resumeCompactions();
    this.stored.resume();
  }

  /** Approximate bytes of the buffered writes that are not in LevelDB yet. */
  get overlayBytes(): number {
    return this.active.bytes + this.draining.bytes;
  }

  /** Number of times that LevelDB has merged tables since it was opened. */
  get compactions(): number {
    return this.database.figure('compactions');
  }

  /** Number of tables that LevelDB has got from copies since it was opened. */
  get loadedTables(): number {
    return this.database.figure('loaded-tables');
  }

  /** Memory of the indexes and filters of open tables. */
  get openTableBytes(): number {
    return this.database.figure('open-table-bytes');
  }

  /** Number of single rows that were read from LevelDB, because memory lacked them. */
  get cacheMisses(): number {
    return this.loader.misses;
  }

  /** How far compactions are behind, in tables of level 0; 0 while they keep up. */
  get backlog(): number {
    const { database } = this;
    // An exact count of the level 0 tables takes LevelDB's mutex, so a cached count is checked
    // first.
    if (database.newTables <= USUAL_NEW_TABLES) return 0;
    const tables = database.countNewTables() - USUAL_NEW_TABLES;
    return tables > 0 ? tables + this.overlayBytes / DEFAULT_ENGINE_SETTINGS.writeBufferBytes : 0;
  }

  /**
   * Total `Layer.cost`, roughly bytes, of all rows that were ever buffered. A key that is
   * overwritten counts once for each write buffer.
   */
  get layeredBytes(): number {
    return this.bytesTaken + this.active.cost;
  }

  /**
   * Number of all rows that were ever buffered. A key that is overwritten counts once for each
   * write buffer.
   */
  get layeredRows(): number {
    return this.rowsTaken + this.active.added;
  }

  /**
   * Bytes of all large values that were ever buffered. They go to separate files instead of
   * LevelDB's tables.
   */
  get layeredLargeBytes(): number {
    return this.largeTaken + this.active.largeBytes;
  }

  get(bucket: BucketId, key: Key): StoredRecord | undefined {
    const place = this.memory.find(bucket, key);
    if (place === NOWHERE) return unmarked(bucket, this.loader.load(bucket, key, false));
    return unmarked(bucket, this.memory.record(place, key));
  }

  /** Like `get` without a copy: the value is valid until the next write. Throws DamagedBucket. */
  peek(bucket: BucketId, key: Key, isHead = false): StoredRecord | undefined {
    const { memory } = this;
    const place = memory.find(bucket, key);
    if (place === NOWHERE) return unmarked(bucket, this.loader.load(bucket, key, isHead));
    return unmarked(bucket, memory.peek(place, key));
  }

  get isSlow(): boolean {
    return this.values.reads.isSlow;
  }

  warm(row: NeededRow): boolean {
    return this.loader.warm(row);
  }

  /** Loads records from disk into memory in the background, so that later reads do not block. */
  fetch(rows: readonly NeededRow[], isUrgent: boolean): Promise<void> {
    return this.loader.fetch(rows, isUrgent);
  }

  put(bucket: BucketId, { key, value, version }: StoredRecord): Version {
    return this.write(bucket, key, value, version);
  }

  beginCopy(buckets: readonly BucketId[]): void {
    const used = buckets.filter((bucket) => this.current[bucket] !== undefined);
    for (const bucket of used) this.clear(bucket);
    for (const bucket of buckets) {
      this.memory.clear(bucket);
      this.memory.newKeys.begin(bucket);
    }
    // Rows are loaded only when these buckets have their new editions. `fail` reports errors.
    if (used.length > 0) this.settled().catch(() => undefined);
  }

  endCopy(buckets: readonly BucketId[]): void {
    for (const bucket of buckets) this.memory.newKeys.end(bucket);
  }

  readonly recordsIn = recordsIn;

  load(copy: number, records: readonly CopiedRecord[]): number {
    const { active } = this;
    const loaded: CopiedRecord[] = [];
    const others: CopiedRecord[] = [];
    let last = '';
    for (const record of records) {
      const { bucket, key, valueBytes } = record;
      const fits = key > last && valueBytes < LARGE_BYTES && !this.isCleared(bucket);
      if (!fits || !this.memory.bypasses(bucket, key)) {
        others.push(record);
        continue;
      }
      last = key;
      loaded.push(record);
      (active.loaded ??= new LoadedRows()).count(bucket, key, key.length + valueBytes);
      this.count(bucket, key, null, key.length + valueBytes);
    }
    if (loaded.length > 0) {
      const rows = rowsOfCopied(loaded, this.stored);
      active.loaded!.add(copy, rows);
      active.bytes += rows.length;
      active.added += loaded.length;
      this.startDrain();
    }
    for (const record of others) this.put(record.bucket, record);
    return loaded.length;
  }

  /**
   * Makes ordinary buffered writes of the loaded rows that LevelDB may lack, if any are in these
   * buckets. Scans read only such writes. A partial copy is hardly ever scanned.
   */
  private listLoaded(buckets: readonly BucketId[]): void {
    const { memory, active, draining } = this;
    if (active.loaded === null && draining.loaded === null) return;
    const rowKeys = [draining, active].flatMap(({ loaded }) => loaded?.unlisted(buckets) ?? []);
    for (const rowKey of rowKeys) {
      const [bucket, key] = [bucketOf(rowKey), keyOf(rowKey)];
      if (memory.find(bucket, key) === NOWHERE) this.loader.load(bucket, key, false);
      this.list(bucket, key, memory.find(bucket, key));
    }
  }

  /** True if the bucket was cleared, and its rows in LevelDB may not be void yet. */
  private isCleared(bucket: BucketId): boolean {
    return this.active.isCleared(bucket) || this.draining.isCleared(bucket);
  }

  append(bucket: BucketId, { key, value, version }: StoredRecord): void {
    const { memory } = this;
    let place = memory.find(bucket, key);
    if (place === NOWHERE) {
      // Loads the record into memory.
      this.peek(bucket, key);
      place = memory.find(bucket, key);
    }
    if (memory.version(place) >= version) return;
    if (memory.version(place) === 0) unmarked(bucket, memory.peek(place, key));
    const before = memory.size(place);
    const { active } = this;
    if (memory.list(place)) {
      active.add(bucket, place, memory.memoryOf(place), (before ?? 0) - key.length);
    }
    const grown = memory.append(place, key, value, version);
    if (grown !== place) {
      // The row has moved to a larger allocation. The whole allocation counts as buffered,
      // including its spare space, because later appends may never fill that space.
      active.bytes += memory.memoryOf(grown);
      active.appendedBytes += memory.memoryOf(grown);
    }
    this.note(bucket, key, grown, before);
  }

  remove(bucket: BucketId, key: Key): void {
    this.write(bucket, key, null, 0);
  }

  fingerprint(bucket: BucketId, key: Key): number {
    const rowKey = recordKey(bucket, this.stored.edition(bucket), key);
    const place = this.memory.find(bucket, key);
    if (place === NOWHERE)
      return fingerprintOfRow(rowKey, this.loader.rowOf(bucket, key, rowKey, false));
    return fingerprintOf(rowKey, this.memory.peek(place, key));
  }

  fingerprintOf(bucket: BucketId, record: StoredRecord): number {
    return fingerprintOf(recordKey(bucket, 0, record.key), record);
  }

  /** Writes or deletes a record. Returns the replaced version; 0 if it was absent or damaged. */
  private write(bucket: BucketId, key: Key, value: Uint8Array | null, version: Version): Version {
    const { memory } = this;
    const place = memory.find(bucket, key);
    if (place === NOWHERE) {
      const { size, version: before } = this.below(bucket, key);
      if (value !== null || size !== null) {
        this.note(bucket, key, memory.add(bucket, key, value, version, size), size);
      }
      return before;
    }
    const [size, before] = [memory.size(place), memory.version(place)];
    if (value !== null || size !== null) {
      this.note(bucket, key, memory.change(place, key, value, version), size);
    }
    return before;
  }

  /**
   * Updates the counts after a write, and adds its row to the write buffer. `before`: bytes of the
   * replaced record, or null.
   */
  private note(bucket: BucketId, key: Key, place: RowPlace, before: number | null): void {
    this.count(bucket, key, before, this.memory.size(place));
    this.list(bucket, key, place);
  }

  private count(bucket: BucketId, key: Key, before: number | null, size: number | null): void {
    this.loader.onWritten(bucket, key);
    this.countsOf(bucket).change(key, before, size);
    this.tallies.onWritten(bucket, key, before, size);
  }

  private list(bucket: BucketId, key: Key, place: RowPlace): void {
    const { memory } = this;
    if (memory.list(place)) {
      const valueBytes = (memory.size(place) ?? 0) - key.length;
      this.active.add(bucket, place, memory.memoryOf(place), valueBytes);
    }
    this.startDrain();
  }

  clear(bucket: BucketId): void {
    this.memory.clear(bucket);
    this.loader.forgetAll();
    this.active.clear(bucket);
    this.editions = new WeakMap();
    this.current[bucket] = new BucketCounts();
    this.tallies.onCleared(bucket);
    this.startDrain();
  }

  prefetch(needed: readonly { readonly key: Key }[]): void {
    this.memory.prefetch(needed);
  }

  /**
   * Returns the current number of records and bytes in a bucket. The object changes with the next
   * write.
   */
  counts(bucket: BucketId): RecordCounts {
    return this.current[bucket]?.total ?? NO_COUNTS;
  }

  countsIn(bucket: BucketId, namespace: number): RecordCounts {
    return this.current[bucket]?.spaces.get(namespace) ?? NO_COUNTS;
  }

  private countsOf(bucket: BucketId): BucketCounts {
    return (this.current[bucket] ??= new BucketCounts());
  }

  /**
   * Reads one page of records in key order, including buffered writes. Rejects with DamagedBucket.
   */
  async scan(request: PageRequest): Promise<ScanPage> {
    const { isBulk = false, isHead = false } = request;
    const sorted = request.mayWait === true ? this.sortForScan(request.buckets) : null;
    if (sorted !== null) await sorted;
    const part = isBulk ? BULK_FROM_LAYERS : 1;
    const copied = { ...request, records: part * request.records, bytes: part * request.bytes };
    const rows = request.isRaw === true ? rawRowsOf(request, this.storedCounts(request)) : 0;
    if (rows > 0) {
      const source = this.sourceOf(copied, MANY_DELETES);
      return rawPageOf(this.database, this.values, source, { ...request, rows });
    }
    // Bulk scans without values (counts, and searches for expired keys) queue for turns of the
    // event loop, so that they do not delay clients. Scans that copy data to other servers skip
    // that queue, because they have their own rate limit.
    const turn = isBulk && isHead ? this.turns.next : undefined;
    const sharing = isBulk && !isHead ? {} : { shared: this.shared };
    // Copies only a few tombstones from the write buffers at first, and more on each retry.
    // Otherwise a page's cost would grow with the buffers' size. A retry reads a later instant, so
    // it needs `mayWait`. A page with `rows` ends among the tombstones instead.
    const few = Math.min(MANY_DELETES, DELETES_PER_RECORD * (request.records + 1));
    const mayCut = request.mayWait === true || request.rows !== undefined;
    for (let deletes = mayCut ? few : Infinity; ; deletes *= 8) {
      const source = { ...this.sourceOf(copied, deletes), ...sharing };
      const merge = new Merge(this.database, this.values, source, copied);
      const page = await pageOf(merge, request, turn);
      if (page.records.length > 0 || !page.more) return page;
      // If the write buffer has many tombstones, writes it to LevelDB now, where scans skip
      // tombstones much faster.
      if (merge.isCut && deletes >= MANY_DELETES && this.timer !== null) void this.drainLayers();
      if (page.passed !== undefined) return page;
    }
  }

  /** Yields the counts of those buckets that have rows in LevelDB. */
  private *storedCounts({ buckets }: PageRequest): Generator<RecordCounts> {
    for (const bucket of this.editionsOf(buckets).keys()) yield this.counts(bucket);
  }

  /** See `StoredRows.keys`. It includes the writes before the call. */
  async *storedKeys(byte?: number): AsyncGenerator<StoredKey[]> {
    await this.settled();
    yield* this.stored.keys(byte);
  }

  /**
   * Sorts the buffered writes of these buckets over several turns of the event loop. Otherwise
   * `scan` would sort them in one step, which can block for seconds. Returns null if so few writes
   * are unsorted that `scan` can do it.
   */
  sortForScan(buckets: readonly BucketId[]): Promise<void> | null {
    const rows = this.draining.unordered(buckets) + this.active.unordered(buckets);
    // Allows twice as many turns as the unsorted rows need now. Without a limit, sorting might
    // never end, because new writes can arrive faster than they are sorted.
    return rows > SORTED_AT_ONCE ? this.sort(buckets, (2 * rows) / SORTED_AT_ONCE) : null;
  }

  private async sort(buckets: readonly BucketId[], mostTurns: number): Promise<void> {
    for (let turns = 0; turns < mostTurns; turns += 1) {
      await this.turns.next();
      const layer = [this.draining, this.active].find((one) => one.unordered(buckets) > 0);
      layer?.ordered(buckets, this.memory, SORTED_AT_ONCE);
      if (this.draining.unordered(buckets) + this.active.unordered(buckets) === 0) return;
    }
  }

  /**
   * Saves the current records of these buckets, with `writes` applied on top, under the name
   * `snapshot`, so that `scanKept` can read them for a limited time. A repeated call is ignored.
   */
  keep(snapshot: string, buckets: readonly BucketId[], writes: readonly KeptWrite[] = []): void {
    if (this.snapshots.has(snapshot, buckets[0]!)) return;
    this.snapshots.keep(snapshot, buckets, this.stateOf(buckets), writes);
  }

  release(snapshot: string): void {
    this.snapshots.release(snapshot);
  }

  /** Like `scan`, but reads a kept snapshot. Resolves to null if it is no longer kept. */
  scanKept(request: KeptPageRequest): Promise<ScanPage | null> {
    return this.snapshots.read(request);
  }

  /**
   * Hashes the keys, versions and values of these buckets as they are at the call, so that replicas
   * can be compared.
   */
  async digest(buckets: readonly BucketId[], options: DigestOptions): Promise<Required<Digested>> {
    const { purpose, start } = options;
    const pauseAfter = purpose === 'release' ? () => 0 : this.housekeeping.pauseAfter;
    const digest = new Digest(buckets, options, this.tallies, pauseAfter);
    const snapshot = this.database.snapshot();
    const release = this.values.hold();
    const { editions, copy } = this.stateOf(buckets);
    this.digests.add(digest);
    let end: Key;
    try {
      const later = await inKeyOrder([copy.writes], start, digest.pace);
      const writes = later.filter(({ key }) => isBefore(key, options.end));
      const source = { editions, newer: { writes, isCut: false }, snapshot, isLong: true, release };
      end = await digest.read(new Merge(this.database, this.values, source, options));
    } finally {
      await snapshot.close();
      this.endedDigestMs = this.longestDigestMs;
      this.digests.delete(digest);
    }
    for (const [bucket, sum] of digest.sums) {
      sum.tally?.finish(end);
      if (end !== '' || sum.tally === null) continue;
      if (!this.tallies.remove(bucket, purpose, sum.tally)) continue;
      const wrong = this.checkCounts(bucket, sum.tally, purpose);
      sum.isIntact &&= wrong === null;
      if (wrong !== null && purpose !== 'recount') digest.damage.push(wrong);
    }
    const { records, damage } = digest;
    return { digests: buckets.map((bucket) => digest.digestOf(bucket)), end, records, damage };
  }

  /**
   * The longest time for which hashing buckets has held a LevelDB snapshot, ms, including runs in
   * progress.
   */
  get longestDigestMs(): number {
    const [oldest] = this.digests;
    return Math.max(this.endedDigestMs, oldest ? performance.now() - oldest.beganMs : 0);
  }

  /**
   * Compares the number of records that a full scan of a bucket found with its stored count.
   * Returns the damage, or null if they match.
   */
  private checkCounts(
    bucket: BucketId,
    { counts, isIntact }: Tally,
    purpose: DigestPurpose,
  ): DamagedBucket | null {
    const live = this.countsOf(bucket);
    const [found, written] = [counts.total.records, live.total.records];
    if (found === written) return null;
    if (purpose === 'recount') {
      const expected = live.copy();
      for (const one of [live, this.stored.countsToCorrect(bucket)]) {
        one.correct(expected, counts, isIntact);
      }
    }
    const what = `holds ${found} records where ${written} were written`;
    return new DamagedBucket(bucket, `bucket ${bucket} ${what}`);
  }

  private sourceOf(request: PageRequest, mostDeletes: number): Source {
    this.listLoaded(request.buckets);
    const newer = recordsOf([this.draining, this.active], this.memory, request, mostDeletes);
    return { editions: this.editionsOf(request.buckets), newer, release: this.values.hold() };
  }

  /**
   * Captures the buckets for a snapshot: which of them have rows in LevelDB, and a copy of their
   * buffered writes.
   */
  private stateOf(buckets: readonly BucketId[]): State {
    this.listLoaded(buckets);
    const lists = [this.draining, this.active].flatMap((layer) =>
      buckets.map((bucket) => layer.buckets.get(bucket)?.rows ?? []),
    );
    return { editions: this.editionsOf(buckets), copy: this.memory.copy(lists) };
  }

  private editionsOf(buckets: readonly BucketId[]): State['editions'] {
    const known = this.editions.get(buckets);
    if (known !== undefined) return known;
    const { stored } = this;
    const editions = new Map<BucketId, number>();
    for (const bucket of buckets) {
      // Leaves out empty buckets, so that scans do not search LevelDB for them.
      if (this.counts(bucket).records === 0 || !stored.has(bucket)) continue;
      if (!this.isCleared(bucket)) editions.set(bucket, stored.edition(bucket));
    }
    if (!this.writing) this.editions.set(buckets, editions);
    return editions;
  }

  /**
   * Resolves when everything written before the call is in LevelDB; rejects on failure. Unless
   * `isUrgent`, the writing pauses for clients, and takes up to five times as long.
   */
  settled(isUrgent = true): Promise<void> {
    if (this.failure !== null) return Promise.reject(this.failure);
    if (this.active.empty && !this.writing) return Promise.resolve();
    const layer = this.layersTaken + (this.active.empty ? 0 : 1);
    return new Promise((resolve, reject) => {
      this.waiting.push({ layer, isUrgent, resolve, reject });
      this.startDrain();
    });
  }

  /**
   * Makes all rows written before the call durable. Then writes in one batch the replicas' states
   * (`metas`; null deletes one), the view, the position where a replay of the write-ahead log must
   * start, and that log's end. Resolves to the bytes of that batch.
   */
  async checkpoint(
    metas: ReadonlyMap<PlaceId, ReplicaMeta | null>,
    view: View | null,
    replayFrom: number,
    logEnd: number,
    unread: readonly Unread[] = [],
  ): Promise<number> {
    const { batch, bytes } = await this.saved.prepare(metas, view, replayFrom, logEnd, unread);
    await this.settled(false);
    try {
      await this.database.commit(batch);
    } catch (error) {
      throw this.fail(toError(error));
    }
    return bytes;
  }

  /** Sets the function that returns the position up to which the write-ahead log is durable. */
  follow(end: () => number): void {
    this.stored.logEnd = end;
    this.layerLogEnd = end();
  }

  /**
   * Makes the next batch record the current end of the write-ahead log in LevelDB, so that the
   * server refuses to start with a shorter log. Call when a copy from another server begins: a
   * shorter log would lack that event, and the partly copied buckets would seem complete.
   */
  pinLogEnd(): void {
    this.stored.needsLogEnd = true;
  }

  /** Returns LevelDB's present tables. */
  tables(): Table[] {
    return tablesOf(this.database);
  }

  /**
   * Deletes the table files that a compaction has replaced, but that LevelDB kept because a scan
   * was reading them.
   */
  removeReplacedTables(): Promise<void> {
    return removeReplacedTables(this.database);
  }

  /**
   * Returns the free bytes that LevelDB may need to store `comingBytes` of new rows, including its
   * compactions.
   */
  growthBytes(comingBytes: number): number {
    return growthBytes(this.database, comingBytes, this.bytesTaken);
  }

  /** Total bytes of all records. */
  get recordBytes(): number {
    return this.current.reduce((sum, counts) => sum + (counts?.total.bytes ?? 0), 0);
  }

  /** True while a compaction would leave garbage: rows of open snapshots or of cleared buckets. */
  get keepsGarbage(): boolean {
    return !this.snapshots.isEmpty || this.stored.hasVoidRows;
  }

  async space(): Promise<EngineSpace> {
    const tableBytes = await tableBytesOf(this.database);
    const { records, bytes } = this.stored.total;
    this.mostRows = mostLayerRows(records, tableBytes, levelsOf(this.database).tables);
    const { bytes: valueBytes, savedBytes } = this.values.use;
    const neededBytes = bytes - savedBytes + records * ROW_BYTES + this.saved.bytes;
    return { tableBytes, neededBytes, valueBytes };
  }

  /**
   * Frees the disk space of deleted and replaced records, and stops early once `isDone` returns
   * true. Returns false if the disk had too little free space for that work. With `isThorough`, it
   * also rewrites LevelDB tables whose key ranges have had no newer writes.
   */
  async compact(isDone: () => boolean, isThorough: boolean): Promise<boolean> {
    try {
      await this.settled(false);
      return await compactRows(this.database, isDone, isThorough);
    } catch {
      // The engine was closed meanwhile, or it is broken, which the next write reports.
      return true;
    }
  }

  /** Writes the rows in memory, then closes. */
  async close(): Promise<void> {
    if (this.deferral !== null) clearTimeout(this.deferral);
    this.snapshots.releaseAll();
    try {
      await this.settled();
      await this.stored.stop();
      await this.values.stop();
      await flushRows(this.database);
      await this.database.commitEmpty();
    } finally {
      await this.stored.stop();
      await this.values.close();
      await this.database.close();
    }
  }

  /** Returns the size and version in LevelDB of a key that is not in memory. */
  private below(bucket: BucketId, key: Key): Below {
    if (!this.memory.mayLack(bucket, key)) return NOTHING;
    const rowKey = recordKey(bucket, this.stored.edition(bucket), key);
    const row = this.loader.rowOf(bucket, key, rowKey, true);
    if (row === undefined) return NOTHING;
    return { size: recordBytes(rowKey, row), version: recordVersion(rowKey, row) };
  }

  /**
   * Writes the buffer to LevelDB: at once if that is urgent, otherwise after a delay. The delay
   * gives fewer and larger batches, which is cheaper, because every batch also stores the record
   * counts of its buckets.
   */
  private startDrain(): void {
    if (this.writing || this.failure !== null) return;
    if (this.urgent) {
      this.writing = true;
      if (this.timer !== null) clearTimeout(this.timer);
      this.timer = null;
      // At the end of this turn of the event loop, so that the batch contains all its writes.
      setImmediate(() => void this.drainLayers());
    } else this.timer ??= setTimeout(() => void this.drainLayers(), DRAIN_DELAY_MS);
  }

  private get urgent(): boolean {
    if (this.active.cost >= DRAIN_BYTES || this.hasManyRows) return true;
    if (this.waiting.length === 0 || this.active.empty) return false;
    return this.waiting.some(({ layer }) => layer > this.layersTaken);
  }

  private get hasManyRows(): boolean {
    const { active, mostRows } = this;
    if (active.added < mostRows) return false;
    const logBytes = this.stored.logEnd() - this.layerLogEnd;
    return loggedRows(active.added, active.cost, logBytes) >= mostRows;
  }

  /**
   * True if writing the buffer to LevelDB must not pause for clients, because new writes pile up or
   * a caller waits urgently.
   */
  private get isBehind(): boolean {
    if (this.hasManyRows) return true;
    return this.active.bytes >= BEHIND_BYTES || this.waiting.some(({ isUrgent }) => isUrgent);
  }

  private async drainLayers(): Promise<void> {
    if (this.timer !== null) clearTimeout(this.timer);
    this.timer = null;
    this.writing = true;
    try {
      do {
        this.editions = new WeakMap();
        this.draining = this.active;
        this.active = new Layer();
        this.memory.beginLayer();
        this.layersTaken++;
        this.bytesTaken += this.draining.cost;
        this.largeTaken += this.draining.largeBytes;
        this.rowsTaken += this.draining.added;
        this.layerLogEnd = this.stored.logEnd();
        await this.stored.drain(this.draining, () => this.isBehind);
        this.draining.loaded?.free();
        this.draining = new Layer();
        this.memory.release();
        this.wake();
      } while (this.urgent);
    } catch (error) {
      this.fail(toError(error));
      return;
    }
    this.writing = false;
    if (!this.active.empty) this.startDrain();
  }

  private wake(): void {
    const ready = this.waiting.filter(({ layer }) => layer <= this.layersTaken);
    this.waiting = this.waiting.filter(({ layer }) => layer > this.layersTaken);
    for (const waiter of ready) waiter.resolve();
  }

  private fail(cause: Error): StorageError {
    if (this.failure !== null) return this.failure;
    const message =
      `Writing the storage engine failed: ${cause.message}. All acknowledged writes are safe ` +
      `in the write-ahead log. ${remedyFor(cause)}`;
    this.failure = new StorageError('FAILED', message, { cause });
    for (const waiter of this.waiting) waiter.reject(this.failure);
    this.waiting = [];
    this.ports.onFatal(this.failure);
    return this.failure;
  }
}

/** Returns the record. Throws DamagedBucket if it is only the marker of a damaged record. */
function unmarked(bucket: BucketId, record: StoredRecord | undefined): StoredRecord | undefined {
  if (record !== undefined && isDamageMark(record)) throw damagedKey(bucket, record.key);
  return record;
}
