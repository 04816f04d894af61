import type { Buffer } from 'node:buffer';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { setTimeout as sleep } from 'node:timers/promises';

import type { StoredRecord } from '../../core/common/operation.js';
import { freeBytesAt } from '../disk-space.js';
import { toError } from '../storage-error.js';
import { DiskReads } from './disk-reads.js';
import type { DatabaseBatch, Database } from './open.js';
import type { PauseAfter } from './pace.js';
import {
  ALL_FILES,
  damagedRecord,
  decodeNumbers,
  decodeRecord,
  encodeLink,
  encodeNumbers,
  fileKey,
  fileOf,
  keyOf,
  LAST_FILE_KEY,
  type Link,
  linkIn,
  linkRowBytes,
} from './rows.js';
import { ValueDirectory } from './value-directory.js';
import { entriesIn, isIntactEntry, NewEntries, valueIn } from './value-entries.js';

/**
 * Garbage that the value files may hold, as a fraction of their live bytes: usually, when the disk
 * is short of space, and after `compact`. Less garbage costs more copying: at 0.8, with random
 * overwrites, garbage collection copies 0.35 bytes for each byte written.
 */
const GARBAGE = { usual: 0.8, whenShort: 1 / 16, compacted: 1 / 128 } as const;
/**
 * Garbage that is tolerated on top of `GARBAGE`, as a fraction of the size of one full value file.
 */
const SLACK = 1 / 8;
/**
 * Garbage collection runs only if the disk keeps free space of this many times a value file's size,
 * as a reserve for the write-ahead log and LevelDB.
 */
const RESERVE_FILES = 4;
/**
 * A reader, such as a scan, counts as long-running once it delays the deletion of this many value
 * files. Garbage collection then skips the files that the reader may need, because they could not
 * be deleted anyway.
 */
const MOST_UNLINKED = 4;
/**
 * Interval at which a compaction checks whether the scans that keep old files open have
 * finished, ms.
 */
const READERS_MS = 100;
/** Rows that one task of the thread pool reads, depending on the speed of the disk. */
const ROWS_AT_ONCE = { slow: 16, fast: 1024 } as const;

/**
 * The space accounting of one value file. It is stored in LevelDB while the file has live values.
 */
interface FileUse {
  /** Bytes of all values in the file, including garbage. */
  bytes: number;
  /** Bytes of the live values: those to which LevelDB still has a link. */
  liveBytes: number;
  /**
   * Bytes that the file keeps out of LevelDB: the uncompressed size of its live values, minus the
   * size of the links to them.
   */
  savedBytes: number;
}

/** A LevelDB batch and its large values, which become durable together. */
export interface ValueChanges {
  readonly batch: DatabaseBatch;
  /** New large values. They are appended to a value file, and the batch gets links to them. */
  readonly added: NewEntries;
  /**
   * Keys that the batch overwrites or deletes, and whose old rows may be links to values, which
   * then become garbage.
   */
  readonly replaced: readonly Buffer[];
}

/**
 * Stores large values and history blocks in files outside LevelDB, which has only links to them.
 * LevelDB would write each of them four times (key-value separation: Lu et al., "WiscKey", FAST
 * 2016). Garbage collection copies the live entries of the emptiest file, and removes that file.
 *
 * These rules keep every value through a crash at any step (docs/decisions/0028):
 * 1. An entry is durable before a link to it is written, and never changes. No file is written
 *    again after a restart or a failure, and no number that a link had is used for another file.
 * 2. A batch that changes links has the new `FileUse` of their files.
 * 3. Batches and collections run one at a time, so a copy never replaces a newer write.
 * 4. A file is removed when LevelDB durably has no link to it, and all readers that may have seen
 *    one have finished.
 */
