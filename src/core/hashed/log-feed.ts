import { spansOf } from '../view/bucket-spans.js';
import { Code } from '../common/codes.js';
import type { BucketId, Sequence, Version } from '../common/ids.js';
import { type Operation, Result } from '../common/operation.js';
import { answerAt, type Change } from '../common/ordered.js';
import { pageOf, type Watcher, Watchers } from '../watches/watchers.js';
import type { Entry } from '../protocol/entry.js';
import { placeAfter } from '../replication/lineage.js';
import type { Primary } from '../replication/primary.js';
import type { Environment } from '../protocol/server-context.js';
import type { LogHostWith } from '../replication/replication-context.js';
import { storedRange } from '../view/namespace.js';
import { kept, shown, versionsIn } from './entry-changes.js';
import { logsPrevious } from './replaced-values.js';
import type { HashedLog } from './hashed-log.js';

/**
 * Recent changes stay in memory for this time after the last watch request, ms, so the next request
 * needs no disk read.
 */
const KEPT_MS = 10_000;
/** `Watchers` groups watchers by namespace prefix. This feed puts all of them into one group. */
const ALL = '';
const NO_PREVIOUS =
  'the watch asks for previous values, but this namespace does not keep them; watch without ' +
  '`previous`, or use a namespace that was created with --previous or --kind ordered';

/**
 * Serves the changes of one log to watchers of hashed keys, at its primary (W1). The replicated log
 * is the feed, so unwatched keys cost nothing. Each entry is converted once, however many requests
 * wait. Older entries are read from the disk: see `ChangeHistory`.
 */
export class LogFeed {
  private readonly watchers: Watchers;
  /**
   * Time of the last watch request, monotonic ms; -Infinity while no changes are kept for watchers.
   */
  private askedMs = -Infinity;

  constructor(
    private readonly primary: Primary,
    private readonly serving: HashedLog,
    private readonly host: LogHostWith<'requests' | 'history' | 'caches'>,
  ) {
    this.watchers = new Watchers(host.requests.slices, host.caches);
  }

  /** True while entries are kept for watchers. */
  get isWatched(): boolean {
    return this.askedMs > -Infinity;
  }

  submit(request: number, operation: Operation): void {
    const { host, primary } = this;
    const { bucket, key, ordered: follow } = operation;
    if (follow?.type !== 'follow') return;
    if (follow.previous && !logsPrevious(key, host.view)) {
      host.requests.refuse(request, primary.state.id, Code.Invalid, NO_PREVIOUS);
      return;
    }
    this.askedMs = host.now;
    const { state } = primary;
    const { after, epoch, waitMs, previous: wantsPrevious } = follow;
    const range = storedRange(key, follow.range);
    if (epoch === 0) {
      this.answer(request, state.commitPoint, [], this.oldestOpen);
      return;
    }
    const founded = host.view.rows[bucket]?.founded ?? 0;
    const place = epoch < founded ? null : placeAfter(state, bucket, after);
    if (place === null || place.after > state.commitPoint) {
      if (epoch > host.view.epoch) {
        const why =
          'this server cannot resume the watch until it receives the latest cluster configuration';
        host.requests.refuse(request, state.id, Code.Unavailable, why);
        return;
      }
      const why =
        'the watch cannot resume, because the cluster no longer has the changes since its ' +
        `position (in bucket ${bucket})`;
      host.requests.refuse(request, state.id, Code.Compacted, why);
      return;
    }
    if (place.after > after) {
      // After a split or merge, the positions of the new log may start higher than those of the old
      // log ended. An empty answer advances the watcher to that start. It applies only to
      // `place.buckets`, because the watcher may have another position in other buckets.
      host.requests.answer(request, followed(host, place.buckets, place.after, []));
      return;
    }
    const newest = state.commitPoint;
    const isPresent = place.log === state.id;
    const space = { bucket, prefix: ALL };
    const untilMs = host.now + waitMs;
    const watcher = {
      request,
      operation,
      space,
      range,
      after: place.after,
      untilMs,
      wantsPrevious,
    };
    const recent = isPresent ? this.watchers.since(ALL, place.after, newest) : null;
    if (isPresent && place.after === newest) this.watchers.add(watcher);
    else if (recent === null) host.history.search(request, operation, place);
    else this.tell(watcher, recent, newest);
  }

  /**
   * Passes a committed entry to the watchers. The entry that ends a two-phase commit has no writes,
   * which are in its earlier intent entry. So call this before the participant drops that intent.
   */
  onCommitted(entry: Entry): void {
    if (!this.isWatched) return;
    const intent = this.serving.participant.intentOf(entry);
    const versions = versionsIn(entry, intent).map(kept);
    const change = { revision: entry.sequence, versions };
    this.watchers.onCommitted(ALL, change, ({ request, wantsPrevious = false }, own) => {
      this.answer(request, own.revision, [shown(own, wantsPrevious)]);
    });
  }

  /** Answers the long polls whose wait has expired, with their position and no changes. */
  tick(): void {
    const { host, watchers } = this;
    for (const { request, operation, after } of watchers.takeDue(host.now)) {
      // "No changes" is a read, and needs the primary's lease: a newer primary may have committed
      // some.
      if (this.serving.admission.mayAnswer(request)) this.answer(request, after, []);
      else host.requests.route(request, operation);
    }
    if (!watchers.any && host.now - this.askedMs > KEPT_MS) this.end();
  }

  /**
   * Drops the changes cached for watchers. Waiting requests are routed again, so that they reach
   * the new primary if there is one.
   */
  end(): void {
    this.askedMs = -Infinity;
    for (const { request, operation } of this.watchers.end())
      this.host.requests.slices.route(request, operation);
  }

  private tell(watcher: Watcher, recent: readonly Change[], newest: Sequence): void {
    const { changes, upTo } = pageOf(recent, watcher.range, newest);
    const own = changes.map((change) => shown(change, watcher.wantsPrevious === true));
    if (changes.length === 0) this.watchers.add({ ...watcher, after: upTo });
    else this.answer(watcher.request, upTo, own);
  }

  /**
   * The lowest version that a change can have which is not committed yet. That is usually the
   * version of the next entry, but an open two-phase commit may still use the older version that
   * this log proposed when it voted.
   */
  private get oldestOpen(): Version {
    const { version, commitPoint, prepared } = this.primary.state;
    const { oldestVersion } = this.serving.participant;
    return Math.min(prepared.get(commitPoint + 1)?.version ?? version + 1, oldestVersion);
  }

  private answer(
    request: number,
    upTo: Sequence,
    changes: readonly Change[],
    version: Version = 0,
  ): void {
    const { buckets } = this.primary.state;
    this.host.requests.answer(request, followed(this.host, buckets, upTo, changes, version));
  }
}

/** Returns the answer to a `follow` request: the changes of `buckets` up to a log position. */
export function followed(
  host: Pick<Environment, 'self' | 'view'>,
  buckets: readonly BucketId[],
  upTo: Sequence,
  changes: readonly Change[],
  version: Version = 0,
): Result {
  const [bucket = 0] = buckets;
  const result = Result.read(host, bucket, null, version);
  result.ordered = answerAt(upTo, { changes, buckets: spansOf(buckets) });
  return result;
}
