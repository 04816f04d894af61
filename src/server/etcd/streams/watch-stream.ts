import { Buffer } from 'node:buffer';

import { LIMITS } from '../../../core/common/limits.js';
import type { KeyRange, Revision } from '../../../core/common/ordered.js';
import { clock, sleep, type Timer } from '../../../runtime/clock.js';
import type { MemoryShare } from '../../../transport/http2/memory.js';
import type { Quota } from '../../../transport/security/client-limits.js';
import type { Event } from '../../../wire/gen/etcd/mvcc.js';
import {
  type ResponseHeader,
  type WatchCreateRequest,
  WatchCreateRequest_FilterType as Filter,
  type WatchRequest,
  type WatchResponse,
} from '../../../wire/gen/etcd/rpc.js';
import { rangeOf } from '../convert.js';
import { ERRORS } from '../errors.js';
import type { Send } from '../etcd-call.js';
import type { EtcdSettings } from '../settings.js';
import { Backlog, type BacklogBatch } from './backlog.js';
import { bytesOf, eventsOf, FIELD_BYTES, fragmentsOf, nameOf, responseOf } from './events.js';
import { type Ask, isRefusal, newestRevision } from './requests.js';
import type { Delivery, Follower, FollowingStream, SharedFeed } from './shared-feed.js';

/** Most watchers of one stream. */
export const MOST_WATCHERS = 65_536;
/** Memory of a watcher beside its keys, which count twice. */
const WATCHER_BYTES = 1024;
/** A stream whose client has not read this number of bytes takes no events and no requests. */
export const UNSENT_BYTES = 4 * 1024 * 1024;
/** The events of a delete of ranges are sent as fragments when they exceed this size. */
const FRAGMENT_BYTES = 1024 * 1024;
/** Unanswered progress requests. A further one replaces the last, and they share an answer. */
const MOST_AWAITED = 16;
/** The id of a refused watcher, and of a response to all watchers. */
const NO_ID = '-1';
const LEAST_KEY = Buffer.of(0);

/** Reasons for the end of a watcher. Clients compare the first three with etcd's texts. */
const REASONS = {
  emptyRange: 'mvcc: watcher range is empty',
  sameId: 'mvcc: duplicate watch ID provided on the WatchStream',
  denied: `rpc error: code = PermissionDenied desc = ${ERRORS.permissionDenied.details}`,
  longKey: `kvs: a key has at most ${LIMITS.keyBytes} bytes; watch a shorter one`,
  tooMany: `kvs: a stream has at most ${MOST_WATCHERS} watchers; watch prefixes, or open another`,
  noMemory: 'kvs: the client has used up its share of memory for watchers; cancel some',
  tooLarge: 'kvs: the values that one transaction replaced do not fit into memory; omit prev_kv',
} as const;

/** What a stream needs of its call. */
export interface WatchHost {
  readonly user: string;
  readonly settings: EtcdSettings;
  readonly signal: AbortSignal;
  readonly memory: Pick<MemoryShare, 'add' | 'hasRoom' | 'takeLasting'>;
  readonly quota: Pick<Quota, 'take' | 'waitMs'> | null;
  /** Reads with the identity of the user. */
  readonly ask: Ask;
  readonly send: Send<WatchResponse>;
  header(revision: Revision): ResponseHeader;
  /** Returns another object whenever `mayRead` may have changed. */
  permissions(): object;
  mayRead(range: KeyRange): boolean;
  /** Ends the call, which aborts `signal`. */
  end(error: unknown): void;
}

interface Watcher extends Follower {
  readonly id: string;
  readonly wantsProgress: boolean;
  readonly wantsFragments: boolean;
  readonly bytes: number;
  /** True if it got events in the present interval of progress notifications. */
  hadEvents: boolean;
}

/**
 * The watchers of one `Watch` call. Each either follows the shared feed or is in `behind`. All
 * responses pass through one queue, so a progress response follows the events that it covers (W1).
 */
