// The watch logic of etcd's API against a primary and clients that the test schedules.
import { Buffer } from 'node:buffer';

import { afterEach, describe, expect, jest, test } from '@jest/globals';

import type { Answered } from '../../../src/client/ordered/ordered-store.js';
import { Code } from '../../../src/core/common/codes.js';
import { Result } from '../../../src/core/common/operation.js';
import {
  answerAt,
  type Change,
  isInRange,
  type KeyRange,
  type KeyVersion,
  lengthAsValue,
  type OrderedAnswer,
  type OrderedRequest,
} from '../../../src/core/common/ordered.js';
import { covers, inside } from '../../../src/core/records/range-lists.js';
import { clock } from '../../../src/runtime/clock.js';
import { KvsError } from '../../../src/runtime/kvs-error.js';
import { keyValueOf } from '../../../src/server/etcd/convert.js';
import { HistoryHold } from '../../../src/server/etcd/history-hold.js';
import { ETCD_DEFAULTS } from '../../../src/server/etcd/settings.js';
import {
  eventBytesAtMost,
  encodeWatch,
  type Response,
} from '../../../src/server/etcd/streams/events.js';
import type { Ask } from '../../../src/server/etcd/streams/requests.js';
import { UNSENT_BYTES } from '../../../src/server/etcd/streams/responses.js';
import { SharedFeed } from '../../../src/server/etcd/streams/shared-feed.js';
import { AT_ONCE, WatchStream } from '../../../src/server/etcd/streams/watch-stream.js';
import { PartedMessage } from '../../../src/transport/grpc/parted-message.js';
import { Memory } from '../../../src/transport/http2/memory.js';
import { scheduler } from '../../../src/transport/scheduler.js';
import type { Event } from '../../../src/wire/gen/etcd/mvcc.js';
import {
  WatchCreateRequest,
  type WatchRequest,
  WatchResponse,
} from '../../../src/wire/gen/etcd/rpc.js';
import * as fc from '../../support/properties.js';
import { sweep } from '../../support/suite.js';

const MIB = 1024 * 1024;
const LARGE = Buffer.alloc(MIB);
const SMALL = Buffer.from('x');
const KEYS = ['a', 'b', 'c'];

const header = (revision: number) => ({ clusterId: '1', memberId: '1', revision, raftTerm: 1 });
const nextTurn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

/** Resolves when the server has done all that it can do without an answer. */
async function turn(): Promise<void> {
  do await nextTurn();
  while (scheduler['isScheduled']);
}

/** A namespace whose requests and answers are under way until the test moves them. */
class Primary {
  readonly history: (Change & Required<Pick<Change, 'previous'>>)[] = [];
  readonly requests: OrderedRequest[] = [];
  compacted = 0;
  valuesRead = 0;
  epoch = 1;
  /** Most transactions in an answer. */
  page = Infinity;
  /** Most transactions that one request searches, unless it waits. */
  searched = Infinity;
  /** Each returns false if it has to wait. */
  readonly steps: (() => boolean)[] = [];
  private readonly keys = new Map<string, KeyVersion>();

  get revision(): number {
    return this.history.length + 1;
  }

  /** A value of null deletes the keys. */
  write(keys: readonly string[], value: Buffer | null = SMALL): void {
    const modified = this.revision + 1;
    const changed = keys.filter((key) => value !== null || this.keys.has(key));
    if (changed.length === 0) return;
    const previous = changed.flatMap((key) => this.keys.get(key) ?? []);
    const versions = changed.map((key) => ({
      key,
      value,
      modified,
      created: 2,
      writes: 1,
      lease: 0,
    }));
    for (const one of versions) {
      if (value === null) this.keys.delete(one.key);
      else this.keys.set(one.key, one);
    }
    this.history.push({ revision: modified, versions, previous });
  }

  /** Answers list only the last key of this delete. */
  deleteRange(range: KeyRange): void {
    const keys = Array.from(this.keys.keys()).filter((key) => isInRange(key, range));
    this.write(keys.toSorted(), null);
    if (keys.length > 0) this.history.push({ ...this.history.pop()!, deleted: [range] });
  }

  /** Number of requests for the history, without polls and requests for the newest revision. */
  get historyReads(): number {
    return this.requests.filter((one) => {
      return one.type === 'changes' && one.waitMs === 0 && one.after <= this.revision;
    }).length;
  }

  readonly ask: Ask = (request) =>
    new Promise((resolve, reject) => {
      this.requests.push(request);
      this.steps.push(() => {
        const ordered = this.answerTo(request);
        if (ordered === null) return false;
        const { epoch } = this;
        this.steps.push(() => {
          if (ordered instanceof KvsError) reject(ordered);
          else resolve({ ordered, epoch, more: ordered.results[0]?.hasMore } as Answered);
          return true;
        });
        return true;
      });
    });

