import { isInSpans } from '../../core/view/bucket-spans.js';
import type { BucketId, Key, LogId, Sequence } from '../../core/common/ids.js';
import type { Result } from '../../core/common/operation.js';
import { OperationKind } from '../../core/common/operation-kinds.js';
import {
  answerAt,
  type Follow,
  isInRange,
  type KeyRange,
  type KeyVersion,
  onlyKeyOf,
} from '../../core/common/ordered.js';
import { commonStart } from '../../core/view/access.js';
import { bucketOf } from '../../core/view/key-location.js';
import { logsInPool } from '../../core/view/log-layout.js';
import { LogPositions, SnapshotFilter } from '../../core/view/log-positions.js';
import { keyIn, plainKey } from '../../core/view/namespace.js';
import type { LogRow, View } from '../../core/view/view.js';
import { asBuffer } from '../../wire/binary.js';
import type { BucketReads } from '../store/bucket-reads.js';
import { assertNotAborted, onAbort, untilAnswered } from '../signals.js';
import { type ChangeBatch, type FollowOptions, versionOf } from '../store/store.js';
import type { ViewSource } from '../view-source.js';
import { progressFor, type WatchTokens } from './watch-tokens.js';
import type { BucketParts } from '../store/operation-factory.js';

/** The answer to a long poll of one replicated log, or the error of that poll. */
interface Arrived {
  readonly log: LogId;
  readonly after: Sequence;
  readonly result: Result | null;
  readonly error: unknown;
}

/** Answers that have arrived and are not processed yet; at most one for each log. */
class Arrivals {
  private readonly all: Arrived[] = [];
  private wake: () => void = () => undefined;

  add(arrived: Arrived): void {
    this.all.push(arrived);
    this.wake();
  }

  /** Makes a waiting `take` return without an answer, after a view change or an abort. */
  hurry(): void {
    this.wake();
  }

  /** Waits for an answer. Returns undefined after `hurry`. */
  async take(): Promise<Arrived | undefined> {
    if (this.all.length === 0) {
      await new Promise<void>((resolve) => {
        this.wake = resolve;
      });
    }
    return this.all.shift();
  }
}

/**
 * One watch of hashed keys. It keeps one long poll open to each log that may have the keys, and the
 * primary answers when a key changes. The next poll is sent only after the answer was processed, so
 * a slow reader costs the server nothing.
 */
export class KeyWatch {
  private readonly arrivals = new Arrivals();
  private readonly open = new Set<LogId>();
  private positions = new LogPositions(0, 0);
  private readonly namespace: number;
  /** The bucket that holds the whole watched range; null if the range may span several. */
  private readonly only: BucketId | null;
  private view: View;
  /**
   * Longest wait of a long poll, ms. The server then answers with its position, even without
   * changes.
   */
  private waitMs = 0;
  /** True once the watch knows where to start in each log. Failed requests are then retried. */
  private hasBegun = false;

  constructor(
    private readonly reads: BucketReads,
    private readonly views: Pick<ViewSource, 'watch'>,
    private readonly tokens: WatchTokens,
    /** The watched keys, without the namespace's prefix. */
    private readonly range: KeyRange,
    private readonly options: FollowOptions,
  ) {
    this.namespace = reads.namespace;
    this.only = reads.onlyBucketOf(range);
    this.view = reads.view();
  }

  /**
   * Yields the batches of the watch: a snapshot if requested, then the changes. `timeoutMs` applies
   * to each request.
   */
  async *run(timeoutMs: number): AsyncGenerator<ChangeBatch, void> {
    const { from, snapshot = false, progressMs, signal } = this.options;
    this.waitMs = progressFor(timeoutMs, progressMs);
    const hurry = (): void => this.arrivals.hurry();
    const stops = [this.views.watch(hurry), onAbort(signal, hurry)];
    try {
      const filter = new SnapshotFilter();
      this.positions = from === undefined ? await this.begin(filter) : this.positionsIn(from);
      this.hasBegun = true;
      if (snapshot) {
        yield { versions: [], token: '' };
        yield* this.snapshot(filter);
      }
      yield { versions: [], token: this.token };
      yield* this.changes();
    } finally {
      for (const stop of stops) stop();
    }
  }

  private get buckets(): BucketId[] {
    return this.reads.buckets(this.range);
  }

  /** The logs to watch, each with those of its buckets that can contain watched keys. */
  private get logs(): Pick<LogRow, 'log' | 'buckets'>[] {
    const { view, only } = this;
    if (only === null) return logsInPool(bucketOf(keyIn(this.namespace, ''), view), view);
    const row = view.rows[only];
    return row === undefined ? [] : [{ log: row.log, buckets: [only] }];
  }

  /**
   * Asks each log for its current position, and returns the positions. `filter` gets the current
   * version of each log, so that it can later drop changes that the snapshot already contains.
   */
  private async begin(filter?: SnapshotFilter): Promise<LogPositions> {
    const { buckets } = this;
    const positions = new LogPositions(buckets[0]!, buckets.length);
    const left = new Set(buckets);
    for (const bucket of left) {
      const result = await this.ask(bucket, { after: 0, epoch: 0 }, 0);
      const answer = result.ordered ?? answerAt(0);
      for (const _ of positions.take({ after: 0, epoch: result.epoch, answer }, () => bucket));
      filter?.begin(answer.buckets, result.version);
      for (const one of left) if (isInSpans(one, answer.buckets)) left.delete(one);
    }
    return positions;
  }

