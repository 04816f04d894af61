import type { Key } from '../../core/common/ids.js';
import { FIRST_REVISION, type KeyVersion, type Revision } from '../../core/common/ordered.js';
import {
  APART,
  BEFORE_KEYS,
  firstIn,
  hasValue,
  isHidden,
  keyOfNewest,
  leaseIn,
  newestRow,
  NO_STATE,
  revisionOfPart,
  Row,
  type SpaceState,
  type RangeTombstone,
  unpackFormer,
  unpackLease,
  unpackState,
  unpackRangeTombstone,
  unpackVersion,
  valueRow,
} from '../../core/ordered/rows.js';
import { loggedBytes } from '../../core/ordered/transaction-writes.js';
import {
  type ChangedRow,
  changesWith,
  Effect,
  type Recorded,
  transactionsIn,
} from '../../core/records/history-block.js';
import { NO_RANGES, type RangeList } from '../../core/records/range-lists.js';
import { justAfter } from '../../core/records/scan-pages.js';
import { bare, STAMP_BYTES } from '../../core/records/stored-value.js';
import { bucketOf, type Spaces } from '../../core/view/key-location.js';
import { keyIn, plainKey } from '../../core/view/namespace.js';
import { batchesOf } from '../../wire/backup-blocks.js';
import { deletedToWire, versionToWire } from '../../wire/convert-ordered.js';
import type { BackupHistory, BackupVersion } from '../../wire/gen/kvs/v1/backup.js';
import type { RestoredLease } from '../../wire/gen/kvs/v1/ordered.js';
import type { ClusterSnapshot } from './cluster-snapshot.js';

/** Rows of the history are missing, because all their copies are damaged. */
export class BrokenHistory extends Error {
  override readonly name = 'BrokenHistory';

  constructor(readonly namespace: number) {
    super(`the history of namespace ${namespace} is damaged`);
  }
}

/** A version whose value may still be `APART`. */
interface Found extends KeyVersion {
  readonly loggedBytes: number;
  readonly present: boolean;
}

interface FoundChange {
  readonly versions: readonly Found[];
  readonly deleted: RangeList;
  /** See `BackupChange`. */
  readonly recreated: number[];
}

/**
 * Reads the rows of an ordered namespace (`core/ordered/rows.ts`) from a snapshot, in the order in
 * which a restore needs them. So a restore reads its input in sequence, and the format of a backup
 * does not depend on that of the rows.
 */
export class HistoryReader {
  private readonly prefix: Key;
  private readonly bucket: number;
  private state: SpaceState | null = null;
  private rangeTombstone: RangeTombstone | null = null;
  private oldest: Revision = 0;

  constructor(
    private readonly snapshot: ClusterSnapshot,
    view: Spaces,
    private readonly namespace: number,
    /** True after a BrokenHistory: only the present keys and the leases are read. */
    private readonly isBroken: boolean,
  ) {
    this.prefix = keyIn(namespace, '');
    this.bucket = bucketOf(this.prefix, view);
  }

  /** Resolves to false if the namespace was being restored, so that it has only some keys. */
  async open(): Promise<boolean> {
    const rows = await this.rowsNamed([Row.restore, Row.state, Row.rangeTombstone]);
    const [row, rangeTombstone] = [rows.get(Row.state), rows.get(Row.rangeTombstone)];
    this.rangeTombstone =
      rangeTombstone === undefined ? null : unpackRangeTombstone(rangeTombstone);
    this.state = row === undefined ? null : unpackState(row);
    const { compacted, gaps, revision } = this.state ?? NO_STATE;
    // The transactions of a backup follow each other without a gap.
    this.oldest = Math.max(compacted, gaps.at(-1)?.end ?? 0);
    if (this.isBroken) {
      this.oldest = Math.max(revision, this.rangeTombstone?.revision ?? 0);
      for await (const { modified } of this.newestKeys())
        this.oldest = Math.max(this.oldest, modified);
    }
    return !rows.has(Row.restore);
  }