  async move(at: number): Promise<boolean> {
    const [step] = this.steps.splice(at % Math.max(1, this.steps.length), 1);
    const hasMoved = step?.() ?? false;
    if (step !== undefined && !hasMoved) this.steps.push(step);
    await turn();
    return hasMoved;
  }

  /** Moves everything until only waiting polls are left. */
  async settle(): Promise<void> {
    await turn();
    for (let idle = 0; idle < this.steps.length;) idle = (await this.move(0)) ? 0 : idle + 1;
  }

  private answerTo(request: OrderedRequest): OrderedAnswer | KvsError | null {
    const refusal = KvsError.ofResult(Result.of({ code: Code.Compacted, version: this.compacted }));
    if (request.type === 'read') {
      const { range, options } = request;
      if (options.revision < this.compacted) return refusal;
      const found = new Map<string, KeyVersion>();
      for (const { versions } of this.history.slice(0, options.revision - 1)) {
        for (const one of versions) if (isInRange(one.key, range)) found.set(one.key, one);
      }
      const all = Array.from(found.values())
        .filter(({ key, value }) => value !== null && key > (options.after ?? ''))
        .toSorted((one, other) => (one.key < other.key ? -1 : 1));
      const versions = all.slice(0, options.limit || Infinity).map((one) => {
        if (!options.keysOnly) this.valuesRead += 1;
        return options.withLengths ? { ...one, value: lengthAsValue(one.value!.length) } : one;
      });
      const hasMore = versions.length < all.length;
      return answerAt(options.revision, { results: [{ versions, count: 1, hasMore }] });
    }
    if (request.type !== 'changes') throw new Error(`unexpected ${request.type}`);
    const { range, after, waitMs, within = [range] } = request;
    if (after + 1 < this.compacted) return refusal;
    const end = Math.min(this.revision, waitMs > 0 ? Infinity : after + this.searched);
    const found = this.history.slice(Math.max(0, after - 1), end - 1).flatMap((change) => {
      const deleted = inside(change.deleted ?? [], range);
      const own = (all: readonly KeyVersion[]) =>
        all.slice(change.deleted ? -1 : 0).filter(({ key }) => covers(within, key));
      const versions = own(change.versions);
      if (versions.length + deleted.length === 0) return [];
      // Large replaced values must be read separately.
      const previous = own(request.previous ? change.previous : []).map((one) =>
        one.value === LARGE ? { ...one, value: null } : one,
      );
      return { revision: change.revision, versions, previous, ...(deleted[0] && { deleted }) };
    });
    if (found.length === 0 && waitMs > 0) return null;
    const changes = found.slice(0, this.page);
    const upTo = changes.length < found.length ? changes.at(-1)!.revision : end;
    return answerAt(upTo, { changes });
  }
}

/** Returns what a client decodes, without a copy of the values. */
function asReceived(response: Response): WatchResponse {
  const events = response.events.map(({ version, previous }) => ({
    type: Number(version.value === null),
    kv: keyValueOf(version),
    prevKv: previous && keyValueOf(previous),
  }));
  return { ...response, events };
}

const clients: Client[] = [];
afterEach(() => clients.splice(0).forEach((client) => client.close()));

/** One stream, and what it has sent. */
class Client {
  readonly responses: WatchResponse[] = [];
  /** The responses that were not sent in parts, before their encoding. */
  readonly whole: Response[] = [];
  /** Most memory that was counted while a response was sent in parts. */
  peakBytes = 0;
  readonly memory: Memory;
  readonly stream: WatchStream;
  readonly failures: unknown[] = [];
  isReading = true;
  permissions = { mayRead: true };
  /** Responses that wait behind one that is sent in parts. */
  private later: WatchResponse[] | null = null;
  private readonly unread: (() => void)[] = [];
  private readonly requests: WatchRequest[] = [];
  private readonly controller = new AbortController();
  private wake = (): void => undefined;

  constructor(
    primary: Pick<Primary, 'ask'>,
    feed: SharedFeed,
    { memoryBytes = 512 * MIB, progressMs = 1e9, memory = new Memory(memoryBytes), user = '' } = {},
  ) {
    this.memory = memory;
    const share = memory.share(() => undefined);
    if (user !== '') share.assign(user);
    this.stream = new WatchStream(
      {
        user,
        settings: { ...ETCD_DEFAULTS, progressMs },
        signal: this.controller.signal,
        memory: share,
        quota: null,
        ask: primary.ask,
        hold: (...held) =>
          new HistoryHold({ ask: primary.ask, signal: this.controller.signal }, ...held),
        send: (responses, written) => {
          const [first] = responses;
          if (first instanceof PartedMessage) return void this.receive(first).then(written);
          const whole = responses as Response[];
          this.whole.push(...whole);
          (this.later ?? this.responses).push(...whole.map(asReceived));
          if (this.isReading) return written!();
          // As a connection does.
          const bytes = eventBytesAtMost(whole.flatMap(({ events }) => events));
          share.add(bytes);
          this.unread.push(() => share.add(-bytes), written!);
        },
        turn: () => scheduler.turn(share),
        epoch: () => 1,
        header,
        permissions: () => this.permissions,
        mayRead: () => this.permissions.mayRead,
        end: (error) => {
          this.failures.push(error);
          this.close();
        },
      },
      feed,
    );
    this.stream.serve(this.sent()).catch(() => undefined);
    clients.push(this);
  }

