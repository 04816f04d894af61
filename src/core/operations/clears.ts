import { damageMark } from '../protocol/outbox.js';
import type { Key } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import type { Operation, StoredRecord } from '../common/operation.js';
import { rangeOfOperation, SCAN_BYTES } from '../records/scan-pages.js';
import type { Primary } from '../replication/primary.js';
import type { ReplicationContext } from '../replication/replication-context.js';
import type { Expiry } from './expiry.js';
import { logsPrevious } from './replaced-values.js';

/** The first keys of a range that existed after a request arrived. */
interface Found {
  readonly keys: readonly Key[];
  /** True if the range may have later keys. */
  readonly hasMore: boolean;
}

/** What one step of a clear logs. */
export interface ClearStep {
  readonly keys: readonly Key[];
  /** Number of these keys that had not expired. */
  readonly count: number;
  /** The key after which the next step continues; '' if the range has no later keys. */
  readonly last: Key;
}

/** The operations on the log, as far as clears use them. */
interface ClearCallbacks {
  readonly expiry: Expiry;
  readonly participant: { readonly locks: { holder(key: Key): string | undefined } };
  admitWrite(request: number, operation: Operation): boolean;
  /** Parks the operation while a transaction is undecided that was logged before it arrived. */
  parksIfUndecided(request: number, operation: Operation): boolean;
  /** True while a reader or back-pressure delays writes to the key. */
  held(key: Key): boolean;
  isLost(key: Key, isHead: boolean): boolean;
  /** Parks the operation if the key is locked or `held`. Returns true if so. */
  awaitsKey(request: number, operation: Operation, key: Key): boolean;
  newest(key: Key, isHead: boolean): StoredRecord | undefined;
  logClear(request: number, operation: Operation, step: ClearStep): void;
}

/**
 * Deletes ranges of hashed keys in steps, which the client repeats. A step reads the first keys of
 * the range in all buckets of the log, and deletes them with one entry. The entry has the count,
 * so a retry gets the same one (D4).
 */
export class Clears {
  /** By request, while it is routed again after its read, or waits for its first key. */
  private readonly found = new Map<number, Found>();

  constructor(
    private readonly primary: Primary,
    private readonly serving: ClearCallbacks,
    private readonly host: ReplicationContext,
  ) {}

  submit(request: number, operation: Operation): void {
    const found = this.found.get(request);
    this.found.delete(request);
    if (!this.serving.admitWrite(request, operation)) return;
    if (found !== undefined) this.delete(request, operation, found);
    else if (!this.serving.parksIfUndecided(request, operation)) this.read(request, operation);
  }

  /** Forgets requests that were answered while they waited. */
  tick(): void {
    for (const request of this.found.keys()) {
      if (!this.host.isOpen(request)) this.found.delete(request);
    }
  }

  private read(request: number, operation: Operation): void {
    const { host } = this;
    const { buckets } = this.primary.state;
    const token = host.expect((page) => {
      if (page.type !== 'scanned') return;
      this.found.set(request, { keys: page.records.map(({ key }) => key), hasMore: page.more });
      // The role, the permission and the request's number are checked again.
      host.route(request, operation);
    });
    const size = { records: LIMITS.clearedKeys, bytes: SCAN_BYTES };
    const isHead = !logsPrevious(operation.key, host.view);
    host.outbox.scan(token, {
      buckets,
      ...rangeOfOperation(operation),
      ...size,
      isHead,
      passesDamage: true,
    });
  }

  /** Deletes the keys up to the first one that must wait. */
  private delete(request: number, operation: Operation, found: Found): void {
    const { serving } = this;
    const [first] = found.keys;
    if (first !== undefined && serving.awaitsKey(request, operation, first)) {
      // Without another read, the request is served before the next transaction locks the key.
      this.found.set(request, { keys: [first], hasMore: true });
      return;
    }
    const keys: Key[] = [];
    const isHead = !logsPrevious(operation.key, this.host.view);
    let count = 0;
    let bytes = 0;
    let last = '';
    for (const key of found.keys) {
      // Values may have grown since the read, and the entry may have them: see `ReplacedValues`.
      const isFull = keys.length === LIMITS.clearedKeys || bytes >= SCAN_BYTES;
      if (isFull || serving.participant.locks.holder(key) !== undefined || serving.held(key)) break;
      last = key;
      const record = serving.isLost(key, isHead) ? damageMark(key) : serving.newest(key, isHead);
      if (record === undefined) continue;
      keys.push(key);
      bytes += key.length + (isHead ? 0 : record.value.length);
      if (!serving.expiry.isDue(record)) count += 1;
    }
    const isDone = !found.hasMore && last === (found.keys.at(-1) ?? '');
    serving.logClear(request, operation, { keys, count, last: isDone ? '' : last });
  }
}
