import type { Expiry } from './expiry.js';
import type { PreparedKey } from './uncommitted-keys.js';
import { Code } from '../common/codes.js';
import { fromDecimal, sumOf, toDecimal } from '../common/decimal.js';
import type { Key } from '../common/ids.js';
import {
  type ConditionalWrite,
  KEPT_TTL,
  type Operation,
  type StoredRecord,
} from '../common/operation.js';
import { type Entry, EntryKind, type EntryWrite } from '../protocol/entry.js';
import { bare, expiryOf, withExpiry } from '../records/stored-value.js';
import type { Primary } from '../replication/primary.js';
import type { ReplicationContext } from '../replication/replication-context.js';
import { isNamed } from '../view/namespace.js';

/** The operations on the log, as far as adds use them. */
interface ServedWrites {
  readonly expiry: Expiry;
  /** Returns false if the write was answered or refused, or waits. */
  admits(request: number, operation: Operation): boolean;
  /** Returns undefined if no prepared entry writes the key. */
  preparedOf(key: Key): PreparedKey | undefined;
  /** Logs the entry of a write, and answers the write once that is committed. */
  logWrite(request: number, operation: Operation, kind: EntryKind, value: Uint8Array): void;
  /** Refuses a write because of the state of its key, once that state is committed. */
  refuseFor(request: number, operation: Operation, code: Code, why: string): void;
}

const EMPTY = new Uint8Array(0);

/**
 * Adds numbers to values at the primary. The entry of an add states the sum, so every replica
 * stores the same value, and the table of retries has the sum for later attempts.
 */
export class Adds {
  constructor(
    private readonly primary: Primary,
    private readonly serving: ServedWrites,
    private readonly host: ReplicationContext,
  ) {}

  add(request: number, operation: Operation): void {
    const { serving } = this;
    if (!serving.admits(request, operation)) return;
    const { key, ttlMs } = operation;
    const newest = this.newest(key);
    // The entry replaces an expired value, so no delete needs to be logged first.
    const record = newest !== undefined && !serving.expiry.isDue(newest) ? newest : null;
    const sum = sumOf(record && bare(record), fromDecimal(operation.value) ?? 0);
    if (typeof sum === 'string') {
      serving.refuseFor(request, operation, Code.CannotAdd, sum);
      return;
    }
    const text = toDecimal(sum);
    const value =
      record === null ? serving.expiry.stamped(key, text, ttlMs) : renewed(record, text);
    serving.logWrite(request, operation, EntryKind.Add, value);
  }

  /** Returns what the log stores for a write of a transaction. */
  stored({ key, value, ttlMs }: ConditionalWrite): EntryWrite {
    if (value === null) return { key, value };
    const { expiry } = this.serving;
    const record = ttlMs === KEPT_TTL ? this.newest(key) : undefined;
    if (record !== undefined) return { key, value: renewed(record, value) };
    return { key, value: expiry.stamped(key, value, ttlMs === KEPT_TTL ? 0 : ttlMs) };
  }

  /** Returns the record that all logged entries leave, whether they are committed or not. */
  newest(key: Key): StoredRecord | undefined {
    const { state } = this.primary;
    const prepared = this.serving.preparedOf(key);
    if (prepared === undefined) return state.recordOf(key, this.host.store);
    return prepared.exists ? writtenIn(state.prepared.get(prepared.sequence)!, key) : undefined;
  }
}

function writtenIn({ value, version, transaction }: Entry, key: Key): StoredRecord {
  const write = transaction?.writes.find((one) => one.key === key);
  return { key, value: write?.value ?? value ?? EMPTY, version };
}

/** Returns the stored form of a value that expires when the one in the record does. */
function renewed(record: StoredRecord, value: Uint8Array): Uint8Array {
  return isNamed(record.key) ? withExpiry(value, expiryOf(record)) : value;
}
