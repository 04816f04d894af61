import { isInSpans } from '../../../core/view/bucket-spans.js';
import { Code, CODES } from '../../../core/common/codes.js';
import type { BucketId, Key, LogId } from '../../../core/common/ids.js';
import { Operation, OperationKind, type Result } from '../../../core/common/operation.js';
import {
  answerAt,
  type Follow,
  type KeyRange,
  type OrderedRequest,
} from '../../../core/common/ordered.js';
import { intentFor } from '../../../core/operations/entry-changes.js';
import { bucketOf } from '../../../core/view/key-location.js';
import { LogPositions, SnapshotFilter } from '../../../core/view/log-positions.js';
import { NO_CONTEXT } from '../../../core/common/session-context.js';
import { storedRange } from '../../../core/view/namespace.js';
import type { LogRow, View } from '../../../core/view/view.js';
import type { Prng } from '../../checkers/prng.js';
import { copyOf, type WatchedStretch, type WatchHistory } from '../../checkers/watches.js';
import { CLIENTS } from '../network.js';
import { answeredWithinMs } from '../settings.js';
import type { World } from '../world.js';

/** Probability that another client continues with the token, for each answer. */
const HANDED_OVER = 0.03;

/**
 * Watches hashed keys as the client library does, through all faults (W1). From time to time
 * another client continues with the token. If the history is gone, it begins anew.
 */
export class KeyWatcher {
  idle = false;
  private readonly node: number;
  private view: View;
  private positions = new LogPositions(0, 0);
  private stretch!: WatchedStretch;
  private filter = new SnapshotFilter();
  /** Logs with a request under way. */
  private open = new Set<LogId>();
  /** Counts the clients that continued. Answers to earlier ones are ignored. */
  private turn = 0;
  /** Positions that must be reached at the end. */
  private end: LogPositions | null = null;
  private endMs = 0;
  /** Time when the first position was requested. */
  private askedMs = 0;

  constructor(
    private readonly world: World,
    private readonly history: WatchHistory,
    private readonly index: number,
    private readonly random: Prng,
    private readonly range: KeyRange,
    private readonly isOver: () => boolean,
    /** Beginning of the stored keys of a namespace that logs previous values; '': plain keys. */
    private readonly space: Key = '',
  ) {
    this.node = CLIENTS + 600 + index;
    this.view = world.view;
    this.begin();
  }

  private get buckets(): BucketId[] {
    return Array.from({ length: this.world.settings.view.bucketCount }, (_, at) => at);
  }

  /** Begins at the present positions, sometimes with the present records. */
  private begin(): void {
    const { world, history, index, range, buckets, space } = this;
    this.turn += 1;
    this.open = new Set();
    this.filter = new SnapshotFilter();
    this.end = null;
    this.endMs = 0;
    this.askedMs = world.clock.now;
    this.stretch = history.begin(`watcher ${index}`, storedRange(space, range), space !== '');
    this.positionsNow(this.filter, (positions) => {
      this.positions = positions;
      this.stretch.from = copyOf(positions, buckets);
      this.stretch.begunMs = world.clock.now;
      const hasSnapshot = space === '' && this.random.chance(0.5);
      if (hasSnapshot) this.readAll(buckets, '', () => this.follow());
      else this.follow();
    });
  }

  /** Passes on the present position of each bucket. */
  private positionsNow(filter: SnapshotFilter, done: (positions: LogPositions) => void): void {
    const positions = new LogPositions(0, this.buckets.length);
    const left = new Set(this.buckets);
    const next = (): void => {
      const [bucket] = left;
      if (bucket === undefined) {
        done(positions);
        return;
      }
      this.ask(bucket, { after: 0, epoch: 0 }, 0, ({ epoch, version, ordered }) => {
        const answer = ordered ?? answerAt(0);
        for (const _ of positions.take({ after: 0, epoch, answer }, () => bucket));
        filter.begin(answer.buckets, version);
        for (const one of left) if (isInSpans(one, answer.buckets)) left.delete(one);
        next();
      });
    };
    next();
  }

  /** Reads the present records, one page after the other. */
  private readAll(buckets: readonly BucketId[], after: Key, done: () => void): void {
    const [bucket, ...rest] = buckets;
    if (bucket === undefined) {
      done();
      return;
    }
    const limit = this.random.whole(1, 5);
    this.send(this.operation(OperationKind.Scan, after, bucket, limit, null, 0), (result) => {
      for (const { key, version } of result.records) {
        this.filter.noteRead(key, bucket, version);
        this.stretch.read.set(key, version);
      }
      const last = result.records.at(-1);
      if (result.more && last !== undefined) this.readAll(buckets, last.key, done);
      else this.readAll(rest, '', done);
    });
  }

  /** Sends a request to each log that has none. */
  private follow(): void {
    const { random, world, turn } = this;
    if (random.chance(0.5)) this.view = world.view;
    for (const row of new Set(this.view.rows.slice(0, this.buckets.length))) {
      if (!this.open.has(row.log)) this.followLog(row, turn);
    }
  }

  private followLog({ log, buckets }: LogRow, turn: number): void {
    const { bucket, ...position } = this.positions.next(buckets);
    this.open.add(log);
    this.ask(bucket, position, this.random.pick([20, 100, 500]), (result) => {
      if (this.turn !== turn || this.idle) return;
      this.open.delete(log);
      if (result.code === Code.Compacted) this.onCompacted(position.after);
      else this.onAnswer(position.after, result);
    });
  }