  /** Yields the parts in order. Throws BrokenHistory or SnapshotGone. */
  async *parts(): AsyncGenerator<BackupHistory> {
    const { namespace, oldest } = this;
    const readMs = this.snapshot.takenMs;
    const empty = { namespace, oldest, keys: [], changes: [], leases: [], last: false, readMs };
    for await (const keys of batchesOf(this.keys(), (key) => key.loggedBytes)) {
      const whole = await this.completer(keys);
      yield { ...empty, keys: keys.flatMap(whole) };
    }
    for await (const batch of batchesOf(this.changes(), bytesIn)) {
      const whole = await this.completer(batch.flatMap(({ versions }) => versions));
      const changes = batch.map(({ versions, deleted, recreated }) => ({
        revision: versions[0]!.modified,
        versions: versions.flatMap(whole),
        deleted: deleted.map(deletedToWire),
        recreated,
      }));
      yield { ...empty, changes };
    }
    for await (const leases of batchesOf(this.leases(), () => 0)) yield { ...empty, leases };
    // The history may name a key that was left out, and a restore would refuse it.
    if (this.snapshot.damagedSpaces.has(namespace) && !this.isBroken) {
      throw new BrokenHistory(namespace);
    }
    yield { ...empty, last: true };
  }

  /** Yields the keys of the oldest revision that were replaced since, and then the present ones. */
  private async *keys(): AsyncGenerator<Found> {
    const { oldest } = this;
    // A history from the first transaction on has every version.
    for await (const changed of oldest === 0 ? [] : this.laterChanges()) {
      for (const { name, former } of changed) {
        if (former.length === 0) continue;
        const { revision, created } = unpackFormer(former);
        if (created > 0 && revision <= oldest) yield foundIn(name, former, false);
      }
    }
    for await (const found of this.newestKeys()) {
      if (this.state === null && !this.isBroken) throw new BrokenHistory(this.namespace);
      const isOldest = found.modified <= oldest && !isHidden(this.rangeTombstone, found, oldest);
      if (found.present ? !this.isInChange(found) : isOldest) yield found;
    }
  }

  /** Yields what the transactions after the oldest revision changed, also in deleted ranges. */
  private async *laterChanges(): AsyncGenerator<Iterable<ChangedRow>> {
    if (this.isBroken) return;
    for await (const { changed } of this.transactions(this.oldest + 1)) yield changed;
    const { parts, trimmedParts } = this.state ?? NO_STATE;
    let missing = parts - trimmedParts;
    for await (const { value } of this.rows(Row.part)) {
      missing -= 1;
      if (revisionOfPart(value) > this.oldest) yield changesWith(value, Effect.Deletes);
    }
    if (missing > 0) throw new BrokenHistory(this.namespace);
  }

  /** True for a large value of the history. It is saved only once, with its change. */
  private isInChange({ value, modified }: KeyVersion): boolean {
    return value === APART && modified > this.oldest;
  }

  /** Yields the rows of keys. Those that a range tombstone hides are not `present`. */
  private async *newestKeys(): AsyncGenerator<Found> {
    for await (const { name, value } of this.rows(BEFORE_KEYS, '')) {
      const found = foundIn(name, value, true);
      yield isHidden(this.rangeTombstone, found) ? { ...found, present: false } : found;
    }
  }

  private async *changes(): AsyncGenerator<FoundChange> {
    for await (const { changed, deleted = NO_RANGES } of this.transactions(this.oldest)) {
      const versions = changed.map(({ name, row }) =>
        foundIn(name, row.subarray(STAMP_BYTES), false),
      );
      const recreated = versions.flatMap(({ created, modified }, at) => {
        const isCreated = modified === this.oldest && created === modified;
        return isCreated && hasValue(changed[at]!.former) ? [at] : [];
      });
      yield { versions, deleted, recreated };
    }
  }

