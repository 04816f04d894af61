import { Buffer } from 'node:buffer';

import type { ChainedBatch, DatabaseOptions } from 'classic-level';

import { ClassicLevel } from '../leveldb.js';
import type { BatchMark } from './batch-mark.js';
import { ALL_BATCHES, batchKey, batchOf, CHAIN_KEY } from './rows.js';

const NO_BYTES = Buffer.alloc(0);

/** The options that scripts/leveldb adds. */
interface PatchedOptions {
  readonly verifies?: boolean;
  readonly openTableBytes?: number;
  /** Size to which level 1 grows in a large database. */
  readonly firstLevelBytes?: number;
  /** True if compactions wait for `resumeCompactions`, unless writes would stop. */
  readonly defersCompactions?: boolean;
}

type Tables = readonly (readonly Buffer[])[];

/**
 * LevelDB with numbered batches. Its recovery skips damaged parts of a write-ahead file, and
 * accepts a missing one or a short manifest, without an error. These rules show such a loss (D7):
 *
 * 1. Batches are written one at a time and flushed, and none after a failure. So a crash can only
 *    lose the last one.
 * 2. Batch n puts `batchKey(n)` and deletes `batchKey(n - 1)`. So a gap leaves two such rows.
 * 3. Only batch 1 puts `CHAIN_KEY`. So a lost beginning lacks that row.
 * 4. The mark is set after the batch is durable, and before its writer continues. So the mark is
 *    ahead of the engine only after a loss, and nothing depends on a batch beyond the mark.
 * 5. No batch is written after a loss was found. So every later start finds it again.
 */
export class ChainedLevel extends ClassicLevel<Buffer, Buffer> {
  /** Grows when the write of a batch begins, and when it finishes. */
  writeCount = 0;
  /** Number of tables in level 0 at the last `countNewTables`, which follows each batch. */
  newTables = 0;
  /** Number of the last batch. */
  private number = 0;
  /** Resolves when the last batch has finished. Stays rejected after a failure. */
  private last: Promise<void> = Promise.resolve();

  constructor(
    directory: string,
    private readonly mark?: BatchMark,
    options?: DatabaseOptions<Buffer, Buffer> & PatchedOptions,
  ) {
    super(directory, {
      ...options,
      keyEncoding: 'buffer',
      valueEncoding: 'buffer',
      // Without its file CURRENT, LevelDB would begin again and delete all tables.
      createIfMissing: (mark?.number ?? 0) === 0,
    });
  }

  /** Finds the end of the chain; call it before `commit`. Returns what was lost, or null. */
  async findLoss(): Promise<string | null> {
    const [number = 0, later] = (await this.keys(ALL_BATCHES).all()).map(batchOf);
    this.number = number;
    // Only a salvage gets here with such a mark, and it leaves the mark for later starts.
    const least = this.mark?.hasDamagedTable === false ? this.mark.number : 0;
    if (later !== undefined || number < least) return `batch ${number + 1}`;
    return number > 0 && this.getSync(CHAIN_KEY) === undefined ? 'batch 1' : null;
  }

  /**
   * Writes a batch durably. Every change of a row must be written this way. `tables` become durable
   * in the same step. Each consists of pages of packed rows in key order, whose keys are `NewKeys`.
   */
  commit(batch: ChainedBatch<this, Buffer, Buffer>, tables?: Tables): Promise<void> {
    return batch.length === 0 ? batch.close() : this.enqueue(batch, tables);
  }

  /** Writes a batch that has only its number. It raises the mark, and reports earlier errors. */
  commitEmpty(): Promise<void> {
    return this.enqueue(this.batch());
  }

  /** Returns a numeric property of LevelDB; 0 while it is closed. */
  figure(name: string): number {
    return this.status === 'open' ? Number(this.getProperty(`leveldb.${name}`)) : 0;
  }

  countNewTables(): number {
    return (this.newTables = this.figure('num-files-at-level0'));
  }

  resumeCompactions(): void {
    if (this.status === 'open') this.getProperty('leveldb.resume-compactions');
  }

  private enqueue(batch: ChainedBatch<this, Buffer, Buffer>, tables?: Tables): Promise<void> {
    this.last = this.last.then(() => this.writeNext(batch, tables));
    return this.last;
  }

  private async writeNext(
    batch: ChainedBatch<this, Buffer, Buffer>,
    tables?: Tables,
  ): Promise<void> {
    const number = ++this.number;
    if (number === 1) batch.put(CHAIN_KEY, NO_BYTES);
    else batch.del(batchKey(number - 1));
    this.writeCount += 1;
    const options = { sync: true, tables };
    await batch.put(batchKey(number), NO_BYTES).write(options);
    this.writeCount += 1;
    this.countNewTables();
    await this.mark?.set(number);
  }
}