export class WatchStream implements FollowingStream {
  readonly user: string;
  private readonly watchers = new Map<string, Watcher>();
  /** They read the history one at a time, in this order. */
  private readonly behind = new Set<Watcher>();
  /** For each unanswered progress request: the newest revision after its arrival. */
  private awaited: Revision[] = [];
  /** Watchers that start after the revision that was the newest at their creation. */
  private readonly early = new Set<Watcher>();
  private queue: WatchResponse[] = [];
  /**
   * Not null between the fragments of a large delete: the other responses, which must follow the
   * last fragment because the Go client would drop them.
   */
  private deferred: WatchResponse[] | null = null;
  private queuedBytes = 0;
  private unsentBytes = 0;
  private onRoom: (() => void)[] = [];
  private checked: object;
  private timer: Timer | null = null;
  private nextId = 0;
  private isCatchingUp = false;

  constructor(
    private readonly host: WatchHost,
    private readonly feed: SharedFeed,
  ) {
    this.user = host.user;
    this.checked = host.permissions();
    host.signal.addEventListener('abort', () => this.close());
  }

  /** Carries out requests in their order, because clients match the responses by that. */
  async serve(requests: AsyncIterable<WatchRequest>): Promise<void> {
    const { quota, signal } = this.host;
    for await (const { requestUnion: request } of requests) {
      await this.room(true);
      if (request?.$case === 'createRequest') await this.create(request.value);
      else if (request?.$case === 'cancelRequest') {
        this.cancel(this.watchers.get(request.value.watchId));
      } else if (request?.$case === 'progressRequest') {
        if (quota !== null && quota.waitMs > 0) await sleep(quota.waitMs, { signal });
        quota?.take(1, 0);
        await this.requestProgress();
      }
      this.flush();
    }
  }

  offer(watcher: Watcher, delivery: Delivery): boolean {
    this.checkPermissions();
    if (!this.has(watcher)) return true;
    if (this.deferred !== null || this.unsentBytes + this.queuedBytes >= UNSENT_BYTES) return false;
    // Each stream gets a copy, and a connection that exceeds its share of memory is closed.
    if (!this.host.memory.hasRoom(delivery.bytes + UNSENT_BYTES)) return false;
    if (this.queue.length === 0 && (this.host.quota?.waitMs ?? 0) > 0) return false;
    this.enqueueEvents(watcher, delivery);
    return true;
  }

  onBehind(watcher: Watcher): void {
    this.behind.add(watcher);
    if (!this.isCatchingUp) this.catchUp().catch((error: unknown) => this.fail(error));
  }