  private async *leases(): AsyncGenerator<RestoredLease> {
    const { clockMs } = this.snapshot.partOf(this.bucket);
    for await (const { name, value } of this.rows(Row.lease)) {
      const { ttlMs, owner, endsWithKeys, endMs } = unpackLease(value);
      if (ttlMs === 0) continue;
      // Other leases begin again, so that their holders can renew them after a restore.
      const leftMs =
        endsWithKeys && endMs > 0 ? Math.min(ttlMs, Math.max(0, endMs - clockMs)) : undefined;
      yield { lease: String(leaseIn(name)), ttlMs, owner, endsWithKeys, leftMs };
    }
  }

  /** Yields the transactions from a revision on. Only that of `oldest` may be missing. */
  private async *transactions(from: Revision): AsyncGenerator<Recorded> {
    if (this.isBroken) return;
    let next = Math.max(this.oldest, FIRST_REVISION) + 1;
    for await (const { name, value } of this.rows(Row.block)) {
      const first = firstIn(name);
      if (first > next || this.state === null) throw new BrokenHistory(this.namespace);
      let revision = Math.max(first, from);
      for (const recorded of transactionsIn(value, revision - first)) {
        revision += 1;
        next = Math.max(next, revision);
        yield recorded;
      }
    }
    if (next <= (this.state?.revision ?? 0)) throw new BrokenHistory(this.namespace);
  }

  /** Reads the large values of these versions, and returns a function that adds them. */
  private async completer(all: readonly Found[]): Promise<(found: Found) => BackupVersion[]> {
    const large = all.filter(({ value }) => value === APART);
    const values = large.map(({ key, modified }) => valueRow(key, modified));
    const newest = large.filter((one) => this.isInChange(one)).map(({ key }) => newestRow(key));
    const rows = await this.rowsNamed([...values, ...new Set(newest)]);
    return (found) => {
      const { loggedBytes: _, present, ...version } = found;
      const { key, modified } = version;
      const value = version.value === APART ? rows.get(valueRow(key, modified)) : version.value;
      if (value === undefined && this.isBroken) return [];
      if (value === undefined) throw new BrokenHistory(this.namespace);
      const mayBeNewest = this.isInChange(version) && !isHidden(this.rangeTombstone, version);
      const row = mayBeNewest ? rows.get(newestRow(key)) : undefined;
      const isNewest = row !== undefined && unpackVersion(key, row).modified === modified;
      return [{ version: versionToWire({ ...version, value }), present: present || isNewest }];
    };
  }

  private async rowsNamed(names: readonly string[]): Promise<Map<string, Uint8Array>> {
    const keys = names.map((name) => this.prefix + name);
    const records = await this.snapshot.records(this.bucket, keys);
    return new Map(records.map((record) => [plainKey(record.key), bare(record)]));
  }

  /** Yields rows from `first` on and before `end`; by default those that begin with `first`. */
  private async *rows(
    first: string,
    end = justAfter(first),
  ): AsyncGenerator<{ readonly name: string; readonly value: Uint8Array }> {
    const { prefix, snapshot } = this;
    const range = { start: prefix + first, end: end === '' ? justAfter(prefix) : prefix + end };
    for await (const records of snapshot.pages(snapshot.partOf(this.bucket), range)) {
      for (const record of records) yield { name: plainKey(record.key), value: bare(record) };
    }
  }
}

function foundIn(name: string, row: Uint8Array, present: boolean): Found {
  const version = unpackVersion(keyOfNewest(name), row);
  const apartBytes = version.value === APART ? unpackFormer(row).apartBytes : 0;
  return { ...version, loggedBytes: loggedBytes([version]) + apartBytes, present };
}

function bytesIn({ versions, deleted }: FoundChange): number {
  return versions.reduce((sum, one) => sum + one.loggedBytes, loggedBytes([], deleted));
}
