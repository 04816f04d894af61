// The watch logic of etcd's API against a primary and clients that the test schedules.
import { Buffer } from 'node:buffer';

import { afterEach, describe, expect, test } from '@jest/globals';

import type { Answered } from '../../../src/client/ordered/ordered-store.js';
import { Code } from '../../../src/core/common/codes.js';
import { Result } from '../../../src/core/common/operation.js';
import {
  answerAt,
  type Change,
  isInRange,
  type KeyVersion,
  type OrderedAnswer,
  type OrderedRequest,
} from '../../../src/core/common/ordered.js';
import { KvsError } from '../../../src/runtime/kvs-error.js';
import { ETCD_DEFAULTS } from '../../../src/server/etcd/settings.js';
import { bytesOf, encodeWatch } from '../../../src/server/etcd/streams/events.js';
import type { Ask } from '../../../src/server/etcd/streams/requests.js';
import { SharedFeed } from '../../../src/server/etcd/streams/shared-feed.js';
import { UNSENT_BYTES, WatchStream } from '../../../src/server/etcd/streams/watch-stream.js';
import { Memory } from '../../../src/transport/http2/memory.js';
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
const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

/** A namespace whose requests and answers are under way until the test moves them. */
class Primary {
  readonly history: Required<Omit<Change, 'block' | 'deleted'>>[] = [];
  compacted = 0;
  epoch = 1;
  /** Most transactions in an answer. */
  page = Infinity;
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

  readonly ask: Ask = (request) =>
    new Promise((resolve, reject) => {
      this.steps.push(() => {
        const ordered = this.answerTo(request);
        if (ordered === null) return false;
        const { epoch } = this;
        this.steps.push(() => {
          if (ordered instanceof KvsError) reject(ordered);
          else resolve({ ordered, epoch } as Answered);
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
      const all = this.history.slice(0, options.revision - 1).flatMap(({ versions }) => versions);
      const versions = all.filter(({ key }) => key === range.start).slice(-1);
      return answerAt(options.revision, { results: [{ versions, count: 1 }] });
    }
    if (request.type !== 'changes') throw new Error(`unexpected ${request.type}`);
    const { range, after, waitMs } = request;
    if (after + 1 < this.compacted) return refusal;
    const own = (all: readonly KeyVersion[]) => all.filter(({ key }) => isInRange(key, range));
    const found = this.history
      .filter(({ revision, versions }) => revision > after && own(versions).length > 0)
      .map(({ revision, versions, previous }) => ({
        revision,
        versions: own(versions),
        // Large replaced values must be read separately.
        previous: own(request.previous ? previous : []).map((one) =>
          one.value === LARGE ? { ...one, value: null } : one,
        ),
      }));
    if (found.length === 0 && waitMs > 0) return null;
    const changes = found.slice(0, this.page);
    const upTo = changes.length < found.length ? changes.at(-1)!.revision : this.revision;
    return answerAt(upTo, { changes });
  }
}

const clients: Client[] = [];
afterEach(() => clients.splice(0).forEach((client) => client.close()));

/** One stream, and what it has sent. */
class Client {
  readonly responses: WatchResponse[] = [];
  readonly memory: Memory;
  readonly stream: WatchStream;
  readonly failures: unknown[] = [];
  isReading = true;
  permissions = { mayRead: true };
  private readonly unread: (() => void)[] = [];
  private readonly requests: WatchRequest[] = [];
  private readonly controller = new AbortController();
  private wake = (): void => undefined;

  constructor(
    primary: Primary,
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
        send: (responses, written) => {
          this.responses.push(...responses);
          if (this.isReading) return written!();
          // As a connection does.
          const bytes = bytesOf(responses.flatMap(({ events }) => events));
          share.add(bytes);
          this.unread.push(() => share.add(-bytes), written!);
        },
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

  private async *sent(): AsyncGenerator<WatchRequest> {
    for (;;) {
      while (this.requests.length > 0) yield this.requests.shift()!;
      await new Promise<void>((resolve) => (this.wake = resolve));
    }
  }
}

function server(): { primary: Primary; feed: SharedFeed; client: Client } {
  const primary = new Primary();
  const feed = new SharedFeed({ ask: primary.ask, epoch: () => 1, header });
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
  const responses = client.responses.slice(3);
  expect(new Set(responses.map(({ events }) => events)).size).toBe(1);
  expect(responses.map((one) => WatchResponse.decode(encodeWatch(one)))).toEqual(responses);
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
      is: fc.constantFrom('progress', 'progress', 'cancel', 'pause', 'read', 'compact', 'epoch'),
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
      expect(is.compactRevision).toBeLessThanOrEqual(primary.compacted);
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
  const property = fc.asyncProperty(actions, fc.integer({ min: 1, max: 9 }), async (all, page) => {
    const { primary, feed, client: first } = server();
    primary.page = page;
    const both = [first, new Client(primary, feed)];
    const requested: Requested[] = both.map(() => ({ watches: [], progress: [] }));
    for (const action of all) {
      const at = 'at' in action ? action.at : 0;
      const [client, { watches, progress }] = [both[at % 2]!, requested[at % 2]!];
      if (action.is === 'move') await primary.move(at);
      else if (action.is === 'write') primary.write(action.keys, action.value);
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
      expect(client.memory.used).toBe(0);
    }
  });
  await fc.assert(property, { numRuns: sweep(200) });
});