  flush(): void {
    if (this.awaited.length > 0) this.answerProgress();
    const { queue, queuedBytes: bytes, host } = this;
    if (queue.length === 0) return;
    this.queue = [];
    this.countQueued(-bytes);
    if (host.signal.aborted) return;
    this.unsentBytes += bytes;
    host.quota?.take(0, bytes);
    host.send(queue, () => {
      this.unsentBytes -= bytes;
      if (this.unsentBytes < UNSENT_BYTES) this.wake();
    });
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
      if (!this.host.mayRead(watcher.range)) this.cancel(watcher, { cancelReason: REASONS.denied });
    }
  }

  private async create(request: WatchCreateRequest): Promise<void> {
    const { host, feed } = this;
    const range = rangeOf(request.key.length > 0 ? request.key : LEAST_KEY, request.rangeEnd);
    const objection = this.objectionTo(request, range);
    if (objection !== null) return this.refuse(objection);
    const newest = await newestRevision(host.ask, range).catch((error: unknown) => {
      if (!isRefusal(error, 'NOT_ALLOWED')) throw error;
      return null;
    });
    host.signal.throwIfAborted();
    // The view may have changed while the answer was on its way.
    if (newest === null || !host.mayRead(range)) return this.refuse(REASONS.denied);
    const bytes = WATCHER_BYTES + 2 * (range.start.length + range.end.length);
    if (!host.memory.takeLasting(bytes)) return this.refuse(REASONS.noMemory);
    feed.open(this, newest);
    const revision = Math.max(newest, feed.position);
    const { startRevision: start, filters } = request;
    const selection = {
      range,
      wantsPuts: !filters.includes(Filter.NOPUT),
      wantsDeletes: !filters.includes(Filter.NODELETE),
      wantsPrevious: request.prevKv,
    };
    const watcher: Watcher = {
      ...selection,
      selection: nameOf(selection),
      after: start === 0 ? revision : Math.max(0, start - 1),
      stream: this,
      id: request.watchId === '0' ? this.freeId() : request.watchId,
      wantsProgress: request.progressNotify,
      wantsFragments: request.fragment,
      bytes,
      hadEvents: false,
    };
    this.watchers.set(watcher.id, watcher);
    if (watcher.after > revision) this.early.add(watcher);
    // An earlier progress request must not be answered with a revision before this one.
    this.awaited = this.awaited.map((one) => Math.max(one, revision));
    this.enqueue({ ...responseOf(host.header(revision), watcher.id), created: true });
    if (!feed.join(watcher)) this.onBehind(watcher);
    if (!watcher.wantsProgress) return;
    this.timer ??= clock.setInterval(() => this.notifyIdle(), host.settings.progressMs).unref();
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
    this.enqueue({ ...response, created: true, canceled: true, cancelReason });
  }

  private has(watcher: Watcher): boolean {
    return this.watchers.get(watcher.id) === watcher;
  }

  private cancel(watcher: Watcher | undefined, why: Partial<WatchResponse> = {}): void {
    if (watcher === undefined || !this.has(watcher)) return;
    this.remove(watcher);
    const response = responseOf(this.host.header(this.feed.position), watcher.id);
    this.enqueue({ ...response, canceled: true, ...why });
    if (this.watchers.size === 0 && this.awaited.length === 0) this.feed.close(this);
  }

  private remove(watcher: Watcher): void {
    this.watchers.delete(watcher.id);
    this.behind.delete(watcher);
    this.early.delete(watcher);
    this.feed.leave(watcher);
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
      this.enqueue(responseOf(this.host.header(feed.position), NO_ID));
    }
    if (awaited.length > 0) return;
    if (this.watchers.size === 0) feed.close(this);
    else feed.waiting.delete(this);
  }

  private notifyIdle(): void {
    if (this.deferred !== null) return;
    const { position } = this.feed;
    const header = this.host.header(position);
    for (const watcher of this.watchers.values()) {
      const isDue = watcher.wantsProgress && !watcher.hadEvents && watcher.after <= position;
      watcher.hadEvents = false;
      if (!isDue || this.behind.has(watcher) || this.unsentBytes >= UNSENT_BYTES) continue;
      this.enqueue(responseOf(header, watcher.id));
    }
    this.flush();
  }

  private async catchUp(): Promise<void> {
    this.isCatchingUp = true;
    // The iterator also visits the watchers that are added meanwhile.
    for (const watcher of this.behind) {
      await this.room();
      if (!this.has(watcher)) continue;
      try {
        await this.advance(watcher);
      } catch (error) {
        this.cancel(watcher, reasonOf(error, watcher.after));
      }
      this.endFragments();
      this.flush();
    }
    this.isCatchingUp = false;
  }

  /** Queues the next part of a watcher's backlog. If more is left, the watcher goes last. */
  private async advance(watcher: Watcher): Promise<void> {
    const { host, feed } = this;
    const batches = await new Backlog(host.ask, host.memory, watcher).read(watcher.after, feed);
    this.checkPermissions();
    if (!this.has(watcher)) return;
    for (const batch of batches) {
      const events = batch.rest === undefined ? batch.events : await this.sendLarge(watcher, batch);
      if (!this.has(watcher)) return;
      watcher.after = batch.revision;
      if (events.length === 0) continue;
      const header = host.header(batch.revision);
      this.enqueueEvents(watcher, { header, events, bytes: bytesOf(events) });
    }
    this.behind.delete(watcher);
    if (!feed.join(watcher)) this.behind.add(watcher);
  }

  /**
   * Sends the events of a transaction as fragments while it reads them, even if the watcher has not
   * asked for fragments, because one response would have no bound (R1). Returns the last events.
   */
  private async sendLarge(watcher: Watcher, batch: BacklogBatch): Promise<Event[]> {
    const { host } = this;
    let { events } = batch;
    let bytes = bytesOf(events);
    host.memory.add(bytes);
    try {
      for await (const page of batch.rest!) {
        if (bytes >= FRAGMENT_BYTES) await this.room();
        this.checkPermissions();
        if (!this.has(watcher)) return [];
        if (bytes >= FRAGMENT_BYTES) {
          this.deferred ??= [];
          this.enqueueEvents(watcher, { header: host.header(batch.revision), events, bytes }, true);
          this.flush();
          host.memory.add(-bytes);
          [events, bytes] = [[], 0];
        }
        const more = eventsOf(page);
        const moreBytes = bytesOf(more);
        events.push(...more);
        bytes += moreBytes;
        host.memory.add(moreBytes);
      }
      this.checkPermissions();
      return events;
    } finally {
      host.memory.add(-bytes);
    }
  }

  private endFragments(): void {
    if (this.deferred === null) return;
    this.queue = this.queue.concat(this.deferred);
    this.deferred = null;
    this.wake();
  }

  /** `hasMore`: further events of the same transaction follow. */
  private enqueueEvents(watcher: Watcher, delivery: Delivery, hasMore = false): void {
    const { header, events, bytes } = delivery;
    const { requestBytes } = this.host.settings;
    watcher.hadEvents = true;
    this.countQueued(bytes);
    if (!watcher.wantsFragments || bytes + FIELD_BYTES <= requestBytes) {
      const response = responseOf(header, watcher.id, events);
      this.enqueue(hasMore ? { ...response, fragment: true } : response);
      return;
    }
    fragmentsOf(events, requestBytes).forEach((some, at, all) => {
      this.enqueue({
        ...responseOf(header, watcher.id, some),
        fragment: hasMore || at < all.length - 1,
      });
    });
  }

  private enqueue(response: WatchResponse): void {
    ((response.events.length === 0 && this.deferred) || this.queue).push(response);
    this.countQueued(FIELD_BYTES);
  }

  private countQueued(bytes: number): void {
    this.queuedBytes += bytes;
    this.host.memory.add(bytes);
  }

  /**
   * Resolves when the client has read enough, or the call has ended. `isRequest`: also waits for
   * the last fragment of a large delete.
   */
  private async room(isRequest = false): Promise<void> {
    const isFull = (): boolean =>
      this.unsentBytes >= UNSENT_BYTES || (isRequest && this.deferred !== null);
    while (isFull() && !this.host.signal.aborted) {
      await new Promise<void>((resolve) => this.onRoom.push(resolve));
    }
  }

  private wake(): void {
    if (this.onRoom.length > 0) for (const resolve of this.onRoom.splice(0)) resolve();
  }

  private close(): void {
    for (const watcher of this.watchers.values()) this.remove(watcher);
    this.awaited = [];
    this.countQueued(-this.queuedBytes);
    this.feed.close(this);
    clock.clear(this.timer);
    this.wake();
  }
}

/** Returns why a watcher ends that could not read its backlog. Throws if the stream must end. */
function reasonOf(error: unknown, after: Revision): Partial<WatchResponse> {
  // A watch cannot begin with a compacted delete of ranges, so it must begin after that.
  if (isRefusal(error, 'COMPACTED')) {
    return { compactRevision: Math.max(error.oldestRevision ?? 1, after + 2) };
  }
  if (isRefusal(error, 'NOT_ALLOWED')) return { cancelReason: REASONS.denied };
  if (error === ERRORS.tooManyRequests) return { cancelReason: REASONS.tooLarge };
  throw error;
}
