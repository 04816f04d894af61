import { int64Of } from '../core/common/int64.js';
import {
  Field,
  type KeyRange,
  type KeyVersion,
  type LeaseId,
  type OrderedAnswer,
  type OrderedRequest,
  Relation,
  type Step,
} from '../core/common/ordered.js';
import { asBuffer, fromBinary, required, toBinary, WireError } from './binary.js';
import type * as wire from './gen/kvs/v1/ordered.js';

/** Requests to ordered namespaces and their answers, as declared in `ordered.proto`. */

function rangeToWire({ start, end }: KeyRange): wire.KeyRange {
  return { start: fromBinary(start), end: fromBinary(end) };
}

function rangeFromWire(range: wire.KeyRange | undefined): KeyRange {
  const { start, end } = required(range, 'range');
  return { start: toBinary(start), end: toBinary(end) };
}

function leasedToWire<T extends { lease: LeaseId }>(part: T): Omit<T, 'lease'> & { lease: string } {
  return { ...part, lease: String(part.lease) };
}

function leasedFromWire<T extends { lease: string }>(
  part: T,
): Omit<T, 'lease'> & { lease: LeaseId } {
  return { ...part, lease: int64Of(part.lease) };
}

function known<T extends number>(names: Readonly<Record<string, T>>, number: number): T {
  const found = Object.values(names).find((one) => one === number);
  if (found === undefined) throw new WireError(`the unknown number ${number}`);
  return found;
}

function stepToWire(step: Step): wire.OrderedStep {
  if (step.type === 'put') {
    const { key, value, lease, ttlMs = 0 } = step;
    const put = { key: fromBinary(key), value: asBuffer(value), lease: String(lease), ttlMs };
    return { step: { $case: 'put', value: put } };
  }
  if (step.type === 'add') {
    const { key, amount } = step;
    const ifNew = step.ifNew && leasedToWire(step.ifNew);
    return { step: { $case: 'add', value: { key: fromBinary(key), amount, ifNew } } };
  }
  if (step.type === 'expire') {
    const grant = step.grant && leasedToWire(step.grant);
    return { step: { $case: 'expire', value: { key: fromBinary(step.key), grant } } };
  }
  return { step: { $case: step.type, value: rangeToWire(step.range) } };
}

function stepFromWire({ step }: wire.OrderedStep): Step {
  const { $case: type, value: part } = required(step, 'step');
  if (type === 'add') {
    const { key, amount, ifNew } = part;
    return { type, key: toBinary(key), amount, ...(ifNew && { ifNew: leasedFromWire(ifNew) }) };
  }
  if (type === 'expire') {
    const { key, grant } = part;
    return { type, key: toBinary(key), ...(grant && { grant: leasedFromWire(grant) }) };
  }
  if (type !== 'put') return { type, range: rangeFromWire(part) };
  const { key, value, lease, ttlMs } = part;
  return { type, key: toBinary(key), value, lease: int64Of(lease), ...(ttlMs > 0 && { ttlMs }) };
}

export function orderedToWire(ordered: OrderedRequest): wire.OrderedRequest {
  switch (ordered.type) {
    case 'read': {
      const { range, options } = ordered;
      const { isReverse, ...more } = options;
      const value = { range: rangeToWire(range), reverse: isReverse, ...more };
      return { request: { $case: 'read', value } };
    }
    case 'transact': {
      const { conditions, success, failure, under } = ordered;
      const value = {
        conditions: conditions.map(({ range, field, relation, value: wanted, number }) => ({
          range: rangeToWire(range),
          field: field as number,
          relation: relation as number,
          number: String(number),
          value: asBuffer(wanted),
        })),
        success: success.map(stepToWire),
        failure: failure.map(stepToWire),
        under: under && { ...under, key: fromBinary(under.key) },
      };
      return { request: { $case: 'transact', value } };
    }
    case 'changes': {
      const { range, after, waitMs, previous } = ordered;
      const value = { range: rangeToWire(range), after, waitMs, previous };
      return { request: { $case: 'changes', value } };
    }
    case 'follow': {
      const { type: _, range, ...more } = ordered;
      return { request: { $case: 'follow', value: { range: rangeToWire(range), ...more } } };
    }
    case 'grant': {
      const { lease, ttlMs } = ordered;
      return { request: { $case: 'grant', value: { lease: String(lease), ttlMs } } };
    }
    case 'renew':
      return { request: { $case: 'renew', value: { leases: ordered.leases.map(String) } } };
    case 'revoke':
      return { request: { $case: 'revoke', value: String(ordered.lease) } };
    case 'compact':
      return { request: { $case: 'compact', value: ordered.revision } };
    case 'restore': {
      const { backup, oldest, isLast: last } = ordered;
      const keys = ordered.keys.map(versionToWire);
      const changes = ordered.changes.map(({ revision, versions }) => {
        return { revision, versions: versions.map(versionToWire), previous: [] };
      });
      const value = {
        backup,
        oldest,
        keys,
        changes,
        leases: ordered.leases.map(leasedToWire),
        last,
      };
      return { request: { $case: 'restore', value } };
    }
    case 'leases':
      return { request: { $case: 'leases', value: String(ordered.after) } };
    case 'timeToLive': {
      const value = { lease: String(ordered.lease), withKeys: ordered.withKeys };
      return { request: { $case: 'timeToLive', value } };
    }
  }
}

