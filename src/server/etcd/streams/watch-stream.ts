import { Buffer } from 'node:buffer';

import type { Epoch } from '../../../core/common/ids.js';
import { LIMITS } from '../../../core/common/limits.js';
import type { Change, KeyRange, Revision } from '../../../core/common/ordered.js';
import { clock, sleep, type Timer } from '../../../runtime/clock.js';
import type { MemoryShare } from '../../../transport/http2/memory.js';
import {
  type WatchCreateRequest,
  WatchCreateRequest_FilterType as Filter,
  type WatchRequest,
} from '../../../wire/gen/etcd/rpc.js';
import { rangeOf } from '../convert.js';
import { ERRORS } from '../errors.js';
import type { HistoryHold } from '../history-hold.js';
import { untilTaken } from '../memory-wait.js';
import { Backlog, BACKLOG_BYTES, memoryOf, type BacklogPart } from './backlog.js';
import {
  eventBytesAtMost,
  type Delivery,
  type KeyEvent,
  nameOf,
  type Response,
  responseOf,
} from './events.js';
import { type Follower, type FollowingStream, sharedTurn } from './follower.js';
import { LargeRevision } from './large-revision.js';
import { type Ask, askNewest, isRefusal } from './requests.js';
import { type Recipient, type ResponseHost, Responses } from './responses.js';
import type { SharedFeed } from './shared-feed.js';

/** Most watchers of one stream. */
export const MOST_WATCHERS = 65_536;
/** Memory of a watcher beside its keys, which count twice. */
const WATCHER_BYTES = 1024;
/** Requests are read ahead up to this size, so that they can share a request to the primary. */
const AHEAD_BYTES = 32 * 1024;
/** Requests, or watchers, of a stream in one turn. Watchers created together share reads. */
export const AT_ONCE = 64;
/** Memory of a request beside its keys and filters. */
const REQUEST_BYTES = 128;
/** Selections whose events of a large transaction are read at the same time. */
const READS_AT_ONCE = 16;
/** Memory that these reads, and a fragment, hold at most. As much must stay free for a page. */
const LARGE_BYTES = 6 * 1024 * 1024;
/** Unanswered progress requests. A further one replaces the last, and they share an answer. */
const MOST_AWAITED = 16;
/** The id of a refused watcher, and of a response to all watchers. */
const NO_ID = '-1';
const LEAST_KEY = Buffer.of(0);

/** Reasons for the cancellation of a watcher. Clients compare the first three with etcd's texts. */
const REASONS = {
  emptyRange: 'mvcc: watcher range is empty',
  sameId: 'mvcc: duplicate watch ID provided on the WatchStream',
  denied: `rpc error: code = PermissionDenied desc = ${ERRORS.permissionDenied.details}`,
  longKey: `kvs: the key to watch is too long: a key has at most ${LIMITS.keyBytes} bytes`,
  tooMany:
    `kvs: this stream has reached its limit of ${MOST_WATCHERS} watchers; watch prefixes ` +
    'instead of single keys, or open another stream',
  noMemory: 'kvs: the client has used up its share of memory for watchers; cancel some',
} as const;
const DENIED = { cancelReason: REASONS.denied } as const;

/** What a stream needs of its call. */
export interface WatchHost extends ResponseHost {
  readonly user: string;
  readonly memory: Pick<MemoryShare, 'add' | 'hasCapacity' | 'takeLasting'>;
  /** Reads with the identity of the user. */
  readonly ask: Ask;
  hold(range: KeyRange, revision: Revision): HistoryHold;
  /** Returns another object whenever `mayRead` may have changed. */
  permissions(): object;
  /** Epoch of the view that has these permissions. */
  epoch(): Epoch;
  /** Resolves in the connection's next turn. */
  turn(): Promise<void>;
  /** Closes the call, which aborts `signal`. */
  end(error: unknown): void;
}

interface Watcher extends Follower, Recipient {
  readonly wantsProgress: boolean;
  readonly bytes: number;
  /** True if it got events in the present interval of progress notifications. */
  hadEvents: boolean;
}

/** A transaction whose events the stream reads itself, and its watchers by their selection. */
interface LargeWork {
  readonly change: Change;
  readonly groups: Map<string, Watcher[]>;
}

/**
 * The watchers of one `Watch` call. Each either follows the shared feed or is in `behind`. All
 * responses keep their order, so a progress response follows the events that it covers (W1).
 */
