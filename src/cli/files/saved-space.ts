import type { FileHandle } from 'node:fs/promises';

import type { Change, KeyVersion, RestoredLease, Revision } from '../../core/common/ordered.js';
import {
  APART,
  BEFORE_KEYS,
  firstIn,
  keyOfNewest,
  leaseIn,
  Row,
  type SpaceState,
  unpackLease,
  unpackState,
  unpackVersion,
  valueRow,
} from '../../core/ordered/rows.js';
import {
  type ChangedRow,
  changesWith,
  Effect,
  recordsIn,
  summaryOf,
} from '../../core/records/history-block.js';
import { STAMP_BYTES } from '../../core/records/stored-value.js';
import { toBinary } from '../../wire/binary.js';
import type { BackupRecord } from '../../wire/gen/kvs/v1/backup.js';
import { blocksOf, type Placed } from './backup-file.js';

/** Bytes of the file from `start` on and before `end`. */
interface Span {
  readonly start: number;
  readonly end: number;
}

/**
 * An ordered namespace in a backup file, which has its rows (`core/ordered/rows.ts`) in order. Only
 * its leases and the positions of its large values are kept in memory.
 */
export class SavedSpace {
  readonly leases: RestoredLease[] = [];
  /** Number of present keys. */
  keys = 0;
  /** Size of these keys and their values in bytes. */
  bytes = 0;
  /** The backup was taken while the namespace was being restored. */
  isHalfRestored = false;
  private span: Span | null = null;
  private state: SpaceState | null = null;
  /** The blocks have the transactions from `first` on and before `next`, without a gap. */
  private blocks: { readonly first: Revision; readonly next: Revision } | null = null;
  /** The first block, which may be the kept one, and the large values that it replaced. */
  private firstBlock = { first: 0, replaced: 0 };
  /** By the name of the row. */
  private readonly large = new Map<string, Span>();
  /** End of the large value that was noted last. */
  private largeEnd = 0;
  /** Number of large values that the other rows refer to. */
  private needed = 0;

  constructor(
    private readonly file: FileHandle,
    private readonly number: number,
  ) {}

  /** The oldest revision that can be read. */
  get oldest(): Revision {
    return this.state?.compacted ?? 0;
  }

  /** False if rows of the history are missing, because their only copy was damaged. */
  get isWhole(): boolean {
    const { state, blocks } = this;
    if (state === null) return blocks === null && this.keys === 0;
    const { first = state.trimmed + 1, next = first } = blocks ?? {};
    const gone = this.firstBlock.first === state.kept ? this.firstBlock.replaced : 0;
    const hasValues = this.needed - gone <= this.large.size;
    return first <= state.trimmed + 1 && next > state.revision && hasValues;
  }

  /** Call for each row of the namespace, in order, with the block of the file that has it. */
  note({ key, value }: BackupRecord, page: Placed): void {
    const name = toBinary(key);
    this.span = { start: this.span?.start ?? page.start, end: page.end };
    if (name > BEFORE_KEYS) this.noteKey(unpackVersion(keyOfNewest(name), value));
    else if (name === Row.state) this.state = unpackState(value);
    else if (name === Row.restore) this.isHalfRestored = true;
    else if (name.startsWith(Row.block)) this.noteBlock(firstIn(name), value);
    else if (name.startsWith(Row.value)) this.noteLarge(name, value, page);
    else if (name.startsWith(Row.lease)) {
      const { ttlMs, owner, endsWithKeys } = unpackLease(value);
      if (ttlMs > 0) this.leases.push({ lease: leaseIn(name), ttlMs, owner, endsWithKeys });
    }
  }

  /** Returns the present key in a row. Null for other rows, and for keys that have a lease. */
  async recordIn(row: BackupRecord): Promise<BackupRecord | null> {
    const name = toBinary(row.key);
    if (name < BEFORE_KEYS) return null;
    const { key, value, lease } = await this.versionIn(name, row.value);
    if (value === null || lease !== 0) return null;
    return { ...row, key: Buffer.from(key, 'latin1'), value: Buffer.from(value) };
  }

  /** Yields the keys of the oldest revision: those that were replaced since, and all others. */
  async *oldestKeys(): AsyncGenerator<KeyVersion> {
    const isOldest = (row: Uint8Array): boolean => {
      const { created, modified } = unpackVersion('', row);
      return created > 0 && modified <= this.oldest;
    };
    if (this.oldest === 0) return;
    for await (const changed of this.transactions(this.oldest + 1)) {
      for (const { name, former } of changed) {
        if (isOldest(former)) yield this.versionIn(name, former);
      }
    }
    for await (const { name, value } of this.rows()) {
      if (name > BEFORE_KEYS && isOldest(value)) yield this.versionIn(name, value);
    }
  }

  /** Yields the transactions from the oldest revision on, in order. */
  async *changes(): AsyncGenerator<Change> {
    for await (const changed of this.transactions(this.oldest)) {
      const revision = unpackVersion('', changed[0]!.row, STAMP_BYTES).modified;
      const read = changed.map(({ name, row }) => this.versionIn(name, row.subarray(STAMP_BYTES)));
      yield { revision, versions: await Promise.all(read) };
    }
  }

  private noteKey({ key, value, modified }: KeyVersion): void {
    this.keys += 1;
    this.bytes += key.length + (value?.length ?? 0);
    if (value !== APART) return;
    const { start = 0, end = 0 } = this.large.get(valueRow(key, modified)) ?? {};
    this.bytes += end - start;
    this.needed += 1;
  }

  private noteBlock(first: Revision, block: Uint8Array): void {
    const next = first + summaryOf(block).count;
    const replaced = Array.from(changesWith(block, Effect.ReplacesLarge)).length;
    if (this.blocks === null) this.firstBlock = { first, replaced };
    this.blocks = { first: this.blocks?.next === first ? this.blocks.first : first, next };
    this.needed += replaced;
  }

  private noteLarge(name: string, value: Uint8Array, { bytes, end }: Placed): void {
    const first = end - bytes.length;
    // The decoder reports no positions. Any place with the same bytes serves.
    const start = first + bytes.indexOf(value, Math.max(0, this.largeEnd - first));
    this.largeEnd = start + value.length;
    this.large.set(name, { start, end: this.largeEnd });
  }

  /** The value is null if it is large and missing in the file. */
  private async versionIn(name: string, row: Uint8Array): Promise<KeyVersion> {
    const version = unpackVersion(keyOfNewest(name), row);
    if (version.value !== APART) return version;
    const span = this.large.get(valueRow(version.key, version.modified));
    if (span === undefined) return { ...version, value: null };
    const value = Buffer.alloc(span.end - span.start);
    const { bytesRead } = await this.file.read(value, 0, value.length, span.start);
    return { ...version, value: bytesRead === value.length ? value : null };
  }

  private async *transactions(from: Revision): AsyncGenerator<readonly ChangedRow[]> {
    for await (const { name, value } of this.rows()) {
      if (name.startsWith(Row.block)) yield* recordsIn(value, from - firstIn(name));
      else if (name > Row.block) return;
    }
  }

  private async *rows(): AsyncGenerator<{ readonly name: string; readonly value: Uint8Array }> {
    if (this.span === null) return;
    for await (const { block, end } of blocksOf(this.file, this.span.start)) {
      for (const { namespace, key, value } of block.page?.records ?? []) {
        if (namespace === this.number) yield { name: toBinary(key), value };
      }
      if (end >= this.span.end) return;
    }
  }
}
