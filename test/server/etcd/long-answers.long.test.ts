// Answers of etcd's API that have many pages (promise R3), from the real core and a small port.
import { Buffer } from 'node:buffer';
import { setImmediate as nextTurn } from 'node:timers/promises';

import { expect, jest, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { refused } from '../../../src/core/common/operation.js';
import { HOLD_MS, type OrderedRequest } from '../../../src/core/common/ordered.js';
import { clock } from '../../../src/runtime/clock.js';
import { KvsError } from '../../../src/runtime/kvs-error.js';
import { ENCODERS } from '../../../src/server/etcd/encoders.js';
import { ERRORS } from '../../../src/server/etcd/errors.js';
import { EtcdCall } from '../../../src/server/etcd/etcd-call.js';
import type { EtcdServer } from '../../../src/server/etcd/etcd-server.js';
import { codecOf } from '../../../src/server/etcd/json/codec.js';
import { ANSWER_BYTES, CursorPages, LongAnswer } from '../../../src/server/etcd/long-answer.js';
import { ETCD_METHODS } from '../../../src/server/etcd/methods.js';
import { STATUS } from '../../../src/transport/grpc/call-error.js';
import { PartedMessage } from '../../../src/transport/grpc/parted-message.js';
import { Memory } from '../../../src/transport/http2/memory.js';
import { TRUSTED } from '../../../src/transport/security/identity.js';
import * as rpc from '../../../src/wire/gen/etcd/rpc.js';
import {
  asked,
  ordered,
  put,
  settled,
  stateOf,
  transaction,
} from '../../core/ordered/namespace.js';
import { undo } from '../../transport/support.js';

jest.setTimeout(120_000);

const MiB = 2 ** 20;
const { KVService: KV, LeaseService: LEASE } = rpc;
const { RangeRequest_SortOrder: Order, RangeRequest_SortTarget: By } = rpc;
const ALL = { key: Buffer.from('k'), rangeEnd: Buffer.from('l') };
const KEYS = 40;

interface Method<Response> {
  readonly path: string;
  readonly responseDeserialize: (bytes: Buffer) => Response;
}

/** The handlers in front of a namespace. Values are told apart by their first two bytes. */
class Store {
  readonly memory: Memory;
  readonly requests: OrderedRequest[] = [];
  peakBytes = 0;
  /** Number of the next requests that fail as they do in a failover. */
  failures = 0;
  /** Requests with a shorter timeout fail. */
  neededMs = 0;
  /** Called after each request of a handler. */
  onAnswer = (_call: EtcdCall): unknown => 0;

  constructor(
    valueBytes: number,
    memoryBytes = 16 * MiB,
    readonly cluster = ordered(),
  ) {
    this.memory = new Memory(memoryBytes);
    for (let at = 0; at < KEYS; at += 1) {
      const value = Buffer.alloc(valueBytes, '.');
      value.write(String(10 + ((at * 11) % KEYS)));
      this.ask(transaction([{ type: 'put', key: `k${10 + ((at * 7) % KEYS)}`, value, lease: 0 }]));
    }
  }

  ask(request: OrderedRequest) {
    const result = settled(this.cluster, asked(request))!;
    if (result.code !== Code.Ok) throw KvsError.ofResult(result);
    return result;
  }

  newCall(): EtcdCall {
    const server = {
      add: () => 0,
      remove: () => 0,
      header: (_: unknown, revision: number) => rpc.ResponseHeader.create({ revision }),
    };
    const memory = this.memory.share(() => undefined);
    const caller = { sender: TRUSTED, memory, quota: null, cancelled: false, needsLeader: false };
    const call = new EtcdCall(server as unknown as EtcdServer, {
      ...caller,
      getDeadline: () => Infinity,
    });
    const ask = async (request: OrderedRequest, { timeoutMs }: { timeoutMs: number }) => {
      await nextTurn();
      this.requests.push(request);
      this.peakBytes = Math.max(this.peakBytes, this.memory.used);
      if (this.failures-- > 0) throw KvsError.ofResult(refused(Code.Unavailable, 'no primary'));
      if (timeoutMs < this.neededMs) throw KvsError.ofResult(refused(Code.Unavailable, 'late'));
      const result = this.ask(request);
      this.onAnswer(call);
      return result;
    };
    undo.push(() => call.end(ERRORS.cancelled));
    const served = { findLeader: () => Promise.resolve(true) };
    return Object.assign(call, { served, store: { ask, connection: { release: () => 0 } } });
  }

  /** `onPart` is called before each part of a long answer. */
  async call<Response>(
    method: Method<Response>,
    request: object,
    onPart = (_at: number): unknown => 0,
  ) {
    const call = this.newCall();
    const { handle } = ETCD_METHODS.find(({ path }) => path === method.path)!;
    const answer = await handle(call, request, () => undefined);
    const parts: Uint8Array[] = [];
    if (answer instanceof PartedMessage) {
      for await (const part of answer.parts) await onPart(parts.push(part) - 1);
      expect(parts.reduce((sum, { length }) => sum + length, 0)).toBe(answer.bytes);
    } else parts.push(ENCODERS[method.path]!(answer as never));
    call.release();
    return method.responseDeserialize(Buffer.concat(parts));
  }
}

/** Returns a response with the first two bytes of each key's value. */
function brief(response: unknown): unknown {
  if (Buffer.isBuffer(response)) return response.toString('latin1', 0, 3).replace(/\.$/, '');
  if (typeof response !== 'object' || response === null) return response;
  return Object.entries(response).map(([name, value]) => [name, brief(value)]);
}

type Op = rpc.DeepPartial<rpc.RequestOp>;
const read = (value: rpc.DeepPartial<rpc.RangeRequest> = {}): Op => ({
  request: { $case: 'requestRange', value: { ...ALL, ...value } },
});
const write = (key: string, more: rpc.DeepPartial<rpc.PutRequest> = {}): Op => ({
  request: {
    $case: 'requestPut',
    value: { key: Buffer.from(key), value: Buffer.from('250'), prevKv: true, ...more },
  },
});
const remove = (key: string, end: string): Op => ({
  request: {
    $case: 'requestDeleteRange',
    value: { key: Buffer.from(key), rangeEnd: Buffer.from(end), prevKv: true },
  },
});

const READS: rpc.DeepPartial<rpc.RangeRequest>[] = [
  {},
  { limit: 30, sortOrder: Order.DESCEND },
  { limit: KEYS },
  { sortTarget: By.MOD, sortOrder: Order.ASCEND },
  { sortTarget: By.CREATE, sortOrder: Order.DESCEND, limit: 35 },
  { sortTarget: By.VALUE, sortOrder: Order.ASCEND, limit: 37 },
  { sortTarget: By.VALUE, sortOrder: Order.DESCEND, keysOnly: true },
  { sortTarget: By.MOD, limit: 15 },
  { minModRevision: 9 },
  { revision: 35, sortTarget: By.MOD, sortOrder: Order.DESCEND },
];

test.each([
  ['in two passes', 16 * MiB, 0],
  ['in one pass', 512 * MiB, 0],
  ['without spare memory', 64 * MiB, 32 * MiB],
])('a long answer that is read %s equals a short one', async (_, memoryBytes, usedBytes) => {
  const [long, short] = [new Store(300_000, memoryBytes), new Store(2)];
  long.memory.used = usedBytes;
  const compare = async (method: Method<unknown>, request: object): Promise<void> => {
    const [got, wanted] = [await long.call(method, request), await short.call(method, request)];
    expect(brief(got)).toEqual(brief(wanted));
  };
  const txn = (...success: Op[]) => compare(KV.txn, rpc.TxnRequest.create({ success }));
  for (const one of READS) await compare(KV.range, rpc.RangeRequest.create({ ...ALL, ...one }));
  const nested: Op = {
    request: { $case: 'requestTxn', value: { success: [read({ limit: 12 }), write('k12')] } },
  };
  await txn(read(), nested, read());
  // No revision has the range as these reads see it.
  const kept = write('k30', { ignoreValue: true, value: Buffer.alloc(0) });
  await txn(
    write('k205'),
    kept,
    remove('k48', 'l'),
    ...READS.map(read),
    read({ limit: 39 }),
    write('k11'),
  );
  await txn(remove('k15', 'k18'), remove('k10', 'k35'));
  await compare(KV.deleteRange, rpc.DeleteRangeRequest.create({ ...ALL, prevKv: true }));
});

test('many answers that are each larger than the memory of the port are all sent', async () => {
  const store = new Store(450_000);
  const request = rpc.RangeRequest.create(ALL);
  const lists = Array.from(
    { length: 6 },
    async () => (await store.call(KV.range, request)).kvs.length,
  );
  expect(await Promise.all(lists)).toEqual(Array(6).fill(KEYS));
  expect(store.peakBytes).toBeLessThanOrEqual(store.memory.bytes);
  expect(store.memory.used).toBe(0);
});

test('an answer outlasts writes, a compaction and a failover, and the history then goes', async () => {
  const store = new Store(300_000, 8 * MiB);
  const request = rpc.RangeRequest.create({ ...ALL, sortTarget: By.MOD, sortOrder: Order.ASCEND });
  const wanted = brief(await new Store(2).call(KV.range, request));
  let revision = 0;
  const disturb = (at: number): void => {
    if (at !== 0) return;
    store.ask(
      transaction([{ type: 'delete', range: { start: 'k', end: 'k30' }, countOnly: true }]),
    );
    ({ revision } = store.ask(transaction([put('k43', 'new')])).ordered!);
    store.ask({ type: 'compact', revision });
    store.cluster.pass(3000);
    store.failures = 3;
  };
  expect(brief(await store.call(KV.range, request, disturb))).toEqual(wanted);
  await expect(store.call(KV.range, { ...request, revision: 30 })).rejects.toMatchObject({
    code: 'COMPACTED',
  });
  store.cluster.pass(2 * HOLD_MS + 3000);
  expect(stateOf(store.cluster).trimmed).toBe(revision);
});

test('an answer outlasts the time that the history keeps, and the history then goes', async () => {
  const store = new Store(300_000, 8 * MiB, ordered({ ms: 1000, bytes: 1e12 }));
  const request = rpc.RangeRequest.create(ALL);
  const wanted = brief(await new Store(2).call(KV.range, request));
  let revision = 0;
  const disturb = (at: number): void => {
    if (at !== 0) return;
    ({ revision } = store.ask(transaction([put('k49', 'new')])).ordered!);
    store.cluster.pass(4000);
  };
  expect(brief(await store.call(KV.range, request, disturb))).toEqual(wanted);
  store.cluster.pass(2 * HOLD_MS + 3000);
  expect(stateOf(store.cluster).trimmed).toBe(revision);
});

/** Replaces all values, which overflows a history of 1 MiB. */
function overflow(store: Store): void {
  for (let at = 0; at < KEYS; at += 1) store.ask(transaction([put(`k${10 + at}`, 'new')]));
}

/** Returns a function that lets time pass for the cluster and for the renewals of holds. */
function renewalsOf(store: Store): (ms: number) => Promise<void> {
  const timers = jest.spyOn(clock, 'setInterval');
  undo.push(() => timers.mockRestore());
  // Five times shorter, because the time of a cluster costs CPU time.
  for (const { machine } of store.cluster.nodes.values()) {
    Object.assign(machine, { settings: { ...machine.settings, holdMs: 3000 } });
  }
  return async (ms) => {
    for (let left = ms; left > 0; left -= HOLD_MS / 3) {
      // The primary forgets earlier renewals anyway.
      if (left <= 3 * HOLD_MS) store.cluster.pass(1000);
      for (const [renew] of timers.mock.calls) renew();
      await nextTurn();
    }
  };
}

test('a slow client receives its answer although the history exceeds its size', async () => {
  const store = new Store(300_000, 8 * MiB, ordered({ ms: 1000, bytes: MiB }));
  const pass = renewalsOf(store);
  const request = rpc.RangeRequest.create(ALL);
  const answer = await store.call(KV.range, request, async (at) => {
    if (at === 0) overflow(store);
    if (at === 0 || at === 2) await pass(200_000);
  });
  expect(brief(answer)).toEqual(brief(await new Store(2).call(KV.range, request)));
  store.cluster.pass(9000);
  expect(stateOf(store.cluster).historyBytes).toBeLessThanOrEqual(MiB);
});

test.each([
  ['server is cut off', Infinity, 0],
  ['client stops reading', 0, 300_000],
])('a call whose %s is UNAVAILABLE, and succeeds when repeated', async (_, failures, heldMs) => {
  const store = new Store(300_000, 8 * MiB, ordered({ ms: 1000, bytes: MiB }));
  const pass = renewalsOf(store);
  const request = rpc.RangeRequest.create(ALL);
  const failed = store.call(KV.range, request, async (at) => {
    if (at !== 0) return;
    overflow(store);
    store.failures = failures;
    await pass(heldMs + 3 * HOLD_MS);
    store.failures = 0;
  });
  await expect(failed).rejects.toMatchObject({ code: STATUS.UNAVAILABLE });
  expect((await store.call(KV.range, request)).kvs).toHaveLength(KEYS);
});

test('a transaction that has written waits for memory, also through a compaction', async () => {
  const [long, short] = [new Store(60_000), new Store(2)];
  const few = read({ rangeEnd: Buffer.from('k16') });
  const success = [few, write('k12'), read({ limit: 5 }), remove('k13', 'k20'), few];
  const request = rpc.TxnRequest.create({ success });
  const wanted = await short.call(KV.txn, request);
  const otherBytes = 2 * long.memory.bytes;
  long.onAnswer = ({ memory }) => {
    long.onAnswer = () => 0;
    // Other calls of the connection have used up the memory.
    memory.add(otherBytes);
    long.ask({ type: 'compact', revision: wanted.header!.revision });
    long.cluster.pass(3000);
    void nextTurn().then(() => memory.add(-otherBytes));
  };
  expect(brief(await long.call(KV.txn, request))).toEqual(brief(wanted));
  expect(long.peakBytes).toBeLessThanOrEqual(otherBytes);
  expect(long.memory.used).toBe(0);
});

test('a read between writes has their revision, also if another write has overtaken them', async () => {
  const store = new Store(300_000);
  const { cluster } = store;
  const submit = cluster.submit.bind(cluster);
  jest.spyOn(cluster, 'submit').mockImplementationOnce((at, operation) => {
    const request = submit(at, operation);
    submit(at, asked(transaction([put('other', '')])));
    return request;
  });
  const success = [write('k10'), read(), write('k11')];
  const { header, responses } = await store.call(KV.txn, rpc.TxnRequest.create({ success }));
  const { kvs } = responses[1]!.response!.value as rpc.RangeResponse;
  expect([header!.revision, kvs[0]!.modRevision]).toEqual([KEYS + 3, KEYS + 3]);
});

test('transactions that wait for memory do not block each other with their whole results', async () => {
  const store = new Store(2);
  for (const key of ['a1', 'a2', 'a3']) store.ask(transaction([put(key, 'v'.repeat(1_100_000))]));
  store.ask(transaction([put('b', 'v'.repeat(900_000))]));
  const success = [
    read({ key: Buffer.from('a'), rangeEnd: Buffer.from('b') }),
    read({ key: Buffer.from('b'), rangeEnd: Buffer.from('c') }),
  ];
  const keysIn = async (): Promise<number[]> => {
    const { responses } = await store.call(KV.txn, rpc.TxnRequest.create({ success }));
    return responses.map(({ response }) => (response!.value as rpc.RangeResponse).kvs.length);
  };
  for (const keys of await Promise.all(Array.from({ length: 24 }, keysIn))) {
    expect(keys).toEqual([3, 1]);
  }
  expect(store.memory.used).toBe(0);
});

test('a transaction renews one hold, at the oldest revision of its results', async () => {
  const store = new Store(300_000);
  const timers = jest.spyOn(clock, 'setInterval');
  undo.push(() => timers.mockRestore());
  const success = [read(), read({ revision: 30 }), read({ revision: 35 })];
  await store.call(KV.txn, rpc.TxnRequest.create({ success }));
  store.requests.length = 0;
  for (const [renew] of timers.mock.calls) renew();
  await nextTurn();
  expect(store.requests).toMatchObject([{ options: { revision: 30, holdsHistory: true } }]);
});

test('a sorted range is ranked once, and not for each page of values', async () => {
  const store = new Store(300_000);
  await store.call(KV.range, rpc.RangeRequest.create({ ...ALL, sortTarget: By.MOD }));
  expect(store.requests.filter((one) => one.type === 'read' && one.options.sortBy)).toHaveLength(2);
});

test('a lease and a sorted range list more keys than one page has', async () => {
  const store = new Store(2, 64 * MiB);
  store.ask({ type: 'grant', lease: 7, ttlMs: 60_000 });
  const keys = Array.from({ length: 2500 }, (_, at) => `h${1000 + at}`);
  for (let at = 0; at < keys.length; at += 250) {
    store.ask(transaction(keys.slice(at, at + 250).map((key) => put(key, 'v'.repeat(1500), 7))));
  }
  for (const used of [0, 32 * MiB]) {
    store.memory.used = used;
    const answer = await store.call(LEASE.leaseTimeToLive, { ID: '7', keys: true });
    expect([answer.grantedTTL, answer.keys.map(String)]).toEqual([60, keys]);
    const range = { key: Buffer.from('h'), rangeEnd: Buffer.from('i'), sortTarget: By.MOD };
    const { kvs } = await store.call(KV.range, rpc.RangeRequest.create(range));
    expect(kvs.map(({ key }) => String(key))).toEqual(keys);
  }
});

/** Grants leases, and gives the first one a key for each. */
function withLeases(store: Store): number[] {
  const ids = Array.from({ length: 1100 }, (_, at) => 1000 + at);
  for (const lease of ids) store.ask({ type: 'grant', lease, ttlMs: 60_000 });
  for (let at = 0; at < ids.length; at += 250) {
    store.ask(transaction(ids.slice(at, at + 250).map((id) => put(`h${id}`, '', 1000))));
  }
  return ids;
}

test.each([
  [-1, 64],
  [1, 64],
  [-1, 8],
  [1, 8],
])('the list of leases may change by %d meanwhile, on a port of %d MiB', async (by, portMiB) => {
  const store = new Store(2, portMiB * MiB);
  const ids = withLeases(store);
  // No page is spare, or only a single one.
  const usedBytes = portMiB > 8 ? 32 * MiB : 0;
  store.memory.used = usedBytes;
  store.onAnswer = () => {
    const id = by < 0 ? ids.pop()! : ids[ids.push(ids.at(-1)! + 1) - 1]!;
    store.ask(by < 0 ? { type: 'revoke', lease: id } : { type: 'grant', lease: id, ttlMs: 60_000 });
  };
  const { leases } = await store.call(LEASE.leaseLeases, {});
  // The last change came after the last page.
  const listed = by < 0 ? [...ids, ids.at(-1)! + 1] : ids.slice(0, -1);
  expect(leases.map(({ ID }) => Number(ID))).toEqual(listed);
  expect(store.memory.used).toBe(usedBytes);
});

test('a lease lists the keys that stay in it, while others join, leave and return', async () => {
  const store = new Store(2, 8 * MiB);
  const keys = withLeases(store).map((id) => `h${id}`);
  const attach = (some: string[], lease: number) =>
    store.ask(transaction(some.map((key) => put(key, 'new', lease))));
  const [leaving, returning] = keys.splice(1090, 2) as [string, string];
  store.onAnswer = () => {
    if (store.requests.length === 1) attach([returning], 0);
    if (store.requests.length !== 2) return;
    attach([leaving], 0);
    attach([returning, keys.at(-1)!], 1000);
    // They fill whole pages.
    for (const key of keys) attach([`h2080a${key}`, `h2080b${key}`], 1000);
  };
  const answer = await store.call(LEASE.leaseTimeToLive, { ID: '1000', keys: true });
  expect(answer.keys.map(String)).toEqual(keys);
  expect(store.memory.used).toBe(0);
});

test.each([3, 126, 127, 300_000])('gRPC and JSON skip %d bytes that a list lost', async (lost) => {
  const { path, responseSerialize, responseDeserialize } = LEASE.leaseTimeToLive;
  const wanted = rpc.LeaseTimeToLiveResponse.create({ keys: [Buffer.from('abc')] });
  const sizes = [lost, 0];
  const readAfter = () => Promise.resolve({ bytes: Buffer.alloc(sizes.shift()!), next: undefined });
  const first = { bytes: responseSerialize(wanted), next: 1 };
  const call = new Store(2, 8 * MiB).newCall();
  const answer = await new CursorPages(readAfter, 0).answer(
    call,
    Buffer.alloc(0),
    first,
    'shrinks',
  );
  const parts: Uint8Array[] = [Buffer.alloc(5)];
  for await (const part of (answer as PartedMessage).parts) parts.push(part);
  const message = Buffer.concat(parts);
  message.writeUInt32BE(message.length - 5, 1);
  expect(answer).toMatchObject({ bytes: message.length - 5 });
  expect(responseDeserialize(message.subarray(5))).toEqual(wanted);
  const source = {
    taken: 0,
    take: (most: number): Uint8Array => message.subarray(source.taken, (source.taken += most)),
  };
  expect(Array.from(codecOf(path).textOf(source)).join('')).toBe('{"keys":["YWJj"]}');
});

test.each([
  { what: 'grows beyond its reservation', pages: [4, 12], peakMiB: 16 },
  { what: 'exceeds the spare memory and grows', pages: [26, 27], peakMiB: 30 },
])('a list without a revision that $what is sent whole', async ({ pages, peakMiB }) => {
  const store = new Store(2, 64 * MiB);
  store.memory.used = 32 * MiB;
  const readAfter = (at: number) => {
    store.peakBytes = Math.max(store.peakBytes, store.memory.used);
    const isLast = at + 1 === pages[0];
    if (isLast && pages.length > 1) pages = pages.slice(1);
    return Promise.resolve({ bytes: Buffer.alloc(MiB, at), next: isLast ? undefined : at + 1 });
  };
  const list = new CursorPages(readAfter, 0);
  const answer = await list.answer(store.newCall(), Buffer.alloc(0), await readAfter(0), 'bounded');
  const { bytes, parts } = answer as PartedMessage;
  const sent: number[] = [];
  for await (const part of parts) if (part.length > 0) sent.push(part[0]!);
  expect([bytes / MiB, sent]).toEqual([pages[0], Array.from({ length: pages[0]! }, (_, at) => at)]);
  expect(store.peakBytes).toBe((32 + peakMiB) * MiB);
});

test('an answer beyond 2 GiB is refused as by etcd', async () => {
  const answer = new LongAnswer(new Store(2, MiB).newCall());
  const rest = { read: () => Promise.reject(), measure: () => Promise.resolve(ANSWER_BYTES.most) };
  const list = answer.add({ bytes: Buffer.alloc(1), rest }, rest);
  await expect(answer.finish(() => [list])).rejects.toMatchObject({
    code: 8,
    details: 'grpc: trying to send message larger than max (2147483648 vs. 2147483647)',
  });
});

test.each([
  ['compares', false],
  ['compares', true],
  ['reads', true],
])('a transaction that %s a range has time for it; it writes: %s', async (how, writes) => {
  const store = new Store(2);
  store.neededMs = 20_000;
  const request = rpc.TxnRequest.create({
    compare: how === 'compares' ? [{ ...ALL, result: 1 }] : [],
    success: [...(writes ? [write('k')] : []), ...(how === 'reads' ? [read({})] : [])],
  });
  const before = store.ask(transaction([])).ordered!.revision;
  await store.call(KV.txn, request);
  expect(store.ask(transaction([])).ordered!.revision).toBe(before + Number(writes));
});