export class WatchStream implements FollowingStream {
  readonly user: string;
  private readonly responses: Responses;
  private readonly watchers = new Map<string, Watcher>();
  /** They wait for the feed's `catchUp`, unless this stream is reading for them. */
  private readonly behind = new Set<Watcher>();
  /** For each unanswered progress request: the newest revision after its arrival. */
  private awaited: Revision[] = [];
  /** Watchers that start after the revision that was the newest at their creation. */
  private readonly early = new Set<Watcher>();
  private large: LargeWork | null = null;
  private isReadingAlone = false;
  private lacksMemory = false;
  /** Number of requests that have arrived. */
  private arrived = 0;
  /** An answer of the primary that was requested after the first `covers` requests had arrived. */
  private newest = { revision: 0, epoch: 0, covers: 0 };
  private checked: object;
  private timer: Timer | null = null;
  private nextId = 0;

  constructor(
    private readonly host: WatchHost,
    private readonly feed: SharedFeed,
  ) {
    this.user = host.user;
    this.responses = new Responses(host, () => this.onReady());
    this.checked = host.permissions();
    host.signal.addEventListener('abort', () => void this.close());
  }

  get isReady(): boolean {
    const isBusy = this.large !== null || this.isReadingAlone || this.lacksMemory;
    return !isBusy && !this.responses.isFull;
  }

  /** Carries out requests in their order, because clients match the responses by that. */
  async serve(requests: AsyncIterable<WatchRequest>): Promise<void> {
    let last = Promise.resolve();
    let aheadBytes = 0;
    for await (const { requestUnion } of requests) {
      const [request, bytes] = detached(requestUnion);
      const number = (this.arrived += 1);
      aheadBytes += bytes;
      last = last
        .then(() => this.carryOut(request, number))
        .catch((error: unknown) => this.fail(error))
        .then(() => void (aheadBytes -= bytes));
      if (aheadBytes >= AHEAD_BYTES) await last;
    }
    await last;
  }

  offer(watcher: Watcher, delivery: Delivery): boolean {
    this.checkPermissions();
    if (watcher.isEnded) return true;
    if (!this.responses.accepts(delivery.bytes)) return false;
    this.enqueueEvents(watcher, delivery);
    return true;
  }

  offerBacklog(watcher: Watcher, part: BacklogPart): boolean {
    this.checkPermissions();
    if (watcher.isEnded) return true;
    if (part.bytes > 0 && !this.responses.accepts(part.bytes, BACKLOG_BYTES)) return false;
    this.advance(watcher, part);
    return true;
  }

  onBehind(watcher: Watcher): void {
    if (watcher.isEnded) return;
    this.behind.add(watcher);
    this.feed.catchUp.add(watcher);
  }

  readAlone(watcher: Watcher): void {
    const { host, feed } = this;
    const read = async (): Promise<void> => {
      const backlog = await Backlog.read(host, [watcher], watcher.after, feed);
      this.checkPermissions();
      if (!watcher.isEnded) this.advance(watcher, backlog.partOf(watcher, watcher.after));
      this.flush();
      // Otherwise the next shared read would be refused for the same reason.
      await this.withinQuota();
    };
    this.isReadingAlone = true;
    void read()
      .catch((error: unknown) => this.onRefused(watcher, error))
      .finally(() => {
        this.isReadingAlone = false;
        this.flush();
        this.onReady();
      });
  }

  onRefused(watcher: Watcher, error: unknown): void {
    if (isRefusal(error, 'COMPACTED')) {
      // A watch cannot begin with a compacted delete of ranges, so it must begin after that.
      const compactRevision = Math.max(error.oldestRevision ?? 1, watcher.after + 2);
      this.cancel(watcher, { compactRevision });
    } else if (isRefusal(error, 'NOT_ALLOWED')) this.cancel(watcher, DENIED);
    else this.fail(error);
  }

  flush(): void {
    if (this.awaited.length > 0) this.answerProgress();
    this.responses.flush();
  }

  fail(error: unknown): void {
    this.host.end(error);
  }

  /** Cancels the watchers whose permission was revoked (S2). */
  checkPermissions(): void {
    const permissions = this.host.permissions();
    if (permissions === this.checked) return;
    this.checked = permissions;
    for (const watcher of this.watchers.values()) {
      if (!this.host.mayRead(watcher.range)) this.cancel(watcher, DENIED);
    }
  }