export class ValueFiles {
  /** Accounting of disk reads, shared with LevelDB's tables, which are on the same disk. */
  readonly reads = new DiskReads();
  /** True if the disk is short of space, so garbage collection tolerates less garbage. */
  isShort = false;
  /** Called when a write to LevelDB has failed, including one of garbage collection. */
  onFailure: (error: Error) => void = () => undefined;
  private readonly files = new Map<number, FileUse>();
  private lastNumber = 0;
  /** The file that gets new entries, with the size of its values before compression. */
  private growing: { readonly number: number; valueBytes: number } | null = null;
  /**
   * Value files that had no accounting row (`FileUse`) in LevelDB at startup, because of a crash or
   * a lost row.
   */
  private readonly unknown = new Set<number>();
  /** Files whose live entries cannot all be copied, because they are damaged. */
  private readonly damaged = new Set<number>();
  /**
   * Files that LevelDB no longer links to. Each is deleted once the readers up to `lastReader`,
   * which may still need it, have finished.
   */
  private readonly unlinked = new Map<number, { lastReader: number; bytes: number }>();
  /**
   * Ids of the open readers, such as scans, in ascending order, each with the number of the newest
   * file that it may need.
   */
  private readonly readers = new Map<number, number>();
  private lastReader = 0;
  /**
   * Id of the newest reader at the time when a file was last scheduled for deletion. Readers with
   * higher ids began later, so no pending deletion waits for them.
   */
  private lastKeeper = 0;
  /** Resolves when the last queued batch or collection has finished. */
  private last: Promise<unknown> = Promise.resolve();
  /** The running garbage collection; null while it has nothing to do. */
  private collecting: Promise<void> | null = null;
  private state: 'opened' | 'collects' | 'stopped' = 'opened';

  private constructor(
    private readonly database: Database,
    private readonly directory: ValueDirectory,
    /** A new value file is started after this many bytes, before compression. */
    private readonly fileBytes: number,
  ) {}

  /** Opens the files of an engine. Throws StorageError. */
  static async open(database: Database, fileBytes: number): Promise<ValueFiles> {
    const directory = new ValueDirectory(join(database.location, 'values'));
    const values = new ValueFiles(database, directory, fileBytes);
    for (const [key, row] of await database.iterator(ALL_FILES).all()) {
      const [bytes = 0, liveBytes = 0, savedBytes = 0] = decodeNumbers(key, row);
      values.files.set(fileOf(key), { bytes, liveBytes, savedBytes });
    }
    const last = database.getSync(LAST_FILE_KEY);
    if (last !== undefined) values.lastNumber = decodeNumbers(LAST_FILE_KEY, last)[0]!;
    for (const number of await directory.open()) {
      if (!values.files.has(number)) values.unknown.add(number);
      values.lastNumber = Math.max(values.lastNumber, number);
    }
    return values;
  }

  /**
   * Returns the space accounting summed over all value files, including those kept only for open
   * readers.
   */
  get use(): Readonly<FileUse> {
    const sum = { bytes: 0, liveBytes: 0, savedBytes: 0 };
    for (const { bytes } of this.unlinked.values()) sum.bytes += bytes;
    for (const { bytes, liveBytes, savedBytes } of this.files.values()) {
      sum.bytes += bytes;
      sum.liveBytes += liveBytes;
      sum.savedBytes += savedBytes;
    }
    return sum;
  }

  /**
   * Decodes a LevelDB row into a record, and reads the value from its value file if the row has
   * only a link. With `isHead`, returns only the first bytes of such a value, which are stored in
   * the link, so no file is read. `fetched`: the value's bytes, if `fetch` has already read them.
   * Throws DamagedBucket.
   */
  readonly decode = (
    rowKey: Buffer,
    row: Buffer,
    isHead = false,
    fetched?: Buffer,
  ): StoredRecord => {
    const link = linkIn(rowKey, row);
    if (link === null) return decodeRecord(rowKey, row);
    const key = keyOf(rowKey);
    if (isHead) return { key, value: link.head, version: link.version };
    const entry = fetched ?? this.read(link);
    if (!isIntactEntry(entry, link)) throw damagedRecord(rowKey);
    return { key, value: valueIn(entry, link), version: link.version };
  };

  private read(link: Link): Buffer {
    const beganMs = performance.now();
    const entry = this.directory.read(link);
    this.reads.onBlocked(beganMs, link.length);
    return entry;
  }

