// Sends the same requests to kvs and to a real etcd, and throws at the first difference.
import { Buffer } from 'node:buffer';
import { once } from 'node:events';
import { crc32 } from 'node:zlib';

import type { MethodDefinition, ServiceError } from '@grpc/grpc-js';

import type { Prng } from '../../../../src/tools/checkers/prng.js';
import { createWatcher, inParallel, putOp } from '../../../../src/tools/harness/etcd-requests.js';
import { waitFor } from '../../../../src/tools/harness/local-cluster.js';
import type { Event, KeyValue } from '../../../../src/wire/gen/etcd/mvcc.js';
import {
  type DeepPartial,
  DeleteRangeRequest,
  KVService,
  LeaseService,
  type LeaseTimeToLiveResponse,
  PutRequest,
  RangeRequest,
  type RangeResponse,
  type RequestOp,
  type ResponseHeader,
  type TxnRequest,
  type TxnResponse,
  type WatchCreateRequest,
  type WatchResponse,
  WatchService,
} from '../../../../src/wire/gen/etcd/rpc.js';
import { bytes, EtcdClient, prefix } from '../support.js';

const WAIT_MS = 60_000;
/** Most operations of a transaction. */
const BATCH = 128;
/** By `RangeRequest.SortTarget`. */
const SORTED_BY = ['key', 'version', 'createRevision', 'modRevision', 'value'] as const;
const OWN_FIELDS = new Set(['clusterId', 'memberId', 'raftTerm']);
const TICK = bytes('tick');

type Callable<Request, Response> = Pick<
  MethodDefinition<Request, Response>,
  'path' | 'requestSerialize' | 'responseDeserialize'
>;
type Watched = DeepPartial<WatchCreateRequest>;

function textOfBytes(all: Buffer): string {
  return all.length > 32 ? `${all.length} bytes, CRC ${crc32(all)}` : all.toString('latin1');
}

function textOfKey(kv: KeyValue | undefined): string {
  if (!kv) return 'none';
  const numbers = `${kv.createRevision}/${kv.modRevision}/${kv.version}/${kv.lease}`;
  return `${textOfBytes(kv.key)}=${textOfBytes(kv.value)} @${numbers}`;
}

/** Returns a line for each field and each key, because Jest compares buffers slowly. */
function linesOf(value: unknown, path = ''): string[] {
  if (Buffer.isBuffer(value)) return [`${path}: ${textOfBytes(value)}`];
  if (typeof value !== 'object' || value === null) return [`${path}: ${String(value)}`];
  if ('modRevision' in value) return [`${path}: ${textOfKey(value as KeyValue)}`];
  return Object.entries(value).flatMap(([name, one]) => {
    return OWN_FIELDS.has(name) ? [] : linesOf(one, `${path}.${name}`);
  });
}

/** Leaves out the fields that are not set. */
function textOfRequest(request: unknown): string {
  const text = JSON.stringify(request, function (this: Record<string, unknown>, name, value) {
    const field = this[name];
    return (Buffer.isBuffer(field) ? textOfBytes(field) : value) || undefined;
  });
  return text.slice(0, 3000);
}

function assertSame(about: unknown, kvs: readonly string[], etcd: readonly string[]): void {
  const longer = kvs.length > etcd.length ? kvs : etcd;
  const at = longer.findIndex((_, index) => kvs[index] !== etcd[index]);
  if (at < 0) return;
  const [ours, theirs] = [kvs, etcd].map((lines) => JSON.stringify(lines.slice(at, at + 3)));
  const lines = [`line ${at} differs`, `kvs:  ${ours}`, `etcd: ${theirs}`, textOfRequest(about)];
  throw new Error(lines.join('\n'));
}

/** etcd's sort is not stable, so keys with equal fields may come in any order. */
function comparableRange({ sortTarget }: RangeRequest, answer: RangeResponse): unknown {
  if (sortTarget === 0) return answer;
  const order = answer.kvs.map((kv) => kv[SORTED_BY[sortTarget]!]);
  return { ...answer, order, kvs: answer.more ? [] : answer.kvs.map(textOfKey).toSorted() };
}

