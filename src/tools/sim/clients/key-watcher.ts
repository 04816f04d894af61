import type { HashedStore } from '../../../client/store/hashed-store.js';
import type { ChangeBatch } from '../../../client/store/store.js';
import { untilAnswered } from '../../../client/signals.js';
import { Code, CODES } from '../../../core/common/codes.js';
import type { BucketId, Key, LogId } from '../../../core/common/ids.js';
import type { Entry } from '../../../core/protocol/entry.js';
import { OperationKind } from '../../../core/common/operation-kinds.js';
import type { KeyRange, KeyVersion } from '../../../core/common/ordered.js';
import { intentFor } from '../../../core/hashed/entry-changes.js';
import { bucketOf, tagOf } from '../../../core/view/key-location.js';
import { LogPositions } from '../../../core/view/log-positions.js';
import { keyIn, storedRange } from '../../../core/view/namespace.js';
import { sleep } from '../../../runtime/clock.js';
import type { Prng } from '../../checkers/prng.js';
import { copyOf, type WatchedStretch, type WatchHistory } from '../../checkers/watches.js';
import { Application, refusalIn } from '../library/application.js';
import { CLIENTS } from '../network.js';
import { answeredWithinMs } from '../settings.js';
import type { World } from '../world.js';

/** Probability that a new watch continues with the token, for each event. */
const HANDED_OVER = 0.03;
/** Probability that the new watch begins late, so that it needs older entries or former logs. */
const LATE = 0.15;
const MOST_LATE_MS = 1500;
const LOOK_MS = 100;

export interface KeyWatcherOptions {
  readonly range: KeyRange;
  readonly isOver: () => boolean;
  /** A namespace that logs previous values. Default: `default`, which does not. */
  readonly namespace?: string;
}

/**
 * Watches hashed keys through all faults (W1). From time to time a new watch continues with the
 * token. If the history is gone, it begins again.
 */
export class KeyWatcher {
  idle = false;
  private readonly name: string;
  private readonly application: Application;
  private buckets: readonly BucketId[] = [];
  private store!: HashedStore;
  /** Time when the present watch was requested. */
  private askedMs = 0;
  /** Positions that servers have refused as compacted since then. */
  private compacted: number[] = [];
  /** Positions that must be reached, because they have all changes from before `atMs`. */
  private end: { readonly positions: LogPositions; readonly atMs: number } | null = null;

  constructor(
    private readonly world: World,
    private readonly history: WatchHistory,
    index: number,
    private readonly random: Prng,
    private readonly options: KeyWatcherOptions,
  ) {
    this.name = `watcher ${index}`;
    const application = new Application(world, CLIENTS + 600 + index, random.fork('process'));
    this.application = application;
    world.onAnswer.set(application.node, ({ ordered, bucket }, { code }) => {
      const isTagged = ordered?.type === 'follow' && tagOf(options.range.start) !== '';
      if (isTagged && bucket !== bucketOf(options.range.start, world.view)) {
        history.violated(`${this.name} follows bucket ${bucket}, which does not have its tag`);
      }
      if (code === Code.Compacted && ordered?.type === 'follow') this.compacted.push(ordered.after);
    });
    application.run(async () => {
      this.store = await application.open(options.namespace ?? 'default');
      this.buckets = this.store.reads({}).buckets(options.range);
      this.awaitEnd();
      while (!this.idle) await this.watch().catch((error) => this.onError(error));
      await application.close();
    });
  }

  private get space(): Key {
    return keyIn(this.store.space.number, '');
  }

  /** Begins at the present positions, sometimes with the present records. */
  private async watch(): Promise<void> {
    const { world, random, store, space, buckets } = this;
    const { range } = this.options;
    const previous = space !== '';
    const stretch = this.history.begin(this.name, storedRange(space, range), previous);
    this.askedMs = world.clock.now;
    this.compacted = [];
    let start: object = { snapshot: !previous && random.chance(0.5) };
    let hasBegun = false;
    while (!this.idle) {
      const stop = new AbortController();
      const progressMs = random.pick([20, 100, 500]);
      const options = { ...start, previous, progressMs, signal: stop.signal };
      for await (const batch of store.watch(range, options)) {
        stretch.begunMs = Math.min(stretch.begunMs, world.clock.now);
        if (!hasBegun) for (const one of batch.versions) stretch.onRead(this.stored(one));
        if (batch.token === '') continue;
        const positions = this.positionsIn(batch);
        if (hasBegun) this.onBatch(stretch, batch, positions);
        else stretch.from = copyOf(positions, buckets);
        hasBegun = true;
        stretch.to = copyOf(positions, buckets);
        this.endAt(stretch, positions);
        start = { from: batch.token };
        if (this.idle || random.chance(HANDED_OVER)) break;
      }
      stop.abort();
      if (!this.idle && random.chance(LATE)) await sleep(random.between(0, MOST_LATE_MS));
    }
  }