  /**
   * Reads a linked value from its file without blocking, for a later `decode`. Call within
   * `reads.inPool`. Rejects unless the value is intact.
   */
  async fetch(link: Link): Promise<Buffer> {
    const entry = await this.directory.fetch(link);
    if (!isIntactEntry(entry, link))
      throw new Error('a value was not found intact in its file: it has moved, or is damaged');
    return entry;
  }

  /** Reads rows of the engine in the thread pool. */
  private async rowsOf(rowKeys: readonly Buffer[]): Promise<(Buffer | undefined)[]> {
    const size = this.reads.isSlow ? ROWS_AT_ONCE.slow : ROWS_AT_ONCE.fast;
    const parts = Array.from({ length: Math.ceil(rowKeys.length / size) }, (_, at) => {
      return this.reads.inPool(() =>
        this.database.getMany(rowKeys.slice(at * size, (at + 1) * size)),
      );
    });
    return (await Promise.all(parts)).flat();
  }

  /**
   * Registers a reader: the value files that LevelDB links to now are not deleted until the
   * returned function is called.
   */
  hold(): () => void {
    const reader = ++this.lastReader;
    this.readers.set(reader, this.lastNumber);
    return () => {
      this.readers.delete(reader);
      if (reader <= this.lastKeeper) this.collectSoon();
    };
  }

  /** Writes the values, and then the batch with the links to them, both durably. */
  async write({ batch, added, replaced }: ValueChanges): Promise<void> {
    await this.inTurn(async () => {
      const changed = new Map<number, FileUse>();
      const seen = new Set<string>();
      const rows = await this.rowsOf(replaced);
      for (const [at, rowKey] of replaced.entries()) {
        const row = rows[at];
        const link = row === undefined ? null : linkIn(rowKey, row);
        // Subtracts each replaced value from its file's live bytes only once. Otherwise a file with
        // live values could seem empty, and be deleted.
        if (link === null || seen.size === seen.add(`${link.file}/${link.offset}`).size) continue;
        this.count(changed, link, -1);
      }
      await this.append(batch, added, changed);
      await this.commit(batch, changed);
    });
    if (added.links.length + replaced.length > 0) this.collectSoon();
  }

  /**
   * Starts garbage collection, which from now on also runs after each write. Call only after the
   * startup check that LevelDB matches the write-ahead log: if LevelDB's data were lost, all value
   * files would look like garbage, and be deleted.
   */
  async collect(): Promise<void> {
    if (this.state === 'opened') this.state = 'collects';
    // Closes cached descriptors, so that reads notice a file that another program has removed.
    this.directory.closeReads();
    this.collectSoon();
    await this.collecting;
  }

  /** Resolves when the currently open readers have finished, or when `isDone`. */
  async readersEnded(isDone: () => boolean): Promise<void> {
    const { lastReader } = this;
    while (!isDone() && this.isHeld(0, lastReader)) await sleep(READERS_MS);
  }

  /** Rewrites each file that has garbage, until `isDone`. Returns false if space was too short. */
  async compact(isDone: () => boolean, pauseAfter: PauseAfter): Promise<boolean> {
    const hasGarbage = (number: number): boolean => {
      const { bytes = 0, liveBytes = 0 } = this.files.get(number) ?? {};
      const mayCopy = this.state === 'collects' && !this.damaged.has(number);
      return mayCopy && bytes > (1 + GARBAGE.compacted) * liveBytes;
    };
    for (const number of Array.from(this.files.keys()).filter(hasGarbage)) {
      while (!isDone() && number <= this.lastSpared()) await sleep(READERS_MS);
      if (isDone()) break;
      if (!(await this.hasSpaceFor(number))) return false;
      const beganMs = performance.now();
      await this.inTurn(async () => hasGarbage(number) && this.evacuate(number));
      this.collectSoon();
      await sleep(pauseAfter(performance.now() - beganMs));
    }
    return true;
  }

  /** Stops garbage collection. It resumes after the next start. */
  async stop(): Promise<void> {
    this.state = 'stopped';
    await this.collecting;
  }

  async close(): Promise<void> {
    await this.stop();
    await this.last;
    await this.directory.close();
  }