  watch(key: string, more: Partial<WatchCreateRequest> = {}): WatchCreateRequest {
    const value = WatchCreateRequest.create({ key: Buffer.from(key), ...more });
    this.send({ $case: 'createRequest', value });
    return value;
  }

  send(requestUnion: WatchRequest['requestUnion']): void {
    this.requests.push({ requestUnion });
    this.wake();
  }

  requestProgress(): void {
    this.send({ $case: 'progressRequest', value: {} });
  }

  read(): void {
    this.isReading = true;
    for (const written of this.unread.splice(0)) written();
  }

  close(): void {
    this.controller.abort();
  }

  /** Such as `0 created 1`, `0 events 2,3`, `-1 progress 3`. */
  get lines(): string[] {
    return this.responses.map((one) => {
      const { watchId: id, events } = one;
      if (one.canceled) return `${id} canceled ${one.compactRevision || one.cancelReason}`;
      if (events.length > 0) return `${id} events ${events.map(({ kv }) => kv!.modRevision)}`;
      return `${id} ${one.created ? 'created' : 'progress'} ${one.header!.revision}`;
    });
  }

  private async receive({ bytes, parts }: PartedMessage): Promise<void> {
    const received: Uint8Array[] = [];
    this.later = [];
    try {
      for await (const part of parts) {
        received.push(part);
        this.peakBytes = Math.max(this.peakBytes, this.memory.used);
        if (!this.isReading) await new Promise<void>((resolve) => this.unread.push(resolve));
      }
      const message = Buffer.concat(received);
      expect(message.length).toBe(bytes);
      this.responses.push(WatchResponse.decode(message), ...this.later);
    } catch (error) {
      this.failures.push(error);
      this.close();
    }
    this.later = null;
  }

  private async *sent(): AsyncGenerator<WatchRequest> {
    for (;;) {
      while (this.requests.length > 0) yield this.requests.shift()!;
      await new Promise<void>((resolve) => (this.wake = resolve));
    }
  }
}

function server(): { primary: Primary; feed: SharedFeed; client: Client } {
  const primary = new Primary();
  const feed = new SharedFeed({ ask: primary.ask, epoch: () => 1 });
  return { primary, feed, client: new Client(primary, feed) };
}

describe('a progress response', () => {
  test('waits for an event that the feed has not received yet', async () => {
    const { primary, client } = server();
    client.watch('a');
    await primary.settle();
    const [poll] = primary.steps.splice(0);
    primary.write(['a']);
    client.requestProgress();
    await primary.settle();
    expect(client.lines).toEqual(['0 created 1']);
    primary.steps.push(poll!);
    await primary.settle();
    expect(client.lines).toEqual(['0 created 1', '0 events 2', '-1 progress 2']);
  });

  test('waits for a watcher that reads the history', async () => {
    const { primary, client } = server();
    for (let left = 3; left > 0; left -= 1) primary.write(['a']);
    primary.page = 1;
    client.watch('a', { startRevision: 2 });
    client.requestProgress();
    await primary.settle();
    expect(client.lines).toEqual(['0 created 4', '0 events 2,3,4', '-1 progress 4']);
  });

  test('has the newest revision if the keys are idle, or there is no watcher', async () => {
    const { primary, client } = server();
    client.requestProgress();
    client.watch('a');
    await primary.settle();
    primary.write(['b']);
    client.requestProgress();
    await primary.settle();
    expect(client.lines).toEqual(['-1 progress 1', '0 created 1', '-1 progress 2']);
  });

  test('is not before the start of a watcher, because clients resume after it', async () => {
    const { primary, client } = server();
    client.watch('a', { startRevision: 3 });
    client.requestProgress();
    await primary.settle();
    expect(client.lines).toEqual(['0 created 1']);
    primary.write(['a']);
    await primary.settle();
    expect(client.lines).toEqual(['0 created 1', '-1 progress 2']);
  });
});

