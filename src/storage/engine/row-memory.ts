import { Buffer } from 'node:buffer';
import { randomInt } from 'node:crypto';

import type { BucketId, Key, Version } from '../../core/common/ids.js';
import type { StoredRecord } from '../../core/common/operation.js';
import { BLOCK_BYTES } from '../../core/records/history-block.js';
import { headOfValue } from '../../core/records/value-head.js';
import { type KeptWrite, PREFETCHED } from '../../core/protocol/outbox.js';
import { BufferView } from '../codec/bytes.js';
import { KeyHash } from './key-hash.js';
import { NewKeys } from './new-keys.js';
import { NOWHERE, type RowPlace, PlaceTable } from './place-table.js';
import { BUCKETS } from './rows.js';

/** Rows are allocated in units (cells) of this size. */
const CELL_BYTES = 8;
/**
 * Number of low bits in a row's address (`RowPlace`) that hold the index of the row's first cell.
 * The high bits hold the number of its memory segment.
 */
const CELL_BITS = 23;
const SEGMENT_CELLS = 2 ** CELL_BITS;

/**
 * A row consists of a header of 32-bit words, the version, the key and the value. These constants
 * are the indexes of the header words. Word `CELLS` holds the row's size in cells; a gap of free
 * cells stores its size in the same place.
 */
const CELLS = 0;
const HASH = 1;
/** Header word: the bucket in the high half, the length of the key in the low half. */
const OWNER = 2;
/** Header word: the length of the value; `ABSENT` if the key has no record. */
const LENGTH = 3;
/** Header word: the logical time (`RowMemory.moment`) of the row's last write. */
const CHANGED = 4;
/** Header word: the bytes of key and value in LevelDB, plus 1; 0 if the key is absent there. */
const STORED = 5;
const VERSION_CELL = 3;
const HEADER_BYTES = 32;
const ABSENT = -1;

/** Mask for the number of cells in the word `CELLS`. The flags below use its other bits. */
const COUNT = 2 ** 24 - 1;
/** Flag: these cells hold a row, and are not free. */
const ROW = 1 << 24;
/** Flag: the row was used since the eviction sweep (the clock algorithm's hand) last passed it. */
const USED = 1 << 25;
/** Flag: the row was written, not only read. */
const WRITTEN = 1 << 26;
/** Flag: the row was moved to a larger allocation, whose address is in the header word `STORED`. */
const MOVED = 1 << 27;

/** The sizes, in bytes, that are allocated in turn for a value that `append` makes longer. */
const GROWN_BYTES = [512, 4096, BLOCK_BYTES + 1024];

const NO_BYTES = Buffer.alloc(0);
/** Size of the smallest segment, in cells. */
const LEAST_CELLS = 32;
/** Number of hash tables; a power of two. */
const TABLES = 64;
/**
 * When one allocation evicts rows to make space, it spares at most this many recently used rows.
 * After that it evicts recently used rows, too.
 */
const MOST_SPARED = 32;
/**
 * Decides between reusing and growing the memory while it is below its limit. If the last round of
 * the eviction sweep found space for at least this fraction of the memory, another round begins.
 * Otherwise the memory grows.
 */
const ROUND_PART = 1 / 4;
/**
 * Until it reaches its limit, the memory grows in steps of `part` of its size, at least `bytes`.
 */
const STEP = { part: 1 / 16, bytes: 4 * 1024 * 1024 } as const;
/**
 * While the memory may still grow, one allocation visits at most this many rows in search of free
 * space. Each segment gets an equal share of these visits.
 */
const MOST_VISITED = 2 ** 18;

/**
 * Which records of a bucket may be in LevelDB but not in memory: none, only evicted ones, or any.
 */
const Missing = { None: 0, Evicted: 1, Any: 2 } as const;
/** Size of each Bloom filter of keys, as a fraction of the memory limit. */
const FILTER_PART = 1 / 64;

/** Up to this number of words, a loop copies faster than `TypedArray.set`. */
const MOST_LOOPED_WORDS = 64;