  private inTurn<T>(work: () => Promise<T>): Promise<T> {
    const turn = this.last.then(work);
    this.last = turn.catch(() => undefined);
    return turn;
  }

  /** Adds a linked value's size to the accounting of its file in `changed`, or subtracts it. */
  private count(changed: Map<number, FileUse>, link: Link, sign: 1 | -1): void {
    const before = this.files.get(link.file);
    if (before === undefined) return;
    const use = changed.getOrInsertComputed(link.file, () => ({ ...before }));
    if (sign > 0) use.bytes += link.length;
    use.liveBytes += sign * link.length;
    use.savedBytes += sign * (link.valueBytes - linkRowBytes(link));
  }

  /** Appends values to a value file durably, and puts the links to them into the LevelDB batch. */
  private async append(
    batch: DatabaseBatch,
    added: NewEntries,
    changed: Map<number, FileUse>,
  ): Promise<void> {
    if (added.links.length === 0) return;
    let { growing } = this;
    // Forgets the current file until the append has succeeded. After a failure its length is
    // unknown, so it must not be appended to again.
    this.growing = null;
    if (growing === null || growing.valueBytes >= this.fileBytes) {
      growing = { number: ++this.lastNumber, valueBytes: 0 };
      this.files.set(growing.number, { bytes: 0, liveBytes: 0, savedBytes: 0 });
      await this.directory.create(growing.number);
      batch.put(LAST_FILE_KEY, encodeNumbers(LAST_FILE_KEY, [growing.number]));
    }
    const start = this.files.get(growing.number)!.bytes;
    await this.directory.append(added.bytes, start);
    added.release();
    growing.valueBytes += added.valueBytes;
    this.growing = growing;
    for (const [rowKey, entry] of added.links) {
      const link = { ...entry, file: growing.number, offset: start + entry.offset };
      batch.put(rowKey, encodeLink(rowKey, link));
      this.count(changed, link, 1);
    }
  }

  /** Writes the batch durably, together with the changed `FileUse` rows. */
  private async commit(batch: DatabaseBatch, changed: ReadonlyMap<number, FileUse>): Promise<void> {
    for (const [number, { bytes, liveBytes, savedBytes }] of changed) {
      const key = fileKey(number);
      if (liveBytes === 0) batch.del(key);
      else batch.put(key, encodeNumbers(key, [bytes, liveBytes, savedBytes]));
    }
    try {
      await this.database.commit(batch);
    } catch (error) {
      // The batch may be on the disk anyway, so the `FileUse` counts are no longer reliable.
      this.state = 'stopped';
      this.onFailure(toError(error));
      throw error;
    }
    for (const [number, use] of changed) {
      this.files.set(number, use);
      if (use.liveBytes === 0) this.retire(number);
    }
    // Closes the file, because an open file would keep its space after its removal.
    if (this.growing === null) await this.directory.seal();
  }

  /** Schedules a value file for deletion. Call when LevelDB durably has no link to it. */
  private retire(number: number): void {
    const { bytes = 0 } = this.files.get(number) ?? {};
    this.files.delete(number);
    this.unknown.delete(number);
    this.damaged.delete(number);
    if (this.growing?.number === number) this.growing = null;
    this.lastKeeper = this.lastReader;
    this.unlinked.set(number, { lastReader: this.lastReader, bytes });
  }

  private collectSoon(): void {
    if (this.state === 'collects') this.collecting ??= this.collectAll();
  }

  private async collectAll(): Promise<void> {
    try {
      // Collects one file at a time, so that a queued write waits for at most one.
      do await this.removeUnlinked();
      while (await this.inTurn(() => this.collectOne()));
    } catch {
      // A failed garbage collection only wastes space until the next attempt. If the disk is
      // broken, the next write reports it.
    }
    this.collecting = null;
  }

  private async removeUnlinked(): Promise<void> {
    for (const [number, { lastReader }] of this.unlinked) {
      if (this.state !== 'collects' || this.isHeld(number, lastReader)) continue;
      await this.directory.remove(number);
      this.unlinked.delete(number);
    }
  }