test('a client that does not read costs bounded memory, and delays no other', async () => {
  const { primary, feed, client: slow } = server();
  const fast = new Client(primary, feed);
  for (const client of [slow, fast]) client.watch('a');
  await primary.settle();
  slow.isReading = false;
  for (let left = 20; left > 0; left -= 1) {
    primary.write(['a'], LARGE);
    await primary.settle();
  }
  const eventsOf = ({ responses }: Client) => responses.flatMap(({ events }) => events).length;
  expect([eventsOf(slow), eventsOf(fast)]).toEqual([UNSENT_BYTES / MIB, 20]);
  slow.read();
  await primary.settle();
  expect(eventsOf(slow)).toBe(20);
});

test('all watchers share one poll, also if they come and go', async () => {
  const { primary, feed } = server();
  for (let left = 20; left > 0; left -= 1) {
    const client = new Client(primary, feed);
    client.watch(`key ${left}`);
    await primary.settle();
    if (left > 10) client.close();
  }
  expect(primary.steps).toHaveLength(1);
});

test('no event follows a revocation, also if this server learns of it late', async () => {
  const { primary, feed, client } = server();
  const late = new Client(primary, feed);
  for (const one of [client, late]) one.watch('a');
  await primary.settle();
  client.permissions = { mayRead: false };
  primary.write(['a']);
  await primary.settle();
  expect(client.lines).toEqual(['0 created 1', expect.stringMatching(/^0 canceled .*denied$/)]);
  // With a newer view at the primary, the watcher must read under its own name.
  primary.epoch = 2;
  primary.write(['a']);
  for (const at of [0, 0]) await primary.move(at);
  expect([feed.position, late.lines.at(-1)]).toEqual([3, '0 events 2']);
  await primary.settle();
  expect(late.lines.at(-1)).toBe('0 events 3');
});

test('a watcher is refused for its range, its id, its key, or the memory of its user', async () => {
  const { primary, feed } = server();
  const client = new Client(primary, feed, { memoryBytes: 5000 });
  client.watch('b', { rangeEnd: Buffer.from('a') });
  client.watch('a'.repeat(5000));
  for (const watchId of ['7', '7', '0', '0']) client.watch('a', { watchId });
  await primary.settle();
  const reasons = [/range is empty/, /at most 4096 bytes/, /^7 created/, /duplicate/, /^0 created/];
  expect(client.lines).toEqual([...reasons, /memory/].map((one) => expect.stringMatching(one)));
  client.close();
  await turn();
  expect(client.memory.used).toBe(0);
});

describe('one user cannot use up what others need (R2)', () => {
  test.each(['watchers', 'answers'])('with its %s', async (filling) => {
    const { primary, feed } = server();
    const memory = new Memory(64 * 1024);
    for (const user of ['ann', 'bob']) {
      const client = new Client(primary, feed, { memory, user });
      if (filling === 'answers') {
        const share = memory.share(() => undefined);
        share.assign(user);
        while (share.take(1024));
      }
      for (let left = 20; left > 0; left -= 1) client.watch('a');
      await primary.settle();
      expect(client.lines.at(-1)).toMatch(/memory/);
    }
    const last = new Client(primary, feed, { memory, user: 'eve' });
    for (let left = 3; left > 0; left -= 1) last.watch('a');
    await primary.settle();
    expect(last.lines).toEqual(['0 created 1', '1 created 1', '2 created 1']);
  });

  test('with a large event for many streams, which read it from the history instead', async () => {
    const { primary, feed } = server();
    const memory = new Memory(16 * MIB);
    const greedy = Array.from(
      { length: 30 },
      () => new Client(primary, feed, { memory, user: 'ann' }),
    );
    for (const client of greedy) client.watch('a');
    await primary.settle();
    for (const client of greedy) client.isReading = false;
    primary.write(['a'], LARGE);
    for (const at of [0, 0]) await primary.move(at);
    expect([feed.position, memory.used <= 8 * MIB]).toEqual([2, true]);
    for (const client of greedy) client.read();
    await primary.settle();
    expect(greedy.map(({ lines }) => lines.at(-1))).toEqual(greedy.map(() => '0 events 2'));
  });

  test('with progress requests, which share one request that begins after them', async () => {
    const { primary, feed, client: first } = server();
    first.requestProgress();
    await turn();
    await primary.move(0);
    primary.write(['a']);
    const later = Array.from({ length: 20 }, () => new Client(primary, feed));
    for (const client of later) client.requestProgress();
    await turn();
    expect(primary.steps).toHaveLength(1);
    await primary.settle();
    expect(later.flatMap(({ lines }) => lines)).toEqual(later.map(() => '-1 progress 2'));
  });
});

test('watchers share the encoding of their events', async () => {
  const { primary, client } = server();
  for (const watchId of ['0', '300', '-9223372036854775808']) client.watch('a', { watchId });
  await primary.settle();
  primary.write(['a']);
  await primary.settle();
  expect(new Set(client.whole.slice(3).map(({ events }) => events)).size).toBe(1);
  const decoded = client.whole.map((one) => WatchResponse.decode(encodeWatch(one)));
  expect(decoded).toEqual(client.responses);
});