  private async carryOut(request: WatchRequest['requestUnion'], number: number): Promise<void> {
    if (number % AT_ONCE === 0) await this.host.turn();
    await this.responses.drained();
    if (this.host.signal.aborted) return;
    if (request?.$case === 'createRequest') await this.create(request.value, number);
    else if (request?.$case === 'cancelRequest') {
      this.cancel(this.watchers.get(request.value.watchId));
    } else if (request?.$case === 'progressRequest') {
      await this.withinQuota();
      this.host.quota?.take(1, 0);
      await this.requestProgress();
    }
    this.flush();
  }

  private async withinQuota(): Promise<void> {
    const { quota, signal } = this.host;
    if (quota !== null && quota.waitMs > 0) await sleep(quota.waitMs, { signal });
  }

  /**
   * Returns a revision that was the newest after request `number` had arrived. Null if the primary
   * does not let the user read the range.
   */
  private async newestFor(number: number, range: KeyRange): Promise<Revision | null> {
    const { host, newest, arrived: covers } = this;
    // The primary decides if it has a newer view (S2), and records a refusal in the audit log.
    if (number <= newest.covers && newest.epoch <= host.epoch() && host.mayRead(range)) {
      await this.withinQuota();
      host.quota?.take(1, 0);
      return newest.revision;
    }
    try {
      const { ordered, epoch } = await askNewest(host.ask, range);
      this.newest = { revision: ordered.revision, epoch, covers };
      // The answers for many streams arrive together, each with requests waiting behind it.
      await host.turn();
      return ordered.revision;
    } catch (error) {
      if (!isRefusal(error, 'NOT_ALLOWED')) throw error;
      // This server may not have the view that has revoked the permission.
      this.newest = { ...newest, covers: 0 };
      return null;
    }
  }

  private async create(request: WatchCreateRequest, number: number): Promise<void> {
    const { host, feed } = this;
    const range = rangeOf(request.key.length > 0 ? request.key : LEAST_KEY, request.rangeEnd);
    const objection = this.objectionTo(request, range);
    if (objection !== null) return this.refuse(objection);
    const newest = await this.newestFor(number, range);
    host.signal.throwIfAborted();
    // The view may have changed while the answer was on its way.
    if (newest === null || !host.mayRead(range)) return this.refuse(REASONS.denied);
    const bytes = WATCHER_BYTES + 2 * (range.start.length + range.end.length);
    if (!host.memory.takeLasting(bytes)) return this.refuse(REASONS.noMemory);
    feed.open(this, newest);
    const revision = Math.max(newest, feed.position);
    const { startRevision: start, filters, prevKv: wantsPrevious } = request;
    const wantsPuts = !filters.includes(Filter.NOPUT);
    const wantsDeletes = !filters.includes(Filter.NODELETE);
    // No spread: V8 would give each watcher a shape of its own, which slows down every event.
    const watcher: Watcher = {
      range,
      wantsPuts,
      wantsDeletes,
      wantsPrevious,
      selection: nameOf({ range, wantsPuts, wantsDeletes, wantsPrevious }),
      after: start === 0 ? revision : Math.max(0, start - 1),
      stream: this,
      id: request.watchId === '0' ? this.freeId() : request.watchId,
      wantsProgress: request.progressNotify,
      wantsFragments: request.fragment,
      bytes,
      hadEvents: false,
      isEnded: false,
    };
    this.watchers.set(watcher.id, watcher);
    if (watcher.after > revision) this.early.add(watcher);
    // An earlier progress request must not be answered with a revision before this one.
    this.awaited = this.awaited.map((one) => Math.max(one, revision));
    this.responses.add({ ...responseOf(host.header(revision), watcher.id), created: true });
    if (!feed.join(watcher)) this.onBehind(watcher);
    if (watcher.wantsProgress && this.timer === null) this.notifyLater();
  }

  private objectionTo(request: WatchCreateRequest, { start, end }: KeyRange): string | null {
    const { key, rangeEnd, watchId } = request;
    if (key.length > LIMITS.keyBytes || rangeEnd.length > LIMITS.keyBytes + 1) {
      return REASONS.longKey;
    }
    if (start === end) return REASONS.emptyRange;
    if (watchId === NO_ID || (watchId !== '0' && this.watchers.has(watchId))) return REASONS.sameId;
    return this.watchers.size >= MOST_WATCHERS ? REASONS.tooMany : null;
  }