/** A copy of rows at one instant, in no order. A key may occur twice, with the same record. */
export interface RowCopy {
  readonly bytes: number;
  /** Can be iterated once. Decodes each row when it is reached. */
  readonly writes: Iterable<KeptWrite>;
}

/** One block of memory, with the typed views through which rows are accessed. */
class Segment {
  readonly memory: ArrayBuffer;
  readonly words: Int32Array;
  readonly versions: Float64Array;
  readonly bytes: Buffer;

  /**
   * Sizes are in cells of 8 bytes. Only the first `cells` are in use; the rest is never touched, so
   * it takes no physical memory.
   */
  constructor(
    readonly capacity: number,
    public cells = capacity,
  ) {
    const memory = new ArrayBuffer(capacity * CELL_BYTES);
    this.memory = memory;
    this.words = new Int32Array(memory);
    this.versions = new Float64Array(memory);
    this.bytes = Buffer.from(memory);
  }
}

/**
 * A cache of rows outside the JavaScript heap, where they cost no garbage collection. It holds
 * recently used rows, and all dirty rows (those not written to LevelDB yet). A cached row always
 * has the key's newest value.
 *
 * Space for new rows is found with the clock algorithm (Corbató, 1969): a hand sweeps the memory
 * and evicts rows, except dirty ones and those used since its last round. While the memory is below
 * its limit, only rows of deleted or absent keys are evicted. The memory grows only if that frees
 * too little, so its size follows the peak number of rows.
 */
export class RowMemory {
  private readonly segments: Segment[] = [];
  /**
   * Hash tables from key to row address, sharded by the hash, so that no resize causes a long
   * pause.
   */
  private readonly tables = Array.from({ length: TABLES }, () => new PlaceTable());
  private readonly hash = new KeyHash([randomInt(2 ** 32), randomInt(2 ** 32)]);
  /**
   * Position of the eviction sweep (the clock algorithm's hand): its segment, and the cell in it.
   */
  private segment = 0;
  private hand = 0;
  /** Bytes of memory that are available to rows, free or not. */
  bytes = 0;
  /** Bytes of the rows that were allocated since the eviction sweep began its current round. */
  private roundBytes = 0;
  /** A logical clock that advances with each new write buffer (layer) and each `clear`. */
  private moment = 1;
  /** Rows written at or after this logical time (`moment`) belong to the current write buffer. */
  private layerFrom = 1;
  /** Rows written before this logical time (`moment`) are in LevelDB, and may be evicted. */
  private storedBefore = 1;
  /**
   * For each bucket, the logical time (`moment`) when it was last cleared. Its older rows are
   * invalid.
   */
  private readonly cleared = new Int32Array(BUCKETS);
  /**
   * For each bucket, which of its records may be in LevelDB but not in memory, as a value of
   * `Missing`.
   */
  private readonly missing = new Uint8Array(BUCKETS);
  /**
   * A Bloom filter of the keys whose records were ever evicted. It shows that a new key is not in
   * LevelDB, which saves a disk read for each key of a bulk load. If the filter fills up, it only
   * saves fewer reads.
   */
  private readonly evicted: Uint8Array;
  readonly newKeys: NewKeys;
  /**
   * The keys of the last `prefetch`, their hashes, and the index of the key that is probably looked
   * up next.
   */
  private needed: readonly { readonly key: Key }[] = [];
  private readonly hashes = new Int32Array(PREFETCHED);
  private next = PREFETCHED;
  /**
   * The key that `hashOf` hashed last. Its hash is cached, because a write needs it several times.
   */
  private lastKey: Key | null = null;
  private lastHash = 0;
  /**
   * A sum of the words that `prefetch` reads. It is never used, but without it the compiler would
   * remove these reads.
   */
  touched = 0;

  /** `limitBytes` is exceeded only if the rows that are not in LevelDB yet need more. */
  constructor(
    private readonly limitBytes: number,
    private readonly segmentCells = SEGMENT_CELLS,
  ) {
    this.evicted = new Uint8Array(1 + Math.floor(limitBytes * FILTER_PART));
    this.newKeys = new NewKeys(this.evicted.length);
    this.grow(1);
  }

