import type { ClientDuplexStream } from '@grpc/grpc-js';

import {
  answerAt,
  type Change,
  type KeyRange,
  type Revision,
} from '../../../core/common/ordered.js';
import {
  WatchCreateRequest,
  type WatchRequest,
  type WatchResponse,
  WatchService,
} from '../../../wire/gen/etcd/rpc.js';
import type { OrderedHistory } from '../../checkers/ordered.js';
import type { Prng } from '../../checkers/prng.js';
import type { EtcdConnection } from './client.js';
import { changesOf, keysOf } from './messages.js';
import { ALL_KEYS, type RandomRequests } from './requests.js';

/** Watchers of a stream. The first has all keys and stays; the others are replaced at random. */
const WATCHERS = 5;

interface Watcher {
  readonly range: KeyRange;
  readonly prevKv: boolean;
  /** It has received all events up to this revision. Null: it starts at the newest one. */
  after: Revision | null;
  /** Newest revision that a client had seen when the watcher was requested. */
  floor: Revision;
  isCreated: boolean;
}

/**
 * One `Watch` stream on one server, which resumes as etcd's clients do. The history takes each
 * progress response as the claim that no earlier event is missing.
 */
export class Watchers {
  /** Number of progress responses. */
  progress = 0;
  private readonly all: Watcher = {
    range: ALL_KEYS,
    prevKv: true,
    after: 1,
    floor: 0,
    isCreated: false,
  };
  private watchers = new Map<string, Watcher>();
  private stream: ClientDuplexStream<WatchRequest, WatchResponse> | null = null;
  /** For each unanswered progress request: the newest revision that a client had seen before. */
  private floors: Revision[] = [];
  private lastId = 0;

  constructor(
    private readonly name: string,
    private readonly etcd: EtcdConnection,
    private readonly history: OrderedHistory,
  ) {
    this.watchers.set('0', this.all);
  }

  /** The revision up to which the watcher of all keys has everything. */
  get upTo(): Revision {
    return this.all.after!;
  }

  /** Reopens a broken stream, may replace a watcher, and requests progress. */
  tick(random: Prng, requests: RandomRequests): void {
    if (this.stream === null) this.open();
    if (this.floors.length > 1) return;
    if (random.chance(0.3)) {
      const others = Array.from(this.watchers).filter(([, one]) => one !== this.all);
      if (others.length >= WATCHERS - 1) {
        const [watchId] = random.pick(others);
        this.watchers.delete(watchId);
        this.write({ $case: 'cancelRequest', value: { watchId } });
      }
      const after = random.pick([null, requests.past(), this.history.seen + random.whole(0, 3)]);
      const [range, prevKv] = [requests.range(), random.chance(0.5)];
      this.create({ range, prevKv, after, floor: 0, isCreated: false });
    }
    this.floors.push(this.history.seen);
    this.write({ $case: 'progressRequest', value: {} });
  }

  close(): void {
    this.stream?.cancel();
    this.stream = null;
  }

  private open(): void {
    const stream = this.etcd.stream(WatchService.watch);
    this.stream = stream;
    this.floors = [];
    stream.on('data', (response: WatchResponse) => {
      if (this.stream === stream) this.onResponse(response);
    });
    stream.on('error', () => {
      if (this.stream === stream) this.stream = null;
    });
    const former = this.watchers;
    this.watchers = new Map();
    for (const watcher of former.values()) this.create(watcher);
  }

  private create(watcher: Watcher): void {
    const { range, prevKv, after } = watcher;
    const watchId = String(++this.lastId);
    this.watchers.set(
      watchId,
      Object.assign(watcher, { isCreated: false, floor: this.history.seen }),
    );
    const startRevision = after === null ? 0 : after + 1;
    const request = { ...keysOf(range), watchId, prevKv, startRevision, progressNotify: true };
    this.write({ $case: 'createRequest', value: WatchCreateRequest.create(request) });
  }

  private write(requestUnion: WatchRequest['requestUnion']): void {
    this.stream!.write({ requestUnion });
  }

  private onResponse(response: WatchResponse): void {
    const { watchId, events, created, canceled, compactRevision, cancelReason } = response;
    const { revision } = response.header!;
    const watcher = this.watchers.get(watchId);
    if (cancelReason !== '') this.violated(`a watcher was cancelled: ${cancelReason}`);
    else if (watchId === '-1') {
      const floor = this.floors.shift() ?? Infinity;
      if (revision < floor) this.violated(`progress at ${revision}, after ${floor} was seen`);
      for (const one of this.watchers.values()) if (one.isCreated) this.onProgress(one, revision);
    } else if (watcher === undefined) return;
    else if (canceled) {
      this.history.checkCompacted(this.name, watcher.after!);
      this.watchers.delete(watchId);
      watcher.after = compactRevision - 1;
      this.create(watcher);
    } else if (created) {
      if (revision < watcher.floor) this.violated(`start at ${revision}, after ${watcher.floor}`);
      watcher.isCreated = true;
      watcher.after ??= revision;
    } else if (events.length === 0) this.onProgress(watcher, revision);
    else this.advance(watcher, events.at(-1)!.kv!.modRevision, changesOf(events));
  }

  private onProgress(watcher: Watcher, revision: Revision): void {
    this.progress += 1;
    if (revision < watcher.after!)
      this.violated(`progress went from ${watcher.after} to ${revision}`);
    else if (revision > watcher.after!) this.advance(watcher, revision, []);
  }

  private advance(watcher: Watcher, revision: Revision, changes: readonly Change[]): void {
    const { history, name: client } = this;
    const { range, prevKv } = watcher;
    // The values that a compacted transaction replaced are gone.
    const previous = prevKv && (changes[0]?.revision ?? 0) > history.compacted;
    const answer = answerAt(revision, { changes });
    const watched = { client, range, after: watcher.after!, previous, answer };
    history.sawChanges(watched, range === ALL_KEYS, performance.now());
    watcher.after = revision;
  }

  private violated(what: string): void {
    this.history.violated('W1', `${this.name}: ${what}`);
  }
}