  private freeId(): string {
    while (this.watchers.has(String(this.nextId))) this.nextId += 1;
    return String(this.nextId++);
  }

  private refuse(cancelReason: string): void {
    const response = responseOf(this.host.header(this.feed.position), NO_ID);
    this.responses.add({ ...response, created: true, canceled: true, cancelReason });
  }

  private cancel(watcher: Watcher | undefined, why: Partial<Response> = {}): void {
    if (watcher === undefined || watcher.isEnded) return;
    this.remove(watcher);
    const response = responseOf(this.host.header(this.feed.position), watcher.id);
    this.responses.add({ ...response, canceled: true, ...why });
    if (this.watchers.size === 0 && this.awaited.length === 0) this.feed.close(this);
  }

  private remove(watcher: Watcher): void {
    watcher.isEnded = true;
    this.watchers.delete(watcher.id);
    this.behind.delete(watcher);
    this.early.delete(watcher);
    this.feed.leave(watcher);
    this.feed.catchUp.delete(watcher);
    this.host.memory.add(-watcher.bytes);
  }

  private async requestProgress(): Promise<void> {
    const { feed } = this;
    const newest = await feed.newestRevision(this.host.signal);
    this.host.signal.throwIfAborted();
    if (this.awaited.length >= MOST_AWAITED) this.awaited.pop();
    this.awaited.push(newest);
    feed.open(this, newest);
    feed.waiting.add(this);
  }

  /**
   * Answers the progress requests whose revision all watchers have reached. Clients resume after
   * that revision, so it must not be before the start of a watcher either.
   */
  private answerProgress(): void {
    const { feed, awaited, early } = this;
    for (const watcher of early) {
      if (watcher.after > feed.position) return;
      early.delete(watcher);
    }
    if (this.behind.size > 0) return;
    while (awaited.length > 0 && awaited[0]! <= feed.position) {
      awaited.shift();
      this.responses.add(responseOf(this.host.header(feed.position), NO_ID));
    }
    if (awaited.length > 0) return;
    if (this.watchers.size === 0) feed.close(this);
    else feed.waiting.delete(this);
  }

  private notifyLater(): void {
    const { settings } = this.host;
    this.timer = clock.setTimeout(() => void this.notifyIdle(), settings.progressMs).unref();
  }

  private async notifyIdle(): Promise<void> {
    const { host, responses } = this;
    let count = 0;
    for (const watcher of Array.from(this.watchers.values())) {
      if (count++ % AT_ONCE === 0) {
        this.flush();
        await host.turn();
      }
      const { position } = this.feed;
      const isDue = watcher.wantsProgress && !watcher.hadEvents && watcher.after <= position;
      watcher.hadEvents = false;
      if (!isDue || watcher.isEnded || this.behind.has(watcher) || responses.isFull) continue;
      responses.add(responseOf(host.header(position), watcher.id));
    }
    this.flush();
    if (!host.signal.aborted) this.notifyLater();
  }

  private onReady(): void {
    if (this.behind.size > 0 && this.isReady) this.feed.catchUp.wake();
  }

  /** Queues a part of the backlog of a watcher, and decides where it gets the next one. */
  private advance(watcher: Watcher, { deliveries, upTo, large: change }: BacklogPart): void {
    for (const delivery of deliveries) this.enqueueEvents(watcher, delivery);
    watcher.after = upTo;
    this.feed.catchUp.delete(watcher);
    // A stream holds one large transaction at a time. The watcher gets another one again later.
    if (
      change === undefined ||
      (this.large ? this.large.change !== change : !this.admits(change))
    ) {
      this.resume(watcher);
      return;
    }
    if (this.large === null) {
      const work = (this.large = { change, groups: new Map() });
      queueMicrotask(() => void this.sendLarge(work));
    }
    this.large.groups.getOrInsert(watcher.selection, []).push(watcher);
  }