  /** Collects one file. Returns false if there was nothing to do. */
  private async collectOne(): Promise<boolean> {
    if (this.state !== 'collects') return false;
    const [number = this.emptiest()] = this.unknown;
    if (number !== undefined && (await this.hasSpaceFor(number))) {
      await this.evacuate(number);
      return true;
    }
    return this.unlinked.entries().some(([one, { lastReader }]) => !this.isHeld(one, lastReader));
  }

  private async hasSpaceFor(number: number): Promise<boolean> {
    const { liveBytes = 0 } = this.files.get(number) ?? {};
    const neededBytes = liveBytes + RESERVE_FILES * this.fileBytes;
    return liveBytes === 0 || neededBytes <= (await freeBytesAt(this.directory.path));
  }

  /** Returns the file with the highest garbage ratio, if the total garbage is too high. */
  private emptiest(): number | undefined {
    const mostRatio = 1 + (this.isShort ? GARBAGE.whenShort : GARBAGE.usual);
    const lastHeld = this.lastSpared();
    let excessBytes = 0;
    let emptiest: number | undefined;
    let highestRatio = mostRatio;
    for (const [number, { bytes, liveBytes }] of this.files) {
      // Only a failed append leaves a file without live entries.
      if (liveBytes === 0) return number;
      if (number <= lastHeld || this.damaged.has(number)) continue;
      excessBytes += bytes - mostRatio * liveBytes;
      if (bytes / liveBytes > highestRatio) [emptiest, highestRatio] = [number, bytes / liveBytes];
    }
    return excessBytes > SLACK * this.fileBytes ? emptiest : undefined;
  }

  /**
   * Returns the number of the newest file that a long-running reader may still need; 0 if there is
   * none. Garbage collection skips files up to that number, because they could not be deleted yet.
   * Short readers are ignored: a busy server always has one, so nothing would ever be collected.
   */
  private lastSpared(): number {
    const { lastReader = 0 } = Array.from(this.unlinked.values()).at(-MOST_UNLINKED) ?? {};
    return Array.from(this.readers).findLast(([reader]) => reader <= lastReader)?.[1] ?? 0;
  }

  /** Copies the live values of a file to the current file, and updates LevelDB's links to them. */
  private async evacuate(number: number): Promise<void> {
    if (this.growing?.number === number) this.growing = null;
    const use = this.files.get(number);
    const content = (await this.directory.readAll(number)).subarray(0, use?.bytes);
    const entries = entriesIn(content);
    const rows = await this.rowsOf(entries.map(({ rowKey }) => rowKey));
    const added = new NewEntries();
    const changed = new Map<number, FileUse>();
    for (const [at, entry] of entries.entries()) {
      const row = rows[at];
      const link = row === undefined ? null : linkIn(entry.rowKey, row);
      if (link?.file !== number || link.offset !== entry.offset) continue;
      if (!isIntactEntry(entry.bytes, link)) continue;
      added.copy(entry, link);
      this.count(changed, link, -1);
    }
    const left = changed.get(number) ?? use;
    if (left !== undefined && left.liveBytes !== 0) {
      // The file's count of live bytes is above 0 although all values with a link were copied. If
      // the file is intact, the links to the other values were damaged or lost. Nothing can read
      // those values, so the file may be deleted.
      const { offset = 0, bytes: last } = entries.at(-1) ?? {};
      const isWhole = offset + (last?.length ?? 0) === left.bytes;
      if (isWhole && entries.every(({ bytes }) => isIntactEntry(bytes))) {
        changed.set(number, { ...left, liveBytes: 0 });
      } else this.damaged.add(number);
    }
    const batch = this.database.batch();
    try {
      await this.append(batch, added, changed);
      await this.commit(batch, changed);
    } finally {
      await batch.close();
    }
    if (left === undefined || (left.liveBytes === 0 && this.files.has(number))) this.retire(number);
  }

  /**
   * True if a reader that may need the file is still open: one with an id up to `lastReader` that
   * started after the file was created.
   */
  private isHeld(file: number, lastReader: number): boolean {
    for (const [reader, lastFile] of this.readers) {
      if (lastFile >= file) return reader <= lastReader;
    }
    return false;
  }
}
