import type { BucketId, Key, LogId, Sequence } from '../../core/common/ids.js';
import type { Result } from '../../core/common/operation.js';
import {
  answerAt,
  type Follow,
  isInRange,
  type KeyRange,
  type KeyVersion,
  onlyKeyOf,
} from '../../core/common/ordered.js';
import { Code } from '../../core/common/codes.js';
import { commonStart } from '../../core/view/access.js';
import { bucketOf } from '../../core/view/key-location.js';
import { LogPositions, SnapshotFilter } from '../../core/view/log-positions.js';
import { keyIn, plainKey } from '../../core/view/namespace.js';
import type { LogRow, View } from '../../core/view/view.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { asBuffer } from '../../wire/binary.js';
import type { BucketReads } from '../bucket-reads.js';
import { untilAnswered } from '../ordered/until.js';
import type { KeyChange, KeyWatchOptions, KeysChanged, RecordRead } from '../types.js';
import { WatchTokens } from './watch-tokens.js';

/** The client's connection to the cluster, as a watch uses it. */
export interface WatchedCluster {
  readonly view: () => Promise<View>;
  /** Calls back with each new view. Returns the function that stops it. */
  readonly onView: (call: () => void) => () => void;
  readonly ask: (bucket: BucketId, follow: Follow) => Promise<Result>;
  /** Returns reads that are repeated until they are answered, or until the signal is aborted. */
  readonly reads: (signal: AbortSignal) => BucketReads;
  readonly get: (key: Buffer) => Promise<RecordRead | null>;
  /** Longest time until a server reports progress, ms. */
  readonly progressMs: number;
}

/** An answer for a log, or the reason why there is none. */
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

  /** Ends a `take` that waits. */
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
 * One watch of hashed keys: a request to each log that has some, which the primary answers when a
 * key changes. The next request to that log leaves when the answer was processed, so a reader that
 * is slow costs the server nothing.
 */
export class KeyWatch {
  private readonly arrivals = new Arrivals();
  private readonly open = new Set<LogId>();
  private positions = new LogPositions(0, 0);
  private view!: View;
  private tokens!: WatchTokens;
  private readonly stop = new AbortController();
  /** Aborted when the caller ends the watch, or leaves it. */
  private readonly signal: AbortSignal;

  constructor(
    private readonly cluster: WatchedCluster,
    /** Number of the namespace; 0: keys without one. */
    private readonly namespace: number,
    /** The user's part of the keys. */
    private readonly range: KeyRange,
    private readonly options: KeyWatchOptions,
  ) {
    const { signal } = options;
    const own = this.stop.signal;
    this.signal = signal === undefined ? own : AbortSignal.any([signal, own]);
  }

  async *run(): AsyncGenerator<KeysChanged> {
    const { cluster, signal } = this;
    const { from, after, snapshot = false } = this.options;
    if (after !== undefined) {
      const hint = 'continue from the token of an earlier watch';
      throw KvsError.ofCode(Code.Invalid, 'only ordered namespaces have revisions', hint);
    }
    const hurry = (): void => this.arrivals.hurry();
    signal.addEventListener('abort', hurry);
    this.view = await cluster.view();
    this.tokens = new WatchTokens(this.view.clusterId, this.namespace);
    const leave = cluster.onView(hurry);
    try {
      if (snapshot) yield* this.snapshot();
      else this.positions = from === undefined ? await this.begin() : this.positionsIn(from);
      // The watch has begun, which its caller may wait for.
      yield { changes: [], token: this.token };
      yield* this.changes();
    } catch (error) {
      if (!signal.aborted) throw error;
    } finally {
      leave();
      // Node.js keeps a signal of `AbortSignal.any` in memory as long as it has a listener.
      signal.removeEventListener('abort', hurry);
      this.stop.abort();
    }
  }

  private get buckets(): BucketId[] {
    const { bucketCount } = this.view.parameters;
    const key = onlyKeyOf(this.range);
    const any = bucketOf(keyIn(this.namespace, key ?? ''), this.view);
    if (key !== null) return [any];
    const first = any - (any % bucketCount);
    return Array.from({ length: bucketCount }, (_, at) => first + at);
  }