test('the revisions of a busy namespace share a response, from the start of each watcher', async () => {
  const { primary, client } = server();
  for (const startRevision of [0, 5]) client.watch('a', { startRevision, prevKv: true });
  await primary.settle();
  for (const key of 'aabaab') primary.write([key]);
  await primary.settle();
  expect(client.lines.slice(2)).toEqual(['0 events 2,3,5,6', '1 events 5,6']);
  const replaced = client.responses[2]!.events.map(({ prevKv }) => prevKv?.modRevision);
  expect(replaced).toEqual([undefined, 2, 3, 5]);
});

const ALL = { start: '', end: '' };
const TO_END = { rangeEnd: Buffer.of(0) };

function named(count: number): string[] {
  return Array.from({ length: count }, (_, at) => `k${String(at).padStart(5, '0')}`);
}

function keysOf({ events }: WatchResponse): string[] {
  return events.map(({ kv }) => kv!.key.toString());
}

describe('watchers that are behind', () => {
  /** The history has 40 pages, and changes each of 200 keys twice. */
  function withHistory() {
    const made = server();
    made.primary.searched = 10;
    const keys = named(200);
    for (const key of [...keys, ...keys]) made.primary.write([key]);
    return { ...made, keys };
  }

  test.each([1, 200])('share the reads on %d streams, from any revision', async (streams) => {
    const { primary, feed, keys } = withHistory();
    const all = Array.from({ length: streams }, (_, at) => {
      return new Client(primary, feed, { user: `user ${at % 7}` });
    });
    const wanted = keys.map((key, at) => {
      const startRevision = 2 + ((at * 37) % 200);
      all[at % streams]!.watch(key, { startRevision });
      return [at + 2, at + 202].filter((one) => one >= startRevision).map((one) => `${key} ${one}`);
    });
    await primary.settle();
    const events = all.flatMap(({ responses }) => responses.flatMap((one) => one.events));
    const got = events.map(({ kv }) => `${kv!.key} ${kv!.modRevision}`);
    expect(got.toSorted()).toEqual(wanted.flat().toSorted());
    expect(primary.historyReads).toBeLessThanOrEqual(3 * 40);
  });

  test('share the reads if they arrive one after the other', async () => {
    const { primary, feed, keys } = withHistory();
    const all = [];
    for (const key of keys) {
      all.push(new Client(primary, feed));
      all.at(-1)!.watch(key, { startRevision: 2 });
      for (let left = 5; left > 0; left -= 1) await primary.move(0);
    }
    await primary.settle();
    const counts = all.map(({ responses }) => responses.flatMap(keysOf).length);
    expect(counts).toEqual(keys.map(() => 2));
    expect(primary.historyReads).toBeLessThan(2 * keys.length);
  });

  test('request only their own keys', async () => {
    const { primary, client } = withHistory();
    // The 40 pages have only keys between these.
    [primary.page, primary.searched] = [10, Infinity];
    for (const key of 'ayzb') client.watch(key, { startRevision: 2 });
    await primary.settle();
    expect(primary.historyReads).toBeLessThanOrEqual(4);
  });

  test('delay neither a watcher that is up to date nor one that is a little behind', async () => {
    const { primary, client } = server();
    primary.page = 1000;
    for (let left = 20_000; left > 0; left -= 1) primary.write(['a']);
    client.watch('a', { startRevision: 2 });
    for (let left = 10; left > 0; left -= 1) await primary.move(0);
    primary.write(['b']);
    client.watch('b', { startRevision: primary.revision });
    client.watch('c');
    for (let left = 20; left > 0; left -= 1) await primary.move(0);
    primary.write(['c']);
    await primary.settle();
    const ids = client.responses
      .filter(({ events }) => events.length > 0)
      .map((one) => one.watchId);
    expect([ids.length, ids.slice(-5).join()]).toEqual([22, '0,0,0,0,0']);
  });

  test('do not wait for a client that does not read', async () => {
    const { primary, feed, client: slow } = server();
    const fast = new Client(primary, feed);
    primary.page = 3;
    for (let left = 40; left > 0; left -= 1) primary.write(['a'], LARGE);
    slow.isReading = false;
    for (const client of [slow, fast]) client.watch('a', { startRevision: 2 });
    await primary.settle();
    const counts = () => [slow, fast].map(({ responses }) => responses.flatMap(keysOf).length);
    expect(counts()).toEqual([12, 40]);
    slow.read();
    await primary.settle();
    expect(counts()).toEqual([40, 40]);
  });

  test('get nothing from a shared read if the primary has a newer view (S2)', async () => {
    const { primary, feed } = withHistory();
    const refusal = KvsError.ofResult(Result.of({ code: Code.NotAllowed }));
    const ask: Ask = (one) => (primary.epoch > 1 ? Promise.reject(refusal) : primary.ask(one));
    const client = new Client({ ask }, feed);
    client.watch('k', { ...TO_END, startRevision: 2 });
    await turn();
    for (const at of [0, 0]) await primary.move(at);
    primary.epoch = 2;
    await primary.settle();
    expect(client.lines).toEqual(['0 created 401', expect.stringMatching(/denied$/)]);
  });
});

