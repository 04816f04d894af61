import { Code } from '../../core/common/codes.js';
import type { BucketId, Epoch, Key, LogId, Ordinal } from '../../core/common/ids.js';
import { keyIn, plainKey } from '../../core/view/namespace.js';
import type { AnsweredRecord, Result } from '../../core/common/operation.js';
import { OperationKind } from '../../core/common/operation-kinds.js';
import { commonStart } from '../../core/view/access.js';
import { bucketOf, tagOf } from '../../core/view/key-location.js';
import { type KeyRange, onlyKeyOf } from '../../core/common/ordered.js';
import { justAfter } from '../../core/records/scan-pages.js';
import { logOf, logsInPool } from '../../core/view/log-layout.js';
import type { View } from '../../core/view/view.js';
import { clock, sleep } from '../../runtime/clock.js';
import { KvsError } from '../../runtime/kvs-error.js';
import type { Origin } from '../api/entries.js';
import { HashedPages, REGROUP_MS } from '../scan/hashed-pages.js';
import { ScanPosition } from '../scan/position.js';
import type { FoundKey } from './store.js';
import { TokenScope } from '../token-scope.js';
import type { BucketParts } from './operation-factory.js';

/** Time for which an export waits while logs are split or merged, ms. */
const REGROUP_WAIT_MS = 30_000;

/** Reads whole buckets, for the keys of one namespace. Keys have their stored form. */
export class BucketReads {
  constructor(
    /** Number of the namespace; 0: `default`. */
    readonly namespace: number,
    readonly view: () => View,
    readonly ask: (kind: OperationKind, key: Key, parts: BucketParts) => Promise<Result>,
    private readonly originOf: (epoch: Epoch, bucket: BucketId, server: Ordinal) => Origin,
  ) {}

  /** Returns the same reads with another way to send their requests. */
  through(ask: BucketReads['ask']): BucketReads {
    return new BucketReads(this.namespace, this.view, ask, this.originOf);
  }

  /** Converts a record that `server` has sent. */
  found(
    { key, value, version, ttlMs = 0 }: AnsweredRecord,
    epoch: Epoch,
    server: Ordinal,
  ): FoundKey {
    const origin = this.originOf(epoch, bucketOf(key, this.view()), server);
    return { key: plainKey(key), value, version, origin, ttlMs, lineage: null };
  }

  /** Yields the records whose key starts with `prefix`. `onLost`: see `HashedPages`. */
  async *export(
    prefix: Key,
    onLost?: (key: Key) => void,
    regroupWaitMs = REGROUP_WAIT_MS,
  ): AsyncGenerator<FoundKey> {
    const start = plainKey(prefix);
    const scope = new TokenScope('', this.namespace);
    const position = new ScanPosition({ start, end: justAfter(start) }, {}, false, scope);
    const pages = new HashedPages(this, position, start, regroupWaitMs, onLost);
    for (let next: Promise<readonly FoundKey[]> | null = pages.fetch(); next !== null;) {
      const records = await next;
      next = position.isDone ? null : pages.fetch();
      // The next page may fail before it is awaited, which must not be unhandled.
      next?.catch(() => undefined);
      yield* records;
    }
    pages.finish();
  }

  /**
   * Counts the records of a range of the user's keys, without expired and deleted ones. If logs are
   * split or merged, it begins again for up to `timeoutMs`.
   */
  async count(range: KeyRange, timeoutMs: number): Promise<number> {
    for (let untilMs: number | undefined; ;) {
      const logs = this.logs(range);
      const counts = await Promise.all(
        Array.from(logs, ([log, bucket]) => this.countIn(log, bucket, range)),
      );
      if (counts.every((count) => count !== null)) return counts.reduce((sum, one) => sum + one, 0);
      untilMs ??= clock.now() + timeoutMs;
      if (clock.now() + REGROUP_MS >= untilMs) {
        const why =
          'the count did not finish in time, because the servers are reorganizing their data';
        throw KvsError.ofCode(Code.Unavailable, why, 'try again');
      }
      await sleep(REGROUP_MS);
    }
  }

  /** Counts in the buckets of one log. Returns null if `bucket` has got another log. */
  private async countIn(
    log: LogId,
    bucket: BucketId,
    { start, end }: KeyRange,
  ): Promise<number | null> {
    for (let [from, count] = [start, 0]; ;) {
      const result = await this.ask(OperationKind.Count, keyIn(this.namespace, from), {
        bucket,
        end,
      });
      if (result.log !== log) return null;
      count += result.count;
      if (!result.more) return count;
      from = `${plainKey(result.records[0]!.key)}\0`;
      if (end !== '' && from >= end) return count;
    }
  }

  /** Returns the bucket of a range that is one key, or within a hash tag. Null for any other. */
  onlyBucketOf(range: KeyRange): BucketId | null {
    const start = keyIn(this.namespace, commonStart(range));
    return onlyKeyOf(range) === null && tagOf(start) === '' ? null : bucketOf(start, this.view());
  }

  /** Returns the logs that may have keys of the range, each with one of its buckets. */
  logs(range: KeyRange): Map<LogId, BucketId> {
    const view = this.view();
    const only = this.onlyBucketOf(range);
    const any = only ?? bucketOf(keyIn(this.namespace, ''), view);
    // The request for a pool that is not founded yet waits, or fails.
    if (only !== null || view.rows[any] === undefined) return new Map([[logOf(any, view), any]]);
    return new Map(logsInPool(any, view).map(({ log, buckets }) => [log, buckets.at(-1)!]));
  }

  /** Returns the buckets that may have keys of the range. */
  buckets(range: KeyRange): BucketId[] {
    const only = this.onlyBucketOf(range);
    if (only !== null) return [only];
    const view = this.view();
    const first = bucketOf(keyIn(this.namespace, ''), view);
    const { bucketCount } = view.parameters;
    const start = first - (first % bucketCount);
    return Array.from({ length: bucketCount }, (_, at) => start + at);
  }
}
