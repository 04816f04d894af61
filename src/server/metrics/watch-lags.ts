import { type Draft, Operation } from '../../core/common/operation.js';
import { OperationKind } from '../../core/common/operation-kinds.js';
import { primaryFor } from '../../core/server/diagnosis.js';
import type { StorageServer } from '../../core/server/storage-server.js';
import { namespaceOf } from '../../core/view/namespace.js';
import { fromBinary } from '../../wire/binary.js';
import type { OpenWatch } from '../../wire/gen/kvs/v1/activity.js';
import { namespaceNameOf } from './request.js';

/** Interval at which the newest position of each watched feed is noted, ms. */
const NOTE_MS = 1000;
/** Positions are kept for this time, and so is a feed after its last request, ms. */
const KEPT_MS = 600_000;
/** Further feeds have no lag. */
const MOST_FEEDS = 1024;
/** A watch is listed for this time after a request, and for `LAGGING_MS` if it was behind, ms. */
const RECENT_MS = 5000;
const LAGGING_MS = 60_000;
/** Number of requests that are kept, of each of the two kinds. */
const KEPT_REQUESTS = 1024;

/** The changes of a log, or of an ordered namespace. */
interface Feed {
  /** The last request, by which the primary is found. */
  operation: Operation;
  askedMs: number;
  /** The newest position at earlier times, oldest first. Each is higher than the one before. */
  readonly heads: { readonly position: number; readonly atMs: number }[];
}

interface Asked {
  readonly operation: Operation;
  readonly atMs: number;
  readonly lagMs: number;
}

/** The last `KEPT_REQUESTS` requests. */
class LastRequests {
  private readonly all: Asked[] = [];
  private next = 0;

  add(asked: Asked): void {
    this.all[this.next] = asked;
    this.next = (this.next + 1) % KEPT_REQUESTS;
  }

  since(sinceMs: number): Asked[] {
    return this.all.filter(({ atMs }) => atMs >= sinceMs);
  }
}

/**
 * Measures how far watches are behind, at the primary of their keys. A server keeps nothing of a
 * watch between its requests, so the lag is that of an answer: the age of its oldest change. An old
 * position alone is no lag, because the watched keys may not have changed since. A watch that sends
 * no more requests looks like a closed one.
 */
export class WatchLags {
  /** By the number of the namespace, or the negative number of the log. */
  private readonly feeds = new Map<number, Feed>();
  private readonly recent = new LastRequests();
  /** Apart from `recent`, because watches that keep up send many more requests. */
  private readonly lagging = new LastRequests();
  private notedMs = -Infinity;

  constructor(private readonly machine: StorageServer) {}

  /** Call when an operation has arrived that may be a request for changes. */
  onRequest(request: Operation, now: number): void {
    const name = this.feedOf(request);
    if (name === null) return;
    const operation = keptPartOf(request);
    let feed = this.feeds.get(name);
    if (feed === undefined) {
      feed = { operation, askedMs: now, heads: [] };
      if (this.feeds.size < MOST_FEEDS) this.feeds.set(name, feed);
    }
    feed.operation = operation;
    feed.askedMs = now;
    this.recent.add({ operation, atMs: now, lagMs: 0 });
  }

  /** Call when an operation is answered with changes. `first`: the position of the oldest one. */
  onChanges(operation: Operation, first: number, now: number): void {
    const name = this.feedOf(operation);
    const heads = name === null ? undefined : this.feeds.get(name)?.heads;
    if (heads === undefined) return;
    const before = heads.findLastIndex(({ position }) => position < first);
    const lagMs = now - (heads[before + 1]?.atMs ?? now);
    if (lagMs >= NOTE_MS) this.lagging.add({ operation: keptPartOf(operation), atMs: now, lagMs });
  }

  /** Returns the key in `feeds`; null unless the operation requests changes of this primary. */
  private feedOf(operation: Operation): number | null {
    const primary = isForChanges(operation) ? primaryFor(this.machine, operation) : null;
    if (primary === null) return null;
    const isOfLog = operation.kind === OperationKind.Follow;
    return isOfLog ? -1 - primary.state.id : namespaceOf(operation.key);
  }

  tick(now: number): void {
    if (now - this.notedMs < NOTE_MS) return;
    this.notedMs = now;
    for (const [name, { operation, askedMs, heads }] of this.feeds) {
      const primary = primaryFor(this.machine, operation);
      const isReplaced = name < 0 && primary?.state.id !== -1 - name;
      if (primary === null || isReplaced || now - askedMs > KEPT_MS) {
        this.feeds.delete(name);
        continue;
      }
      const position = primary.serving.newestChangeFor(operation);
      if (position > (heads.at(-1)?.position ?? 0)) heads.push({ position, atMs: now });
      // The oldest one that stays stands for all before it.
      while (heads.length > 1 && now - heads[1]!.atMs > KEPT_MS) heads.shift();
    }
  }

  /** Returns the largest lag of the last `LAGGING_MS`. */
  largestMs(now: number): number {
    return Math.max(0, ...this.lagging.since(now - LAGGING_MS).map(({ lagMs }) => lagMs));
  }

  /** Returns the watches by user and range, largest lag first. `open`: the open operations. */
  list(open: Iterable<Operation>, now: number): OpenWatch[] {
    const watches = new Map<string, Draft<OpenWatch>>();
    const watchOf = (operation: Operation): Draft<OpenWatch> => {
      const { identity: user, key, ordered } = operation;
      const { start = '', end = '' } = ordered !== null && 'range' in ordered ? ordered.range : {};
      const name = `${user} ${namespaceOf(key)} ${start.length} ${start}${end}`;
      return watches.getOrInsertComputed(name, () => ({
        user,
        namespace: namespaceNameOf(operation, this.machine.view),
        start: fromBinary(start),
        end: fromBinary(end),
        lagMs: 0,
        waiting: 0,
      }));
    };
    for (const operation of open) if (isForChanges(operation)) watchOf(operation).waiting += 1;
    for (const { operation } of this.recent.since(now - RECENT_MS)) watchOf(operation);
    const lagging = this.lagging.since(now - LAGGING_MS);
    for (const { operation, atMs, lagMs } of lagging.toSorted((a, b) => a.atMs - b.atMs)) {
      const watch = watchOf(operation);
      // A watch with an open request, and no lag for a while, has caught up.
      if (watch.waiting === 0 || now - atMs < RECENT_MS) watch.lagMs = lagMs;
    }
    return Array.from(watches.values()).toSorted((left, right) => right.lagMs - left.lagMs);
  }
}

/** Returns the request without its list of ranges, which may have megabytes. */
function keptPartOf({ kind, key, bucket, prefix, identity, ordered }: Operation): Operation {
  const small = ordered?.type === 'changes' ? { ...ordered, within: [] } : ordered;
  return Operation.of({ kind, key, bucket, prefix, identity, ordered: small });
}

/** True if a client requests the changes after a position. */
function isForChanges({ ordered }: Operation): boolean {
  if (ordered?.type === 'changes') return true;
  return ordered?.type === 'follow' && ordered.epoch > 0 && ordered.log === 0;
}