  /** Returns the address of the key's row, or `NOWHERE` if it is not in memory. */
  find(bucket: BucketId, key: Key): RowPlace {
    const hash = this.hashOf(key);
    const table = this.tableOf(hash);
    for (let pair = table.first(hash); ; pair = table.next(pair)) {
      const place = table.placeAt(pair);
      if (place === NOWHERE) return NOWHERE;
      if (table.hashAt(pair) === hash && this.isRowOf(place, bucket, key)) return place;
    }
  }

  /**
   * Adds the row of a key that has none. `value`: null if the key has no record. `stored`: size of
   * its key and value in the engine; null if the key is absent there. `spareBytes`: extra space
   * into which the value may grow.
   */
  add(
    bucket: BucketId,
    key: Key,
    value: Uint8Array | null,
    version: Version,
    stored: number | null,
    spareBytes = 0,
  ): RowPlace {
    const { length } = key;
    const place = this.allocateRow(HEADER_BYTES + length + (value?.length ?? 0) + spareBytes);
    const { words, bytes } = this.segments[place >>> CELL_BITS]!;
    const word = wordOf(place);
    const hash = this.hashOf(key);
    words[word + HASH] = hash;
    words[word + OWNER] = (bucket << 16) | length;
    words[word + CHANGED] = this.moment;
    words[word + STORED] = stored === null ? 0 : stored + 1;
    const start = word * 4 + HEADER_BYTES;
    for (let at = 0; at < length; at += 1) bytes[start + at] = key.charCodeAt(at);
    this.fill(place, value, version);
    this.tableOf(hash).add(hash, place);
    this.newKeys.onAdded(bucket, hash);
    return place;
  }

  /**
   * Changes a row, and returns its address, which is new if the row had to grow. A null `value`
   * deletes the record.
   */
  change(
    place: RowPlace,
    key: Key,
    value: Uint8Array | null,
    version: Version,
    spareBytes = 0,
  ): RowPlace {
    const { words } = this.segments[place >>> CELL_BITS]!;
    const word = wordOf(place);
    const size = HEADER_BYTES + key.length + (value?.length ?? 0) + spareBytes;
    if (size <= (words[word]! & COUNT) * CELL_BYTES) {
      this.fill(place, value, version);
      return place;
    }
    const isWritten = words[word]! & WRITTEN;
    const changed = words[word + CHANGED]!;
    // Marks the old row as dirty, so that allocating the new one does not evict it.
    words[word]! |= WRITTEN | MOVED;
    words[word + CHANGED] = this.moment;
    const bucket = words[word + OWNER]! >>> 16;
    const stored = this.storedSize(place);
    const next = this.add(bucket, key, value, version, stored, spareBytes);
    this.tableOf(words[word + HASH]!).remove(words[word + HASH]!, place);
    words[word + STORED] = next;
    // The new row inherits the old row's `WRITTEN` flag and write time, so that a row that is
    // already in the write buffer is not added to it a second time.
    const moved = this.segments[next >>> CELL_BITS]!.words;
    moved[wordOf(next)]! |= isWritten;
    moved[wordOf(next) + CHANGED] = changed;
    return next;
  }

  /**
   * Appends bytes to the value of a row. Returns its address, which is new if the row had to grow.
   */
  append(place: RowPlace, key: Key, added: Uint8Array, version: Version): RowPlace {
    const { words, bytes, versions } = this.segments[place >>> CELL_BITS]!;
    const word = wordOf(place);
    const length = Math.max(0, words[word + LENGTH]!);
    const size = HEADER_BYTES + key.length + length + added.length;
    if (size > (words[word]! & COUNT) * CELL_BYTES) {
      const spareBytes = capacityFor(length + added.length) - length;
      const larger = this.change(
        place,
        key,
        this.valueBytes(place) ?? NO_BYTES,
        version,
        spareBytes,
      );
      return this.append(larger, key, added, version);
    }
    bytes.set(added, word * 4 + HEADER_BYTES + key.length + length);
    words[word + LENGTH] = length + added.length;
    versions[versionOf(place)] = version;
    return place;
  }