  private positionsIn(token: string): LogPositions {
    const { buckets, tokens } = this;
    return tokens.positionIn(token, (text) => LogPositions.read(text, buckets[0]!, buckets.length));
  }

  private get token(): string {
    return this.tokens.at(this.positions.token);
  }

  /**
   * Yields the current records of the watched range. It reads by prefix, so the caller must drop
   * keys outside the range.
   */
  private async *records(): AsyncGenerator<KeyVersion> {
    const { range } = this;
    const reads = this.reads.through((kind, key, parts) => this.insist(kind, key, parts));
    const key = onlyKeyOf(range);
    if (key === null) {
      const prefix = keyIn(this.namespace, commonStart(range));
      // No timeout, because a watch survives every outage (W1).
      for await (const found of reads.export(prefix, undefined, Infinity)) yield versionOf(found);
      return;
    }
    const stored = keyIn(this.namespace, key);
    const { found, value, version } = await reads.ask(OperationKind.Get, stored, { bucket: 0 });
    if (found)
      yield { key, value: asBuffer(value), created: 0, modified: version, writes: 0, lease: 0 };
  }

  /**
   * Yields the current keys, then the changes made while they were read. Batches carry no resume
   * token until those changes are all yielded, because resuming earlier could miss keys.
   */
  private async *snapshot(filter: SnapshotFilter): AsyncGenerator<ChangeBatch> {
    const { range, view } = this;
    for await (const record of this.records()) {
      if (!isInRange(record.key, range)) continue;
      const stored = keyIn(this.namespace, record.key);
      filter.noteRead(stored, bucketOf(stored, view), record.modified);
      yield { versions: [record], token: '' };
    }
    const end = await this.begin();
    const isBehind = (bucket: BucketId): boolean => {
      return this.positions.sequenceOf(bucket) < end.sequenceOf(bucket);
    };
    const { buckets } = this;
    if (buckets.some(isBehind)) {
      for await (const batch of this.changes(filter, true)) {
        const isWhole = !buckets.some(isBehind);
        if (batch.versions.length > 0) yield isWhole ? batch : { ...batch, token: '' };
        if (isWhole) break;
      }
    }
  }

  /**
   * Yields changes forever. With `isEager`, each answer of a server also yields an empty batch, so
   * that the caller can check the position.
   */
  private async *changes(filter?: SnapshotFilter, isEager = false): AsyncGenerator<ChangeBatch> {
    const { arrivals } = this;
    const { progressMs = 0, signal } = this.options;
    for (;;) {
      assertNotAborted(signal);
      this.view = this.reads.view();
      for (const row of this.logs) if (!this.open.has(row.log)) void this.follow(row);
      const arrived = await arrivals.take();
      if (arrived === undefined) continue;
      const { log, after, result, error } = arrived;
      this.open.delete(log);
      if (result === null) throw error;
      const { epoch, ordered } = result;
      const answer = ordered ?? answerAt(0);
      const inBucket = (key: Key): BucketId => bucketOf(key, this.view);
      let isTold = false;
      for (const { versions, previous = [] } of this.positions.take(
        { after, epoch, answer },
        inBucket,
      )) {
        const fresh = filter === undefined ? versions : versions.filter((one) => filter.isNew(one));
        if (fresh.length === 0) continue;
        yield { versions: plain(fresh), previous: plain(previous), token: this.token };
        isTold = true;
      }
      if (isEager || (!isTold && progressMs > 0)) yield { versions: [], token: this.token };
    }
  }

  private async follow({ log, buckets }: Pick<LogRow, 'log' | 'buckets'>): Promise<void> {
    const { bucket, ...position } = this.positions.next(buckets);
    const { after } = position;
    this.open.add(log);
    try {
      const result = await this.ask(bucket, position, this.waitMs);
      this.arrivals.add({ log, after, result, error: null });
    } catch (error) {
      this.arrivals.add({ log, after, result: null, error });
    }
  }

  private ask(
    bucket: BucketId,
    position: Pick<Follow, 'after' | 'epoch'>,
    waitMs: number,
  ): Promise<Result> {
    const { range } = this;
    const { previous = false } = this.options;
    const wanted = { range, ...position, waitMs, previous };
    const follow = { type: 'follow', ...wanted, log: 0, server: 0 } as const;
    return this.insist(OperationKind.Follow, keyIn(this.namespace, ''), {
      bucket,
      ordered: follow,
    });
  }

  private insist(kind: OperationKind, key: Key, parts: BucketParts): Promise<Result> {
    const request = (): Promise<Result> => this.reads.ask(kind, key, parts);
    return this.hasBegun ? untilAnswered(request, this.options.signal) : request();
  }
}

/** Returns the versions without the namespace's prefix in their keys. */
function plain(versions: readonly KeyVersion[]): KeyVersion[] {
  return versions.map((one) => ({ ...one, key: plainKey(one.key) }));
}
