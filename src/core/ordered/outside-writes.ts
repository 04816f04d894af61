import type { Current, Unmet } from '../common/condition.js';
import { Code } from '../common/codes.js';
import type { BucketId, Key } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import { type ConditionalWrite, ConditionKind, isGuard } from '../common/operation.js';
import {
  type Change,
  hasEnded,
  type KeyVersion,
  type LeaseId,
  type Space,
} from '../common/ordered.js';
import type { Entry, EntryWrite } from '../protocol/entry.js';
import {
  changesIn,
  headOf,
  isTransaction,
  type TransactionWrite,
} from '../records/history-block.js';
import { STAMP_BYTES } from '../records/stored-value.js';
import type { Users } from '../view/access.js';
import { isOrdered, placedPart, plainKey } from '../view/namespace.js';
import { versionAfter } from './key-operations.js';
import { attachObjection } from './lease-access.js';
import type { OrderedLog } from './ordered-log.js';
import {
  APART,
  type Former,
  keyOfNewest,
  leaseRow,
  newestRow,
  packState,
  Row,
  unpackVersion,
  valueRow,
} from './rows.js';
import { BEING_RESTORED } from './restores.js';
import type { SpaceWriter } from './space-writer.js';
import { loggedBytes, rowsOf } from './transaction-writes.js';

interface Ports {
  users(): Users;
  /** True while the namespace is being restored. */
  isClosed(space: Space): boolean;
  /** Notes a committed transaction. */
  onChange(prefix: Key, change: Change): void;
  /** Call when all namespaces of an entry have their changes. */
  goOn(prefix: Key): void;
}

/**
 * Writes to ordered namespaces that are parts of transactions on any keys (`setr`). While such a
 * transaction is under way it locks the namespace, so the rows that it stores there are certain
 * before its outcome is: see `KeyLocks`.
 */
export class OutsideWrites {
  constructor(
    private readonly spaces: Pick<SpaceWriter, 'rows' | 'reservations'>,
    private readonly log: Pick<OrderedLog, 'clockMs'>,
    private readonly ports: Ports,
  ) {}

  /** True while a request that reads ranges has reserved the namespace of the key. */
  isReserved(key: Key): boolean {
    return this.spaces.reservations.isReserved(placedPart(key));
  }

  /** State of a key once all logged transactions are committed. Its version is a revision. */
  current(key: Key, bucket: BucketId): Current {
    const { rows } = this.spaces;
    const space = { bucket, prefix: placedPart(key) };
    const name = plainKey(key);
    // See `isGuard`.
    if (name === '') {
      const { revision } = rows.stateOf(space, false);
      return { exists: true, version: revision, sequence: rows.pendingIn(space) };
    }
    const version = rows.versionOf(space, name, false);
    const sequence = rows.pendingAt(space, newestRow(name));
    return { exists: version !== undefined, version: version?.modified ?? 0, sequence };
  }

  /** Returns why the ordered namespaces do not take the writes, or null. */
  unmet(
    writes: readonly ConditionalWrite[],
    user: string,
    bucketOf: (key: Key) => BucketId,
  ): Unmet | null {
    for (const { key } of writes) {
      if (
        isOrdered(key) &&
        this.ports.isClosed({ bucket: bucketOf(key), prefix: placedPart(key) })
      ) {
        return { code: Code.Unavailable, detail: BEING_RESTORED, sequence: 0 };
      }
    }
    return this.unmetLease(writes, user, bucketOf);
  }

  /**
   * Returns why the keys cannot get the leases that the writes name, or null. A lease that exists
   * in the newest logged state does not end before the transaction takes effect, because that is
   * the next entry, or the namespace is locked until then.
   */
  private unmetLease(
    writes: readonly ConditionalWrite[],
    user: string,
    bucketOf: (key: Key) => BucketId,
  ): Unmet | null {
    const { rows } = this.spaces;
    const leased = writes.filter(({ lease = 0 }) => lease > 0);
    if (leased.length === 0) return null;
    const bytes = loggedBytes(leased);
    for (const { key, lease = 0 } of leased) {
      const space = { bucket: bucketOf(key), prefix: placedPart(key) };
      const row = rows.leaseOf(space, lease);
      if (row === null) {
        const sequence = rows.pendingAt(space, leaseRow(lease));
        return { code: Code.LeaseEnded, detail: hasEnded(lease), sequence };
      }
      const forbidden = attachObjection(this.ports.users(), user, space, lease, row);
      if (forbidden !== null) return { code: Code.NotAllowed, detail: forbidden, sequence: 0 };
      // One entry must be able to delete all of its keys.
      if (row.heldBytes + bytes > LIMITS.orderedBytes) {
        const detail = `the transaction gives lease ${lease} too many keys`;
        return { code: Code.TooLarge, detail, sequence: 0 };
      }
    }
    return null;
  }