function comparableTxn(request: TxnRequest, answer: TxnResponse): unknown {
  const steps = answer.succeeded ? request.success : request.failure;
  const responses = answer.responses.map(({ response }, at) => {
    const step = steps[at]?.request;
    if (step?.$case === 'requestRange' && response?.$case === 'responseRange') {
      return comparableRange(step.value, response.value);
    }
    const isNested = step?.$case === 'requestTxn' && response?.$case === 'responseTxn';
    return isNested ? comparableTxn(step.value, response.value) : response;
  });
  return { ...answer, responses };
}

/** One watcher on a stream of its own. */
class Watcher {
  readonly lines: string[] = [];
  private readonly stream;
  /** All events up to this revision have arrived. */
  private progress = 0;
  /** Revision of the last event of the last response that was no fragment. */
  private whole = 0;

  constructor(
    client: EtcdClient,
    private readonly request: Watched,
  ) {
    this.stream = client.stream(WatchService.watch);
    this.stream.on('data', (response: WatchResponse) => this.receive(response));
    this.stream.on('error', ({ details }: ServiceError) => this.end(details));
    this.stream.write(createWatcher(request));
  }

  async created(): Promise<this> {
    await once(this.stream, 'data');
    return this;
  }

  /** Waits for the events up to a revision. etcd ignores progress requests while it catches up. */
  async closeAt(revision: number): Promise<string[]> {
    const isComplete = (): boolean => {
      if (this.progress >= revision) return true;
      this.stream.write({ requestUnion: { $case: 'progressRequest', value: {} } });
      return false;
    };
    await waitFor(`the events of ${textOfRequest(this.request)}`, WAIT_MS, isComplete, 20);
    this.stream.removeAllListeners('data').removeAllListeners('error');
    this.stream.on('error', () => undefined).cancel();
    return this.lines;
  }

  private receive(response: WatchResponse): void {
    const { header, events, created, canceled, fragment } = response;
    if (canceled) this.end(`${created} ${response.compactRevision} ${response.cancelReason}`);
    else if (events.length > 0) this.take(events, fragment);
    else if (!created) this.progress = header!.revision;
  }

  private take(events: readonly Event[], isFragment: boolean): void {
    const first = events[0]!.kv!.modRevision;
    if (first <= this.whole) this.lines.push(`revision ${first} is split over responses`);
    if (isFragment && this.request.fragment !== true) this.lines.push('an unwanted fragment');
    if (!isFragment) this.whole = events.at(-1)!.kv!.modRevision;
    for (const { type, kv, prevKv } of events) {
      this.lines.push(`${type} ${textOfKey(kv)} after ${textOfKey(prevKv)}`);
    }
  }

  private end(why: string): void {
    this.lines.push(`end: ${why}`);
    this.progress = Infinity;
  }
}

export class Pair {
  revision = 1;
  compacted = 0;
  private readonly kvs: EtcdClient[];
  private readonly etcd: EtcdClient;
  private watchers: { readonly request: Watched; readonly sides: Watcher[] }[] = [];

  /** Each request goes to a random server of kvs. */
  constructor(
    kvs: readonly string[],
    etcd: string,
    private readonly random: Prng,
  ) {
    this.kvs = kvs.map((address) => new EtcdClient(address));
    this.etcd = new EtcdClient(etcd);
  }

  /** Gives both the same state without keys, leases and history, also after a failed test. */
  async reset(): Promise<void> {
    const both = [this.kvs[0]!, this.etcd];
    const revisions = both.map(async (client) => {
      const { leases } = await client.call(LeaseService.leaseLeases, {});
      for (const lease of leases) await client.call(LeaseService.leaseRevoke, lease);
      return (await client.delete(prefix(''))).header!.revision;
    });
    const highest = Math.max(...(await Promise.all(revisions)));
    for (const client of both) while ((await client.put('tick', '')).header!.revision <= highest);
    // Only a new store accepts this.
    await this.compact(0);
    await this.delete({ key: TICK });
    await this.put({ key: TICK });
    await this.compact(this.revision);
  }

