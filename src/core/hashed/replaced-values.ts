import type { Key } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import { NO_RECORDS, sizeOf, type StoredRecord } from '../common/operation.js';
import { type Entry, EntryKind, type EntryWrite, type TransactionBody } from '../protocol/entry.js';
import { bare } from '../records/stored-value.js';
import type { Environment } from '../protocol/server-context.js';
import { isNamed, namespaceOf } from '../view/namespace.js';
import type { View } from '../view/view.js';

/**
 * Writes wait while the uncommitted entries of their log have more replaced bytes than this,
 * because a small request may replace a large value.
 */
const UNCOMMITTED_BYTES = 8 * 1024 * 1024;

/** True if writes of the key log the value that they replace. */
export function logsPrevious(key: Key, { namespaces }: View): boolean {
  if (!isNamed(key)) return false;
  const namespace = namespaces.get(namespaceOf(key));
  return namespace?.previous === true && !namespace.deleted;
}

/**
 * Finds the records that new entries replace, in namespaces with `previous`. They are a part of the
 * entry, so a watch gets them from any server that has the log (docs/decisions/0013).
 */
export class ReplacedValues {
  private uncommittedBytes = 0;

  constructor(
    private readonly host: Pick<Environment, 'view'>,
    /** Returns the record that all logged entries leave. Throws DamagedBucket. */
    private readonly newest: (key: Key) => StoredRecord | undefined,
  ) {}

  /**
   * Returns the records for the entry that is logged next. Those of an intent stay right until it
   * is resolved, because its keys are locked.
   */
  forEntry(kind: EntryKind, key: Key, body: TransactionBody | null): readonly StoredRecord[] {
    if (kind === EntryKind.Forget) return NO_RECORDS;
    if (body !== null) return this.copies(body.writes);
    const isWrite = kind === EntryKind.Set || kind === EntryKind.Delete || kind === EntryKind.Add;
    return isWrite && logsPrevious(key, this.host.view) ? this.copies([{ key }]) : NO_RECORDS;
  }

  logs(key: Key): boolean {
    return logsPrevious(key, this.host.view);
  }

  onLogged({ replaced }: Entry): void {
    if (replaced.length > 0) this.uncommittedBytes += sizeOf(replaced);
  }

  /** Returns true if writes that waited may continue. */
  onCommitted({ replaced }: Entry): boolean {
    if (replaced.length === 0) return false;
    const wasFull = this.isFull;
    // Entries of earlier primaries were not counted.
    this.uncommittedBytes = Math.max(0, this.uncommittedBytes - sizeOf(replaced));
    return wasFull && !this.isFull;
  }

  /** True while writes of the key must wait for earlier entries to commit. */
  delays(key: Key): boolean {
    return this.isFull && logsPrevious(key, this.host.view);
  }

  /** Returns why the values that a transaction replaces do not fit into an entry, or ''. */
  excessOf(writes: readonly EntryWrite[]): string {
    let bytes = 0;
    for (const { key } of writes) {
      const record = this.recordOf(key);
      if (record !== undefined) bytes += bare(record).length;
      if (bytes <= LIMITS.setrBytes) continue;
      return (
        `the multi-key write (setr) would overwrite more than ${LIMITS.setrBytes} bytes, the ` +
        'limit in a namespace created with --previous; nothing was written; write fewer keys'
      );
    }
    return '';
  }

  private get isFull(): boolean {
    return this.uncommittedBytes > UNCOMMITTED_BYTES;
  }

  private recordOf(key: Key): StoredRecord | undefined {
    return logsPrevious(key, this.host.view) ? this.newest(key) : undefined;
  }

  /** Returns copies, because the store changes while the entry is in use. */
  private copies(writes: readonly { readonly key: Key }[]): StoredRecord[] {
    const records: StoredRecord[] = [];
    for (const { key } of writes) {
      const record = this.recordOf(key);
      if (record === undefined) continue;
      records.push({ key, value: new Uint8Array(bare(record)), version: record.version });
    }
    return records;
  }
}