  /**
   * Counts the memory for a large transaction, or waits for it without holding the transaction.
   * Otherwise many streams could together leave no room for the reads that they all wait for.
   */
  private admits(change: Change): boolean {
    const { memory, signal } = this.host;
    const bytes = memoryOf(change) + LARGE_BYTES;
    const fits = (): boolean =>
      this.feed.largeWorks === 0 || memory.hasCapacity(bytes + LARGE_BYTES);
    if (this.lacksMemory) return false;
    if (fits()) {
      this.feed.largeWorks += 1;
      memory.add(bytes);
      return true;
    }
    this.lacksMemory = true;
    void untilTaken(memory, signal, fits).finally(() => {
      this.lacksMemory = false;
      this.onReady();
    });
    return false;
  }

  private resume(watcher: Watcher): void {
    if (this.feed.join(watcher)) this.behind.delete(watcher);
    else this.feed.catchUp.add(watcher);
  }

  /** Sends the events of a large transaction. Never rejects. */
  private async sendLarge({ change, groups }: LargeWork): Promise<void> {
    const { host } = this;
    while (groups.size > 0) {
      // Most watchers have a narrow range, and would otherwise wait for each other's round trips.
      const reads = [];
      for (const [selection, group] of groups) {
        groups.delete(selection);
        const watchers = new Set(group.filter((watcher) => !watcher.isEnded));
        if (watchers.size === 0) continue;
        const large = new LargeRevision(host, change, group[0]!);
        if (reads.push({ large, watchers, few: large.few() }) === READS_AT_ONCE) break;
      }
      await Promise.allSettled(reads.map(({ few }) => few));
      for (const { large, watchers, few } of reads) {
        try {
          await this.sendToGroup(large, await few, watchers);
        } catch (error) {
          for (const watcher of watchers) this.onRefused(watcher, error);
        }
        large.hold?.end();
      }
      this.flush();
    }
    host.memory.add(-memoryOf(change) - LARGE_BYTES);
    this.feed.largeWorks -= 1;
    this.large = null;
    this.onReady();
  }

  /** `events`: null if they are too many to hold. Removes the watchers that are served. */
  private async sendToGroup(
    large: LargeRevision,
    events: readonly KeyEvent[] | null,
    watchers: Set<Watcher>,
  ): Promise<void> {
    const { responses } = this;
    const { revision } = large.change;
    const serve = async (some: Iterable<Watcher>, send: (watcher: Watcher) => unknown) => {
      for (const watcher of some) {
        await responses.drained();
        this.checkPermissions();
        if (!watcher.isEnded) await send(watcher);
        watchers.delete(watcher);
        watcher.after = revision;
        watcher.hadEvents ||= events?.length !== 0;
        if (!watcher.isEnded) this.resume(watcher);
      }
    };
    if (events !== null) {
      const delivery = { revision, events, bytes: eventBytesAtMost(events) };
      return serve(watchers, (one) => events.length > 0 && responses.addEvents(one, delivery));
    }
    this.flush();
    large.hold = this.host.hold(Array.from(watchers)[0]!.range, revision - 1);
    large.hold.awaitClient();
    const fragmented = Array.from(watchers).filter(({ wantsFragments }) => wantsFragments);
    await serve(fragmented, (one) => responses.sendFragments(one, large));
    if (watchers.size === 0) return;
    await large.withSize((size) => serve(watchers, (one) => responses.sendWhole(one, large, size)));
  }

  private enqueueEvents(watcher: Watcher, delivery: Delivery): void {
    watcher.hadEvents = true;
    this.responses.addEvents(watcher, delivery);
  }

  /** Cancels the watchers at once, and removes them in turns that outlast the connection. */
  private async close(): Promise<void> {
    for (const watcher of this.watchers.values()) watcher.isEnded = true;
    for (const watcher of this.behind) this.feed.catchUp.delete(watcher);
    this.awaited = [];
    this.responses.close();
    this.feed.close(this);
    clock.clear(this.timer);
    let count = 0;
    for (const watcher of this.watchers.values()) {
      if (count++ % AT_ONCE === 0) await sharedTurn();
      this.remove(watcher);
    }
  }
}

/** Returns a request that does not keep its message in memory, and its size. */
function detached(request: WatchRequest['requestUnion']): [WatchRequest['requestUnion'], number] {
  if (request?.$case !== 'createRequest') return [request, REQUEST_BYTES];
  const { key, rangeEnd, filters } = request.value;
  const value = { ...request.value, key: Buffer.from(key), rangeEnd: Buffer.from(rangeEnd) };
  return [{ ...request, value }, REQUEST_BYTES + key.length + rangeEnd.length + 8 * filters.length];
}