  /**
   * Marks a row as dirty. Returns true if it is not in the current write buffer yet, so the caller
   * must add it.
   */
  list(place: RowPlace): boolean {
    const { words } = this.segments[place >>> CELL_BITS]!;
    const word = wordOf(place);
    const isListed = (words[word]! & WRITTEN) !== 0 && words[word + CHANGED]! >= this.layerFrom;
    words[word]! |= WRITTEN | USED;
    words[word + CHANGED] = this.moment;
    return !isListed;
  }

  /**
   * Starts the next write buffer (layer). The rows of the previous one cannot be evicted until
   * `release`.
   */
  beginLayer(): void {
    this.moment += 1;
    this.layerFrom = this.moment;
  }

  /** Allows eviction of the rows of all earlier write buffers. Call when LevelDB has them. */
  release(): void {
    this.storedBefore = this.layerFrom;
  }

  /** Invalidates all rows of the bucket. */
  clear(bucket: BucketId): void {
    this.moment += 1;
    this.cleared[bucket] = this.moment;
    this.missing[bucket] = Missing.None;
    this.newKeys.end(bucket);
    // Makes the eviction sweep run another round before the memory grows, so that the space of the
    // invalidated rows is reused.
    this.roundBytes = this.bytes;
  }

  /**
   * True if a row of the key may bypass memory, because the key is new. The caller must then load
   * it into LevelDB.
   */
  bypasses(bucket: BucketId, key: Key): boolean {
    if (!this.newKeys.take(bucket, key, this.hashOf(key))) return false;
    this.lacks(bucket);
    return true;
  }

  /** True if the engine may have a record of the key that is not in memory. */
  mayLack(bucket: BucketId, key: Key): boolean {
    const missing = this.missing[bucket];
    if (missing !== Missing.Evicted) return missing === Missing.Any;
    const hash = this.hashOf(key);
    return (this.evicted[(hash >>> 3) % this.evicted.length]! & (1 << (hash & 7))) !== 0;
  }

  /**
   * Notes that LevelDB has records of this bucket that are not in memory, so a key that is not
   * found in memory must be looked up in LevelDB.
   */
  lacks(bucket: BucketId): void {
    this.missing[bucket] = Missing.Any;
  }

  /** Memory that the row takes, in bytes. */
  memoryOf(place: RowPlace): number {
    return (this.wordAt(place, CELLS) & COUNT) * CELL_BYTES;
  }

  /**
   * Returns the current address of a row that may have moved; `NOWHERE` if its bucket was cleared.
   */
  placeNow(listed: RowPlace): RowPlace {
    let place = listed;
    while ((this.wordAt(place, CELLS) & MOVED) !== 0) place = this.wordAt(place, STORED);
    return this.isVoid(place) ? NOWHERE : place;
  }

  version(place: RowPlace): Version {
    return this.segments[place >>> CELL_BITS]!.versions[versionOf(place)]!;
  }

  /** Size of key and value in bytes; null if the key has no record. */
  size(place: RowPlace): number | null {
    const length = this.wordAt(place, LENGTH);
    return length === ABSENT ? null : this.keyLength(place) + length;
  }

  /** Size of key and value in the engine, in bytes; null if the key is absent there. */
  storedSize(place: RowPlace): number | null {
    const stored = this.wordAt(place, STORED);
    return stored === 0 ? null : stored - 1;
  }

  setStoredSize(place: RowPlace, size: number | null): void {
    this.segments[place >>> CELL_BITS]!.words[wordOf(place) + STORED] =
      size === null ? 0 : size + 1;
  }

  /** Returns a view of the key's bytes, which is valid until the row is replaced. */
  keyBytes(place: RowPlace): Buffer {
    const { memory } = this.segments[place >>> CELL_BITS]!;
    return new BufferView(memory, wordOf(place) * 4 + HEADER_BYTES, this.keyLength(place));
  }