  /** Returns the stored rows of the writes, which are one transaction in each namespace. */
  rowsOf(writes: readonly ConditionalWrite[], bucketOf: (key: Key) => BucketId): EntryWrite[] {
    const { rows } = this.spaces;
    return prefixesOf(writes).flatMap((prefix) => {
      const space: Space = { bucket: bucketOf(prefix), prefix };
      const state = rows.stateOf(space, false);
      const formerOf = (name: string): Former | null => rows.formerOf(space, name);
      const own = ownOf(writes, prefix).filter((write) => !isGuard(write));
      const changed = own.flatMap(({ key: stored, value, lease, condition }) => {
        const key = plainKey(stored);
        const before = condition === ConditionKind.IfVersionAnew ? null : formerOf(newestRow(key));
        const isChange = value !== null || (before?.created ?? 0) > 0;
        return isChange ? [versionAfter(before, key, value, state.revision + 1, lease)] : [];
      });
      // Without a row, nothing would show that the transaction locks the namespace.
      if (changed.length === 0) return [{ key: prefix + Row.state, value: packState(state) }];
      const leaseOf = (lease: LeaseId): ReturnType<typeof rows.leaseOf> =>
        rows.leaseOf(space, lease);
      return rowsOf(changed, { prefix, state, formerOf, leaseOf }, this.log.clockMs);
    });
  }

  /** Notes an entry that stores such rows without a lock. */
  logged(entry: Entry, bucketOf: (key: Key) => BucketId): void {
    const writes = entry.transaction?.writes ?? [];
    for (const prefix of prefixesOf(writes)) {
      this.spaces.rows.onLogged(entry, { bucket: bucketOf(prefix), prefix }, ownOf(writes, prefix));
    }
  }

  /** Call when the outcome of a transaction is committed. `intent`: the entry with its writes. */
  onResolved({ transaction }: Entry, intent: Entry | null): void {
    if (transaction?.commit === true) this.onCommitted(intent?.transaction?.writes ?? []);
  }

  /** Call when the writes of a transaction are committed. */
  onCommitted(writes: readonly EntryWrite[]): void {
    const prefixes = prefixesOf(writes);
    this.spaces.rows.onCommitted(writes);
    for (const write of writes) {
      // Block 0 has restored keys: see `oldestRowsOf`.
      if (!isTransaction(write) || headOf(write).block === 0) continue;
      this.ports.onChange(placedPart(write.key), changeIn(write, writes));
    }
    for (const prefix of prefixes) this.ports.goOn(prefix);
  }
}

/** Returns what a logged transaction changed. `writes`: all that were logged with it. */
function changeIn(write: TransactionWrite, writes: readonly EntryWrite[]): Change {
  const prefix = placedPart(write.key);
  const versions = changesIn(write).map(({ name, row }): KeyVersion => {
    const version = unpackVersion(keyOfNewest(name), row.subarray(STAMP_BYTES));
    if (version.value !== APART) return version;
    const apart = prefix + valueRow(version.key, version.modified);
    const { value } = writes.find(({ key }) => key === apart)!;
    return { ...version, value: value!.subarray(STAMP_BYTES) };
  });
  return { revision: versions[0]!.modified, versions, block: headOf(write).block };
}

/** Returns the ordered namespaces that the writes go to. */
function prefixesOf(writes: readonly { readonly key: Key }[]): Key[] {
  const ordered = writes.filter(({ key }) => isOrdered(key));
  return Array.from(new Set(ordered.map(({ key }) => placedPart(key))));
}

/** Returns the writes to one ordered namespace. */
function ownOf<T extends { readonly key: Key }>(writes: readonly T[], prefix: Key): T[] {
  return writes.filter(({ key }) => placedPart(key) === prefix);
}