test('the watchers that a stream creates at once share requests to the primary', async () => {
  const { primary, client } = server();
  for (const key of named(2000)) client.watch(key);
  await primary.settle();
  expect(client.responses).toHaveLength(2000);
  expect(primary.requests.length).toBeLessThan(40);
});

test('watchers are created, notified and removed in turns, also if all answers arrive at once', async () => {
  const { primary, feed } = server();
  const memory = new Memory();
  const all = Array.from(
    { length: 50 },
    () => new Client(primary, feed, { memory, progressMs: 1 }),
  );
  const sent = (): number => all.reduce((sum, { responses }) => sum + responses.length, 0);
  /** Returns the largest change of a measure between two steps of the scheduler. */
  async function largestStep(measure: () => number, act: () => Promise<unknown>): Promise<number> {
    let [last, largest] = [measure(), 0];
    const look = (): void => {
      largest = Math.max(largest, Math.abs(measure() - last));
      last = measure();
    };
    const run = scheduler.run.bind(scheduler);
    const spy = jest.spyOn(scheduler, 'run').mockImplementation((share, step) => {
      run(share, () => (look(), step()));
    });
    await act().finally(() => spy.mockRestore());
    look();
    return largest;
  }
  // Early watchers are notified many times, so the number of responses does not show this.
  const areCreated = (): boolean =>
    all.every(({ responses }) => responses.filter(({ created }) => created).length === 200);
  const answerAll = async (): Promise<void> => {
    while (sent() < 2 * 50 * 200 || !areCreated()) {
      primary.steps.push(...primary.steps.splice(0).filter((step) => !step()));
      await nextTurn();
    }
  };
  for (const client of all)
    for (const key of named(200)) client.watch(key, { progressNotify: true });
  expect(await largestStep(sent, answerAll)).toBeLessThanOrEqual(AT_ONCE);
  const watcherBytes = memory.used / (50 * 200);
  const closeAll = (): Promise<void> => (all.forEach((client) => client.close()), turn());
  const freedBytes = await largestStep(() => memory.used, closeAll);
  expect(freedBytes / watcherBytes).toBeLessThanOrEqual(AT_ONCE + 1);
  expect(memory.used).toBe(0);
});

