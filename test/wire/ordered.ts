// Arbitrary requests to ordered namespaces, and their answers.

import { int64Of } from '../../src/core/common/int64.js';
import { Field, type OrderedAnswer, type OrderedRequest } from '../../src/core/common/ordered.js';
import { RANGES } from '../../src/wire/ranges.js';
import { binary, bytes, small, some, whole, within } from './values.js';
import * as fc from '../support/properties.js';

const range = fc.record({ start: binary, end: binary });
const id = fc.oneof(whole, fc.integer(), fc.bigInt(-(2n ** 63n), 2n ** 63n - 1n)).map(int64Of);
const grant = { lease: id, ttlMs: fc.integer({ min: 1, max: RANGES.OrderedPut.ttlMs.most }) };
const yes = fc.constant(true);
const read = fc.record({
  type: fc.constant('read' as const),
  range,
  options: fc.record(
    {
      revision: whole,
      limit: within(RANGES.OrderedRead.limit),
      isReverse: fc.boolean(),
      keysOnly: fc.boolean(),
      countOnly: fc.boolean(),
      withTotal: yes,
      namesOnly: yes,
      withLengths: yes,
      holdsHistory: yes,
      sortBy: fc.constantFrom(...Object.values(Field)),
      sortedKeys: fc.integer({ min: 1, max: 2 ** 31 }),
      filter: fc.record({
        minCreated: whole,
        maxCreated: whole,
        minModified: whole,
        maxModified: whole,
      }),
      after: binary.filter((key) => key !== ''),
    },
    { requiredKeys: ['revision', 'limit', 'isReverse', 'keysOnly', 'countOnly'] },
  ),
});
const put = { type: fc.constant('put' as const), key: binary, value: bytes, ...grant };
const keyStep = fc.oneof(
  read,
  fc.record(put),
  fc.record({ ...put, keepsValue: yes, keepsLease: yes, countOnly: yes }),
  fc.record({ type: fc.constant('delete' as const), range, countOnly: yes }),
  fc.record({ type: fc.constant('expire' as const), key: binary, grant: fc.record(grant) }),
  fc.record({ type: fc.constant('clear' as const), range }),
);
const step = fc.oneof(
  keyStep,
  fc.record({
    type: fc.constant('transact' as const),
    conditions: fc.constant([]),
    success: some(keyStep),
    failure: some(keyStep),
  }),
);
export const orderedRequest: fc.Arbitrary<OrderedRequest> = fc.oneof(
  read,
  fc.record(
    {
      type: fc.constant('changes' as const),
      range,
      after: whole,
      waitMs: within(RANGES.OrderedWatch.waitMs),
      previous: fc.boolean(),
      within: fc.array(range, { minLength: 1, maxLength: 3 }),
    },
    { requiredKeys: ['type', 'range', 'after', 'waitMs', 'previous'] },
  ),
  fc.record({ type: fc.constant('revoke' as const), lease: id }),
  fc.record(
    {
      type: fc.constant('timeToLive' as const),
      lease: id,
      withKeys: fc.boolean(),
      joinedBy: fc.integer({ min: 1 }),
      after: binary.filter((key) => key !== ''),
    },
    { requiredKeys: ['type', 'lease', 'withKeys'] },
  ),
  fc.record({ type: fc.constant('renew' as const), leases: some(id) }),
  fc.record({
    type: fc.constant('transact' as const),
    conditions: fc.constant([]),
    success: some(step),
    isBare: fc.constant(true),
    isStepwise: fc.constant(true),
    reservePercent: fc.integer({ min: 1, max: 100 }),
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
  results: some(
    fc.record(
      {
        versions: some(version),
        count: whole,
        hasMore: yes,
        restAt: fc.constant(7),
        succeeded: yes,
      },
      { requiredKeys: ['versions', 'count'] },
    ),
  ),
  changes: some(fc.record({ revision: whole, versions: some(version), previous: some(version) })),
  leases: fc.oneof(fc.constant([]), some(fc.record(lease))),
  buckets: fc.oneof(fc.constant([]), some(small)),
});
export const lineage = fc.record({ created: whole, writes: whole, lease: id });