  /** The logs that may have the keys. */
  private get logs(): LogRow[] {
    return Array.from(new Set(this.buckets.flatMap((bucket) => this.view.rows[bucket] ?? [])));
  }

  /** Returns the present positions. `onLog`: gets each answer. */
  private async begin(onLog: (result: Result) => void = () => undefined): Promise<LogPositions> {
    const { buckets } = this;
    const positions = new LogPositions(buckets[0]!, buckets.length);
    const left = new Set(buckets);
    for (const bucket of left) {
      const result = await this.ask(bucket, { after: 0, epoch: 0 }, 0);
      const answer = result.ordered ?? answerAt(0);
      for (const _ of positions.take({ after: 0, epoch: result.epoch, answer }, () => bucket));
      onLog(result);
      for (const one of answer.buckets) left.delete(one);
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

  /** Yields the present records of the range, and perhaps others. */
  private async *records(): AsyncGenerator<RecordRead & { readonly key: Buffer }> {
    const { range, cluster, signal } = this;
    if (onlyKeyOf(range) === null) {
      yield* cluster.reads(signal).export(keyIn(this.namespace, commonStart(range)));
      return;
    }
    const key = Buffer.from(range.start, 'latin1');
    const record = await untilAnswered(() => cluster.get(key), signal);
    if (record !== null) yield { key, ...record };
  }

  /**
   * Yields the present keys, then the changes made while they were read. Only after these there is
   * a token.
   */
  private async *snapshot(): AsyncGenerator<KeysChanged> {
    const { range, view, signal } = this;
    const filter = new SnapshotFilter();
    this.positions = await this.begin(({ version, ordered }) => {
      filter.begin(ordered?.buckets ?? [], version);
    });
    for await (const { key, value, version } of this.records()) {
      const name = key.toString('latin1');
      if (!isInRange(name, range)) continue;
      const stored = keyIn(this.namespace, name);
      signal.throwIfAborted();
      filter.noteRead(stored, bucketOf(stored, view), version);
      yield { changes: [{ key, value, version }], token: '' };
    }
    const end = await this.begin();
    const isBehind = (bucket: BucketId): boolean => {
      return this.positions.sequenceOf(bucket) < end.sequenceOf(bucket);
    };
    if (this.buckets.some(isBehind)) {
      for await (const { changes, token } of this.changes(filter, true)) {
        const isWhole = !this.buckets.some(isBehind);
        if (changes.length > 0) yield { changes, token: isWhole ? token : '' };
        if (isWhole) break;
      }
    }
  }

  /** `isEager`: also yields an element without changes for each answer that has none. */
  private async *changes(filter?: SnapshotFilter, isEager = false): AsyncGenerator<KeysChanged> {
    const { arrivals, cluster, signal } = this;
    const { progressMs = 0 } = this.options;
    for (;;) {
      signal.throwIfAborted();
      this.view = await cluster.view();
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
        signal.throwIfAborted();
        yield { changes: fresh.map((one) => changeOf(one, previous)), token: this.token };
        isTold = true;
      }
      if (isEager || (!isTold && progressMs > 0)) yield { changes: [], token: this.token };
    }
  }

  private async follow({ log, buckets }: LogRow): Promise<void> {
    const watched = onlyKeyOf(this.range) === null ? buckets : this.buckets;
    const { bucket, ...position } = this.positions.next(watched);
    const { after } = position;
    const { progressMs = 0 } = this.options;
    const most = this.cluster.progressMs;
    this.open.add(log);
    try {
      const result = await this.ask(bucket, position, Math.min(progressMs || most, most));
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
    return untilAnswered(() => this.cluster.ask(bucket, follow), this.signal);
  }
}

function changeOf(written: KeyVersion, replaced: readonly KeyVersion[]): KeyChange {
  const { value, modified: version } = written;
  const key = Buffer.from(plainKey(written.key), 'latin1');
  const change: KeyChange =
    value === null ? { key, deleted: true, version } : { key, value: asBuffer(value), version };
  const before = replaced.find((one) => one.key === written.key);
  if (before === undefined) return change;
  return { ...change, previous: { value: asBuffer(before.value), version: before.modified } };
}