describe('a large revision', () => {
  async function deleted(count: number, valueBytes: number, more: Partial<WatchCreateRequest>) {
    const made = server();
    const { primary, client } = made;
    primary.write(named(count), Buffer.alloc(valueBytes));
    client.watch('k', { ...TO_END, prevKv: true, ...more });
    client.watch('a');
    await primary.settle();
    primary.deleteRange(ALL);
    return made;
  }

  test.each([
    [1023, 1],
    [1025, 1],
    [1200, 3000],
    [20_000, 2500],
  ])('of %d keys with %d bytes is one response', async (count, valueBytes) => {
    const { primary, client } = await deleted(count, valueBytes, {});
    await primary.settle();
    const [response, ...others] = client.responses.slice(2);
    expect([keysOf(response!).join(), response!.fragment]).toEqual([named(count).join(), false]);
    expect(response!.events.every(({ prevKv }) => prevKv!.value.length === valueBytes)).toBe(true);
    // Only the first 12 MiB are read twice, and the first page once more.
    expect(primary.valuesRead).toBeLessThanOrEqual(count + 6 * 1024);
    expect([others.length, client.peakBytes < 13 * MIB]).toEqual([0, true]);
    client.close();
    await turn();
    expect(client.memory.used).toBe(0);
  });

  test('that replaces more than fits into memory is one response', async () => {
    const { primary, feed } = server();
    const client = new Client(primary, feed, { memoryBytes: 16 * MIB });
    primary.write(named(40), LARGE);
    primary.write(named(40));
    client.watch('k', { ...TO_END, prevKv: true, startRevision: 3 });
    await primary.settle();
    const sizes = client.responses[1]!.events.map(({ prevKv }) => prevKv!.value.length);
    // 6 MiB are counted in advance for each large transaction.
    expect([sizes, client.peakBytes < 8 * MIB]).toEqual([named(40).map(() => MIB), true]);
  });

  test('reaches more streams than have room at once, one after another', async () => {
    const { primary, feed } = server();
    const memory = new Memory(32 * MIB);
    const all = Array.from({ length: 20 }, () => new Client(primary, feed, { memory }));
    primary.write(named(5000), Buffer.alloc(1000));
    for (const client of all) client.watch('k', { ...TO_END, prevKv: true });
    await primary.settle();
    primary.deleteRange(ALL);
    const counts = () => all.map(({ responses }) => responses[1]?.events.length);
    while (counts().includes(undefined)) await primary.settle();
    expect(counts()).toEqual(all.map(() => 5000));
    expect(Math.max(...all.map(({ peakBytes }) => peakBytes))).toBeLessThan(32 * MIB);
  });

  test('is held while a slow client reads it, and no longer', async () => {
    const { primary, client } = await deleted(5000, 2500, { fragment: true });
    const [timers, cleared] = [jest.spyOn(clock, 'setInterval'), jest.spyOn(clock, 'clear')];
    client.isReading = false;
    await primary.settle();
    primary.requests.length = 0;
    for (const [renew] of timers.mock.calls) renew();
    expect(primary.requests).toMatchObject([{ options: { revision: 2, holdsHistory: true } }]);
    client.read();
    await primary.settle();
    expect(cleared.mock.calls.flat()).toContain(timers.mock.results[0]!.value);
    jest.restoreAllMocks();
  });

  test('comes in fragments on request, with no other response between them', async () => {
    const { primary, client } = await deleted(5000, 2500, { fragment: true });
    client.isReading = false;
    await primary.settle();
    primary.write(['a']);
    await primary.settle();
    client.read();
    await primary.settle();
    const responses = client.responses.slice(2);
    expect(responses.map((one) => (one.fragment ? 'f' : one.watchId)).join('')).toBe('ffffff01');
    expect(responses.flatMap(keysOf).join()).toBe([...named(5000), 'a'].join());
  });

  describe.each([false, true])('with fragment: %s, ends the call in the middle', (fragment) => {
    test.each(['compaction', 'revocation'])('after a %s', async (cause) => {
      const { primary, client } = await deleted(10_000, 2500, { fragment });
      client.isReading = false;
      await primary.settle();
      if (cause === 'compaction') primary.compacted = primary.revision;
      else client.permissions = { mayRead: false };
      client.read();
      await primary.settle();
      expect(client.responses.slice(2).every((one) => one.fragment)).toBe(true);
      expect([client.failures[0], client.memory.used]).toMatchObject([{ code: 14 }, 0]);
    });
  });

  test('is read once for the streams of a user, also if the first of them ends', async () => {
    const { primary, feed, client: first } = await deleted(1, 1, {});
    const others = Array.from({ length: 4 }, () => new Client(primary, feed));
    await primary.settle();
    primary.write(named(5000));
    for (const client of others) client.watch('k', { ...TO_END, prevKv: true });
    await primary.settle();
    primary.requests.length = 0;
    primary.deleteRange(ALL);
    for (let left = 22; left > 0; left -= 1) await primary.move(0);
    first.close();
    await primary.settle();
    expect(others.map(({ responses }) => responses[1]!.events.length)).toEqual(
      others.map(() => 5000),
    );
    expect(primary.requests.length).toBeLessThan(4 * 5 + 2);
  });

  test('is read for many narrow watchers at the same time', async () => {
    const { primary, client } = server();
    primary.write(named(200));
    for (const key of named(200)) client.watch(key);
    await primary.settle();
    primary.deleteRange(ALL);
    let roundTrips = 0;
    for (; client.responses.length < 400; roundTrips += 0.5) {
      for (let left = primary.steps.length; left > 0; left -= 1) await primary.move(0);
    }
    expect(client.responses.flatMap(keysOf).toSorted()).toEqual(named(200));
    expect(roundTrips).toBeLessThan(20);
  });
});

const some = fc.nat(99);
const ACTION = fc.oneof(
  { weight: 12, arbitrary: fc.record({ is: fc.constant('move'), at: some }) },
  {
    weight: 6,
    arbitrary: fc.record({
      is: fc.constant('write'),
      keys: fc.subarray(KEYS, { minLength: 1 }),
      value: fc.constantFrom(SMALL, LARGE, null),
    }),
  },
  {
    weight: 3,
    arbitrary: fc.record({
      is: fc.constant('watch'),
      at: some,
      key: fc.constantFrom(...KEYS),
      rangeEnd: fc.constantFrom('', '\0', 'd').map((end) => Buffer.from(end)),
      startRevision: fc.oneof(fc.constant(0), fc.nat(12)),
      filters: fc.subarray([0, 1], { maxLength: 1 }),
      prevKv: fc.boolean(),
      fragment: fc.boolean(),
    }),
  },
  {
    weight: 6,
    arbitrary: fc.record({
      is: fc.constantFrom(
        'progress',
        'progress',
        'cancel',
        'pause',
        'read',
        'compact',
        'epoch',
        'clear',
      ),
      at: some,
    }),
  },
);

