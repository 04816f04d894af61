import { setTimeout as sleep } from 'node:timers/promises';

import type { Internals } from '../../client/internal.js';
import { Code } from '../../core/common/codes.js';
import type { BucketId, Epoch, Key } from '../../core/common/ids.js';
import { LIMITS } from '../../core/common/limits.js';
import type { Result, StoredRecord } from '../../core/common/operation.js';
import type { KeyRange } from '../../core/common/ordered.js';
import {
  type SnapshotPart,
  type SnapshotRequest,
  snapshotRequest,
  SnapshotStep,
} from '../../core/common/snapshot.js';
import { namespaceOf } from '../../core/view/namespace.js';
import type { View } from '../../core/view/view.js';
import { KvsError } from '../../runtime/kvs-error.js';

/** Interval at which all parts are touched, so that their servers keep them, ms. */
const TOUCH_MS = 60_000;
/** Pause before a log is asked again whose primary has an older view, ms. */
const AGAIN_MS = 20;

/** Most damaged keys that are remembered. The backup lacks further ones, too. */
const DAMAGED_KEYS = 10_000;

/** The calls that a snapshot needs. */
export type SnapshotCalls = Pick<Internals, 'snapshot' | 'view' | 'wholeView'>;

/** The snapshot cannot be read to its end, but a new one may. */
export class SnapshotGone extends Error {
  override readonly name = 'SnapshotGone';
}

/** Sends a step to each log, and again until its primary has the view of `epoch`. */
export async function askEachLog(
  calls: SnapshotCalls,
  step: SnapshotStep,
  epoch: Epoch = 0,
): Promise<void> {
  const done = new Set<BucketId>();
  const deadlineMs = performance.now() + LIMITS.timeoutMs;
  for (;;) {
    const { logs } = await calls.view();
    const missing = Array.from(logs.values()).flatMap(({ buckets }) => {
      return buckets.find((bucket) => !done.has(bucket)) ?? [];
    });
    if (missing.length === 0) return;
    if (performance.now() > deadlineMs) {
      throw KvsError.ofCode(
        Code.Unavailable,
        "a primary server has not received the cluster's current configuration " +
          `(epoch ${epoch}) in time`,
      );
    }
    const asked = missing.map((bucket) => calls.snapshot(bucket, snapshotRequest(step)));
    const answers = (await Promise.all(asked)).filter((answer) => answer.epoch >= epoch);
    for (const { snapshot } of answers)
      for (const one of snapshot!.parts[0]!.buckets) done.add(one);
    if (answers.length < asked.length) await sleep(AGAIN_MS);
  }
}

/** The records of all strong namespaces at one instant, as they are stored. */
export class ClusterSnapshot {
  /** Stored keys of the records that were left out, because all their copies are damaged. */
  readonly damaged = new Set<Key>();
  /** Numbers of their namespaces. */
  readonly damagedSpaces = new Set<number>();
  /** The instant, in ms since 1970. */
  readonly takenMs = Date.now();
  private readonly timer = setInterval(() => this.touch(), TOUCH_MS).unref();

  private constructor(
    private readonly calls: SnapshotCalls,
    private readonly id: string,
    readonly parts: readonly SnapshotPart[],
    private readonly epoch: Epoch,
  ) {}

  /** Call `release` when it is not needed any more. */
  static async take(calls: SnapshotCalls): Promise<ClusterSnapshot> {
    await askEachLog(calls, SnapshotStep.Prepare);
    const { snapshot, epoch } = await calls.snapshot(0, snapshotRequest(SnapshotStep.Take));
    return new ClusterSnapshot(calls, snapshot!.id, snapshot!.parts, epoch);
  }

  /** Returns a view that has the namespaces of all records. Throws SnapshotGone. */
  async view(): Promise<View> {
    const view = await this.calls.wholeView(this.epoch);
    if (view.rows.length === this.parts.flatMap(({ buckets }) => buckets).length) return view;
    throw new SnapshotGone(
      'a namespace with its own number of replicas was created during the backup',
    );
  }

  /** Yields the records of a part in key order. Throws SnapshotGone. */
  async *pages(part: SnapshotPart, range: KeyRange): AsyncGenerator<readonly StoredRecord[]> {
    const bucket = part.buckets[0]!;
    for (let next: Promise<Result> | null = this.read(bucket, range); next !== null;) {
      const { records, more, passed }: Result = await next;
      // The damage of a record may be in its key.
      const last: StoredRecord | undefined = records.findLast(isIntact) ?? records.at(-1);
      next = more ? this.read(bucket, { ...range, start: `${passed || last!.key}\0` }) : null;
      // The next page may fail before it is awaited, which must not be unhandled.
      next?.catch(() => undefined);
      yield this.intact(records);
    }
  }

  /** Returns those records of a bucket that exist. `keys`: all different. Throws SnapshotGone. */
  async records(bucket: BucketId, keys: readonly Key[]): Promise<StoredRecord[]> {
    const found: StoredRecord[] = [];
    for (let at = 0; at < keys.length;) {
      const some = keys.slice(at, at + LIMITS.snapshotKeys);
      const { records, more } = await this.read(bucket, { keys: some });
      found.push(...this.intact(records));
      at += more ? some.indexOf(records.at(-1)!.key) + 1 : some.length;
    }
    return found;
  }

  /** Notes a stored key that the backup lacks. */
  readonly onLost = (key: Key): void => {
    if (this.damaged.size < DAMAGED_KEYS) this.damaged.add(key);
    this.damagedSpaces.add(namespaceOf(key));
  };

  partOf(bucket: BucketId): SnapshotPart {
    return this.parts.find(({ buckets }) => buckets.includes(bucket))!;
  }

  /** Frees the disk space that the snapshot holds. A server that misses this does so later. */
  async release(): Promise<void> {
    clearInterval(this.timer);
    const { id } = this;
    const servers = new Map(this.parts.map(({ server, buckets }) => [server, buckets[0]!]));
    const asked = Array.from(servers, ([server, bucket]) => {
      return this.calls.snapshot(bucket, snapshotRequest(SnapshotStep.Release, { id, server }));
    });
    await Promise.allSettled(asked);
  }

  private async read(bucket: BucketId, what: Partial<SnapshotRequest>): Promise<Result> {
    const { server } = this.partOf(bucket);
    const request = snapshotRequest(SnapshotStep.Read, { ...what, id: this.id, server });
    const result = await this.calls.snapshot(bucket, request);
    if (!result.found)
      throw new SnapshotGone(
        `server ${server} has lost its snapshot of the data that the backup was reading`,
      );
    return result;
  }

  /** Returns the records that are not damaged, and notes the others. */
  private intact(records: readonly StoredRecord[]): StoredRecord[] {
    return records.filter((record) => {
      if (isIntact(record)) return true;
      this.onLost(record.key);
      return false;
    });
  }

  private touch(): void {
    for (const { buckets } of this.parts) {
      this.read(buckets[0]!, { start: '\0', end: '\0' }).catch(() => undefined);
    }
  }
}

function isIntact({ version }: StoredRecord): boolean {
  return version > 0;
}
