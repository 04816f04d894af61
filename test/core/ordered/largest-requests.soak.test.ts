// The requests that make the largest entries: each is committed or refused, and no entry is larger
// than a message between servers, which would stop the log (R1, U3).
import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { LIMITS } from '../../../src/core/common/limits.js';
import { HOLD_MS, type OrderedRequest, type Step } from '../../../src/core/common/ordered.js';
import { COPIED_BYTES } from '../../../src/core/ordered/rows.js';
import { KvsError } from '../../../src/runtime/kvs-error.js';
import type { EtcdCall } from '../../../src/server/etcd/etcd-call.js';
import { ETCD_DEFAULTS } from '../../../src/server/etcd/settings.js';
import { transact } from '../../../src/server/etcd/transactions.js';
import { Memory } from '../../../src/transport/http2/memory.js';
import { MESSAGE_BYTES, STREAM_LIMITS } from '../../../src/transport/limits.js';
import { encodedRun } from '../../../src/wire/entry-codec.js';
import {
  type DeepPartial,
  type PutRequest,
  type RequestOp,
  ResponseHeader,
  TxnRequest,
} from '../../../src/wire/gen/etcd/rpc.js';
import * as fc from '../../support/properties.js';
import { sweep } from '../../support/suite.js';
import type { Cluster } from '../cluster.js';
import { ALL, answerOf, asked, ordered, put, settled, stateOf, transaction } from './namespace.js';

const TTL_MS = 3_600_000;
const FIRST_LEASE = 1;
/** Leases from here on have no key before the request. */
const SPARE_LEASE = 100_000;

interface Stock {
  readonly keys: number;
  readonly keyBytes: number;
  readonly valueBytes: number;
  readonly leases: 'none' | 'one' | 'each';
}

const nameOf = ({ keyBytes }: Stock, at: number): string => `${at} `.padEnd(keyBytes, '.');
const each = <T>({ keys }: Stock, of: (at: number) => T): T[] =>
  Array.from({ length: keys }, (_, at) => of(at));

function grant(cluster: Cluster, lease: number): void {
  cluster.submit(1, asked({ type: 'grant', lease, ttlMs: TTL_MS }));
}

function stocked(stock: Stock): Cluster {
  const cluster = ordered();
  const value = 'v'.repeat(stock.valueBytes);
  const leaseOf = (at: number): number =>
    ({ none: 0, one: FIRST_LEASE, each: FIRST_LEASE + at })[stock.leases];
  for (const lease of new Set(each(stock, leaseOf))) if (lease > 0) grant(cluster, lease);
  cluster.settle();
  const steps = each(stock, (at) => put(nameOf(stock, at), value, leaseOf(at)));
  while (steps.length > 0) {
    expect(settled(cluster, asked(transaction(steps.splice(0, 50))))?.code).toBe(Code.Ok);
  }
  return cluster;
}

const REQUESTS = {
  'other leases': (stock: Stock, cluster: Cluster): OrderedRequest => {
    const keys = Math.min(stock.keys, 360);
    const steps = each({ ...stock, keys }, (at): Step => {
      grant(cluster, SPARE_LEASE + at);
      return { ...put(nameOf(stock, at), '', SPARE_LEASE + at), ...KEEPS } as Step;
    });
    cluster.settle();
    const nested = [0, 120, 240].map((from): Step => {
      const success = steps.slice(from, from + 120);
      return { type: 'transact', conditions: [], success, failure: [] };
    });
    return transaction(nested);
  },
  delete: () => transaction([{ type: 'delete', range: ALL, countOnly: true }]),
  clear: () => transaction([{ type: 'clear', range: ALL }]),
  revoke: (): OrderedRequest => ({ type: 'revoke', lease: FIRST_LEASE }),
} as const;
const KEEPS = { keepsValue: true, countOnly: true } as const;

type EtcdStep = DeepPartial<RequestOp>;
const EVERY_KEY = { key: Buffer.of(0), rangeEnd: Buffer.of(0) };
/** Room for the fields of an etcd request beside its key and value. */
const FIELD_BYTES = 40;

function etcdPut(key: string, more: DeepPartial<PutRequest>): EtcdStep {
  return {
    request: { $case: 'requestPut', value: { key: Buffer.from(key), prevKv: true, ...more } },
  };
}

/** Returns 360 puts to keys of the stock, each with a new lease. Only nested ones can be so many. */
function etcdPuts(stock: Stock, cluster: Cluster, more: DeepPartial<PutRequest>): EtcdStep[] {
  const puts = each({ ...stock, keys: 360 }, (at) => {
    grant(cluster, SPARE_LEASE + at);
    return etcdPut(nameOf(stock, at), { ...more, lease: String(SPARE_LEASE + at) });
  });
  cluster.settle();
  return [0, 120, 240].map((from) => {
    return { request: { $case: 'requestTxn', value: { success: puts.slice(from, from + 120) } } };
  });
}

/** Returns a value for each of `count` puts that fill a request together. */
function filling({ keyBytes }: Stock, count: number): Buffer {
  return Buffer.alloc(Math.floor(ETCD_DEFAULTS.requestBytes / count) - keyBytes - FIELD_BYTES);
}