/** What a client has requested, in order. */
interface Requested {
  readonly watches: { readonly request: WatchCreateRequest; readonly atLeast: number }[];
  /** The newest revision at each progress request. */
  readonly progress: number[];
}

/** Returns the events that a watcher must get, as `key revision type previous`. */
function expected(primary: Primary, request: WatchCreateRequest, after: number, upTo: number) {
  const start = request.key.toString();
  const range = { start, end: request.rangeEnd.length === 0 ? `${start}\0` : '' };
  return primary.history.flatMap(({ revision, versions, previous }) =>
    versions.flatMap(({ key, value }) => {
      const type = value === null ? 1 : 0;
      const isOwn = isInRange(key, range) && !request.filters.includes(type);
      if (!isOwn || revision <= after || revision > upTo) return [];
      const former = previous.find((one) => one.key === key && request.prevKv)?.modified;
      return [lineOf(primary, key, revision, type, former)];
    }),
  );
}

/** The replaced version of a compacted transaction may be missing. */
function lineOf(primary: Primary, key: string, revision: number, type: number, former?: number) {
  return `${key} ${revision} ${type} ${revision <= primary.compacted ? '' : former}`;
}

function check(primary: Primary, { responses, failures }: Client, requested: Requested): void {
  const open = new Map<string, { request: WatchCreateRequest; after: number; got: Event[] }>();
  const assertHas = (id: string, upTo: number): void => {
    const { request, after, got } = open.get(id)!;
    const lines = got.map(({ kv, type, prevKv }) => {
      return lineOf(primary, kv!.key.toString(), kv!.modRevision, type, prevKv?.modRevision);
    });
    expect(lines).toEqual(expected(primary, request, after, upTo));
  };
  for (const { watchId: id, events, header: { revision } = header(0), ...is } of responses) {
    if (is.created) {
      const { request, atLeast } = requested.watches.shift()!;
      expect(revision).toBeGreaterThanOrEqual(atLeast);
      open.set(id, { request, after: (request.startRevision || revision + 1) - 1, got: [] });
    } else if (is.canceled) {
      // A watch cannot begin with a compacted delete of ranges.
      const isOfRanges = primary.history[is.compactRevision - 3]?.deleted !== undefined;
      expect(is.compactRevision).toBeLessThanOrEqual(primary.compacted + Number(isOfRanges));
      expect(open.delete(id)).toBe(true);
    } else if (id === '-1') {
      expect(revision).toBeGreaterThanOrEqual(requested.progress.shift()!);
      for (const [one, { after }] of open) {
        assertHas(one, revision);
        expect(revision).toBeGreaterThanOrEqual(after);
      }
    } else {
      open.get(id)!.got.push(...events);
      if (!is.fragment) assertHas(id, revision);
    }
  }
  for (const id of open.keys()) assertHas(id, primary.revision);
  expect([failures, requested]).toEqual([[], { watches: [], progress: [] }]);
}

test('in every schedule, watchers get all their events once, and no progress overtakes one', async () => {
  const actions = fc.array(ACTION, { minLength: 40, maxLength: 120 });
  const property = fc.property(actions, fc.integer({ min: 1, max: 9 }), async (all, page) => {
    const { primary, feed, client: first } = server();
    primary.page = page;
    const both = [first, new Client(primary, feed)];
    const requested: Requested[] = both.map(() => ({ watches: [], progress: [] }));
    for (const action of all) {
      const at = 'at' in action ? action.at : 0;
      const [client, { watches, progress }] = [both[at % 2]!, requested[at % 2]!];
      if (action.is === 'move') await primary.move(at);
      else if (action.is === 'write') primary.write(action.keys, action.value);
      else if (action.is === 'clear') primary.deleteRange({ start: KEYS[at % 3]!, end: '' });
      else if (action.is === 'watch') {
        const { key, ...more } = action;
        watches.push({ request: client.watch(key, more), atLeast: primary.revision });
      } else if (action.is === 'progress' && progress.length < 16) {
        progress.push(primary.revision);
        client.requestProgress();
      } else if (action.is === 'cancel') {
        client.send({ $case: 'cancelRequest', value: { watchId: String(at % 3) } });
      } else if (action.is === 'pause') client.isReading = false;
      else if (action.is === 'read') client.read();
      else if (action.is === 'epoch') primary.epoch = at < 20 ? 2 : 1;
      else if (action.is === 'compact' && at < 30) primary.compacted = primary.revision;
    }
    for (const client of both) client.read();
    // Reaches the start of every watcher.
    while (primary.revision < 12) primary.write(['c']);
    await primary.settle();
    for (const [at, client] of both.entries()) {
      check(primary, client, requested[at]!);
      client.close();
      await turn();
      expect(client.memory.used).toBe(0);
    }
  });
  await fc.assert(property, { numRuns: sweep(200) });
});