  /** Returns a view of the value, valid until the row changes; null if the key has no record. */
  valueBytes(place: RowPlace): Buffer | null {
    const length = this.wordAt(place, LENGTH);
    if (length === ABSENT) return null;
    const { memory } = this.segments[place >>> CELL_BITS]!;
    const start = wordOf(place) * 4 + HEADER_BYTES + this.keyLength(place);
    return new BufferView(memory, start, length);
  }

  key(place: RowPlace): Key {
    return this.keyBytes(place).toString('latin1');
  }

  /**
   * Returns a copy of the record; undefined if the key has none. With `isHead`, only the start of
   * the value is copied, which has its expiry time.
   */
  record(place: RowPlace, key: Key, isHead = false): StoredRecord | undefined {
    const record = this.peek(place, key);
    if (record === undefined) return undefined;
    const { value } = record;
    const bucket = this.wordAt(place, OWNER) >>> 16;
    return { ...record, value: Buffer.from(isHead ? headOfValue(bucket, value) : value) };
  }

  /** Like `record`, but the value is only valid until the row changes. */
  peek(place: RowPlace, key: Key): StoredRecord | undefined {
    const { memory, words, versions } = this.segments[place >>> CELL_BITS]!;
    const word = wordOf(place);
    const length = words[word + LENGTH]!;
    if (length === ABSENT) return undefined;
    words[word]! |= USED;
    const start = word * 4 + HEADER_BYTES + key.length;
    // This constructor takes a third of the time of `Buffer.subarray`.
    const value = new Uint8Array(memory, start, length);
    return { key, value, version: versions[versionOf(place)]! };
  }

  /** Copies the current bytes of these rows. This is far faster than decoding and sorting them. */
  copy(lists: readonly (readonly RowPlace[])[]): RowCopy {
    const places: RowPlace[] = [];
    let cells = 0;
    for (const list of lists) {
      for (const listed of list) {
        const place = this.placeNow(listed);
        if (place === NOWHERE) continue;
        places.push(place);
        cells += this.usedCells(place);
      }
    }
    const copy = new Segment(cells);
    let to = 0;
    for (const place of places) {
      const { words } = this.segments[place >>> CELL_BITS]!;
      const from = wordOf(place);
      const count = 2 * this.usedCells(place);
      if (count > MOST_LOOPED_WORDS) copy.words.set(words.subarray(from, from + count), to);
      else for (let at = 0; at < count; at += 1) copy.words[to + at] = words[from + at]!;
      copy.words[to + CELLS] = count / 2;
      to += count;
    }
    return { bytes: cells * CELL_BYTES, writes: writesIn(copy) };
  }

  private usedCells(place: RowPlace): number {
    return Math.ceil((HEADER_BYTES + (this.size(place) ?? this.keyLength(place))) / CELL_BYTES);
  }

  /**
   * Prefetches the rows of these keys into the CPU cache. A lookup mostly waits for memory, and in
   * a tight loop these waits overlap. See docs/decisions/0016.
   */
  prefetch(needed: readonly { readonly key: Key }[]): void {
    const { hashes, segments } = this;
    const count = Math.min(needed.length, PREFETCHED);
    let sum = 0;
    for (let at = 0; at < count; at += 1) hashes[at] = this.hash.of(needed[at]!.key);
    this.needed = needed;
    this.next = 0;
    for (let at = 0; at < count; at += 1) {
      const table = this.tableOf(hashes[at]!);
      sum += table.placeAt(table.first(hashes[at]!));
    }
    for (let at = 0; at < count; at += 1) {
      const place = this.tableOf(hashes[at]!).find(hashes[at]!);
      if (place === NOWHERE) continue;
      const { words } = segments[place >>> CELL_BITS]!;
      const word = wordOf(place);
      // Touches three CPU cache lines, of 16 words each.
      sum += words[word]! + (words[word + 16] ?? 0) + (words[word + 32] ?? 0);
    }
    this.touched = sum;
  }