/** The steps of transactions. A put with options and a range delete run as such, too. */
const ETCD_REQUESTS = {
  'etcd put': (stock: Stock) => [etcdPut(nameOf(stock, 0), { value: filling(stock, 1) })],
  'etcd puts': (stock: Stock, cluster: Cluster) =>
    etcdPuts(stock, cluster, { value: filling(stock, 360) }),
  'etcd other leases': (stock: Stock, cluster: Cluster) =>
    etcdPuts(stock, cluster, { ignoreValue: true }),
  'etcd delete': (): EtcdStep[] => [
    { request: { $case: 'requestDeleteRange', value: { ...EVERY_KEY, prevKv: true } } },
  ],
} as const;
type RequestName = keyof typeof REQUESTS | keyof typeof ETCD_REQUESTS;

/** Sends a request through the translation of etcd's API. Returns the code of its transaction. */
async function askEtcd(cluster: Cluster, success: EtcdStep[]): Promise<Code | undefined> {
  const request = TxnRequest.create({ success });
  expect(TxnRequest.encode(request).finish().length).toBeLessThanOrEqual(
    ETCD_DEFAULTS.requestBytes,
  );
  const ask = (one: OrderedRequest): Promise<unknown> => {
    const result = answerOf(cluster, 1, asked(one))!;
    if (result.code === Code.Ok) return Promise.resolve(result);
    return Promise.reject(KvsError.ofCode(result.code, result.detail));
  };
  const ended = new AbortController();
  const call = {
    sender: {},
    ask,
    header: () => ResponseHeader.create(),
    keep: () => undefined,
    memory: new Memory().share(() => undefined),
    signal: ended.signal,
    store: { connection: { release: () => undefined } },
  };
  try {
    await transact(call as unknown as EtcdCall, request);
    return Code.Ok;
  } catch (error) {
    if (error instanceof KvsError && error.code === 'TOO_LARGE') return Code.TooLarge;
    throw error;
  } finally {
    ended.abort();
  }
}

async function send(cluster: Cluster, stock: Stock, name: RequestName): Promise<Code | undefined> {
  if (name in ETCD_REQUESTS) {
    return askEtcd(cluster, ETCD_REQUESTS[name as keyof typeof ETCD_REQUESTS](stock, cluster));
  }
  const request = REQUESTS[name as keyof typeof REQUESTS](stock, cluster);
  return answerOf(cluster, 1, asked(request))?.code;
}

/** Returns the code of the answer. The history is removed afterwards, which logs entries, too. */
async function outcomeOf(stock: Stock, name: RequestName): Promise<Code | undefined> {
  const cluster = stocked(stock);
  const before = stateOf(cluster).revision;
  const code = await send(cluster, stock, name);
  if (code !== Code.Ok) expect(stateOf(cluster).revision).toBe(before);
  const small = answerOf(cluster, 1, asked(transaction([put('small', '')])));
  expect(small?.code).toBe(Code.Ok);
  settled(cluster, asked({ type: 'compact', revision: small!.ordered!.revision }));
  // An answer in pages holds its history.
  cluster.pass(1500 + (name in ETCD_REQUESTS ? 2 * HOLD_MS : 0));
  expect(stateOf(cluster)).toMatchObject({
    rangeTombstone: null,
    trimmed: small!.ordered!.revision,
  });
  const runs = cluster.node(1).log.flatMap((one) => (one.type === 'entries' ? [one.run] : []));
  const largest = Math.max(...runs.map((run) => encodedRun(run).length));
  expect(largest).toBeLessThan(MESSAGE_BYTES - STREAM_LIMITS.frameBytes);
  return code;
}

const LONG = { keyBytes: LIMITS.keyBytes, valueBytes: COPIED_BYTES } as const;

test.each<[RequestName, Stock, Code]>([
  ['other leases', { ...LONG, keys: 360, valueBytes: 24_000, leases: 'each' }, Code.TooLarge],
  ['other leases', { ...LONG, keys: 360, valueBytes: 12_000, leases: 'each' }, Code.Ok],
  ['delete', { ...LONG, keys: 1024, leases: 'each' }, Code.Ok],
  ['delete', { ...LONG, keys: 1100, leases: 'each' }, Code.Ok],
  ['revoke', { ...LONG, keys: 1300, leases: 'one' }, Code.Ok],
  ['etcd put', { ...LONG, keys: 1, valueBytes: 24_000, leases: 'each' }, Code.Ok],
  ['etcd puts', { ...LONG, keys: 360, leases: 'each' }, Code.Ok],
  ['etcd other leases', { ...LONG, keys: 360, valueBytes: 24_000, leases: 'each' }, Code.TooLarge],
  ['etcd other leases', { ...LONG, keys: 360, valueBytes: 12_000, leases: 'each' }, Code.Ok],
  ['etcd delete', { ...LONG, keys: 1100, leases: 'each' }, Code.Ok],
])('%s of %j', async (name, stock, code) => {
  expect(await outcomeOf(stock, name)).toBe(code);
});

test('requests on drawn keys, values and leases', async () => {
  const stocks = fc.record<Stock>({
    keys: fc.constantFrom(360, 512, 1024, 1025),
    keyBytes: fc.constantFrom(2000, LIMITS.keyBytes),
    valueBytes: fc.constantFrom(COPIED_BYTES, COPIED_BYTES + 1, 18_000),
    leases: fc.constantFrom('none', 'each'),
  });
  const names = fc.constantFrom<RequestName>(
    'other leases',
    'delete',
    'clear',
    ...(Object.keys(ETCD_REQUESTS) as RequestName[]),
  );
  const property = fc.property(stocks, names, async (stock, name) => {
    expect([Code.Ok, Code.TooLarge]).toContain(await outcomeOf(stock, name));
  });
  await fc.assert(property, { numRuns: sweep(6) });
});
