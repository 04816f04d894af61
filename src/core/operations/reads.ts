import { bare, unstamped } from '../records/stored-value.js';
import { partResult, TOO_MUCH } from './snapshot-reads.js';
import type { WritePauses } from './write-pauses.js';
import { Code } from '../common/codes.js';
import type { BucketId, Key } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import { type Operation, sizeOf, type StoredRecord, Result } from '../common/operation.js';
import type { Primary } from '../replication/primary.js';
import type { ReplicationContext } from '../replication/replication-context.js';
import { isNamed } from '../view/namespace.js';

/** The operations on the log, as far as reads use them. */
interface ServedReads {
  readonly holds: WritePauses;
  /** Number of entries since the role began that may have deleted keys. */
  readonly deletes: number;
  /** Parks the operation if a transaction locks the key. Returns true if so. */
  blocked(request: number, operation: Operation, key?: Key): boolean;
  /** Parks the operation if the primary may not answer it yet. Returns true if so. */
  unleased(request: number, operation: Operation): boolean;
  /** Parks the operation until the other replicas have answered a beacon. */
  awaitConfirmation(request: number, operation: Operation): void;
  /** Parks the operation until the end of expired records is committed. Returns true if so. */
  awaitsEnd(
    request: number,
    operation: Operation,
    records: readonly StoredRecord[],
    result: 'again',
  ): boolean;
}

/** Reads of keys at the primary: from committed state, under the lease. */
export class Reads {
  constructor(
    private readonly primary: Primary,
    private readonly serving: ServedReads,
    private readonly host: ReplicationContext,
  ) {}

  get(request: number, operation: Operation, bucket: BucketId): void {
    if (this.serving.blocked(request, operation) || this.serving.unleased(request, operation))
      return;
    // The answer is written at once.
    const record = this.host.store.peek(bucket, operation.key);
    if (record === undefined) {
      this.host.answer(request, Result.from(this.host, bucket));
      return;
    }
    const { value, version } = record;
    if (!isNamed(operation.key)) {
      this.host.answer(request, Result.read(this.host, bucket, value, version));
    } else if (!this.serving.awaitsEnd(request, operation, [record], 'again')) {
      this.host.answer(
        request,
        Result.read(this.host, bucket, bare(record), version),
      );
    }
  }

  /** Reads keys of this log at one instant, which is this step. */
  getr(request: number, operation: Operation): void {
    const { keys = [], holdMs = 0 } = operation.reads ?? {};
    const { host, primary } = this;
    if (holdMs > 0) for (const key of keys) this.serving.holds.hold(key, host.now, holdMs);
    if (keys.some((key) => this.serving.blocked(request, operation, key))) return;
    if (this.serving.unleased(request, operation)) return;
    const { state } = primary;
    const stored: StoredRecord[] = [];
    let bytes = 0;
    for (const key of keys) {
      const record = state.recordOf(key, host.store);
      if (record === undefined) continue;
      stored.push(record);
      bytes += sizeOf([unstamped(record)]);
      if (bytes > LIMITS.getrBytes) break;
    }
    if (this.serving.awaitsEnd(request, operation, stored, 'again')) return;
    if (bytes > LIMITS.getrBytes) {
      host.refuse(request, state.id, Code.TooLarge, TOO_MUCH);
      return;
    }
    const records = stored.map(unstamped);
    const { deletes } = this.serving;
    const place = state.bucketOf(operation.key);
    const from = { epoch: host.view.epoch, bucket: place, server: host.self };
    host.answer(request, partResult(records, { deletes, ballot: primary.ballot }, from));
  }

  /** Serves a get once the other replicas have confirmed this primary after the get arrived. */
  confirmedGet(request: number, operation: Operation, bucket: BucketId): void {
    if (this.primary.confirmedMs > this.host.parking.sinceMs(request)) {
      this.get(request, operation, bucket);
    } else this.serving.awaitConfirmation(request, operation);
  }
}