  private onBatch(stretch: WatchedStretch, batch: ChangeBatch, positions: LogPositions): void {
    const { view } = this.world;
    const inBucket = (key: Key): BucketId => bucketOf(key, view);
    const versions = batch.versions.map((one) => this.stored(one));
    const previous = (batch.previous ?? []).map((one) => this.stored(one));
    if (versions.length === 0) return;
    const revision = positions.sequenceOf(inBucket(versions[0]!.key));
    stretch.onChange({ revision, versions, previous }, inBucket);
  }

  private stored(version: KeyVersion): KeyVersion {
    return { ...version, key: this.space + version.key };
  }

  private positionsIn({ token }: ChangeBatch): LogPositions {
    const { buckets, store } = this;
    return store.scope.positionIn(token, (text) => {
      return LogPositions.read(text, buckets[0]!, buckets.length);
    });
  }

  private onError(error: unknown): void {
    const { world, history, name } = this;
    const { code, detail } = refusalIn(error);
    const { begunMs } = history.stretches.findLast((one) => one.name === name)!;
    if (code === Code.Compacted) {
      // Since the last fault all servers keep everything.
      const isLate = this.askedMs > world.settings.chaosMs;
      const isKept = isLate && !this.compacted.some((after) => isIntentDeleted(world, after));
      if (isKept && world.lost.size === 0 && world.suspect === null) {
        history.violated(`${name}: the history is gone, but no server deleted it`);
      }
    } else if (code !== Code.Damaged && (begunMs < Infinity || !CODES[code].retryable)) {
      history.violated(`${name}: a watch has ended with ${CODES[code].name}: ${detail}`);
      this.idle = true;
    }
  }

  /** Ends the watch when it has all changes that were made before the end of the run. */
  private endAt(stretch: WatchedStretch, positions: LogPositions): void {
    const { end, buckets } = this;
    if (end === null) return;
    if (buckets.some((one) => positions.sequenceOf(one) < end.positions.sequenceOf(one))) return;
    stretch.wholeMs = end.atMs;
    this.idle = true;
  }

  private awaitEnd(): void {
    const { clock, settings } = this.world;
    if (!this.options.isOver()) {
      clock.after(LOOK_MS, () => this.awaitEnd());
      return;
    }
    this.application.run(() => this.findEnd());
    clock.after(answeredWithinMs(settings), () => {
      if (!this.idle) this.history.violated(`${this.name} is silent`);
      this.idle = true;
    });
  }

  private async findEnd(): Promise<void> {
    const { store, space, world } = this;
    const atMs = world.clock.now;
    const { signal } = new AbortController();
    const find = async (): Promise<void> => {
      // A `setr` is acknowledged when it is decided, and a log may receive the outcome at any later
      // time. A scan waits for that.
      for (const bucket of this.buckets) {
        const scan = () => store.reads({}).ask(OperationKind.ScanLog, space, { bucket, limit: 1 });
        await untilAnswered(scan, signal);
      }
      for await (const batch of store.watch(this.options.range, { signal })) {
        this.end = { positions: this.positionsIn(batch), atMs };
        break;
      }
    };
    while (this.end === null && !this.idle) await find().catch((e) => this.idle || refusalIn(e));
  }
}

/**
 * True if a `setr` was resolved after this position, and no server has its intent any more. The
 * intent has the writes, and may be much older than the watch.
 */
function isIntentDeleted({ hosts }: World, after: number): boolean {
  const logged = hosts.flatMap(({ disk }) => {
    let valid: { log: LogId; entry: Entry }[] = [];
    for (const record of disk.log.last(Infinity)) {
      if (record.type === 'entries') {
        for (const entry of record.run.entries) valid.push({ log: record.log, entry });
      } else if (record.type === 'cut') {
        valid = valid.filter(
          ({ log, entry }) => log !== record.log || entry.sequence <= record.sequence,
        );
      }
    }
    return valid;
  });
  const kept = new Set(logged.map(({ log, entry }) => `${log}/${entry.sequence}`));
  return logged.some(({ log, entry }) => {
    const intent = intentFor(entry);
    return entry.sequence > after && intent !== 0 && !kept.has(`${log}/${intent}`);
  });
}
