// The requests that make the largest entries: each is committed or refused, and no entry is larger
// than a message between servers, which would stop the log (R1, U3).
import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { LIMITS } from '../../../src/core/common/limits.js';
import type { OrderedRequest, Step } from '../../../src/core/common/ordered.js';
import { COPIED_BYTES } from '../../../src/core/ordered/rows.js';
import { MESSAGE_BYTES, STREAM_LIMITS } from '../../../src/transport/limits.js';
import { encodedRun } from '../../../src/wire/entry-codec.js';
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
type RequestName = keyof typeof REQUESTS;

/** Returns the code of the answer. The history is removed afterwards, which logs entries, too. */
function outcomeOf(stock: Stock, name: RequestName): Code | undefined {
  const cluster = stocked(stock);
  const before = stateOf(cluster).revision;
  const code = answerOf(cluster, 1, asked(REQUESTS[name](stock, cluster)))?.code;
  if (code !== Code.Ok) expect(stateOf(cluster).revision).toBe(before);
  const small = answerOf(cluster, 1, asked(transaction([put('small', '')])));
  expect(small?.code).toBe(Code.Ok);
  settled(cluster, asked({ type: 'compact', revision: small!.ordered!.revision }));
  cluster.pass(1500);
  expect(stateOf(cluster)).toMatchObject({ sweep: null, trimmed: small!.ordered!.revision });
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
])('%s of %j', (name, stock, code) => {
  expect(outcomeOf(stock, name)).toBe(code);
});

test('requests on drawn keys, values and leases', () => {
  const stocks = fc.record<Stock>({
    keys: fc.constantFrom(360, 512, 1024, 1025),
    keyBytes: fc.constantFrom(2000, LIMITS.keyBytes),
    valueBytes: fc.constantFrom(COPIED_BYTES, COPIED_BYTES + 1, 18_000),
    leases: fc.constantFrom('none', 'each'),
  });
  const names = fc.constantFrom<RequestName>('other leases', 'delete', 'clear');
  const property = fc.property(stocks, names, (stock, name) => {
    expect([Code.Ok, Code.TooLarge]).toContain(outcomeOf(stock, name));
  });
  fc.assert(property, { numRuns: sweep(4) });
});
