import { randomInt } from 'node:crypto';

import { Code } from '../core/common/codes.js';
import type { BucketId, Key, LogId } from '../core/common/ids.js';
import { keyIn, plainKey } from '../core/view/namespace.js';
import { OperationKind, type Result } from '../core/common/operation.js';
import { bucketOf } from '../core/view/key-location.js';
import type { KeyRange } from '../core/common/ordered.js';
import { justAfter } from '../core/records/scan-pages.js';
import { logOf } from '../core/view/log-layout.js';
import type { View } from '../core/view/view.js';
import { clock, sleep } from '../runtime/clock.js';
import { KvsError } from '../runtime/kvs-error.js';
import { LogSnapshot, SnapshotGone } from './log-snapshot.js';
import {
  type BucketParts,
  type ExportedRecord,
  HashedPages,
  REGROUP_MS,
} from './scan/hashed-pages.js';
import { ScanPosition } from './scan/position.js';
import { TokenScope } from './token-scope.js';

export type { BucketParts, ExportedRecord };

/** Time for which an export or a count waits while logs are split or merged, ms. */
const REGROUP_WAIT_MS = 30_000;

/** Reads whole buckets, for the keys of one namespace. Keys have their stored form. */
export class BucketReads {
  constructor(
    /** Number of the namespace; 0: keys without one. */
    readonly namespace: number,
    readonly view: () => Promise<View>,
    readonly ask: (kind: OperationKind, key: Key, parts: BucketParts) => Promise<Result>,
    readonly addressOf: (result: Result) => string,
  ) {}

  /** Yields the records whose key starts with `prefix`. */
  async *export(prefix: Key): AsyncGenerator<ExportedRecord> {
    const start = plainKey(prefix);
    const scope = new TokenScope('', this.namespace);
    const position = new ScanPosition({ start, end: justAfter(start) }, {}, false, scope);
    const pages = new HashedPages(this, position, start, REGROUP_WAIT_MS);
    for (let next: Promise<readonly ExportedRecord[]> | null = pages.fetch(); next !== null;) {
      const records = await next;
      next = position.isDone ? null : pages.fetch();
      // The next page may fail before it is awaited, which must not be unhandled.
      next?.catch(() => undefined);
      yield* records;
    }
  }

  /** Counts the records of a range of the user's keys, without expired and deleted ones. */
  async count(range: KeyRange): Promise<number> {
    const untilMs = clock.now() + REGROUP_WAIT_MS;
    for (;;) {
      const logs = await this.logs();
      const counts = await Promise.all(
        Array.from(logs, ([log, bucket]) => this.countIn(log, bucket, range)),
      );
      if (counts.every((count) => count !== null)) return counts.reduce((sum, one) => sum + one, 0);
      if (clock.now() >= untilMs) {
        const why =
          'the count did not end in time, because the servers are regrouping their buckets';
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

  /** Returns the logs that may have keys of the namespace, each with one of its buckets. */
  async logs(): Promise<Map<LogId, BucketId>> {
    const buckets = await this.buckets();
    const view = await this.view();
    return new Map(buckets.map((bucket) => [logOf(bucket, view), bucket]));
  }

  /** See `KvsClient.keepLog`. */
  async keep(buckets: readonly BucketId[]): Promise<LogSnapshot> {
    const snapshot = randomInt(1, 2 ** 48 - 1);
    const { log } = await this.ask(OperationKind.Keep, '', { bucket: buckets[0]!, snapshot });
    const { rows } = await this.view();
    if (buckets.length > 1 && buckets.some((bucket) => rows[bucket]?.log !== log)) {
      throw new SnapshotGone(`bucket ${buckets[0]} no longer shares a log with the other buckets`);
    }
    return this.kept(buckets, snapshot);
  }

  kept(buckets: readonly BucketId[], snapshot: number): LogSnapshot {
    return new LogSnapshot(this.ask, this.view, buckets, snapshot);
  }

  /** Returns the buckets that may have keys of the namespace. */
  async buckets(): Promise<BucketId[]> {
    const view = await this.view();
    const first = bucketOf(keyIn(this.namespace, ''), view);
    const { bucketCount } = view.parameters;
    const start = first - (first % bucketCount);
    return Array.from({ length: bucketCount }, (_, at) => start + at);
  }
}
