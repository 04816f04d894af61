import { damageMark } from '../protocol/outbox.js';
import type { Key } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import type { Operation } from '../common/operation.js';
import { PASSED_ROWS, rangeOfOperation, SCAN_BYTES } from '../records/scan-pages.js';
import type { Primary } from '../replication/primary.js';
import type { HostWith } from '../protocol/server-context.js';
import { logsPrevious } from './replaced-values.js';
import { Gate } from '../common/operation-kinds.js';
import type { HashedLog } from './hashed-log.js';
import type { HashedRecords } from './hashed-records.js';
import { EntryKind } from '../protocol/entry.js';

/** The first keys of a range that existed after a request arrived. */
interface Found {
  readonly keys: readonly Key[];
  /** True if the range may have later keys. */
  readonly hasMore: boolean;
  /** See `ScanPage`. */
  readonly passed?: Key | undefined;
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
    private readonly serving: HashedLog,
    private readonly records: HashedRecords,
    private readonly host: HostWith<'requests'>,
  ) {}

  submit(request: number, operation: Operation): void {
    const found = this.found.get(request);
    this.found.delete(request);
    const { admission } = this.serving;
    if (found !== undefined) this.delete(request, operation, found);
    else if (admission.passes(Gate.Resolved, request, operation)) this.read(request, operation);
  }

  /** Forgets what a request has read, because a gate has stopped it. */
  release(request: number): void {
    this.found.delete(request);
  }

  /** Forgets requests that were answered while they waited. */
  tick(): void {
    for (const request of this.found.keys()) {
      if (!this.host.requests.isOpen(request)) this.found.delete(request);
    }
  }

  private read(request: number, operation: Operation): void {
    const { host } = this;
    const { buckets } = this.primary.state;
    const token = host.expect((page) => {
      if (page.type !== 'scanned') return;
      const cold = () => this.records.coldForWrites(page.records);
      host.fetches.before(operation.identity, cold, () => {
        const { records, more: hasMore, passed } = page;
        this.found.set(request, { keys: records.map(({ key }) => key), hasMore, passed });
        // The role, the permission and the request's number are checked again.
        host.requests.route(request, operation);
      });
    });
    const size = { records: LIMITS.clearedKeys, bytes: SCAN_BYTES, rows: PASSED_ROWS };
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
    const { records } = this;
    const { admission, participant } = this.serving;
    const [first] = found.keys;
    if (
      first !== undefined &&
      !admission.passes(Gate.Lock | Gate.Pause, request, operation, first)
    ) {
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
      if (isFull || participant.locks.holder(key) !== undefined || admission.isPaused(key)) break;
      last = key;
      const record = records.isLost(key, isHead) ? damageMark(key) : records.newest(key, isHead);
      if (record === undefined) continue;
      keys.push(key);
      bytes += key.length + (isHead ? 0 : record.value.length);
      if (!records.expiry.isDue(record)) count += 1;
    }
    if (last === (found.keys.at(-1) ?? '')) last = found.hasMore ? (found.passed ?? last) : '';
    this.log(request, operation, keys, count, last);
  }

  /** `count`: keys that had not expired. `last`: the next step begins after it; '' at the end. */
  private log(request: number, operation: Operation, keys: Key[], count: number, last: Key): void {
    const { bucket } = operation;
    const writes = keys.map((key) => ({ key, value: null }));
    const outcome = { writes, commit: true, detail: '' };
    const body = { coordinatorBucket: bucket, participants: [bucket], ...outcome };
    const version = this.primary.state.version + 1;
    const details = { deleted: count };
    const entry = this.serving.log(EntryKind.Commit, version, details, operation, last, null, body);
    this.serving.answerAtCommit(request, operation, entry);
    if (keys.length === 0) return;
    const { identity: user } = operation;
    this.host.outbox.deleted({ cause: 'DeleteRange', user, keys, revision: version, lease: 0 });
  }
}