export function orderedFromWire({ request }: wire.OrderedRequest): OrderedRequest {
  const asked = required(request, 'request');
  switch (asked.$case) {
    case 'read': {
      const { range, reverse: isReverse, ...more } = asked.value;
      return { type: 'read', range: rangeFromWire(range), options: { ...more, isReverse } };
    }
    case 'transact': {
      const { conditions, success, failure, under } = asked.value;
      return {
        type: 'transact',
        conditions: conditions.map(({ range, field, relation, number, value }) => ({
          range: rangeFromWire(range),
          field: known(Field, field),
          relation: known(Relation, relation),
          number: int64Of(number),
          value,
        })),
        success: success.map(stepFromWire),
        failure: failure.map(stepFromWire),
        ...(under && { under: { ...under, key: toBinary(under.key) } }),
      };
    }
    case 'changes': {
      const { range, ...more } = asked.value;
      return { type: 'changes', range: rangeFromWire(range), ...more };
    }
    case 'follow':
      return { type: 'follow', ...asked.value, range: rangeFromWire(asked.value.range) };
    case 'grant':
      return { type: 'grant', ...leasedFromWire(asked.value) };
    case 'renew':
      return { type: 'renew', leases: asked.value.leases.map(int64Of) };
    case 'revoke':
      return { type: 'revoke', lease: int64Of(asked.value) };
    case 'compact':
      return { type: 'compact', revision: asked.value };
    case 'restore': {
      const { backup, oldest, last: isLast } = asked.value;
      const leases = asked.value.leases.map(leasedFromWire);
      const keys = asked.value.keys.map(versionFromWire);
      const changes = asked.value.changes.map(({ revision, versions }) => {
        return { revision, versions: versions.map(versionFromWire) };
      });
      return { type: 'restore', backup, oldest, keys, changes, leases, isLast };
    }
    case 'leases':
      return { type: 'leases', after: int64Of(asked.value) };
    case 'timeToLive':
      return { type: 'timeToLive', ...leasedFromWire(asked.value) };
  }
}

function versionToWire({ key, value, ...numbers }: KeyVersion): wire.KeyVersion {
  return {
    key: fromBinary(key),
    value: asBuffer(value),
    deleted: value === null,
    ...leasedToWire(numbers),
  };
}

function versionFromWire({ key, value, deleted, ...numbers }: wire.KeyVersion): KeyVersion {
  return { key: toBinary(key), value: deleted ? null : value, ...leasedFromWire(numbers) };
}

export function answerToWire(answer: OrderedAnswer): wire.OrderedAnswer {
  const { results, changes, leases, buckets, ...more } = answer;
  return {
    ...more,
    buckets: [...buckets],
    leases: leases.map(({ lease, ttlMs, remainingMs = 0, keys = 0, held = [] }) => {
      return { lease: String(lease), ttlMs, remainingMs, keys, held: held.map(fromBinary) };
    }),
    results: results.map(({ versions, count }) => ({
      versions: versions.map(versionToWire),
      count,
    })),
    changes: changes.map(({ revision, versions, previous = [] }) => {
      return {
        revision,
        versions: versions.map(versionToWire),
        previous: previous.map(versionToWire),
      };
    }),
  };
}

export function answerFromWire({
  results,
  changes,
  leases,
  ...more
}: wire.OrderedAnswer): OrderedAnswer {
  return {
    ...more,
    leases: leases.map(({ held, ...status }) => {
      return { ...leasedFromWire(status), ...(held.length > 0 && { held: held.map(toBinary) }) };
    }),
    results: results.map(({ versions, count }) => {
      return { versions: versions.map(versionFromWire), count };
    }),
    changes: changes.map(({ revision, versions, previous }) => {
      return {
        revision,
        versions: versions.map(versionFromWire),
        previous: previous.map(versionFromWire),
      };
    }),
  };
}