  private onAnswer(after: number, { epoch, ordered }: Result): void {
    const { positions, stretch, filter, random, buckets } = this;
    const inBucket = (key: Key): BucketId => bucketOf(key, this.view);
    const answer = ordered ?? answerAt(0);
    for (const change of positions.take({ after, epoch, answer }, inBucket)) {
      const fresh = change.versions.filter((version) => filter.isNew(version));
      stretch.onChange({ ...change, versions: fresh }, inBucket);
      // Another client continues in the middle of an answer.
      if (random.chance(HANDED_OVER)) {
        this.handOver();
        break;
      }
    }
    stretch.to = copyOf(this.positions, buckets);
    if (this.isOver()) this.finish();
    this.world.clock.after(random.between(0, 5), () => {
      if (!this.idle && this.stretch === stretch) this.follow();
    });
  }

  private handOver(): void {
    const { positions, buckets, history, index } = this;
    const next = LogPositions.read(positions.token, 0, buckets.length);
    this.turn += 1;
    this.open = new Set();
    if (next === null) history.violated(`watcher ${index}: its token cannot be read`);
    else this.positions = next;
  }

  private onCompacted(after: number): void {
    const { world, index, history } = this;
    this.stretch.to = copyOf(this.positions, this.buckets);
    // Since the last fault all servers keep everything.
    const isKept = this.askedMs > world.settings.chaosMs && !isIntentDeleted(world, after);
    if (isKept && world.lost.size === 0 && world.suspect === null) {
      history.violated(`watcher ${index}: the history is gone, but no server deleted it`);
    }
    this.begin();
  }

  /** Ends the watch when it has all changes that were made before the end of the run. */
  private finish(): void {
    const { end, world, positions, buckets, stretch } = this;
    const { now } = world.clock;
    if (end === null) {
      if (this.endMs > 0) return;
      this.endMs = now;
      this.whenResolved(buckets, () => {
        this.positionsNow(new SnapshotFilter(), (found) => {
          if (this.stretch === stretch) this.end = found;
        });
      });
      return;
    }
    const isThere = buckets.every((one) => positions.sequenceOf(one) >= end.sequenceOf(one));
    if (isThere) {
      this.stretch.wholeMs = this.endMs;
      this.idle = true;
    } else if (now - this.endMs > answeredWithinMs(world.settings)) {
      this.history.violated(`watcher ${this.index} is silent`);
      this.idle = true;
    }
  }

  /**
   * Waits until the buckets have every acknowledged `setr`. It is acknowledged when it is decided,
   * and a log may receive the outcome at any later time. A scan waits for that.
   */
  private whenResolved([bucket, ...rest]: readonly BucketId[], done: () => void): void {
    if (bucket === undefined) done();
    else {
      const scan = this.operation(OperationKind.ScanLog, this.space, bucket, 1, null, 0);
      this.send(scan, () => this.whenResolved(rest, done));
    }
  }

  private ask(
    bucket: BucketId,
    position: Pick<Follow, 'after' | 'epoch'>,
    waitMs: number,
    done: (result: Result) => void,
  ): void {
    const { range, space } = this;
    const wanted = { range, ...position, waitMs, previous: space !== '' };
    const follow: Follow = { type: 'follow', ...wanted, log: 0, server: 0 };
    this.send(this.operation(OperationKind.Follow, space, bucket, 0, follow, waitMs), done);
  }

  private operation(
    kind: OperationKind,
    key: Key,
    bucket: BucketId,
    limit: number,
    ordered: OrderedRequest | null,
    waitMs: number,
  ): Operation {
    const timeoutMs = this.world.settings.attemptMs + waitMs;
    const context = this.space === '' ? null : { ...NO_CONTEXT, epoch: this.world.view.epoch };
    const id = `watcher ${this.index}`.padEnd(16, '.');
    return Operation.of({ kind, key, client: id, bucket, limit, timeoutMs, context, ordered });
  }

  /** Sends the operation to servers in turn until one answers it, or refuses it for good. */
  private send(operation: Operation, done: (result: Result) => void): void {
    const { world, random, node } = this;
    const { clock } = world;
    let isOver = false;
    let attempts = 0;
    const attempt = (): void => {
      attempts += 1;
      const own = attempts;
      const again = (): void => {
        if (!isOver && attempts === own) attempt();
      };
      world.operate(node, random.whole(1, world.hosts.length), operation, (result) => {
        if (isOver) return;
        if (CODES[result.code].retryable) {
          clock.after(random.between(1, 30), again);
          return;
        }
        isOver = true;
        done(result);
      });
      clock.after(operation.timeoutMs * 1.2, again);
    };
    attempt();
  }
}

/**
 * True if a `setr` was resolved after this position, and no server has its intent any more. The
 * intent has the writes, and may be much older than the watch.
 */
function isIntentDeleted({ hosts }: World, after: number): boolean {
  const logged = hosts
    .flatMap(({ disk }) => disk.log.last(Infinity))
    .flatMap((record) => {
      if (record.type !== 'entries') return [];
      return record.run.entries.map((entry) => ({ log: record.log, entry }));
    });
  const kept = new Set(logged.map(({ log, entry }) => `${log}/${entry.sequence}`));
  return logged.some(({ log, entry }) => {
    const intent = intentFor(entry);
    return entry.sequence > after && intent !== 0 && !kept.has(`${log}/${intent}`);
  });
}
