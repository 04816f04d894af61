import type { BucketId, Key, Version } from '../common/ids.js';
import type { StoredRecord } from '../common/operation.js';
import type { LeaseId, Revision } from '../common/ordered.js';
import { versionAfterLoss } from '../view/version-floor.js';
import type { EntryWrite } from '../protocol/entry.js';
import { DamagedBucket, type StateStore } from '../protocol/outbox.js';
import { covers } from '../records/range-lists.js';
import { bare } from '../records/stored-value.js';
import { isUserKey } from '../view/namespace.js';
import {
  doubtedBy,
  EMPTY_ROW,
  keyOfNewest,
  type LeaseRow,
  leaseRow,
  newerRow,
  newestRow,
  NO_STATE,
  packLease,
  packState,
  Row,
  spareRow,
  type Sweep,
  sweepRows,
  unpackDoubt,
  unpackFormer,
  unpackLease,
  unpackState,
  unpackSweep,
  valueRow,
  versionIn,
  withSpares,
} from './rows.js';
import { leaseRowsOf } from './transaction-writes.js';

/**
 * Makes the rows of one ordered namespace fit together, when they are of different ages or missing,
 * as in an unfinished copy (D6). The keys stay, the leases get the keys that name them, and the
 * history is removed. It writes to the store directly, and may be repeated after a crash.
 */
export class MixedRows {
  /** Highest revision of a key, a range tombstone or a doubt. */
  private modified: Revision = 0;
  /** Revision in the row of the state. */
  private stored: Revision = 0;
  private readonly sweeps: Sweep[] = [];

  constructor(
    private readonly store: StateStore,
    private readonly bucket: BucketId,
    private readonly prefix: Key,
  ) {}

  /** Call for each intact row, in key order: leases must come before their keys. */
  visit(record: StoredRecord): void {
    const name = record.key.slice(this.prefix.length);
    const row = bare(record);
    const put = (value: Uint8Array | null): void => {
      this.write({ key: name, value }, record.version);
    };
    if (isUserKey(record.key)) this.visitKey(name, row, record.version);
    else if (name === Row.state) this.stored = unpackState(row).revision;
    else if (name.startsWith(Row.sweep) || name.startsWith(Row.openSweep)) {
      this.visitSweep(name, record);
    } else if (name === Row.doubt || name === spareRow(Row.doubt)) {
      this.modified = Math.max(this.modified, doubtedBy(unpackDoubt(row)));
    } else if (name.startsWith(Row.lease)) {
      put(packLease({ ...unpackLease(row), heldBytes: 0, keys: 0, start: '', countsFrom: 0 }));
    } else if (!this.stays(name)) put(null);
  }

  /** Makes the two rows of a range tombstone agree. */
  private visitSweep(name: string, record: StoredRecord): void {
    const { value, version } = record;
    const [latest, open] = sweepRows(name.length - Row.sweep.length);
    if (name === open && this.read(latest) !== 'damaged') {
      if (this.read(latest) === null) this.write({ key: open, value: null }, version);
      return;
    }
    const sweep = unpackSweep(bare(record));
    this.sweeps.push(sweep);
    this.modified = Math.max(this.modified, sweep.revision);
    this.write({ key: latest, value }, version);
    this.write({ key: open, value: sweep.ranges.length > 0 ? value : null }, version);
  }

  private stays(name: string): boolean {
    if (name.startsWith(Row.value)) return this.isNewestValue(name);
    return name.startsWith(Row.newer);
  }

  /** Continues above all lost revisions. `version`: the highest one of the log. */
  finish(version: Version, floor: Version): void {
    const kept = Math.max(this.modified, version);
    const revision = Math.max(this.stored, versionAfterLoss(kept, floor));
    const state = { ...NO_STATE, revision, compacted: revision, trimmed: revision };
    this.write({ key: Row.state, value: packState(state) }, version);
  }

  private visitKey(name: string, row: Uint8Array, version: Version): void {
    const key = keyOfNewest(name);
    const { revision, lease, apartBytes } = unpackFormer(row);
    this.modified = Math.max(this.modified, revision);
    if (apartBytes > 0 && this.read(valueRow(key, revision)) === null) {
      this.write({ key: name, value: null }, version);
      return;
    }
    for (const sweep of this.sweeps) {
      if (revision < sweep.revision || !covers(sweep.ranges, key)) continue;
      this.write({ key: newerRow(key, sweep.revision), value: EMPTY_ROW }, version);
    }
    const moved = [{ key, from: 0, to: lease }];
    for (const write of leaseRowsOf(moved, (one) => this.leaseOf(one))) this.write(write, version);
  }

  private isNewestValue(name: string): boolean {
    const { key, revision } = versionIn(name);
    const row = this.read(newestRow(key));
    return row === 'damaged' || (row !== null && unpackFormer(row).revision === revision);
  }

  private leaseOf(lease: LeaseId): LeaseRow | null {
    const row = this.read(leaseRow(lease));
    return row === null || row === 'damaged' ? null : unpackLease(row);
  }

  private read(name: string): Uint8Array | null | 'damaged' {
    try {
      const record = this.store.get(this.bucket, this.prefix + name);
      return record === undefined ? null : bare(record);
    } catch (error) {
      if (error instanceof DamagedBucket) return 'damaged';
      throw error;
    }
  }

  private write({ key: name, value }: EntryWrite, version: Version): void {
    for (const { key } of withSpares(this.prefix, [{ key: this.prefix + name, value }])) {
      if (value === null) this.store.remove(this.bucket, key);
      else this.store.put(this.bucket, { key, value, version });
    }
  }
}