  /**
   * Returns the key's hash. Reuses the hashes that `prefetch` computed, as keys are mostly looked
   * up in the same order.
   */
  private hashOf(key: Key): number {
    const { next } = this;
    if (next < PREFETCHED && this.needed[next]?.key === key) {
      this.next = next + 1;
      return this.hashes[next]!;
    }
    if (key !== this.lastKey) {
      this.lastKey = key;
      this.lastHash = this.hash.of(key);
    }
    return this.lastHash;
  }

  private tableOf(hash: number): PlaceTable {
    return this.tables[hash & (TABLES - 1)]!;
  }

  private fill(place: RowPlace, value: Uint8Array | null, version: Version): void {
    const { words, bytes, versions } = this.segments[place >>> CELL_BITS]!;
    const word = wordOf(place);
    words[word + LENGTH] = value === null ? ABSENT : value.length;
    versions[versionOf(place)] = version;
    const start = word * 4 + HEADER_BYTES + (words[word + OWNER]! & 0xffff);
    if (value !== null) bytes.set(value, start);
  }

  private isRowOf(place: RowPlace, bucket: BucketId, key: Key): boolean {
    const { words, bytes } = this.segments[place >>> CELL_BITS]!;
    const word = wordOf(place);
    const { length } = key;
    if (words[word + OWNER] !== ((bucket << 16) | length)) return false;
    if (words[word + CHANGED]! < this.cleared[bucket]!) return false;
    const start = word * 4 + HEADER_BYTES;
    for (let at = 0; at < length; at += 1) {
      if (bytes[start + at] !== key.charCodeAt(at)) return false;
    }
    return true;
  }

  private isVoid(place: RowPlace): boolean {
    return this.wordAt(place, CHANGED) < this.cleared[this.wordAt(place, OWNER) >>> 16]!;
  }

  private keyLength(place: RowPlace): number {
    return this.wordAt(place, OWNER) & 0xffff;
  }

  private wordAt(place: RowPlace, word: number): number {
    return this.segments[place >>> CELL_BITS]!.words[wordOf(place) + word]!;
  }

  /** Allocates a row of this many bytes, evicting others if needed, and returns its address. */
  private allocateRow(bytes: number): RowPlace {
    const cells = Math.ceil(bytes / CELL_BYTES);
    const isFull = this.bytes >= this.limitBytes;
    const mostVisited = MOST_VISITED / this.segments.length;
    let spared = 0;
    let visited = 0;
    let passed = 0;
    let free = 0;
    for (;;) {
      const segment = this.segments[this.segment]!;
      const { words } = segment;
      if (free >= cells) {
        const start = this.hand - free;
        this.hand = start + cells;
        if (free > cells) words[this.hand * 2] = free - cells;
        words[start * 2] = cells | ROW;
        this.roundBytes += bytes;
        return (this.segment * SEGMENT_CELLS) | start;
      }
      if (this.hand === segment.cells || (!isFull && visited >= mostVisited)) {
        if (free > 0) words[(this.hand - free) * 2] = free;
        free = 0;
        visited = 0;
        passed += 1;
        this.nextSegment(cells, passed);
        continue;
      }
      const place = (this.segment * SEGMENT_CELLS) | this.hand;
      const head = words[this.hand * 2]!;
      const isSpared = isFull && (head & USED) !== 0 && spared < MOST_SPARED;
      const isFree = (head & ROW) === 0 || (!isSpared && this.evict(place, head, isFull));
      if (isFree) free += head & COUNT;
      else {
        if (isSpared) {
          spared += 1;
          words[this.hand * 2] = head & ~USED;
        }
        if (free > 0) words[(this.hand - free) * 2] = free;
        free = 0;
      }
      this.hand += head & COUNT;
      visited += 1;
    }
  }

