// Arbitrary requests to ordered namespaces, and their answers.
import * as fc from 'fast-check';

import { int64Of } from '../../src/core/common/int64.js';
import type { OrderedAnswer, OrderedRequest } from '../../src/core/common/ordered.js';
import { RANGES } from '../../src/wire/ranges.js';
import { binary, bytes, small, some, whole, within } from './values.js';

const range = fc.record({ start: binary, end: binary });
const id = fc.oneof(whole, fc.integer(), fc.bigInt(-(2n ** 63n), 2n ** 63n - 1n)).map(int64Of);
const grant = { lease: id, ttlMs: fc.integer({ min: 1, max: RANGES.OrderedPut.ttlMs.most }) };
const step = fc.oneof(
  fc.record({ type: fc.constant('put' as const), key: binary, value: bytes, ...grant }),
  fc.record({ type: fc.constant('expire' as const), key: binary, grant: fc.record(grant) }),
  fc.record({ type: fc.constant('clear' as const), range }),
);
export const orderedRequest: fc.Arbitrary<OrderedRequest> = fc.oneof(
  fc.record({
    type: fc.constant('read' as const),
    range,
    options: fc.record({
      revision: whole,
      limit: within(RANGES.OrderedRead.limit),
      isReverse: fc.boolean(),
      keysOnly: fc.boolean(),
      countOnly: fc.boolean(),
    }),
  }),
  fc.record({
    type: fc.constant('changes' as const),
    range,
    after: whole,
    waitMs: within(RANGES.OrderedWatch.waitMs),
    previous: fc.boolean(),
  }),
  fc.record({ type: fc.constant('revoke' as const), lease: id }),
  fc.record({ type: fc.constant('timeToLive' as const), lease: id, withKeys: fc.boolean() }),
  fc.record({ type: fc.constant('renew' as const), leases: some(id) }),
  fc.record({
    type: fc.constant('transact' as const),
    conditions: fc.constant([]),
    success: some(step),
    failure: fc.constant([]),
  }),
);
const version = fc.record({
  key: binary,
  value: fc.option(bytes),
  created: whole,
  modified: whole,
  writes: whole,
  lease: id,
});
const lease = { lease: id, ttlMs: whole, remainingMs: whole, keys: whole };
export const orderedAnswer: fc.Arbitrary<OrderedAnswer> = fc.record({
  revision: whole,
  succeeded: fc.boolean(),
  results: some(fc.record({ versions: some(version), count: whole })),
  changes: some(fc.record({ revision: whole, versions: some(version), previous: some(version) })),
  leases: fc.oneof(fc.constant([]), some(fc.record(lease))),
  buckets: fc.oneof(fc.constant([]), some(small)),
});
export const lineage = fc.record({ created: whole, writes: whole, lease: id });