  /** Resolves to the answer of etcd, or to null if both refuse with the same status and text. */
  async call<Request, Response extends { header: ResponseHeader | undefined }>(
    method: Callable<Request, Response>,
    request: Request,
    comparable: (request: Request, answer: Response) => unknown = (_, answer) => answer,
  ): Promise<Response | null> {
    const outcomes = [this.random.pick(this.kvs), this.etcd].map((client) =>
      client.call(method, request).then(
        (answer) => ({ answer, lines: linesOf(comparable(request, answer)) }),
        ({ code, details }: ServiceError) => ({ answer: null, lines: [`${code} ${details}`] }),
      ),
    );
    const [kvs, etcd] = await Promise.all(outcomes);
    assertSame({ [method.path]: request }, kvs!.lines, etcd!.lines);
    this.revision = Math.max(this.revision, etcd!.answer?.header!.revision ?? 0);
    return etcd!.answer;
  }

  range(request: DeepPartial<RangeRequest>) {
    return this.call(KVService.range, RangeRequest.create(request), comparableRange);
  }

  put(request: DeepPartial<PutRequest>) {
    return this.call(KVService.put, PutRequest.create(request));
  }

  delete(request: DeepPartial<DeleteRangeRequest>) {
    return this.call(KVService.deleteRange, DeleteRangeRequest.create(request));
  }

  txn(success: RequestOp[], more: Partial<TxnRequest> = {}) {
    return this.call(KVService.txn, { compare: [], failure: [], success, ...more }, comparableTxn);
  }

  /** Sends a transaction `count` times, many at once. So the order cannot matter. */
  async repeat(count: number, success: RequestOp[]): Promise<void> {
    const request = { compare: [], failure: [], success };
    for (const client of [this.kvs[0]!, this.etcd]) {
      await inParallel(count, 64, () => client.call(KVService.txn, request));
    }
    await this.range({ key: TICK });
  }

  async fill(count: number, putOf: (at: number) => DeepPartial<PutRequest>): Promise<void> {
    for (let first = 0; first < count; first += BATCH) {
      const length = Math.min(BATCH, count - first);
      const answer = await this.txn(Array.from({ length }, (_, at) => putOp(putOf(first + at))));
      if (answer === null) throw new Error('both have refused the keys');
    }
  }

  grant(ID: string, TTL = 3600) {
    return this.call(LeaseService.leaseGrant, { ID, TTL });
  }

  revoke(ID: string) {
    return this.call(LeaseService.leaseRevoke, { ID });
  }

  timeToLive(ID: string, keys: boolean) {
    return this.call(LeaseService.leaseTimeToLive, { ID, keys }, comparableLease);
  }

  leases() {
    return this.call(LeaseService.leaseLeases, {}, (_, { header, leases }) => {
      return { header, leases: leases.map(({ ID }) => ID).toSorted() };
    });
  }

  /** Ends the watchers first, because a compaction changes what a late one receives. */
  async compact(revision: number): Promise<void> {
    await this.compareWatchers();
    if (await this.call(KVService.compact, { revision, physical: true })) this.compacted = revision;
  }

  async watch(request: Watched): Promise<void> {
    const clients = [this.random.pick(this.kvs), this.etcd];
    const sides = await Promise.all(clients.map((one) => new Watcher(one, request).created()));
    this.watchers.push({ request, sides });
  }

  /** Compares the events of all watchers, and ends them. Resolves to those of each watcher. */
  async compareWatchers(): Promise<string[][]> {
    const watchers = this.watchers.splice(0);
    // A watcher reports no progress before its start.
    const starts = watchers.map(({ request }) => request.startRevision ?? 0);
    while (watchers.length > 0 && this.revision < Math.max(...starts))
      await this.put({ key: TICK });
    if (watchers.length > 0) await this.put({ key: TICK });
    const compared = watchers.map(async ({ request, sides }) => {
      const [kvs, etcd] = await Promise.all(sides.map((side) => side.closeAt(this.revision)));
      assertSame({ watch: request }, kvs!, etcd!);
      return etcd!;
    });
    return Promise.all(compared);
  }

  /** Watches only kvs, where etcd 3.5.16 has a fault: see its issue 19179. */
  async expectEvents(request: Watched, expected: readonly string[]): Promise<void> {
    const watcher = await new Watcher(this.random.pick(this.kvs), request).created();
    assertSame({ watch: request }, await watcher.closeAt(this.revision), expected);
  }
}

/** The time that is left depends on the clocks, and etcd lists the keys in any order. */
function comparableLease(_: unknown, answer: LeaseTimeToLiveResponse): unknown {
  return { ...answer, TTL: Math.sign(answer.TTL), keys: answer.keys.map(textOfBytes).toSorted() };
}