  /**
   * Tries to evict a row. Returns false if the row must stay: it is not in LevelDB yet, or it holds
   * a value and the memory is below its limit.
   */
  private evict(place: RowPlace, head: number, isFull: boolean): boolean {
    if ((head & WRITTEN) !== 0 && this.wordAt(place, CHANGED) >= this.storedBefore) return false;
    if ((head & MOVED) !== 0) return true;
    const hasRecord = this.wordAt(place, LENGTH) !== ABSENT && !this.isVoid(place);
    if (hasRecord && !isFull) return false;
    const hash = this.wordAt(place, HASH);
    this.tableOf(hash).remove(hash, place);
    if (hasRecord) {
      const bucket = this.wordAt(place, OWNER) >>> 16;
      if (this.missing[bucket] === Missing.None) this.missing[bucket] = Missing.Evicted;
      this.evicted[(hash >>> 3) % this.evicted.length]! |= 1 << (hash & 7);
    }
    return true;
  }

  /**
   * Moves the eviction sweep to the next segment. After the last segment, the sweep starts over or
   * the memory grows. Below its limit, the memory grows if the round found little space
   * (`ROUND_PART`). At its limit, it grows only if a whole round found no space for the new row.
   */
  private nextSegment(cells: number, passed: number): void {
    this.segment += 1;
    this.hand = 0;
    if (this.segment < this.segments.length) return;
    const isFull = this.bytes >= this.limitBytes;
    if (isFull ? passed <= this.segments.length : this.roundBytes >= this.bytes * ROUND_PART) {
      this.segment = 0;
      this.roundBytes = 0;
    } else this.grow(cells);
  }

  /**
   * Grows the memory by at least `least` cells, and moves the eviction sweep there, so that the
   * next allocation uses them. Beyond the memory limit, each call doubles the memory.
   */
  private grow(least: number): void {
    const { segments, bytes, limitBytes } = this;
    const cellsOf = (size: number): number =>
      Math.max(Math.min(this.segmentCells, Math.ceil(size / CELL_BYTES)), least, LEAST_CELLS);
    const leftBytes = bytes < limitBytes ? limitBytes - bytes : bytes;
    let last = segments.at(-1);
    if (last === undefined || last.capacity - last.cells < least) {
      last = new Segment(cellsOf(leftBytes), 0);
      segments.push(last);
    }
    const stepBytes = bytes < limitBytes ? Math.max(STEP.part * bytes, STEP.bytes) : bytes;
    const cells = Math.min(cellsOf(Math.min(stepBytes, leftBytes)), last.capacity - last.cells);
    this.segment = segments.length - 1;
    this.hand = last.cells;
    last.words[this.hand * 2] = cells;
    last.cells += cells;
    this.bytes += cells * CELL_BYTES;
  }
}

function* writesIn({ cells, words, versions, bytes }: Segment): Iterable<KeptWrite> {
  for (let cell = 0; cell < cells; cell += words[2 * cell + CELLS]!) {
    const [owner, length] = [words[2 * cell + OWNER]!, words[2 * cell + LENGTH]!];
    const keyStart = cell * CELL_BYTES + HEADER_BYTES;
    const start = keyStart + (owner & 0xffff);
    const key = bytes.toString('latin1', keyStart, start);
    const value = length === ABSENT ? null : bytes.subarray(start, start + length);
    const record = value && { key, value, version: versions[cell + VERSION_CELL]! };
    yield { key, bucket: owner >>> 16, record };
  }
}

/**
 * Returns the bytes to allocate for a value that grows to `length` bytes. The sizes rise in large
 * steps, because each reallocation copies the row and may evict other rows.
 */
function capacityFor(length: number): number {
  return GROWN_BYTES.find((bytes) => bytes >= length) ?? Math.ceil(length * 1.25);
}

/** Index of a row's first 32-bit word in `Segment.words`. */
function wordOf(place: RowPlace): number {
  return (place & (SEGMENT_CELLS - 1)) * 2;
}

/** Index of a row's version in `Segment.versions`. */
function versionOf(place: RowPlace): number {
  return (place & (SEGMENT_CELLS - 1)) + VERSION_CELL;
}
