import type { Buffer } from 'node:buffer';

import type { BucketId, Version } from '../../core/common/ids.js';
import { type BucketCounts, isEmpty, NO_COUNTS } from './bucket-counts.js';
import type { DatabaseBatch, Database } from './open.js';
import { countsKey, countsRow, encodeRecord, linkIn, witnessKey } from './rows.js';
import { LARGE_BYTES, NewEntries } from './value-entries.js';
import type { ValueChanges, ValueFiles } from './value-files.js';
import { sized } from '../test-sizes.js';

/** Size of the rows of one batch. The engine copies them twice before they are on the disk. */
const ROW_BYTES = sized('batch', 1024 * 1024);
/** Size of its large values: half a file, so that garbage collection keeps up with the writes. */
const VALUE_BYTES = sized('valueFile', 8 * 1024 * 1024) / 2;
/** Most links that it replaces, because it waits until they are read. */
const REPLACED = 1024;

/** Changes of records that become durable in one step. Large values go into `ValueFiles`. */
export class RowBatch implements ValueChanges {
  readonly batch: DatabaseBatch;
  readonly added = new NewEntries();
  readonly replaced: Buffer[] = [];
  private rowBytes = 0;

  constructor(
    database: Database,
    private readonly values: ValueFiles,
  ) {
    this.batch = database.batch();
  }

  get isFull(): boolean {
    const { rowBytes, added, replaced } = this;
    return rowBytes >= ROW_BYTES || added.valueBytes >= VALUE_BYTES || replaced.length >= REPLACED;
  }

  /** `value`: null deletes the record. `stored`: size of the record that the engine has, or 0. */
  put(rowKey: Buffer, value: Uint8Array | null, version: Version, stored: number): void {
    this.rowBytes += rowKey.length;
    if (stored >= LARGE_BYTES) this.replaced.push(rowKey);
    if (value === null) this.batch.del(rowKey);
    else if (value.length >= LARGE_BYTES) this.added.add(rowKey, value, version);
    else {
      this.batch.put(rowKey, encodeRecord(rowKey, value, version));
      this.rowBytes += value.length;
    }
  }

  /** Deletes a row of the engine. */
  remove(rowKey: Buffer, row: Buffer): void {
    this.put(rowKey, null, 0, linkIn(rowKey, row)?.valueBytes ?? 0);
  }

  /** Adds the counts of a bucket, and those of these namespaces in it. Empty ones have no row. */
  putCounts(
    bucket: BucketId,
    counts: BucketCounts,
    namespaces: Iterable<number>,
    isFirst: boolean,
  ): void {
    for (const namespace of [undefined, ...namespaces]) {
      if (namespace !== undefined && isEmpty(counts.spaces.get(namespace) ?? NO_COUNTS)) {
        this.batch.del(countsKey(bucket, namespace));
        continue;
      }
      const { key, value } = countsRow(bucket, counts, namespace);
      this.batch.put(key, value);
    }
    if (isFirst) this.batch.put(witnessKey(bucket), countsKey(bucket));
  }

  write(): Promise<void> {
    return this.values.write(this);
  }
}
